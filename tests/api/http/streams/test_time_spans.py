"""A leader finds the offsets of a range of time, and remembers the times that it has walked through."""

import json
from pathlib import Path

import pytest

from broker.fetches import time_learning, time_spans
from broker.fetches.time_spans import FindTimeSpan, TimeRange, find_time_span
from logstore import time_stretches
from logstore.log.leader_epochs import LeaderEpochs
from tests.api.http.harness.event_streams import NDJSON
from tests.cli.backups.sites import running_site
from wire.record_batch import Compression

DAYS = [*range(40), 3]
"""The time of each batch of five records: forty days in order, and then a late batch of day 3."""


async def fill(site):
    for day in DAYS:
        rows = [(None, bytes(200), (), 1000 * day + number) for number in (2, 0, 4, 1, 3)]
        await site.write(rows, compression=Compression.GZIP if day % 2 else Compression.NONE)


@pytest.fixture
async def site(tmp_path, monkeypatch):
    monkeypatch.setattr(time_stretches, "STRETCH_BYTES", 2_000)
    monkeypatch.setattr(time_spans, "PASSED_BYTES_MAX", 0)
    monkeypatch.setattr(time_spans, "READ_BYTES", 2_000)
    monkeypatch.setattr(time_spans, "SCAN_S", 60)  # a scan that runs out of time ends elsewhere, and reads other bytes
    async with running_site(tmp_path / "site") as site:
        await site.create("t", 1)
        await fill(site)
        yield site


async def spans_of(site, since_ms, until_ms):
    """Return the spans of offsets, and how many bytes the leader has read to find them."""
    found = []
    scanned_bytes = 0
    offset = 0
    while offset is not None:
        span = await find_time_span(site.node, FindTimeSpan(*site.replica().key, offset, TimeRange(since_ms, until_ms)))
        scanned_bytes += span.scanned_bytes
        offset = span.end_offset
        if offset is not None and offset > span.start_offset:
            found.append((span.start_offset, offset))
    return found, scanned_bytes


async def test_only_the_first_search_reads_the_whole_log(site):
    first, first_bytes = await spans_of(site, 3_000, 4_000)
    assert first == [(15, 20), (200, 205)]
    again, later_bytes = await spans_of(site, 20_000, 20_001)
    assert again == [(100, 105)], "the lowest time of a batch is not that of its first record"
    assert later_bytes < first_bytes / 4
    assert (await spans_of(site, 20_005, 21_000))[0] == []


@pytest.mark.ci
async def test_a_leader_learns_a_large_logs_times_before_the_first_search(site, monkeypatch):
    monkeypatch.setattr(time_learning, "GROWTH_BYTES", 10_000)
    monkeypatch.setattr(time_learning, "STRETCH_BYTES", 2_000)
    monkeypatch.setattr(time_learning, "PAUSE_FACTOR", 0)
    await time_learning.TimeLearning(site.node).learn()
    found, scanned_bytes = await spans_of(site, 20_000, 20_001)
    assert found == [(100, 105)]
    assert scanned_bytes < site.replica().log.size_bytes / 4


@pytest.mark.ci
@pytest.mark.parametrize("fault", ["a flipped bit", "another history"])
async def test_times_that_may_be_wrong_are_learned_again(site, monkeypatch, fault):
    _, first_bytes = await spans_of(site, 3_000, 4_000)
    path = Path(site.replica().log.folder) / time_stretches.TIME_STRETCHES_FILE
    if fault == "a flipped bit":
        path.write_bytes(path.read_bytes()[:-1] + b"\x01")
    else:
        monkeypatch.setattr(LeaderEpochs, "epoch_for", lambda *_: 7)
    found, again_bytes = await spans_of(site, 3_000, 4_000)
    assert (found, again_bytes) == ([(15, 20), (200, 205)], first_bytes)


@pytest.mark.ci
async def test_the_file_stays_small_and_true_in_a_long_log(site, monkeypatch):
    monkeypatch.setattr(time_stretches, "STRETCHES_MAX", 4)
    for day in (3, 39, 0, 3):
        found, _ = await spans_of(site, 1000 * day, 1000 * day + 5)
        assert found == [(5 * at, 5 * at + 5) for at, time in enumerate(DAYS) if time == day]
    path = Path(site.replica().log.folder) / time_stretches.TIME_STRETCHES_FILE
    assert path.stat().st_size <= 8 + 4 * 40


@pytest.mark.ci
async def test_any_node_finds_the_spans_and_a_search_names_the_partition_that_it_lacks(tmp_path):
    async def search(node_id):
        path = "/topics/t/records:stream?timeout=0&until=4000"
        return [json.loads(line) for line in (await site.http("GET", path, node=node_id, headers=NDJSON)).splitlines()]

    async with running_site(tmp_path / "site", size=3) as site:
        topic = await site.create("t", 3)
        await fill(site)
        leader_id, other_id, _ = (partition.leader for partition in topic.partitions)
        await site.http("GET", "/topics/t/partitions/0/time-span?offset=0&timestamp=2&until=1", status=400)
        *lines, end = await search(other_id)
        assert [line["offset"] for line in lines if "event" not in line] == [*range(20), *range(200, 205)]
        assert (end["reason"], end["remaining_records"]) == ("finished", 0)

        await site.cluster.members[other_id].stop()
        *lines, end = await search(leader_id)
        assert len([line for line in lines if "event" not in line]) == 25
        assert (end["reason"], end["remaining_records"], end["unanswered_partition_ids"]) == ("try again", None, [1])
