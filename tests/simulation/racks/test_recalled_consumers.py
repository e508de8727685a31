"""A new leader epoch brings the consumers of a dead follower back (S31). Other partitions keep their epoch."""

import asyncio
import json

import pytest

from broker.fetches import rack_reader
from broker.replication.replica import ACKS_ALL, ACKS_LEADER
from metadata.requests import AlterBrokerConfigsRequest, ConfigChange
from tests.simulation.harness.checkers.watch import TOPIC
from tests.simulation.harness.machines.process import http_port_of
from tests.simulation.harness.machines.virtual_loop import MACHINE_EPOCH_MS
from tests.simulation.racks.zones import FAR, LEADER, NEAR, WRITTEN, Consumer, WholeInRacks, election_of, scenario
from wire.errors import RefusedError
from wire.markers import Marker
from wire.record_batch import build_batch

END = len(WRITTEN)
COMMIT = Marker(producer_id=7, producer_epoch=0, commits=True, coordinator_epoch=0)


async def lose(zones, node_id):
    """Kill a follower, and return the leader epoch once the partition has settled without it."""
    zones.cluster.kill(node_id)
    await zones.until(lambda: node_id not in zones.state.in_sync_replicas)
    await zones.run_for(1)
    assert zones.state.leader == LEADER
    return zones.state.leader_epoch


async def bring_back(zones, node_id):
    zones.cluster.start(node_id)
    await zones.until(lambda: node_id in zones.state.in_sync_replicas, 20)
    await zones.run_for(2)


async def ask_queue(zones, action, **body):
    async def post():
        reader, writer = await asyncio.open_connection("127.0.0.1", http_port_of(LEADER))
        data = json.dumps(body)
        head = f"POST /v3/clusters/-/share-groups/workers/records:{action} HTTP/1.0\r\nHost: 127.0.0.1\r\n"
        writer.write(f"{head}Content-Length: {len(data)}\r\n\r\n{data}".encode())
        response = await reader.read()
        writer.close()
        return json.loads(response.partition(b"\r\n\r\n")[2])

    return await Consumer(zones).run(post(), "worker")


async def lock_jobs(zones):
    jobs = await ask_queue(zones, "acquire", topics=[TOPIC], max_records=END, timeout=5_000)
    assert len(jobs["records"]) == END, jobs
    return [job["receipt"] for job in jobs["records"]]


@pytest.mark.ci
@scenario("offsets.topic.num.partitions=1", make=WholeInRacks)
async def test_a_queue_keeps_its_locks_when_a_follower_without_consumers_dies(zones):
    assert await zones.fetch(LEADER, 0) == NEAR, "only the other follower has a consumer"
    receipts = await lock_jobs(zones)
    epoch = await lose(zones, FAR)
    assert (await ask_queue(zones, "acquire", topics=[TOPIC], timeout=1_000))["records"] == []
    assert (await ask_queue(zones, "acknowledge", accept=receipts))["failures"] == []
    assert epoch == 0


@pytest.mark.ci
@scenario("offsets.topic.num.partitions=1", make=WholeInRacks)
async def test_q3_a_queue_keeps_its_locks_in_a_recall_and_the_next_leader_knows_the_jobs_of_the_new_epoch(zones):
    assert await zones.fetch(LEADER, 0) == NEAR
    receipts = await lock_jobs(zones)
    assert await lose(zones, NEAR) == 1
    await zones.write(b"new")
    (new,) = (await ask_queue(zones, "acquire", topics=[TOPIC], max_records=END, timeout=5_000))["records"]
    assert (await ask_queue(zones, "acknowledge", accept=[*receipts, new["receipt"]]))["failures"] == []

    await zones.admin(election_of(FAR))
    await zones.write(b"last")
    again = await ask_queue(zones, "acquire", topics=[TOPIC], max_records=END, timeout=5_000)
    assert (zones.state.leader, [job["offset"] for job in again["records"]]) == (FAR, [END + 1])


@pytest.mark.ci
@scenario()
async def test_the_epoch_ends_once_and_writes_transactions_and_other_consumers_continue(zones):
    assert await zones.fetch(LEADER, 0) == NEAR, "this consumer pauses, so its follower never hears of it"
    other = Consumer(zones, rack=f"rack-{FAR}", has_session=True, committed_only=True).start()
    await zones.write(b"open", producer_id=7, producer_epoch=0, base_sequence=0)
    leader, written = zones.replica(LEADER), [*WRITTEN, b"open"]

    async def write_without_pause():
        while leader.leader_epoch == 0:
            value = b"%d" % len(written)
            batch = build_batch([(b"k", value, (), MACHINE_EPOCH_MS)])
            await leader.append(batch, acks=ACKS_ALL, timeout_ms=10_000, expected_offset=len(written))
            written.append(value)

    writing = asyncio.ensure_future(zones.at(LEADER, write_without_pause))
    assert await lose(zones, NEAR) == 1
    writing.result()
    assert leader.end_offset_for_epoch(0).end_offset == len(written), (
        "the last write began in one epoch and ended in the next"
    )
    await zones.at(LEADER, lambda: leader.append_marker(COMMIT))
    await other.gets(written)
    assert (leader.knows_high_watermark, zones.node(LEADER).counts.in_sync_shrinks) == (True, 1)
    await bring_back(zones, NEAR)
    assert await lose(zones, NEAR) == 1, "it has got no consumer since"


@pytest.mark.ci
@scenario(nodes_count=5)
async def test_the_epoch_ends_only_when_enough_replicas_are_in_sync_to_know_the_high_watermark(zones):
    assert await zones.fetch(LEADER, 0) == NEAR
    assert await lose(zones, FAR) == await lose(zones, NEAR) == 0
    await zones.write(b"uncommitted", acks=ACKS_LEADER)
    assert zones.replica(LEADER).latest_offset(committed_only=False) == END
    await bring_back(zones, FAR)
    assert zones.state.leader_epoch == 1


@pytest.mark.ci
@pytest.mark.parametrize(("off_s", "epoch"), [(0, 1), (65, 0)])
@scenario()
async def test_the_leader_forgets_the_consumers_a_minute_after_follower_reads_are_turned_off(zones, off_s, epoch):
    assert await zones.fetch(LEADER, 0) == NEAR
    await zones.run_for(65 - off_s)
    off = ConfigChange(name="follower.reads.enable", value="false")
    await zones.admin(AlterBrokerConfigsRequest(broker_id=-1, changes=(off,)))
    await zones.run_for(off_s)
    assert await lose(zones, NEAR) == epoch


@pytest.mark.ci
@scenario()
async def test_an_internal_topic_keeps_its_epoch(zones, monkeypatch):
    monkeypatch.setattr(rack_reader, "is_internal", lambda topic: topic.name == TOPIC)
    assert await zones.fetch(LEADER, 0) == NEAR
    assert await lose(zones, NEAR) == 0


@scenario()
async def test_a_leader_that_is_handing_over_refuses_writes_in_its_new_epoch_too(zones):
    """Its successor might lack a write with acks=1."""
    assert await zones.fetch(LEADER, 0) == NEAR
    zones.replica(LEADER).hold_writes(object())
    assert await lose(zones, NEAR) == 1
    with pytest.raises(RefusedError, match="hands"):
        await zones.write(b"late", acks=ACKS_LEADER)
