"""S31 where follower reads meet other features: a consumer sees what the leader would show, and keeps its position."""

import asyncio
import errno
import json
import re
from unittest.mock import patch

import pytest

from broker.replication.fetcher import LeaderFetcher
from broker.replication.replica import ACKS_LEADER
from metadata.access.access_state import AccessControl
from metadata.access.client_quotas import QuotaEntity, QuotaKey
from metadata.requests import (
    AlterClientQuotasRequest,
    PartitionReassignment,
    ReassignPartitionsRequest,
    SetAccessControlRequest,
)
from tests.simulation.everything.cluster import STORE
from tests.simulation.harness.checkers.watch import TOPIC
from tests.simulation.harness.faults.nemesis import TOO_LITTLE_BYTES
from tests.simulation.harness.machines.process import http_port_of, port_of
from tests.simulation.racks.zones import (
    FAR,
    LEADER,
    NEAR,
    PROMPT_S,
    SPARE,
    WRITTEN,
    Consumer,
    WholeInRacks,
    election_of,
    scenario,
)
from wire.markers import Marker

END = len(WRITTEN)


async def first_records(zones, node_id, offset):
    """Ask a follower until it does anything else than name the leader or wait."""
    async with asyncio.timeout(20):
        while (seen := await zones.fetch(node_id, offset)) in (zones.state.leader, []):
            await zones.run_for(0.05)
    return seen


async def end_transaction(zones, producer_id, *, commits):
    await zones.at(LEADER, lambda: zones.replica(LEADER).append_marker(Marker(producer_id, 0, commits, 0)))


@pytest.mark.ci
@scenario()
async def test_t1_a_follower_holds_back_open_transactions_and_hides_aborted_ones(zones):
    consumer = Consumer(zones, has_session=True, committed_only=True).start()
    for producer_id, value in ((7, b"aborted"), (8, b"committed")):
        await zones.write(value, producer_id=producer_id, producer_epoch=0, base_sequence=0)
    await zones.write(b"plain")
    await end_transaction(zones, 8, commits=True)
    await zones.run_for(1)
    assert consumer.seen == WRITTEN
    assert await zones.fetch(NEAR, END) == [b"aborted", b"committed", b"plain"], "with read_uncommitted"
    far = zones.cluster.processes[FAR].os_process
    far.stop()
    await end_transaction(zones, 7, commits=False)
    await zones.run_for(1)
    assert consumer.seen == WRITTEN, "the follower has the marker, but it is not committed"
    far.resume()
    await consumer.gets([*WRITTEN, b"committed", b"plain"], PROMPT_S)
    assert {*consumer.served_by} == {NEAR}


@pytest.mark.ci
@scenario()
async def test_a_follower_with_records_that_the_next_leader_lacks_never_serves_them(zones):
    consumer = Consumer(zones, has_session=True).start()
    zones.cluster.network.block_port(FAR, port_of(LEADER), rejects=True)
    await zones.write(b"lost", acks=ACKS_LEADER)
    await zones.until(lambda: zones.replica(NEAR).log.log_end_offset == END + 1)
    await zones.admin(election_of(FAR))
    await zones.until(lambda: zones.replica(FAR).is_leader)
    await zones.write(b"kept")
    await consumer.gets([*WRITTEN, b"kept"])


@pytest.mark.ci
@scenario("min.insync.replicas=1", nodes_count=5)
async def test_after_an_unclean_election_a_follower_serves_only_the_new_history(zones):
    cluster = zones.cluster
    cluster.kill(FAR)
    await zones.write(b"lost")
    await zones.run_for(1)
    assert await zones.fetch(NEAR, END) == [b"lost"]
    cluster.kill(NEAR)
    await zones.until(lambda: zones.state.in_sync_replicas == (LEADER,))
    cluster.start(FAR)
    cluster.network.block_port(FAR, port_of(LEADER), rejects=True)
    cluster.network.block_port(NEAR, port_of(LEADER), rejects=True)
    cluster.network.block_port(NEAR, port_of(FAR), rejects=True)
    cluster.start(NEAR)
    cluster.kill(LEADER)
    await zones.until(lambda: zones.state.leader == -1 and all(one.is_ready for one in cluster.processes.values()), 20)
    assert await zones.fetch(NEAR, END) == "NOT_LEADER_OR_FOLLOWER"
    await zones.admin(election_of(FAR, "UNCLEAN"), at=FAR)
    await zones.write(b"new")
    assert zones.replica(NEAR).log.log_end_offset == END + 1
    assert await zones.fetch(NEAR, END) == FAR
    cluster.network.unblock_port(NEAR, port_of(FAR))
    assert await first_records(zones, NEAR, END) == [b"new"]


