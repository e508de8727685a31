"""A job or a dead letter that can't be read is never skipped in silence (Q2)."""

import base64

import pytest
import pytest_asyncio

from broker.shares import dead_letters
from tests.api.http.harness.queues import HttpQueue, deliveries, retry, run_command
from tests.api.http.harness.real_groups import group_cluster
from tests.cli.jobs.workers import ended, lines, reasons, worker_of
from wire.record_batch import Compression, RecordBatch, assemble_batch, build_batch, rebuild_batch
from wire.records import varint

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.ci]
TOO_MANY = "the record has more than 32,768 headers, so no HTTP worker can read it"
MALFORMED = "the record or its batch is malformed, so no worker can read it"


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory):
    async with group_cluster(tmp_path_factory.mktemp("unreadable"), size=1) as api:
        yield api


def with_headers(count):
    return build_batch([(None, b"many", [("", None)] * count, 1)])


def append(queue, batch):
    """Append a batch whose records are not checked, like most compressed batches of a Kafka producer."""
    replica = queue.api.cluster.leader(queue.topic).node.replica(queue.topic.topic_id, 0)
    replica.append_now(batch, acks=1)


async def drain(queue, folder):
    async with worker_of(queue, ["--", "sh", "-c", "cat >> done; echo >> done"], folder, drain=True) as process:
        return await ended(process)


def header(letter, name):
    (value,) = [header["value"] for header in letter["headers"] if header["name"] == f"__dlq.errors.{name}"]
    return base64.b64decode(value).decode()


async def test_job_with_too_many_headers_fails_with_its_reason_and_can_be_retried(nodes, tmp_path):
    queue = await HttpQueue(nodes).create("before")
    append(queue, with_headers(40_000))
    await queue.produce("after")
    assert f"{queue.name}-0 offset 1 is rejected: {TOO_MANY}" in await drain(queue, tmp_path)
    assert lines(tmp_path / "done") == ["before", "after"]
    assert await reasons(queue, 1) == {1: TOO_MANY}
    (letter,) = await queue.dead_letters()
    assert letter["value"]["data"] == "many"
    assert header(letter, "omitted") == "the record's 40000 headers, which are too many"
    assert header(letter, "message") == "a worker has rejected the record"
    assert (await retry(queue, node=1))["cleared_count"] == 1


async def test_dead_letter_of_a_job_with_the_most_headers_is_listed(nodes):
    queue = await HttpQueue(nodes).create()
    append(queue, with_headers(32_768))
    await queue.acknowledge("reject", await queue.acquire(timeout=30_000), reason="no")
    assert await reasons(queue, 1) == {0: "no"}


@pytest.mark.parametrize(
    "fields",
    [b"\x01\x02b\x02\x01\x01", b"\x01\x02b\x04\x00\x01", b"\x01\x7eb\x00", b"\x03\x02b\x00"],
    ids=["null header name", "missing header", "short value", "negative key length"],
)
async def test_malformed_record_fails_alone_and_hides_no_other_dead_letter(nodes, fields):
    queue = await HttpQueue(nodes).create()
    bodies = [b"\0\0" + varint(index) + own for index, own in enumerate([b"\x01\x02a\0", fields, b"\x01\x02c\0"])]
    append(queue, assemble_batch([varint(len(body)) + body for body in bodies], count=3, timestamps=(1, 1)))
    response = (await queue.ask(timeout=30_000)).body
    assert deliveries(response["records"]) == [("a", 1), ("c", 1)]
    assert response["unreadable"] == [{"topic_name": queue.name, "partition_id": 0, "offset": 1, "reason": MALFORMED}]
    await queue.acknowledge("reject", response["records"], reason="no")
    assert await reasons(queue, 3) == {0: "no", 1: MALFORMED, 2: "no"}


async def test_drain_reports_the_jobs_of_a_batch_that_no_node_can_decompress(nodes, tmp_path):
    queue = await HttpQueue(nodes).create()
    frame = RecordBatch(build_batch([(None, b"job", (), 1)] * 2, compression=Compression.GZIP), 0)
    times = {"base_timestamp": 1, "max_timestamp": 1}
    append(queue, rebuild_batch(frame, b"no gzip", attributes=frame.attributes, record_count=2, **times))
    assert f"queue {queue.name} has dropped 2 jobs without a dead letter" in await drain(queue, tmp_path)
    assert "dropped" not in await drain(queue, tmp_path)


@pytest.mark.parametrize("option", ["--summary", "--dry-run"])
async def test_group_retry_counts_the_dead_letters_that_it_cannot_list(nodes, capfd, monkeypatch, option):
    monkeypatch.setattr(dead_letters, "OWN_HEADERS_MAX", 50_000)  # release 0.12.0 copies all headers
    queue = await HttpQueue(nodes).create()
    append(queue, with_headers(40_000))
    await queue.acquire(timeout=30_000)
    await queue.described(dead_count=1)
    said = str(await run_command(nodes, capfd, "group", "retry", queue.name, option))
    assert "Missing: 1 dead letter." in said
    assert "No dead letters are waiting" not in said
