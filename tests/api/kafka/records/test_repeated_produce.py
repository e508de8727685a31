"""Requests that repeat an earlier one of their connection, except for the records: quicker, and otherwise the same."""

import errno
import random
import struct
import threading
from collections import Counter
from unittest.mock import Mock

import pytest
from msgspec import structs

from api.kafka.connection import KafkaConnection
from api.kafka.records.repeated_produce import NOT_REPEATED, NotRepeated, RepeatedProduces
from broker.access.identity import Identity
from broker.batch_checks import LOOP_WEIGHT_MAX
from broker.clock import SystemClock
from broker.replication.replica import Replica
from logstore.log.log_sync import LogSync
from logstore.segments.segment import Segment
from metadata.access.access_state import AccessControl
from metadata.access.acls import Operation, ResourceType
from metadata.requests import SetAccessControlRequest
from tests.api.http.harness.open_transactions import Transactions
from tests.api.kafka.harness.messages import NOW_MS, batch, fetch, fetched, produce, produced
from tests.api.kafka.harness.raw_client import RawClient
from tests.api.kafka.harness.rights import allow, connect_as, set_acls
from tests.waiting import until
from tests.wire.batch_view import with_max_timestamp
from wire.connection import ClientConnection
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.delete_records import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic
from wire.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from wire.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from wire.record_batch import Compression, build_batch, iterate_batches, read_header, rebuild_batch

WAYS = Counter()


class Counting(RepeatedProduces):
    """Counts which way the requests take."""

    def handle(self, *of):
        answer = super().handle(*of)
        WAYS["usual" if isinstance(answer, NotRepeated) else "short"] += 1
        return answer

    def handle_series(self, *of, **limits):
        answers = super().handle_series(*of, **limits)
        WAYS["in a series"] += len(answers)
        return answers


class Forgetful(RepeatedProduces):
    def handle(self, *_):
        return NOT_REPEATED

    def handle_series(self, *_, **__):
        return []


@pytest.fixture(autouse=True)
def _ways(monkeypatch):
    WAYS.clear()
    monkeypatch.setattr("api.kafka.connection.RepeatedProduces", Counting)


async def known(client: RawClient, request: ProduceRequest, version: int | None = None) -> None:
    """Until such requests take the short way."""
    before = WAYS["short"]
    for _ in range(3):
        assert produced(await client.ask(ApiKey.PRODUCE, request, version)).error_code == 0
    assert WAYS["short"] >= before + 2


def only_connection(cluster) -> KafkaConnection:
    (connection,) = cluster.nodes[0].listener._connections
    return connection


class Script:
    """Random requests for one topic: good ones, and what a broken client may send."""

    def __init__(self, seed: int, topic) -> None:
        self.random = random.Random(seed)
        self.topic = topic
        self.sequences = Counter()

    def frames(self, count: int) -> list[tuple[bytes, bool]]:
        """Each with whether it has an answer."""
        wire = ClientConnection("a client")
        made = []
        for number in range(count):
            if not number or self.random.random() < 0.3:  # the others may make a series
                version, acks = self.random.choice((13, 13, 13, 12, 9, 8, 7, 5)), self.random.choice((-1, 1, 1, 0))
                partition = self.random.choice((0, 0, 0, 1))
            if acks == 0:  # an error would close the connection
                records = batch(bytes(self.random.randrange(200)))
            else:
                records = self.good(partition) if self.random.random() < 0.8 else self.bad()
            data = [PartitionProduceData(partition, records)]
            if acks and self.random.random() < 0.1:
                data.append(PartitionProduceData(self.random.choice((1 - partition, 7)), batch(b"of another")))
            by_id = {"topic_id": self.topic.topic_id} if version >= 13 else {"name": self.topic.name}
            request = ProduceRequest(None, acks, 20_000, [TopicProduceData(**by_id, partition_data=data)])
            frame = b"".join(wire.send(ApiKey.PRODUCE, version, request)[1])
            if self.random.random() < 0.1:  # as librdkafka does
                frame = struct.pack(">i", len(frame) - 4 + 3) + frame[4:] + b"\1\2\3"
            made.append((frame, acks != 0))
        return made

    def good(self, partition: int | None) -> bytes:
        """`partition`: for an idempotent producer; None for another."""
        sizes = [self.random.choice((0, 1, 50, 100, 130, 200)) for _ in range(self.random.choice((1, 1, 1, 2, 30)))]
        options = {"compression": self.random.choice((Compression.NONE, Compression.NONE, Compression.ZSTD))}
        if partition is not None and self.random.random() < 0.3:
            options |= {"producer_id": 5, "producer_epoch": 0, "base_sequence": self.sequences[partition]}
            self.sequences[partition] += len(sizes)
        return batch(*map(bytes, sizes), **options)

    def bad(self) -> bytes | None:
        good = self.good(None)
        wrong_sequence = {"producer_id": 5, "producer_epoch": 0, "base_sequence": self.random.randrange(9)}
        return self.random.choice(
            (
                None,
                b"",
                good[:-1],
                good + good,
                good + b"rest",
                good[:30],
                good[:-1] + bytes([good[-1] ^ 1]),
                batch(bytes(9_000)),
                batch(b"again or too early", **wrong_sequence),
                batch(b"before 1970", b"x")[:27] + bytes(34),
            )
        )