@pytest.mark.ci
@scenario(nodes_count=4)
async def test_consumers_follow_a_reassignment_out_of_one_rack_and_into_another(zones):
    leaving, arriving = Consumer(zones, has_session=True).start(), Consumer(zones, rack="rack-4").start()
    waiting = await Consumer(zones, has_session=True).begin_wait(NEAR, END)
    target = PartitionReassignment(name=TOPIC, partition=0, replicas=(LEADER, SPARE, FAR))
    await zones.admin(ReassignPartitionsRequest(assignments=(target,)))
    await zones.until(lambda: not zones.node(NEAR).replicas())
    assert await asyncio.wait_for(waiting, PROMPT_S) == await zones.fetch(NEAR, 0) == LEADER
    await zones.run_for(7)
    await zones.write(b"moved")
    for consumer in (leaving, arriving):
        await consumer.gets([*WRITTEN, b"moved"])
    assert (leaving.served_by, arriving.served_by) == ([NEAR] * 3 + [LEADER], [LEADER] * 3 + [SPARE])


@pytest.mark.ci
@scenario()
async def test_trimmed_records_are_gone_at_the_follower_and_only_the_leader_says_so(zones):
    await zones.trim(2)
    assert (await zones.fetch(NEAR, 1), await zones.fetch(LEADER, 1)) == (LEADER, "OFFSET_OUT_OF_RANGE")
    assert (await zones.fetch(NEAR, 2), await zones.fetch(LEADER, 2)) == (WRITTEN[2:], NEAR)


@pytest.mark.ci
@scenario("log.cleaner.backoff.ms=500", cleanup_policy="compact", min_cleanable_dirty_ratio="0")
async def test_a_consumer_passes_the_holes_of_a_compacted_follower(zones):
    await zones.write(*(b"%d" % number + bytes(3_000) for number in range(12)), b"newest", key=b"a")
    await zones.write(bytes(16_000), bytes(16_000), key=b"b")
    await zones.run_for(5)
    consumer = Consumer(zones).start(END + 1)
    await zones.until(lambda: b"newest" in consumer.seen)
    assert (consumer.seen[0], {*consumer.served_by}) == (b"newest", {NEAR})


@pytest.mark.ci
@scenario()
async def test_s18_a_changed_byte_on_the_follower_reaches_no_consumer_and_is_repaired(zones):
    log = zones.replica(NEAR).log
    file = zones.cluster.machines[NEAR].disk.file(log.segments.active.file.path)
    file.live[log.size_bytes - 2] ^= 1
    await zones.at(NEAR, log.forget_reads)
    consumer = Consumer(zones, has_session=True).start()
    await consumer.gets(WRITTEN)
    assert consumer.served_by[-1] == LEADER
    await zones.until(lambda: log.damaged_from is None and log.high_watermark == END, 20)
    await zones.until(lambda: zones.replica(NEAR).is_readable_follower)
    assert await zones.fetch(NEAR, 0) == WRITTEN


@pytest.mark.ci
@pytest.mark.parametrize("fault", ["failed", "full"])
@scenario()
async def test_s19_a_follower_with_a_bad_disk_sends_its_consumers_to_the_leader(zones, fault):
    consumer, disk = Consumer(zones, has_session=True).start(), zones.cluster.machines[NEAR].disk
    await consumer.gets(WRITTEN)
    if fault == "full":
        disk.free = TOO_LITTLE_BYTES
        await zones.run_for(2)
    else:
        disk.fail("pwrite", errno.EIO, path=".log")
    await zones.write(b"new")
    await consumer.gets([*WRITTEN, b"new"], 1)
    assert consumer.served_by[-1] == await zones.fetch(NEAR, 0) == LEADER


@scenario()
async def test_a_consumer_that_loses_its_permission_is_refused_at_every_node(zones):
    waiting = await Consumer(zones, has_session=True).begin_wait(NEAR, END)
    await zones.admin(SetAccessControlRequest(control=AccessControl.ON))
    outcomes = [waiting.result(), *[await zones.fetch(node_id, 0) for node_id in (LEADER, NEAR, FAR)]]
    assert outcomes == ["TOPIC_AUTHORIZATION_FAILED"] * 4


