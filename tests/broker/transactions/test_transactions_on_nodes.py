"""Transactions through whole nodes: coordinator, calls between brokers, verification, markers, pending offsets."""

import asyncio
from contextlib import closing

import pytest

from broker.transactions.calls import (
    AddPartitions,
    EndTransaction,
    MarkedPartition,
    WriteMarkers,
)
from broker.transactions.transaction import State
from broker.transactions.verification import check_verified
from metadata.requests import DeleteTopicRequest
from tests.api.kafka.harness.raw_client import RawClient
from tests.broker.transactions.retries import retried
from tests.broker.transactions.writer import Writer, produce
from tests.clusters import RealCluster
from tests.waiting import until
from wire.answer_errors import error_codes
from wire.errors import ErrorCode, RefusedError
from wire.markers import Marker
from wire.messages import ApiKey
from wire.messages.txn_offset_commit import (
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestPartition,
    TxnOffsetCommitRequestTopic,
)

SETTINGS = ["transaction.state.log.num.partitions=1", "offsets.topic.num.partitions=1"]


@pytest.fixture
async def writer(tmp_path):
    async with RealCluster(tmp_path, settings=SETTINGS) as cluster:
        yield await Writer(cluster, await cluster.create("t")).start()


@pytest.mark.ci
async def test_a_transaction_on_three_leaders_outlives_its_coordinator(tmp_path):
    async with RealCluster(tmp_path, 3, [*SETTINGS, "default.replication.factor=3"]) as cluster:
        writer = await Writer(cluster, await cluster.create("t", 3, 3)).start()
        await asyncio.gather(*(writer.send(b"aborted", partition) for partition in range(3)))
        await writer.end(commits=False)
        await asyncio.gather(*(writer.send(b"committed", partition) for partition in range(3)))
        assert [writer.visible(partition) for partition in range(3)] == [[], [], []]
        await cluster.members[writer.node.transactions.coordinator_of("w").broker_id].leave()
        await writer.end(commits=True)
        await until(lambda: all(cluster.leader(writer.topic, partition).is_up for partition in range(3)))
        assert [writer.visible(partition) for partition in range(3)] == [[b"committed"]] * 3


@pytest.mark.ci
async def test_offsets_are_pending_until_the_marker_also_after_a_restart(writer):
    await writer.commit_offset(3)
    assert await writer.offset() == (None, True)
    await writer.end(commits=True)
    await writer.commit_offset(4)
    await writer.end(commits=False)
    assert await writer.offset() == (3, False)
    await writer.commit_offset(5)
    await writer.restart()
    assert await writer.offset() == (3, True)
    await writer.end(commits=True)
    assert await writer.offset() == (5, False)


@pytest.mark.ci
async def test_a_new_topic_of_the_same_name_gets_no_marker_and_no_offset(writer):
    await writer.send(b"a")
    await writer.commit_offset(1)
    await writer.node.admin(DeleteTopicRequest(name="t"), timeout_s=30)
    writer.topic = await writer.cluster.create("t")
    assert State.COMPLETE_COMMIT is (await writer.end(commits=True)).state
    assert writer.replica().log.log_end_offset == 0
    assert await writer.offset() == (None, False)
    await writer.restart()
    assert await writer.offset() == (None, False)


async def test_a_connection_that_repeats_its_produce_is_verified_for_each_transaction(writer):
    client = await RawClient.connect(writer.cluster.nodes[0].clients.port)
    assert ErrorCode.INVALID_TXN_STATE is await produce(client, writer.request(b"not added"), 10)
    await writer.add()
    assert [await produce(client, writer.request(b"a", sequence), 10) for sequence in range(3)] == [0, 0, 0]
    await writer.end(commits=True, raises_epoch=False)
    assert ErrorCode.INVALID_TXN_STATE is await produce(client, writer.request(b"late", 3), 10)
    assert ErrorCode.TRANSACTION_ABORTABLE is await produce(client, writer.request(b"late", 3), 11)
    client.close()
    assert writer.visible() == [b"a"] * 3


async def test_a_verification_does_not_outlive_its_transaction(writer):
    await writer.add()
    verified = await writer.node.participant.verify("w", writer.producer, [writer.replica()], adds=False)
    check_verified(writer.replica(), writer.producer, verified)
    await writer.end(commits=False, raises_epoch=False)
    with pytest.raises(RefusedError, match="may have ended"):
        check_verified(writer.replica(), writer.producer, verified)


