"""Bulk transfers to a far cluster keep more on the way, and still write and read each record once and in order."""

import itertools
import json
import os
import random

import msgspec
import pytest

from kraft_log import KraftError, Message, Refused
from kraft_log.core.links import sizes, uploads_ahead
from kraft_log.core.producing.producer import Producer
from kraft_log.core.protocol.calls import Answer
from kraft_log.core.protocol.retries import NoAnswerError
from kraft_log.core.requests.requester import _LOOPBACK_PREFIXES, Requester

SEED = int(os.environ.get("KRAFT_TEST_SEED", "1"))
BATCH = 10


@pytest.fixture
def far(monkeypatch):
    """Every cluster is far, and a few records fill a request or a page."""
    for name, value in {
        "requests.requester.FAR_S": 0,
        "requests.requester._LOOPBACK_PREFIXES": (),
        "producing.bulk_send.REQUEST_RECORDS_MAX": BATCH,
        "producing.write_plan.GATHERING_S": 60,
        "producing.write_plan.RUN_TARGET_S": 60,
        "producing.pending_writes.BATCH_RECORDS_MAX": BATCH,
        "producing.bundles.BUNDLE_RECORDS_MAX": 2 * BATCH,
        "links.sizes.BATCH_RECORDS_MAX": BATCH,
        "consuming.pager.PAGE_BYTES": 100,
        "consuming.pager.FAR_PAGE_BYTES_MAX": 400,
    }.items():
        monkeypatch.setattr(f"kraft_log.core.{name}", value)


def numbers_by_partition(records):
    found = {}
    for record in records:
        found.setdefault(record.partition, []).append(record.json())
    return found


@pytest.mark.usefixtures("far")
def test_batches_that_were_uploaded_ahead_are_sent_once_and_in_order(connect, proxy, topic):
    kraft = connect(proxy.address)
    assert kraft.send_many(topic, range(100)) == 100
    assert sum("/records?" in request for request in proxy.requests) == 100 // BATCH
    assert [record.json() for record in kraft.read(topic)] == list(range(100))


@pytest.mark.sampled(3)
@pytest.mark.usefixtures("far")
@pytest.mark.parametrize("accident", ["lost response", "unknown", "late turn"])
def test_an_upload_ahead_is_not_written_before_its_turn(kraft, topic, monkeypatch, accident):
    """The third batch is written, but its response goes wrong, while the fourth lacks only its last byte (P2)."""
    send, numbers, was_ahead = Requester._send, itertools.count(1), []

    async def send_and_spoil(requester, attempt):
        answer = await send(requester, attempt)
        if attempt.call.method != "POST" or "/records?" not in attempt.call.target or next(numbers) != 3:
            return answer
        was_ahead.append(attempt.exchange.__self__._held is not None)
        if accident == "lost response":
            raise NoAnswerError(attempt.server, "lost", is_sent=True)
        return (
            Answer(500, {}, json.dumps({"error_code": 500, "message": "a bug"}).encode())
            if accident == "unknown"
            else answer
        )

    monkeypatch.setattr(Requester, "_send", send_and_spoil)
    if accident == "late turn":
        monkeypatch.setattr(uploads_ahead, "HOLD_S_MAX", 0)
    if accident == "unknown":
        with pytest.raises(KraftError) as failure:
            kraft.send_many(topic, range(60))
        assert failure.value.progress == (20, (), tuple(range(20, 30)))
    kraft.send_many(topic, range(30 if accident == "unknown" else 0, 60))
    assert was_ahead == [True]
    assert [record.json() for record in kraft.read(topic)] == list(range(60))


@pytest.mark.sampled(1)
@pytest.mark.usefixtures("far")
@pytest.mark.parametrize("has_keys", [False, True])
def test_the_progress_of_a_large_run_is_exact(kraft, kraft_cluster, has_keys):
    topic = kraft_cluster.create_topic(partitions=3, configs={"max.message.bytes": 1_000})
    bad = random.Random(SEED).randrange(60, 200)
    messages = [Message("x" * 2_000 if at == bad else at, key=at % 7 if has_keys else None) for at in range(200)]
    with pytest.raises(Refused) as failure:
        kraft.send_many(topic, messages)
    progress, stored = failure.value.progress, numbers_by_partition(kraft.read(topic)).values()
    assert (progress.written_count, progress.in_doubt) == (bad, ())
    assert sorted(itertools.chain(*stored)) == [*range(bad), *progress.also_written]
    assert [*stored] == [*map(sorted, stored)]