async def answers(client: RawClient, frames, chance: random.Random) -> bytes:
    """What the client receives, bit by bit, for requests of which it has several under way."""
    received, at = b"", 0
    while at < len(frames):
        some = frames[at : at + chance.choice((1, 1, 2, 5, 20))]
        at += len(some)
        client.writer.write(b"".join(frame for frame, _ in some))
        for _ in range(sum(has_answer for _, has_answer in some)):
            size = await client.reader.readexactly(4)
            received += size + await client.reader.readexactly(int.from_bytes(size, "big"))
    return received


@pytest.mark.sampled(1)
@pytest.mark.parametrize("seed", range(4))
async def test_client_and_log_get_the_same_bytes_as_without_the_short_way(cluster, monkeypatch, seed):
    monkeypatch.setattr(SystemClock, "wall_ms", lambda _: NOW_MS)
    configs = {"max_message_bytes": "8000"} | ({"message_timestamp_type": "LogAppendTime"} if seed % 2 else {})
    results = []
    for name, way in (("short", Counting), ("usual", Forgetful)):
        monkeypatch.setattr("api.kafka.connection.RepeatedProduces", way)
        topic = await cluster.create(name, partitions=2, **configs)
        client = await RawClient.connect(cluster.nodes[0].listener.port)
        received = await answers(client, Script(seed, topic).frames(400), random.Random(seed))
        received = received.replace(topic.topic_id.bytes, bytes(16)).replace(name.encode(), b"-----")
        logs = [cluster.nodes[0].node.replica(topic.topic_id, partition).log for partition in range(2)]
        results.append((received, [log.segments.active.read_at(log.size_bytes, 0) for log in logs]))
        assert all(log.size_bytes for log in logs)
    assert min(WAYS["short"], WAYS["in a series"]) > 50, WAYS
    assert results[1] == results[0]


@pytest.mark.parametrize("version", [3, 4, 5, 6])
async def test_old_versions_take_the_short_way_but_not_with_zstd(cluster, client, version):
    await cluster.create("t")
    await known(client, produce("t", b"v"), version)
    zstd = [PartitionProduceData(0, batch(bytes(500), compression=Compression.ZSTD))]
    client.send(ApiKey.PRODUCE, produce("t", b"v"), version)
    client.send(
        ApiKey.PRODUCE,
        structs.replace(produce("t", b"v"), topic_data=[TopicProduceData("t", partition_data=zstd)]),
        version,
    )
    assert produced(await client.answer()).base_offset == 3
    assert produced(await client.answer()).error_code == ErrorCode.UNSUPPORTED_COMPRESSION_TYPE