async def test_a_marker_whose_replica_is_abandoned_before_the_commit_is_refused(writer):
    """The coordinator must learn that it has to write the marker at the next leader."""
    replica = writer.replica()
    marked = MarkedPartition(writer.topic.topic_id, 0, replica.leader_epoch)
    marker = Marker(*writer.producer, commits=False, coordinator_epoch=99)
    asyncio.get_running_loop().call_soon(replica.abandon)
    async with asyncio.timeout(30):
        codes = await writer.node.participant.write_markers(
            WriteMarkers(marker, raised_epoch=False, partitions=(marked,))
        )
    assert (codes, replica.log.log_end_offset) == ([ErrorCode.NOT_LEADER_OR_FOLLOWER], 1)


async def test_a_former_coordinator_verifies_nothing(writer):
    await writer.add()
    of_successor = Marker(*writer.producer, commits=False, coordinator_epoch=99)
    marked = MarkedPartition(writer.topic.topic_id, 0, writer.replica().leader_epoch)
    asked = WriteMarkers(of_successor, raised_epoch=False, partitions=(marked._replace(leader_epoch=77), marked))
    assert await writer.node.participant.write_markers(asked) == [ErrorCode.NOT_LEADER_OR_FOLLOWER, 0]
    verified = await writer.node.participant.verify("w", writer.producer, [writer.replica()], adds=False)
    with pytest.raises(RefusedError, match="may have ended"):
        check_verified(writer.replica(), writer.producer, verified)


async def test_a_coordinator_that_may_be_replaced_fences_no_producer(writer, monkeypatch):
    of_later_epoch = AddPartitions("w", writer.producer._replace(epoch=5), ())
    with pytest.raises(RefusedError, match="is fenced"):
        await writer.node.transactions.add_partitions(of_later_epoch)
    monkeypatch.setattr("broker.replication.replica_role.ReplicaRole.may_be_replaced", True)
    with pytest.raises(RefusedError, match="not the coordinator"):
        await writer.node.transactions.add_partitions(of_later_epoch)


@pytest.mark.ci
async def test_a_successor_aborts_the_transaction_and_fences_its_producer(writer):
    await writer.send(b"a")
    await Writer(writer.cluster, writer.topic).start()
    assert writer.replica().last_stable_offset == 2
    with pytest.raises(RefusedError) as refused:
        await writer.send(b"b")
    assert ErrorCode.INVALID_PRODUCER_EPOCH is refused.value.code
    assert writer.visible() == []


@pytest.mark.ci
async def test_a_timeout_needs_no_request_after_the_shard_has_ended(monkeypatch, tmp_path):
    monkeypatch.setattr("broker.transactions.host.RESTART_INTERVAL_S", 0.01)
    async with RealCluster(tmp_path, settings=SETTINGS) as cluster:
        writer = await Writer(cluster, await cluster.create("t")).start(timeout_ms=200)
        await writer.add()
        writer.node.transactions.shard("w").resign()
        await until(lambda: writer.replica().high_watermark)
        assert writer.node.transactions.counts["timed_out"] == 1


def fail_one_verification(writer, monkeypatch):
    transactions = writer.node.transactions
    call = transactions.call_coordinator

    async def fail(*_):
        monkeypatch.setattr(transactions, "call_coordinator", call)
        raise RefusedError(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, "loading")

    monkeypatch.setattr(transactions, "call_coordinator", fail)


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("is_compacted", "version", "first", "refusal"),
    [
        (False, 10, 0, ErrorCode.NOT_ENOUGH_REPLICAS),
        (False, 10, 7, ErrorCode.NOT_ENOUGH_REPLICAS),  # as after a restore
        (True, 10, 7, ErrorCode.NOT_ENOUGH_REPLICAS),
        (True, 12, 0, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER),
    ],
)
async def test_no_batch_overtakes_one_that_was_not_verified(writer, monkeypatch, is_compacted, version, first, refusal):
    if is_compacted:
        writer.replica().log.known_producers().accept_unknown_producers()
    await writer.add()
    fail_one_verification(writer, monkeypatch)
    batches = [writer.request(b"a", first), writer.request(b"b", first + 1)]
    with closing(await RawClient.connect(writer.cluster.nodes[0].clients.port)) as client:
        codes = [await produce(client, batch, version) for batch in batches * 2]
    assert codes == [ErrorCode.NOT_ENOUGH_REPLICAS, refusal, 0, 0]
    await writer.end(commits=True, raises_epoch=version == 12)
    assert writer.visible() == [b"a", b"b"]


