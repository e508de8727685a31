"""A read costs what it returns, and answers as if it had read everything. Node 2 leads, and node 1 forwards."""

import asyncio
import random
from unittest.mock import AsyncMock

import pytest
import pytest_asyncio

from api.http.protocol.media import BINARY_V2, NDJSON, RECORD_BATCH
from api.http.reads import leader_reads
from broker.clock import SystemClock
from logstore.log.rolling import roll
from logstore.partition_log import PartitionLog
from metadata.integers import MAX_INT32
from tests.api.http.harness.real_groups import C
from tests.api.http.harness.transactional import entry, transaction_cluster
from tests.waiting import until
from wire.record_batch import build_batch, iterate_batches

pytestmark = pytest.mark.asyncio(loop_scope="module")

PARTITIONS = 10


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def api(tmp_path_factory):
    """Each partition of `singles` has 100 batches of one record."""
    async with transaction_cluster(tmp_path_factory.mktemp("read-cost"), settings=["log.cleaner.backoff.ms=50"]) as api:
        await create(api, "singles", PARTITIONS)
        for partition in range(PARTITIONS):
            await write(api, "singles", [[(None, b"1")]] * 100, partition)
        yield api


@pytest.fixture
def batches_read(monkeypatch):
    """The batches that logs have read and checked, but for those of internal topics."""
    batches, read = [], PartitionLog.read

    def counting(log, offset, **limits):
        found = read(log, offset, **limits)
        batches.extend(() if log.name.startswith("__") else iterate_batches(found.data))
        return found

    monkeypatch.setattr(PartitionLog, "read", counting)
    monkeypatch.setattr("broker.groups.lag.unread_records._search", AsyncMock())  # the watch of lags reads at any time
    return batches


def log_of(api, topic):
    node = api.cluster.members[2].node
    return node.replica(node.image.topic(topic).topic_id, 0).log


async def create(api, name, partitions=1, **configs):
    await api.replicated(name, [[2]] * partitions, **configs)
    await api.cluster.led(name, partitions)


def records_path(topic, partition=0):
    return f"{C}/topics/{topic}/partitions/{partition}/records"


async def write(api, topic, batches, partition=0):
    data = b"".join(
        build_batch([(key, value, (), SystemClock().wall_ms()) for key, value in batch]) for batch in batches
    )
    answer = await api(
        "POST", records_path(topic, partition), data=data, headers={"Content-Type": RECORD_BATCH}, node=2
    )
    assert answer.status == 200, answer


async def consume(api, topic, query="", *, node=2, **body):
    answer = await api("POST", f"{records_path(topic, '-')}:consume{query}", json=body, node=node)
    assert answer.status == 200, answer
    return [record for part in answer.body["partition_data_list"] for record in part.get("records", ())]


@pytest.mark.parametrize("node", [1, 2])
@pytest.mark.parametrize(
    ("path", "accept"),
    [
        (records_path("singles"), NDJSON),
        (records_path("singles").removeprefix(C), BINARY_V2),
        (records_path("singles") + ":stream", NDJSON),
    ],
)
async def test_a_route_reads_the_batches_that_it_returns(api, batches_read, path, accept, node):
    answer = await api("GET", f"{path}?offset=40&max_records=3", headers={"Accept": accept}, node=node)
    assert [record["offset"] for record in answer.body if "event" not in record] == [40, 41, 42]
    assert [batch.base_offset for batch in batches_read] == [40, 41, 42]


@pytest.mark.parametrize(("max_records", "node", "batches_max"), [(3, 2, 3), (150, 2, 150), (3, 1, 8 * 3)])
async def test_the_partitions_of_a_pull_share_its_limit(api, batches_read, max_records, node, batches_max):
    """Another node is asked for eight partitions at once."""
    records = await consume(api, "singles", from_beginning=True, max_poll_records=max_records, node=node)
    assert max_records == len(records) <= len(batches_read) <= batches_max