async def test_an_unsupported_version_is_refused_however_often_it_is_repeated(cluster, client):
    await cluster.create("t")
    for _ in range(3):
        response = await client.ask(ApiKey.PRODUCE, produce("t", b"v"), 2)
        assert produced(response).error_code == ErrorCode.UNSUPPORTED_VERSION


# -- where the short way ends ----------------------------------------------------------------------------------------


async def test_s17_a_deleted_topic_is_unknown_at_once(cluster, client):
    """Before its replica is gone."""
    topic = await cluster.create("t")
    node, request = cluster.nodes[0].node, produce(topic.topic_id, b"v", acks=1)
    await known(client, request)
    node._cluster_image.image = structs.replace(node.image, topics={})
    assert produced(await client.ask(ApiKey.PRODUCE, request)).error_code == ErrorCode.UNKNOWN_TOPIC_ID


async def test_s7_a_batch_has_the_epoch_of_its_leader_and_who_leads_no_more_refuses(cluster, client):
    topic = await cluster.create("t")
    replica, request = cluster.nodes[0].node.replica(topic.topic_id, 0), produce(topic.topic_id, b"v", acks=1)
    await known(client, request)
    state = structs.replace(topic.partitions[0], leader_epoch=topic.partitions[0].leader_epoch + 1)
    replica.lead(state, min_in_sync_replicas=1)
    await known(client, request)
    found = fetched(await client.ask(ApiKey.FETCH, fetch(topic.topic_id, 5)))
    assert read_header(found.records).partition_leader_epoch == state.leader_epoch
    replica.resign()
    refused = await client.ask(ApiKey.PRODUCE, request)
    assert produced(refused).error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
    assert await (await RawClient.connect(cluster.nodes[0].listener.port)).ask(ApiKey.PRODUCE, request) == refused
    successor = cluster.nodes[0].node._reconciler.replicas[replica.key] = Replica(replica.log, replica._context)
    successor.lead(state, min_in_sync_replicas=1)
    assert produced(await client.ask(ApiKey.PRODUCE, request)).error_code == 0


async def test_the_short_way_ends_with_the_right_to_the_transactional_id(cluster):
    node, topic = cluster.nodes[0].node, await cluster.create("t")
    producer = await (await Transactions(cluster).start()).begin("pay", "t")
    writes = allow("alice", Operation.WRITE, ResourceType.TOPIC, "t")
    await set_acls(node, writes, allow("alice", Operation.WRITE, ResourceType.TRANSACTIONAL_ID, "pay"))
    await node.admin(SetAccessControlRequest(control=AccessControl.ON), timeout_s=5)
    await until(lambda: not node.authorizer.is_off)
    client = await connect_as(cluster.nodes[0].listener, "alice")
    stamp = {"producer_id": producer.producer_id, "producer_epoch": producer.epoch, "is_transactional": True}
    request = produce(topic.topic_id, records=batch(b"v", base_sequence=1, **stamp))
    request = structs.replace(request, transactional_id="pay")
    await known(client, request)
    await set_acls(node, writes)
    await known(client, produce(topic.topic_id, b"v"))  # so the node remembers that she may write to the topic
    for _ in range(3):
        refused = produced(await client.ask(ApiKey.PRODUCE, request))
        assert refused.error_code == ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED


async def test_a_lost_right_and_another_identity_count_at_once(cluster):
    node = cluster.nodes[0].node
    topic = await cluster.create("t")
    await set_acls(node, allow("alice", Operation.WRITE, ResourceType.TOPIC, "t"))
    await node.admin(SetAccessControlRequest(control=AccessControl.ON), timeout_s=5)
    await until(lambda: not node.authorizer.is_off)
    client = await connect_as(cluster.nodes[0].listener, "alice")
    request = produce(topic.topic_id, b"v")
    await known(client, request)
    connection = only_connection(cluster)
    alice, connection.identity = connection.identity, Identity("User:bob", "127.0.0.1")
    refused = produced(await client.ask(ApiKey.PRODUCE, request))
    assert refused.error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED
    connection.identity = alice
    await known(client, request)
    await set_acls(node)
    await until(lambda: not node.image.access.acls)
    refused = produced(await client.ask(ApiKey.PRODUCE, request))
    assert refused.error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED


