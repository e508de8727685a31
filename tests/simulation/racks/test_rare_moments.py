"""S31 at moments when a follower seems fit to serve and is not, or when two nodes disagree about the leader."""

import pytest

from broker.replication.replica import ACKS_LEADER
from metadata.requests import CreateTopicRequest
from tests.simulation.harness.machines.virtual_loop import MACHINE_EPOCH_MS
from tests.simulation.racks.zones import FAR, LEADER, NEAR, WRITTEN, Consumer, election_of, scenario
from wire.markers import Marker
from wire.record_batch import build_batch, iterate_batches

END = len(WRITTEN)


@pytest.mark.ci
@pytest.mark.parametrize("has_session", [False, True])
@scenario()
async def test_a_follower_whose_fsync_hangs_sends_its_consumers_to_the_leader(zones, has_session):
    """It has all records of this partition, so it stays in sync. But it never learns that the last one is committed."""
    cluster = zones.cluster
    await zones.admin(CreateTopicRequest(name="other", replicas_assignments=((LEADER, NEAR),)))
    other = zones.node(LEADER).replica(cluster.watch.image.topic_ids["other"], 0)

    async def write_to_other():
        batch = build_batch([(b"k", b"other", (), MACHINE_EPOCH_MS)])
        await zones.at(LEADER, lambda: other.append(batch, acks=ACKS_LEADER, timeout_ms=1_000))
        await zones.run_for(0.1)

    await write_to_other()  # no round waits for the first fsync of a segment
    consumer = Consumer(zones, has_session=has_session).start()
    await consumer.gets(WRITTEN)
    cluster.processes[FAR].os_process.stop()
    await zones.write(b"last", acks=ACKS_LEADER)
    await zones.run_for(0.1)
    cluster.machines[NEAR].sync_s = (1_000, 1_000)
    await write_to_other()
    cluster.processes[FAR].os_process.resume()
    await zones.until(lambda: zones.replica(LEADER).high_watermark == END + 1)
    await consumer.gets([*WRITTEN, b"last"], 10)
    assert consumer.served_by[-1] == LEADER
    assert NEAR in zones.state.in_sync_replicas


@pytest.mark.ci
@pytest.mark.parametrize("damaged", [NEAR, LEADER])
@scenario()
async def test_t1_a_replica_that_finds_damage_during_a_read_calls_no_committed_transaction_aborted(zones, damaged):
    """A damaged log takes a transaction whose marker is lost for aborted, so the consumer would skip its records."""
    for producer_id, commits in ((6, False), (7, True), (8, False)):
        await zones.write(b"%d" % producer_id, producer_id=producer_id, producer_epoch=0, base_sequence=0)
        marker = Marker(producer_id, 0, commits, 0)
        await zones.at(LEADER, lambda marker=marker: zones.replica(LEADER).append_marker(marker))
    await zones.run_for(1)
    log = zones.replica(damaged).log
    file = zones.cluster.machines[damaged].disk.file(log.segments.active.file.path)
    (commit,) = (one for one in iterate_batches(bytes(file.live[: log.size_bytes])) if one.base_offset == END + 3)
    file.live[commit.position + commit.size_bytes - 2] ^= 1
    await zones.at(damaged, log.segments.active.aborts.clear)  # the next read rebuilds the index, and meets the damage
    consumer = Consumer(zones, rack=f"rack-{damaged}", committed_only=True)
    assert await consumer.fetch(damaged, END + 2) == (LEADER if damaged == NEAR else [b"7"])  # after the repair
    await consumer.start(END + 2).gets([b"7"])


@pytest.mark.parametrize("has_session", [False, True])
@scenario()
async def test_a_consumer_does_not_spin_between_two_nodes_that_name_each_other(zones, has_session):
    """The old leader names the new one, which has not heard of its election. No client pauses after a redirect."""
    cluster = zones.cluster
    successor = FAR if cluster.controller_id != FAR else NEAR
    links = {(successor, node_id) for node_id in cluster.node_ids if node_id != successor}
    cluster.watch.on_point = lambda point, _: point == "elected" and cluster.metadata.rejected.update(links)
    cluster.ask(LEADER, election_of(successor))
    await zones.until(lambda: not zones.replica(LEADER).is_leader)
    consumer, asked = Consumer(zones, rack="elsewhere", has_session=has_session), [LEADER]
    until_s = cluster.loop.time() + 0.4
    while cluster.loop.time() < until_s:
        asked.append(await consumer.fetch(asked[-1], END, wait_ms=500))
    assert asked[:4] == [LEADER, successor, LEADER, successor]
    assert len(asked) <= 20, len(asked)
