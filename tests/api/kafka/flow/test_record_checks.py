"""What no consumer could read is refused from a producer's first batch on; checks cost little and reorder nothing."""

import gzip
import threading
from unittest.mock import Mock

import pytest

from api.kafka.flow.record_checks import RecordChecks, needs_walk
from broker import batch_checks
from broker.batch_checks import FIRST_BATCHES
from logstore.log_config import LogConfig, TimestampType
from tests.api.kafka.harness.messages import NOW_MS, batch, fetch, fetched, produce, produced, values
from tests.api.kafka.harness.raw_client import RawClient
from tests.waiting import until
from tests.wire.batch_view import with_max_timestamp
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.record_batch import HEADER_BYTES, Compression, build_batch, read_header, rebuild_batch

RECORD = batch(b"v")[HEADER_BYTES:]
NEGATIVE_HEADERS = RECORD[:-1] + b"\x01"
MANY = batch_checks.LOOP_WEIGHT_MAX + 1


def claiming(payload, *, count=1, codec=Compression.NONE):
    like = read_header(batch(*[b""] * count))
    fields = {"base_timestamp": NOW_MS, "max_timestamp": NOW_MS, "record_count": count}
    return bytes(rebuild_batch(like, payload, attributes=int(codec), **fields))


UNREADABLE = {
    "gzip, not compressed": claiming(RECORD, codec=Compression.GZIP),
    "compressed twice": claiming(gzip.compress(gzip.compress(RECORD)), codec=Compression.GZIP),
    "more records than there are": claiming(RECORD, count=2),
    "fewer records than there are": claiming(gzip.compress(RECORD * 2), codec=Compression.GZIP),
    "minus one headers": claiming(NEGATIVE_HEADERS),
    "a large one": claiming(RECORD * MANY, count=MANY),
}


@pytest.mark.sampled(1)
@pytest.mark.parametrize("acks", [-1, 1])
async def test_what_no_consumer_could_read_is_refused_and_the_partition_goes_on(cluster, client, acks):
    await cluster.create("t")
    for what, records in UNREADABLE.items():
        answer = produced(await client.ask(ApiKey.PRODUCE, produce("t", records=records, acks=acks), 12))
        assert (answer.error_code, answer.base_offset) == (ErrorCode.INVALID_RECORD, -1), what
        assert answer.error_message, what
    assert produced(await client.ask(ApiKey.PRODUCE, produce("t", b"good"), 12)).base_offset == 0
    assert values(fetched(await client.ask(ApiKey.FETCH, fetch("t"), 12))) == [b"good"]


@pytest.mark.sampled(1)
@pytest.mark.parametrize("what", ["minus one headers", "a large one"])
async def test_without_acks_the_connection_says_so_by_closing(cluster, client, what):
    topic = await cluster.create("t")
    client.send(ApiKey.PRODUCE, produce("t", batch(b"good"), acks=0))
    client.send(ApiKey.PRODUCE, produce("t", records=UNREADABLE[what], acks=0), 12)
    assert await client.closed() == b""
    assert cluster.nodes[0].node.replica(topic.topic_id, 0).log.log_end_offset == 0


class HeldThread:
    """Checks that run in a thread begin, and end when the test says so."""

    def __init__(self, monkeypatch):
        self.go_on = threading.Event()
        self.begun = 0
        self._check = batch_checks.check_append
        monkeypatch.setattr(batch_checks, "check_append", self.check)

    def check(self, *of, **by):
        assert threading.current_thread() is not threading.main_thread()
        self.begun += 1
        assert self.go_on.wait(30)
        return self._check(*of, **by)


async def test_a_large_check_holds_up_no_other_connection_and_keeps_the_order_of_its_own(cluster, client, monkeypatch):
    """S13, S14: five batches of an idempotent producer are under way, the first of them is large."""
    await cluster.create("t")
    held = HeldThread(monkeypatch)
    sequence = 0
    for count in (MANY, 1, MANY, 1, 1):
        stamp = {"producer_id": 7, "producer_epoch": 0, "base_sequence": sequence}
        client.send(ApiKey.PRODUCE, produce("t", records=batch(*[b"v"] * count, **stamp)), 12)
        sequence += count
    await until(lambda: held.begun)
    other = await RawClient.connect(cluster.nodes[0].listener.port)
    assert produced(await other.ask(ApiKey.PRODUCE, produce("t", b"other"), 12)).base_offset == 0
    held.go_on.set()
    answers = [produced(await client.answer()) for _ in range(5)]
    assert [answer.error_code for answer in answers] == [0] * 5
    assert [answer.base_offset for answer in answers] == [1, 1 + MANY, 2 + MANY, 2 + 2 * MANY, 3 + 2 * MANY]
    assert held.begun == 2


async def test_a_connection_that_ends_meanwhile_leaves_nothing_behind(cluster, client, monkeypatch):
    topic = await cluster.create("t")
    held = HeldThread(monkeypatch)
    for count in (MANY, 1):
        client.send(ApiKey.PRODUCE, produce("t", records=batch(*[b"v"] * count)), 12)
    await until(lambda: held.begun)
    client.close()
    await until(lambda: not cluster.nodes[0].listener.connections)
    held.go_on.set()
    other = await RawClient.connect(cluster.nodes[0].listener.port)
    assert produced(await other.ask(ApiKey.PRODUCE, produce("t", b"other"), 12)).base_offset == 0
    assert cluster.nodes[0].node.replica(topic.topic_id, 0).log.log_end_offset == 1


# ---- which batches


def due(checks, count, times, codec=Compression.NONE):
    one = build_batch([(None, b"v" * 100, (), 0)] * count, compression=codec)
    return sum(checks.is_due(one) for _ in range(times))


def test_the_first_batches_of_every_codec_are_read_and_samples_of_the_later_ones():
    checks = RecordChecks()
    assert due(checks, 5_000, FIRST_BATCHES) == FIRST_BATCHES
    assert due(checks, 5_000, FIRST_BATCHES, Compression.ZSTD) == FIRST_BATCHES
    assert due(checks, 1, 1_000) == 100
    assert due(checks, 5_000, 5_000) == 1
    assert 5 <= due(checks, 100, 1_000, Compression.LZ4) - FIRST_BATCHES <= 10


@pytest.mark.parametrize(
    ("version", "count", "age_ms", "producer_id", "expected"),
    [
        (7, 2, 60_001, -1, True),
        (8, 2, 60_001, -1, False),
        (7, 1, 60_001, -1, False),
        (7, 2, 60_000, -1, False),
        (7, 2, 60_001, 0, False),
    ],
)
def test_a_plausible_header_is_doubted_only_if_kafka_gos_conn_may_have_aged_it(
    version, count, age_ms, producer_id, expected
):
    sent = build_batch([(None, b"v", (), NOW_MS)] * count, producer_id=producer_id, producer_epoch=0, base_sequence=0)
    clock = Mock(wall_ms=lambda: NOW_MS + age_ms)
    assert needs_walk(sent, LogConfig(), version, clock) is expected
    assert not needs_walk(sent, LogConfig(message_timestamp_type=TimestampType.LOG_APPEND_TIME), version, clock)


async def test_a_thread_corrects_a_large_batch_without_a_max_timestamp_that_comes_over_http():
    right = with_max_timestamp([NOW_MS] * MANY, NOW_MS)
    assert await batch_checks.check_if_long(right, LogConfig(), now_ms=NOW_MS) is None
    buffer = right + with_max_timestamp([NOW_MS] * MANY, -1)
    assert (await batch_checks.check_if_long(buffer, LogConfig(), now_ms=NOW_MS)).fault is None
    assert buffer == right + right