@pytest.mark.sampled(2)
@pytest.mark.usefixtures("far")
@pytest.mark.parametrize(
    ("link", "expected"), [("direct", [10, 40, 30]), ("tunnel", [10] * 8), ("timeout", [10, 40, 10, 10, 10])]
)
def test_runs_grow_only_on_a_direct_link_without_timeouts(connect, proxy, topic, monkeypatch, link, expected):
    write_run, counts = Producer.write_run, []

    def count_rows(producer, topic, gathered, **keywords):
        counts.append(len(gathered.rows))
        proxy.losses += ["/records?"] * (link == "timeout" and len(counts) == 2)
        return write_run(producer, topic, gathered, **keywords)

    monkeypatch.setattr(Producer, "write_run", count_rows)
    if link == "tunnel":
        monkeypatch.setattr("kraft_log.core.requests.requester._LOOPBACK_PREFIXES", _LOOPBACK_PREFIXES)
    connect(proxy.address, timeout_s=600).send_many(topic, range(80))
    assert counts == expected


@pytest.mark.sampled(1)
@pytest.mark.usefixtures("far")
def test_a_large_batch_is_not_uploaded_again_while_its_quota_is_used_up(kraft, kraft_cluster, monkeypatch):
    topic, send, uploads, refusals = kraft_cluster.create_topic(partitions=4), Requester._send, [], []

    async def send_within_quota(requester, attempt):
        if attempt.call.method == "POST" and "/records" in attempt.call.target:
            uploads.extend([attempt] * attempt.call.is_write)
            if len(uploads) > 1 and len(refusals) < 20:
                refusals.append(Answer(429, {}, b'{"error_code": 429, "message": "above your quota"}'))
                return refusals[-1]
        return await send(requester, attempt)

    monkeypatch.setattr(Requester, "_send", send_within_quota)
    monkeypatch.setattr("kraft_log.core.protocol.retries.retry_after_s", lambda _: 0.001)
    monkeypatch.setattr("kraft_log.core.runtimes.runtime.JITTER_S_MAX", 0)
    kraft.send_many(topic, range(50))
    assert len(refusals) == 20
    assert len(uploads) <= 1 + 2 * 4
    assert sorted(record.json() for record in kraft.read(topic)) == list(range(50))


@pytest.mark.sampled(1)
def test_small_partitions_share_one_page(connect, proxy, kraft_client, kraft_cluster):
    topic = kraft_cluster.create_topic(partitions=8)
    kraft_client.send_many(topic, [Message(number, partition=number // 3) for number in range(24)])
    assert [record.json() for record in connect(proxy.address).read(topic)] == list(range(24))
    assert sum("/records" in request for request in proxy.requests) == 2  # the first finds the partitions' ends


@pytest.mark.sampled(1)
@pytest.mark.usefixtures("far")
def test_a_read_with_pages_ahead_survives_failures_of_partitions_and_requests(kraft, kraft_cluster, monkeypatch):
    chance, request, pages_ahead = random.Random(SEED), Requester.request, set()
    topic = kraft_cluster.create_topic(partitions=8)
    expected = {at: list(range(150 if at < 2 else chance.randint(1, 2))) for at in range(8)}
    kraft.send_many(topic, [Message(number, partition=at) for at, numbers in expected.items() for number in numbers])

    async def request_and_spoil(requester, call, *arguments):
        answer = await request(requester, call, *arguments)
        if len(found) > 100 and chance.random() < 0.3:
            raise Refused("not now")
        if found and "records:consume" in call.target and len(json.loads(call.body)["offsets"]) > 1:
            parts = msgspec.msgpack.decode(answer.body)["partition_data_list"]
            parts[0] = {"partition_id": parts[0]["partition_id"], "error_code": 50003}
            return answer._replace(body=msgspec.msgpack.encode({"partition_data_list": parts}))
        return answer

    monkeypatch.setattr(Requester, "request", request_and_spoil)
    records, found = kraft.read(topic), []
    for _ in range(100):
        try:
            for record in records:
                found.append(record)
                pages_ahead.add(len(getattr(records, "_twin", records)._reader._pager._ahead))
        except Refused:
            continue
    assert numbers_by_partition(found) == expected
    assert max(pages_ahead) == 2


def test_batches_have_all_records_and_stay_within_the_limits():
    chance = random.Random(SEED)
    records = [chance.choice([0, 10, 300_000, 900_000, 2_000_000]) for _ in range(200)] + [1] * 25_000
    batches = [records[part] for part in sizes.batch_slices(records)]
    assert [*itertools.chain(*batches)] == records
    assert all(len(batch) == 1 or 0 <= sum(batch) <= sizes.BATCH_BYTES_MAX for batch in batches)
    assert max(map(len, batches)) == sizes.BATCH_RECORDS_MAX