@pytest.mark.ci
async def test_s14_requests_keep_their_order_behind_a_deletion_and_behind_a_long_check(cluster, client, monkeypatch):
    topic = await cluster.create("t")
    request = produce(topic.topic_id, b"v", acks=1)
    await known(client, request)
    client.send(ApiKey.PRODUCE, produce(topic.topic_id, b"deleted"))
    client.send(
        ApiKey.DELETE_RECORDS, DeleteRecordsRequest([DeleteRecordsTopic("t", [DeleteRecordsPartition(0, -1)])], 9999)
    )
    client.send(ApiKey.PRODUCE, produce(topic.topic_id, b"stays", acks=1))
    assert produced(await client.answer()).base_offset == 3
    assert (await client.answer()).topics[0].partitions[0].low_watermark == 4
    assert produced(await client.answer()).base_offset == 4
    many = LOOP_WEIGHT_MAX + 1
    client.send(ApiKey.PRODUCE, produce(topic.topic_id, *[b"v"] * many, acks=1))
    client.send(ApiKey.PRODUCE, request)
    assert [produced(await client.answer()).base_offset for _ in range(2)] == [5, 5 + many]


async def error_codes(client, topic, batches, version):
    """Send a request for each batch with one write, and return the error codes."""
    target = topic.topic_id if version >= 13 else topic.name
    send_together(client, [produce(target, records=records, acks=1) for records in batches], version)
    return [produced(await client.answer()).error_code for _ in batches]