@pytest.mark.ci
async def test_a_consumer_instance_reads_few_batches(api, batches_read):
    path = await api.instance("singles", subscribes=True)
    assert list(await api.poll(path, max_records=3)) == [0, 1, 2]
    assert 3 <= len(batches_read) <= (3 if api.coordinator("singles") == 2 else 8 * 3)


async def test_records_that_do_not_fit_the_format_do_not_keep_out_those_of_other_partitions(api):
    await create(api, "halves", 2)
    await write(api, "halves", [[(None, b"\xff")]] * 5, 0)
    await write(api, "halves", [[(None, b"1")]] * 5, 1)
    for _ in range(2):  # each partition is the first once
        assert len(await consume(api, "halves", "?format=json", from_beginning=True, max_poll_records=2)) == 2


async def test_a_long_poll_waits_for_min_bytes_although_it_has_its_records(api, batches_read):
    await create(api, "slow")
    await write(api, "slow", [[(None, b"1")]] * 3)
    poll = asyncio.ensure_future(api.fetch("slow", query="max_records=1&min_bytes=1000&timeout=60000", node=2))
    await until(lambda: batches_read)
    await write(api, "slow", [[(None, bytes(1000))]])
    assert tuple(map((await poll).body.get, ("next_offset", "high_watermark"))) == (1, 4)


async def assert_as_without_the_limit(api, monkeypatch, topic, queries):
    async def answers():
        found = [await api.fetch(topic, query=query, node=2) for query in queries]
        return [(one.body, one.headers["Stream-Next-Offset"], one.headers["Stream-Up-To-Date"]) for one in found]

    limited, read = await answers(), leader_reads._read_visible

    def read_all(context, replica, offset, wanted, batch_bytes_max):
        return read(context, replica, offset, wanted._replace(max_records=MAX_INT32), batch_bytes_max)

    monkeypatch.setattr(leader_reads, "_read_visible", read_all)
    assert limited == await answers()


@pytest.mark.ci
async def test_markers_and_aborted_records_do_not_count(api, monkeypatch, batches_read):
    await create(api, "mixed")
    await api.produce("mixed", 0, "0", "1")
    await api.abort("mixed", *"2345678")
    await api.atomic(entry("mixed", "10"), entry("mixed", "11"))
    await api.abort("mixed", "13")
    await write(api, "mixed", [[(None, b"1")]] * 100)
    await api.abort("mixed", "115")
    await until(lambda: log_of(api, "mixed").last_stable_offset == 117)
    batches_read.clear()
    answer = await api.fetch("mixed", query="offset=1&max_records=3")
    assert ([record["offset"] for record in answer.body["records"]], answer.body["next_offset"]) == ([1, 10, 11], 15)
    assert len(batches_read) < 50
    queries = [
        f"offset={offset}&max_records={count}{more}"
        for offset in (0, 1, 4, 9, 11, 113, 115)
        for count in (1, 2, 3)
        for more in ("", "&isolation=read_uncommitted", "&max_bytes=1")
    ]
    await assert_as_without_the_limit(api, monkeypatch, "mixed", queries)


async def test_holes_do_not_count(api, monkeypatch):
    chance = random.Random(2)
    await create(api, "holes", cleanup_policy="compact")
    keys = [
        [b"%d" % chance.choice((0, 0, 0, chance.randrange(99))) for _ in range(chance.choice((1, 5)))]
        for _ in range(30)
    ]
    await write(api, "holes", [[(key, b"1") for key in batch] for batch in keys])
    log = log_of(api, "holes")
    roll(log, log.log_end_offset)
    await until(lambda: log.compaction.clean_end_offset == log.log_end_offset)
    assert 3 * len(await api.values("holes")) < log.log_end_offset
    queries = [f"offset={offset}&max_records={count}" for offset in range(0, log.log_end_offset, 4) for count in (1, 3)]
    await assert_as_without_the_limit(api, monkeypatch, "holes", queries)