@pytest.mark.ci
@scenario()
async def test_a_quota_applies_at_the_follower_that_serves(zones):
    quota = QuotaEntity(client_id="client"), {QuotaKey.CONSUMER_BYTE_RATE: 1_000.0}
    await zones.admin(AlterClientQuotasRequest(quotas=(quota,)))
    await zones.write(*[bytes(1_000)] * 60)
    consumer = Consumer(zones, has_session=True).start()
    await zones.run_for(10)
    assert {*consumer.served_by} == {NEAR}
    assert 5 < len(consumer.seen) < 30
    assert await zones.fetch(LEADER, END, rack=""), "each node counts for itself"


@pytest.mark.ci
@scenario(f"remote.storage.url={STORE}", "log.segment.bytes=1024", make=WholeInRacks, local_retention_bytes="2000")
async def test_r4_the_leader_serves_what_is_only_in_the_store_and_the_follower_the_rest(zones):
    written = WRITTEN + [b"%d" % number + bytes(500) for number in range(20)]
    await zones.write(*written[END:])
    await zones.until(lambda: zones.replica(NEAR).log.log_start_offset > 10, 60)
    await zones.run_for(6)
    start = zones.replica(NEAR).log.log_start_offset
    assert await zones.fetch(NEAR, start - 1) == LEADER
    assert (await Consumer(zones).data(NEAR, start)).log_start_offset == 0
    consumer = Consumer(zones, has_session=True).start()
    await consumer.gets(written)
    assert (consumer.served_by[0], consumer.served_by[-1]) == (LEADER, NEAR)
    with patch.object(LeaderFetcher, "_adopt_starts"):  # the metadata has the new start before the follower's log
        trimming = asyncio.ensure_future(zones.trim(start + 1))
        await zones.until(lambda: zones.replica(NEAR).earliest_offset == start + 1)
        assert (zones.replica(NEAR).log.log_start_offset, await zones.fetch(NEAR, start)) == (start, LEADER)
    await zones.write(b"later")
    await trimming


@pytest.mark.ci
@scenario(make=WholeInRacks)
async def test_after_a_recovery_a_returning_follower_serves_only_the_recovered_history(zones):
    cluster = zones.cluster
    cluster.kill(FAR)
    await zones.write(b"lost")
    await zones.run_for(1)
    assert await zones.fetch(NEAR, END) == [b"lost"]
    for node_id in (LEADER, NEAR):
        cluster.kill(node_id)
    cluster.start(FAR)
    await zones.run_for(10)
    recovered = await cluster.kraft("quorum", "recover", "--lost", f"{LEADER},{NEAR}", at=FAR)
    assert recovered.exit_code == 0, recovered
    await zones.until(lambda: zones.state.leader == FAR and cluster.processes[FAR].is_ready, 30)
    await zones.write(b"new", acks=ACKS_LEADER)
    cluster.start(NEAR)
    await zones.until(lambda: cluster.processes[NEAR].is_ready, 30)
    assert await zones.fetch(NEAR, END) == FAR, "the recovery has taken its replica away"
    target = PartitionReassignment(name=TOPIC, partition=0, replicas=(FAR, NEAR))
    await zones.admin(ReassignPartitionsRequest(assignments=(target,)), at=FAR)
    assert await first_records(zones, NEAR, END) == [b"new"]


@pytest.mark.ci
@scenario(make=WholeInRacks)
async def test_the_metric_and_the_balance_count_reads_at_the_node_that_serves_them(zones):
    cluster = zones.cluster
    consumers = [Consumer(zones, rack=rack).start(END) for rack in ("rack-1", "rack-2", "rack-2", "rack-2", "")]
    balance = asyncio.ensure_future(cluster.kraft("partition", "balance", "--sample=2s", "--dry-run", "--format=json"))
    await zones.run_for(1)
    await zones.write(bytes(20_000))
    planned = await balance
    assert [len(one.seen) for one in consumers] == [1] * 5
    # Each node receives the record. The leader also sends it to two followers and two consumers.
    loads = [one["before"]["bytes_per_s"] for one in json.loads(planned.stdout)["brokers"]]
    assert [round(load / loads[2], 2) for load in loads] == [5, 4, 1]

    async def counts(node_id):
        reader, writer = await asyncio.open_connection("127.0.0.1", http_port_of(node_id))
        writer.write(b"GET /metrics HTTP/1.0\r\nHost: 127.0.0.1\r\n\r\n")
        found = dict(re.findall(rf'(?m)^(\w+){{topic="{TOPIC}"}} (\d+)', (await reader.read()).decode()))
        writer.close()
        names = "kafka_server_brokertopicmetrics_bytesout_total", "kraft_follower_read_bytes_total"
        return [int(found[name]) // 20_000 for name in names]

    assert [await consumers[0].run(counts(node_id), "scrape") for node_id in (LEADER, NEAR)] == [[2, 0], [3, 3]]