@pytest.mark.sampled(1)
@pytest.mark.parametrize("first", [0, 7])
async def test_t1_no_batch_overtakes_a_refused_one_that_the_leader_had_no_room_to_remember(writer, monkeypatch, first):
    writer.replica().log.known_producers().accept_unknown_producers()
    await writer.add()
    fail_one_verification(writer, monkeypatch)
    batches = [writer.request(b"a", first), writer.request(b"b", first + 1)]
    with closing(await RawClient.connect(writer.cluster.nodes[0].clients.port)) as client:
        with monkeypatch.context() as full:
            full.setattr("broker.transactions.participant.REMEMBERED_MAX", 1)
            codes = [await produce(client, batch, 10) for batch in batches]
        codes += [await produce(client, batch, 10) for batch in batches]
    assert codes == [ErrorCode.NOT_ENOUGH_REPLICAS] * 2 + [0, 0]
    await writer.end(commits=True, raises_epoch=False)
    assert writer.visible() == [b"a", b"b"]


async def test_t1_a_transaction_with_its_own_epoch_is_not_continued_in_a_log_that_lacks_its_start(writer):
    with closing(await RawClient.connect(writer.cluster.nodes[0].clients.port)) as client:
        codes = [await produce(client, writer.request(b"a", 7), 12) for _ in range(2)]
    assert codes == [ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER] * 2


async def test_a_producer_that_was_forgotten_between_its_transactions_goes_on_with_its_sequence(writer):
    with closing(await RawClient.connect(writer.cluster.nodes[0].clients.port)) as client:
        for sequence in range(3):
            await writer.add()
            assert ErrorCode.NONE is await produce(client, writer.request(b"a", sequence), 10)
            await writer.end(commits=True, raises_epoch=False)
            assert writer.replica().log.known_producers().expire(2**62) == 1


async def test_an_offset_is_refused_if_its_topic_is_deleted_during_the_verification(writer, monkeypatch):
    await retried(writer.node.groups.make_topic)
    await writer.offset()
    call = writer.node.transactions.call_coordinator

    async def delete_first(*arguments):
        monkeypatch.undo()
        await writer.node.admin(DeleteTopicRequest(name="t"), timeout_s=30)
        await writer.cluster.create("t")
        return await call(*arguments)

    monkeypatch.setattr(writer.node.transactions, "call_coordinator", delete_first)
    topics = [TxnOffsetCommitRequestTopic("t", partitions=[TxnOffsetCommitRequestPartition(0, 7)])]
    with closing(await RawClient.connect(writer.cluster.nodes[0].clients.port)) as client:
        request = TxnOffsetCommitRequest("w", "g", *writer.producer, topics=topics)
        answer = await client.ask(ApiKey.TXN_OFFSET_COMMIT, request, 5)
    await writer.end(commits=True)
    assert await writer.offset() == (None, False)
    assert error_codes(answer) == [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION]


async def test_below_the_reserve_a_transaction_commits_with_its_offsets(writer, monkeypatch):
    await writer.send(b"a")
    monkeypatch.setattr(writer.replica().log.disk, "reserved_bytes", 2**62)
    monkeypatch.setattr("logstore.files.disk.SPACE_CHECK_MS", 0)
    await writer.commit_offset(1)
    await writer.end(commits=True)
    assert (writer.visible(), await writer.offset()) == ([b"a"], (1, False))


async def test_on_a_full_disk_a_decided_transaction_ends_and_offsets_can_be_read(writer, monkeypatch):
    await writer.send(b"a")
    await writer.commit_offset(1)
    shard, log = writer.node.groups.shard("g"), writer.replica().log
    assert shard.must_confirm(may_be_moved=True)
    write_markers = writer.node.participant._write_marker

    def fill_first(*arguments):
        monkeypatch.setattr(log.disk, "reserved_bytes", 2**62)
        monkeypatch.setattr("logstore.last_space.METADATA_BYTES", 2**62)
        monkeypatch.setattr("logstore.files.disk.SPACE_CHECK_MS", 0)
        return write_markers(*arguments)

    monkeypatch.setattr(writer.node.participant, "_write_marker", fill_first)
    await writer.ask(EndTransaction(transactional_id="w", producer=writer.producer, commits=True, raises_epoch=True))
    await until(writer.visible)
    assert not shard.must_confirm(may_be_moved=True)
    monkeypatch.setattr("broker.replication.replica_role.ReplicaRole.may_be_replaced", True)
    assert shard.must_confirm(may_be_moved=True)