@pytest.mark.parametrize(
    ("configs", "wrong", "code"),
    [
        ({"cleanup_policy": "compact"}, (None, b"v", (), NOW_MS), ErrorCode.INVALID_RECORD),
        ({"message_timestamp_before_max_ms": str(NOW_MS // 2)}, (b"k", b"v", (), 5), ErrorCode.INVALID_TIMESTAMP),
    ],
)
async def test_the_fast_paths_apply_a_topics_rules_to_every_record(cluster, client, configs, wrong, code):
    topic = await cluster.create("t", **configs)
    record = (b"k", b"v", (), NOW_MS)
    good = bytes(build_batch([record] * 3))
    bad = bytes(build_batch([record, wrong, record]))
    await known(client, produce(topic.topic_id, records=good, acks=1))
    WAYS.clear()
    assert await error_codes(client, topic, [good] * 12, 13) == [0] * 12
    assert await error_codes(client, topic, [good, bad, good], 13) == [0, code, 0]
    assert await error_codes(client, topic, [bad], 13) == [code]
    assert WAYS["in a series"] > 0
    assert WAYS["usual"] == 0


async def test_the_loop_walks_no_heavy_batch_or_series_of_a_compacted_topic(cluster, client):
    topic = await cluster.create("t", cleanup_policy="compact")
    half = [(b"k", b"", (), NOW_MS)] * (LOOP_WEIGHT_MAX // 2)
    await known(client, produce(topic.topic_id, records=bytes(build_batch(half)), acks=1))
    WAYS.clear()
    batches = [bytes(build_batch(records)) for records in (half, half, half * 2)]
    assert await error_codes(client, topic, batches, 13) == [0, 0, 0]
    assert +WAYS == {"short": 2, "usual": 1}


@pytest.mark.sampled(4)
@pytest.mark.parametrize("codec", [Compression.NONE, Compression.GZIP])
@pytest.mark.parametrize(("version", "sent_max_ms"), [(3, -1), (7, -1), (13, -1), (3, 1001), (7, 1001)])
async def test_e2_every_path_corrects_a_wrong_max_timestamp(cluster, client, version, sent_max_ms, codec):
    """The headers are those of sarama and of kafka-go's `Conn`, and the connection's sample selects none of them."""
    topic = await cluster.create("t")
    right = bytes(build_batch([(None, b"v", (), 9000)], compression=codec))
    wrong = bytes(with_max_timestamp([1000, 9000, 1001], sent_max_ms, compression=codec))
    heavy = bytes(with_max_timestamp([1000, *[9000] * LOOP_WEIGHT_MAX, 1001], sent_max_ms, compression=codec))
    for batches in ([right] * 11, [wrong], [wrong, right, wrong], [right, right, wrong], [heavy]):
        assert not any(await error_codes(client, topic, batches, version))
    assert produced(await client.ask(ApiKey.PRODUCE, produce(topic.topic_id, records=right, acks=-1))).error_code == 0
    stored = iterate_batches(fetched(await client.ask(ApiKey.FETCH, fetch(topic.topic_id, 0))).records)
    assert [(found.max_timestamp, found.crc_is_valid()) for found in stored] == [(9000, True)] * 20


async def test_a_request_that_ends_too_early_is_not_appended(cluster, client):
    topic = await cluster.create("t")
    request = produce(topic.topic_id, b"v")
    await known(client, request)
    frame = b"".join(ClientConnection("raw").send(ApiKey.PRODUCE, 13, request)[1])
    client.writer.write(frame[:-1] + b"\1")  # announces a tag
    assert await client.closed() == b""
    assert cluster.nodes[0].node.replica(topic.topic_id, 0).log.log_end_offset == 3


# -- series ----------------------------------------------------------------------------------------------------------


def send_together(client: RawClient, requests: list[ProduceRequest], version: int = 13) -> None:
    """In one packet."""
    frames = [b"".join(client._wire.send(ApiKey.PRODUCE, version, request)[1]) for request in requests]
    client.writer.write(b"".join(frames))


async def outcomes(client: RawClient, requests: list[ProduceRequest]) -> list[int | str]:
    """The base offset or the error of each request."""
    send_together(client, requests)
    answers = [produced(await client.answer()) for _ in requests]
    return [ErrorCode(one.error_code).name if one.error_code else one.base_offset for one in answers]


@pytest.mark.sampled(1)
@pytest.mark.parametrize("acks", [1, -1])
async def test_requests_that_arrive_together_are_one_write_and_each_counts(cluster, client, monkeypatch, acks):
    topic = await cluster.create("t")
    replica = cluster.nodes[0].node.replica(topic.topic_id, 0)
    await known(client, produce(topic.topic_id, b"v", acks=acks))
    writes, append = [], Segment.append
    monkeypatch.setattr(Segment, "append", lambda *of, **more: writes.append(append(*of, **more)))
    requests = [produce(topic.topic_id, *[b"v"] * count, acks=acks) for count in (1, 3, 2, 1)]
    assert await outcomes(client, requests) == [3, 4, 7, 9]
    assert (len(writes), replica.counts.produces, replica.counts.messages_in) == (1, 7, 10)


async def test_s13_repeated_batches_in_a_series_are_written_once(cluster, client):
    topic = await cluster.create("t")
    await known(client, produce(topic.topic_id, b"v"))

    def sent(*sequences):
        batches = [batch(b"v", producer_id=5, producer_epoch=0, base_sequence=one) for one in sequences]
        return outcomes(client, [produce(topic.topic_id, records=one) for one in batches])

    assert await sent(0, 1, 2) == [3, 4, 5]
    assert await sent(1, 2) == [4, 5]
    assert await sent(2, 3, 3, 9, 4) == [5, 6, 6, "OUT_OF_ORDER_SEQUENCE_NUMBER", 7]
    assert cluster.nodes[0].node.replica(topic.topic_id, 0).log.log_end_offset == 8


async def test_a_refused_series_does_not_hide_an_unreadable_one_of_the_first_batches(cluster, client):
    topic = await cluster.create("t")
    good = produce(topic.topic_id, b"v")
    await known(client, good)
    early = produce(topic.topic_id, records=batch(b"v", producer_id=5, producer_epoch=0, base_sequence=9))
    header = read_header(batch(b"v"))
    numbers = {"attributes": 0, "base_timestamp": NOW_MS, "max_timestamp": NOW_MS, "record_count": 1}
    unreadable = produce(topic.topic_id, records=bytes(rebuild_batch(header, b"no record", **numbers)))
    found = await outcomes(client, [good, early, good, good, good, unreadable, good])
    assert found == [3, "NOT_ENOUGH_REPLICAS", 4, 5, 6, "INVALID_RECORD", 7]


async def test_t1_a_series_takes_no_transactional_batch_without_a_transactional_id(cluster, client):
    topic = await cluster.create("t")
    good = produce(topic.topic_id, b"v")
    await known(client, good)
    records = batch(b"v", producer_id=5, producer_epoch=0, base_sequence=0, is_transactional=True)
    assert await outcomes(client, [good, produce(topic.topic_id, records=records)]) == [3, "INVALID_RECORD"]


@pytest.mark.ci
async def test_s15_a_disk_that_fails_in_a_series_leaves_all_of_it_in_doubt(cluster, client, monkeypatch):
    topic = await cluster.create("t")
    request = produce(topic.topic_id, b"v")
    await known(client, request)
    monkeypatch.setattr(Segment, "append", Mock(side_effect=OSError(errno.EIO, "broken")))
    send_together(client, [request] * 3)
    for _ in range(3):
        assert "may or may not be kept" in produced(await client.answer()).error_message
    assert Segment.append.call_count == 1


@pytest.mark.sampled(1)
@pytest.mark.parametrize("limit", [{"segment_bytes": "65536"}, {"segment_ms": "25000"}], ids=["size", "age"])
async def test_segments_begin_at_the_same_batches_as_without_series(cluster, client, limit):
    bases = []
    for together in (10, 1):
        topic = await cluster.create(f"t{together}", **limit)
        batches = [bytes(build_batch([(None, bytes(2000), (), NOW_MS + 1000 * (at - 99))])) for at in range(71)]
        requests = [produce(topic.topic_id, records=one, acks=1) for one in batches]
        await known(client, requests[0])
        for start in range(1, len(requests), together):
            await outcomes(client, requests[start : start + together])
        bases.append([one.base_offset for one in cluster.nodes[0].node.replica(topic.topic_id, 0).log.segments])
    assert WAYS["in a series"]
    assert (len(bases[0]), bases[0]) == (3, bases[1])


# -- acks=all --------------------------------------------------------------------------------------------------------


@pytest.fixture
def held_disk(monkeypatch):
    """Holds all later syncs until the event that it returns is set."""
    release, run = threading.Event(), LogSync.run

    def wait(sync):
        assert release.wait(30)
        run(sync)

    def hold() -> threading.Event:
        monkeypatch.setattr(LogSync, "run", wait)
        return release

    return hold


@pytest.mark.ci
async def test_s2_an_answer_waits_until_the_records_are_synced(cluster, client, held_disk):
    topic = await cluster.create("t")
    await known(client, produce(topic.topic_id, b"v"))
    release = held_disk()
    try:
        for acks in (-1, -1, 1):
            client.send(ApiKey.PRODUCE, produce(topic.topic_id, b"v", acks=acks))
        replica = cluster.nodes[0].node.replica(topic.topic_id, 0)
        await until(lambda: replica.log.log_end_offset == 6)
        assert (replica.high_watermark, bytes(client.reader._buffer)) == (3, b"")
    finally:
        release.set()
    assert [produced(await client.answer()).base_offset for _ in range(3)] == [3, 4, 5]


async def test_s2_a_series_waits_for_its_sync_and_within_the_limit_of_pipelining(cluster, client, held_disk):
    topic = await cluster.create("t")
    request, limit = produce(topic.topic_id, b"v"), cluster.context.settings.pipelined_requests_max
    await known(client, request)
    release = held_disk()
    try:
        send_together(client, [request] * (limit + 5))
        replica = cluster.nodes[0].node.replica(topic.topic_id, 0)
        await until(lambda: replica.log.log_end_offset > 3)
        assert (replica.log.log_end_offset, bytes(client.reader._buffer)) == (3 + limit, b"")
    finally:
        release.set()
    assert [produced(await client.answer()).base_offset for _ in range(limit + 5)] == list(range(3, limit + 8))


async def test_a_large_request_that_is_in_the_log_takes_no_memory_behind_one_that_waits(cluster, client, held_disk):
    topic = await cluster.create("t")
    await known(client, produce(topic.topic_id, b"v"))
    release = held_disk()
    try:
        client.send(ApiKey.PRODUCE, produce(topic.topic_id, b"v"))
        latest = ListOffsetsPartition(0, -1, -1)
        client.send(ApiKey.LIST_OFFSETS, ListOffsetsRequest(-1, 0, [ListOffsetsTopic("t", [latest])]))
        client.send(ApiKey.PRODUCE, produce(topic.topic_id, bytes(100_000)))
        await until(lambda: cluster.nodes[0].node.replica(topic.topic_id, 0).log.log_end_offset == 5)
        assert cluster.context.bytes_in_flight.requests.held_bytes == 0
    finally:
        release.set()


@pytest.mark.ci
async def test_after_its_timeout_a_write_is_in_doubt_and_a_lost_connection_leaves_nothing(cluster, client, held_disk):
    topic = await cluster.create("t")
    node = cluster.nodes[0].node
    replica, short = node.replica(topic.topic_id, 0), produce(topic.topic_id, b"v", timeout_ms=1000)
    await known(client, short)
    release = held_disk()
    try:
        doubt = produced(await client.ask(ApiKey.PRODUCE, short))
        assert (doubt.error_code, doubt.base_offset) == (ErrorCode.REQUEST_TIMED_OUT, -1)
        assert "may or may not be kept" in doubt.error_message
        client.send(ApiKey.PRODUCE, produce(topic.topic_id, b"v"))
        await until(lambda: node.purgatory.count(replica.safe_key) == 1)
        client.close()
        await until(lambda: node.purgatory.count(replica.safe_key) == 0)
    finally:
        release.set()


async def test_a_connection_with_many_partitions_takes_spare_destinations_and_returns_them(cluster, monkeypatch):
    monkeypatch.setattr("api.kafka.records.repeated_produce.OWN_DESTINATIONS", 2)
    topic = await cluster.create("t", partitions=6)
    client = await RawClient.connect(cluster.nodes[0].listener.port)
    requests = [produce(topic.topic_id, b"v", partition=partition, acks=1) for partition in range(6)]
    await known(client, requests[0])
    context = only_connection(cluster).listener.context
    context.spare_destinations = 3
    for _ in range(2):
        WAYS.clear()
        for request in requests:
            assert produced(await client.ask(ApiKey.PRODUCE, request)).error_code == 0
    assert (WAYS["short"], WAYS["usual"], context.spare_destinations) == (5, 1, 0)
    client.writer.close()
    await until(lambda: context.spare_destinations == 3)


@pytest.mark.ci
async def test_five_requests_in_flight_are_a_full_window(cluster, client, monkeypatch):
    topic = await cluster.create("t", partitions=5)
    await client.ask(ApiKey.PRODUCE, produce(topic.topic_id, b"alone"))
    fetches, may_sync, run = only_connection(cluster).listener.context.fetches, threading.Event(), LogSync.run
    monkeypatch.setattr(LogSync, "run", lambda sync: (may_sync.wait(30), run(sync)))
    for before in (0, 1):  # the usual way, and the short one
        assert fetches.full_windows == before
        for partition in range(5):
            client.send(ApiKey.PRODUCE, produce(topic.topic_id, b"v", partition=partition))
        await until(lambda before=before: fetches.full_windows > before)
        may_sync.set()
        for _ in range(5):
            await client.answer()
        may_sync.clear()
    may_sync.set()
