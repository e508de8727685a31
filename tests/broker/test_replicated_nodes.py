"""Three nodes: a partition survives the loss of a broker, and no acknowledged record is lost or changed."""

import asyncio
import shutil
from contextlib import suppress
from pathlib import Path

import pytest
from msgspec import structs

from broker.errors import OutcomeUnknownError
from broker.replication.replica import ACKS_ALL, ACKS_LEADER
from metadata.delta import Delta
from metadata.requests import (
    AlterConfigsRequest,
    ConfigChange,
    ElectLeadersRequest,
    PartitionName,
    PartitionReassignment,
    ReassignPartitionsRequest,
)
from tests.broker.nodes import FOLLOWS_FOR_LONG, LONG_TIMEOUTS, one, three_nodes, values
from tests.broker.replication.brokers import values_of
from tests.clusters import create
from tests.waiting import until
from wire.errors import ErrorCode, RefusedError


@pytest.mark.ci
async def test_after_a_leader_died_every_acknowledged_record_is_there_once_in_order(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as three:
        topic_id = await create(three.nodes[1], "pay", replication_factor=3, min_insync_replicas="2")
        for n in range(10):
            assert await three.send(topic_id, b"%d" % n) == n
            ends = [node.replica(topic_id, 0).log.durable_end_offset for node in three.nodes.values()]
            assert ends == [n + 1] * 3, "S2: at the acknowledgement, because a clean stop lets the followers catch up"
        dead = three.state(topic_id).leader
        await three.stop(dead)
        for n in range(10, 20):
            await three.send(topic_id, b"%d" % n)
        assert dead not in three.state(topic_id).in_sync_replicas
        await three.start(dead)
        await three.all_in_sync(topic_id)
        leader = await three.leading(topic_id)
        found = await values(leader)
        assert sorted(set(found), key=found.index) == [b"%d" % n for n in range(20)]
        for node in three.nodes.values():
            await until(lambda node=node: values_of(node.replica(topic_id, 0)) == found)


@pytest.mark.ci
async def test_below_min_insync_replicas_writes_are_refused_until_brokers_return(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as three:
        topic_id = await create(three.nodes[1], "pay", replication_factor=3, min_insync_replicas="3")
        await three.send(topic_id, b"a")
        gone = next(broker_id for broker_id in (1, 2, 3) if broker_id != three.state(topic_id).leader)
        await three.stop(gone)
        await until(lambda: gone not in three.state(topic_id).in_sync_replicas)
        leader = await three.leading(topic_id)
        await until(lambda: not leader.has_enough_in_sync)
        with pytest.raises(RefusedError) as refused:
            await leader.append(one(b"refused"), acks=ACKS_ALL, timeout_ms=20_000)
        assert refused.value.code == ErrorCode.NOT_ENOUGH_REPLICAS
        assert leader.log.log_end_offset == 1
        await leader.append(one(b"b"), acks=ACKS_LEADER, timeout_ms=0)
        await three.start(gone)
        await three.send(topic_id, b"c")
        assert await values(await three.leading(topic_id)) == [b"a", b"b", b"c"]


@pytest.mark.ci
async def test_a_lower_min_insync_replicas_takes_effect_at_once(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as three:
        topic_id = await create(three.nodes[1], "pay", replication_factor=3, min_insync_replicas="3")
        await three.send(topic_id, b"a")
        leader = await three.leading(topic_id)
        gone = next(broker_id for broker_id in (1, 2, 3) if broker_id != three.state(topic_id).leader)
        await three.stop(gone)
        await until(lambda: gone not in three.state(topic_id).in_sync_replicas)
        leader = await three.leading(topic_id)
        await until(lambda: not leader.has_enough_in_sync)
        change = AlterConfigsRequest(name="pay", changes=(ConfigChange(name="min.insync.replicas", value="2"),))
        await next(iter(three.nodes.values())).admin(change, timeout_s=20)
        await three.send(topic_id, b"b")


@pytest.mark.ci
async def test_s2_unsynced_records_are_synced_when_flush_messages_becomes_1(tmp_path: Path) -> None:
    """From then on a power failure loses no acknowledged record, not even one from before the change."""
    async with three_nodes(tmp_path, *LONG_TIMEOUTS) as three:
        topic_id = await create(three.nodes[1], "pay", replication_factor=3, flush_messages="1000")
        await three.send(topic_id, b"a")
        logs = [(await three.replica(node_id, topic_id)).log for node_id in three.nodes]
        await until(lambda: all(log.high_watermark == 1 for log in logs))
        assert [log.synced_end_offset for log in logs] == [0, 0, 0]
        change = AlterConfigsRequest(name="pay", changes=(ConfigChange(name="flush.messages", value="1"),))
        await three.nodes[1].admin(change, timeout_s=20)
        await until(lambda: all(log.synced_end_offset == 1 for log in logs))
        await three.send(topic_id, b"b")


@pytest.mark.ci
async def test_a_broker_without_its_data_copies_the_leader(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as three:
        topic_id = await create(three.nodes[1], "pay", replication_factor=3, min_insync_replicas="2")
        for n in range(10):
            await three.send(topic_id, b"%d" % n)
        wiped = three.state(topic_id).leader
        await three.stop(wiped)
        shutil.rmtree(three.cluster.directories[wiped] / "data")
        await three.start(wiped)
        await three.all_in_sync(topic_id)
        assert wiped != three.state(topic_id).leader
        assert values_of(await three.replica(wiped, topic_id)) == [b"%d" % n for n in range(10)]


@pytest.mark.ci
async def test_a_follower_that_lags_leaves_the_in_sync_replicas_and_rejoins(tmp_path: Path) -> None:
    async with three_nodes(tmp_path) as three:
        topic_id = await create(three.nodes[1], "pay", replication_factor=3, min_insync_replicas="2")
        await three.send(topic_id, b"a")
        leader_id = three.state(topic_id).leader
        slow = next(broker_id for broker_id in (1, 2, 3) if broker_id != leader_id)
        fetcher = three.nodes[slow]._fetchers
        replica = await three.replica(slow, topic_id)
        fetcher.unfollow(replica.key)
        assert await three.send(topic_id, b"b") == 1, "the write waited until the slow follower had left"
        assert slow not in three.state(topic_id).in_sync_replicas
        state = three.state(topic_id)
        fetcher.follow(replica, state, three.nodes[slow].image.brokers[leader_id])
        await three.all_in_sync(topic_id)
        assert values_of(replica) == [b"a", b"b"]


@pytest.mark.ci
async def test_s5_an_old_leader_truncates_records_that_no_other_replica_has(tmp_path: Path) -> None:
    async with three_nodes(tmp_path, FOLLOWS_FOR_LONG) as three:
        topic_id = await create(three.nodes[1], "pay", replication_factor=3, min_insync_replicas="2")
        await three.send(topic_id, b"a")
        isolated = three.state(topic_id).leader
        leader = await three.replica(isolated, topic_id)
        for broker_id, node in three.nodes.items():
            if broker_id != isolated:
                node._fetchers.unfollow(leader.key)
        for n in range(5):
            await leader.append(one(b"only here %d" % n), acks=ACKS_LEADER, timeout_ms=0)
        await until(lambda: leader.log.durable_end_offset == 6)
        await three.stop(isolated)
        assert await three.send(topic_id, b"b") == 1
        await three.start(isolated)
        await three.all_in_sync(topic_id)
        await until(lambda: values_of(three.nodes[isolated].replica(topic_id, 0)) == [b"a", b"b"])


@pytest.mark.ci
async def test_a_partition_that_moves_to_other_brokers_leaves_no_folder_behind(tmp_path: Path) -> None:
    async with three_nodes(tmp_path, *LONG_TIMEOUTS) as three:
        topic_id = await create(three.nodes[1], "pay", replication_factor=1)
        for n in range(10):
            await three.send(topic_id, b"%d" % n)
        old = three.state(topic_id).leader
        folder = Path((await three.replica(old, topic_id)).log.folder)
        others = tuple(broker_id for broker_id in (1, 2, 3) if broker_id != old)
        move = PartitionReassignment(name="pay", partition=0, replicas=others)
        await three.nodes[1].admin(ReassignPartitionsRequest(assignments=(move,)), timeout_s=20)
        await until(lambda: set(three.state(topic_id).replicas) == set(others), timeout_s=60)
        assert await three.send(topic_id, b"10") == 10
        assert await values(await three.leading(topic_id)) == [b"%d" % n for n in range(11)]
        await until(lambda: not folder.exists())


async def test_s12_a_broker_that_learns_of_a_move_and_its_own_fencing_at_once_stops_leading(tmp_path: Path) -> None:
    """As after a pause. A fenced broker must also check partitions that are no longer assigned to it."""
    async with three_nodes(tmp_path, *LONG_TIMEOUTS) as three:
        topic_id = await create(three.nodes[1], "pay", replication_factor=1)
        await three.send(topic_id, b"0")
        old = three.state(topic_id).leader
        node = three.nodes[old]
        reconciler, topic = node._reconciler, node.image.topics[topic_id]
        others = tuple(broker_id for broker_id in (1, 2, 3) if broker_id != old)
        moved = structs.replace(topic.partitions[0], replicas=others, in_sync_replicas=others, leader=others[0])
        topics = {**node.image.topics, topic_id: structs.replace(topic, partitions=(moved,))}
        changed = Delta(changed_partitions={topic_id: frozenset({0})}, changed_brokers=frozenset({old}))
        reconciler.on_image_change(structs.replace(node.image, topics=topics), changed)
        await reconciler.wait_until_idle()
        assert (topic_id, 0) not in reconciler.replicas


@pytest.mark.ci
async def test_a_broker_that_hands_over_before_it_stops_fails_no_write(tmp_path: Path) -> None:
    async with three_nodes(tmp_path, *LONG_TIMEOUTS) as three:
        topic_id = await create(
            three.nodes[1], "pay", partitions_count=6, replication_factor=3, min_insync_replicas="2"
        )
        for partition in range(6):
            await three.send(topic_id, b"first", partition)
        stopping = three.state(topic_id).leader
        written: dict[int, list[int]] = {partition: [] for partition in range(6)}
        doubtful: list[OutcomeUnknownError] = []
        stop = asyncio.Event()

        async def produce(partition: int) -> None:
            while not stop.is_set():
                replica = await three.leading(topic_id, partition)
                try:
                    appended = await replica.append(one(b"x"), acks=ACKS_ALL, timeout_ms=20_000)
                except RefusedError:
                    await asyncio.sleep(0.005)  # nothing was written, and the new leader is not known yet
                    continue
                except OutcomeUnknownError as unknown:
                    doubtful.append(unknown)
                    return
                written[partition].append(appended.base_offset)

        producers = [asyncio.create_task(produce(partition)) for partition in range(6)]
        await until(lambda: all(len(offsets) > 5 for offsets in written.values()))
        await three.nodes[stopping].hand_over()
        assert not [p for p in range(6) if three.state(topic_id, p).leader == stopping]
        before = {partition: len(offsets) for partition, offsets in written.items()}
        await until(lambda: all(len(offsets) > before[p] + 5 for p, offsets in written.items()))
        assert not [p for p in range(6) if stopping in three.state(topic_id, p).in_sync_replicas]
        stop.set()
        await asyncio.gather(*producers)
        assert doubtful == [], "every write was acknowledged, or refused with nothing written"
        for offsets in written.values():
            assert offsets == sorted(set(offsets))


@pytest.mark.ci
@pytest.mark.parametrize("role", ["leader", "follower"])
async def test_s19_a_broker_with_a_failed_disk_leaves_the_in_sync_replicas(tmp_path: Path, role: str) -> None:
    async with three_nodes(tmp_path, *LONG_TIMEOUTS) as three:
        topic_id = await create(
            three.nodes[1], "pay", partitions_count=3, replication_factor=3, min_insync_replicas="2"
        )
        for partition in range(3):
            await three.send(topic_id, b"a", partition)
        leader = three.state(topic_id).leader
        failed = leader if role == "leader" else next(n for n in (1, 2, 3) if n != leader)
        for directory in three.nodes[failed]._directories._directories:
            directory._disk.fail(OSError(5, "Input/output error"))
        for partition in range(3):
            assert await three.send(topic_id, b"b", partition) == 1
            assert failed not in three.state(topic_id, partition).in_sync_replicas
            assert await values(await three.leading(topic_id, partition)) == [b"a", b"b"]


@pytest.mark.ci
async def test_s3_a_replica_on_a_failed_disk_does_not_rejoin_the_in_sync_replicas(tmp_path: Path) -> None:
    """Without new writes it seems to be in sync; if it were elected, the partition would have no leader."""
    async with three_nodes(tmp_path, *LONG_TIMEOUTS) as three:
        topic_id = await create(three.nodes[1], "pay", replication_factor=3, min_insync_replicas="2")
        await three.send(topic_id, b"a")
        await three.all_in_sync(topic_id)
        leader = await three.leading(topic_id)
        failed = next(n for n in (1, 2, 3) if n != three.state(topic_id).leader)
        for directory in three.nodes[failed]._directories._directories:
            directory._disk.fail(OSError(5, "Input/output error"))
        await until(lambda: failed not in three.state(topic_id).in_sync_replicas)
        looks = 0

        def poll() -> bool:
            nonlocal looks
            looks += 1
            assert leader.wanted_in_sync_change() is None
            assert failed not in three.state(topic_id).in_sync_replicas
            return looks == 50

        await until(poll)


@pytest.mark.ci
async def test_s3_s19_an_elected_replica_on_a_failed_disk_is_reported_again(tmp_path: Path) -> None:
    async with three_nodes(tmp_path, *LONG_TIMEOUTS) as three:
        topic_id = await create(three.nodes[1], "pay", replication_factor=3, min_insync_replicas="2")
        await three.send(topic_id, b"a")
        failed = next(n for n in (1, 2, 3) if n != three.state(topic_id).leader)
        node = three.nodes[failed]
        for directory in node._directories._directories:
            directory._disk.fail(OSError(5, "Input/output error"))
        await until(lambda: failed not in three.state(topic_id).in_sync_replicas)
        wish = ElectLeadersRequest(
            partitions=(PartitionName(name="pay", partition=0),), election="UNCLEAN", leader=failed
        )
        with suppress(RefusedError):
            await three.nodes[1].admin(wish, timeout_s=20)
        await three.send(topic_id, b"b")
        assert failed not in three.state(topic_id).in_sync_replicas


@pytest.mark.ci
async def test_a_write_in_flight_succeeds_when_its_leader_moves(tmp_path: Path) -> None:
    async with three_nodes(tmp_path, *LONG_TIMEOUTS) as three:
        topic_id = await create(three.nodes[1], "pay", replication_factor=3, min_insync_replicas="3")
        await three.send(topic_id, b"a")
        old = three.state(topic_id).leader
        leader = await three.leading(topic_id)
        slow, heir = (n for n in (1, 2, 3) if n != old)
        three.nodes[slow]._fetchers.unfollow(leader.key)  # this follower does not have the record when the leader moves
        sending = asyncio.create_task(leader.append(one(b"b"), acks=ACKS_ALL, timeout_ms=60_000))
        await until(lambda: three.nodes[heir].replica(topic_id, 0).log.durable_end_offset == 2)
        name = PartitionName(name="pay", partition=0)
        wish = ElectLeadersRequest(partitions=(name,), election="DESIGNATED", leader=heir)
        await three.nodes[1].admin(wish, timeout_s=20)
        await until(lambda: three.state(topic_id).leader == heir)
        assert (await sending).base_offset == 1, "the new leader confirms that it has the record"
        assert await values(await three.leading(topic_id)) == [b"a", b"b"]
