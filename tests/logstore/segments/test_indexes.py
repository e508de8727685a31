"""Indexes are caches of the log: reads and lookups are right whatever the index files contain (S18)."""

from dataclasses import replace
from random import Random

import pytest

from logstore.log_config import LogConfig
from logstore.segments.offset_index import OffsetIndex
from logstore.segments.time_index import TimeIndex
from tests.logstore.harness.cleaning_harness import clean, commit
from tests.logstore.harness.damaged_logs import BATCH_BYTES, a_log, flip, reopen
from tests.logstore.harness.owner import TOPIC_ID, Owner, append, read_all
from tests.logstore.harness.simulated_storage import SimulatedStorage
from wire.record_batch import build_batch, check_batches, iterate_batches

CONFIG = LogConfig(index_interval_bytes=200, segment_bytes=4000)
RECORDS = 120


@pytest.fixture
def stored():
    """A closed directory with one log of several indexed segments: (storage, paths of its index files)."""
    storage = SimulatedStorage()
    owner = Owner(storage).open(CONFIG)
    log = owner.log(config=CONFIG)
    for index in range(RECORDS):
        append(log, [b"record-%03d" % index], timestamp_ms=1000 + 10 * index)
    owner.settle()
    owner.close()
    assert len(log.segments) > 2
    return storage, storage.paths(".index") + storage.paths(".timeindex")


def check_everything(storage):
    log = Owner(storage).open(CONFIG).directory.logs[TOPIC_ID, 0]
    random = Random(7)
    for offset in random.sample(range(RECORDS), 40):
        assert read_all(log, offset)[0] == (offset, b"record-%03d" % offset)
        found = log.offset_for_timestamp(1000 + 10 * offset - 5, upper_offset=RECORDS)
        assert (found.offset, found.timestamp_ms) == (offset, 1000 + 10 * offset)
    assert append(log, [b"next"], timestamp_ms=9000).base_offset == RECORDS
    assert read_all(log, RECORDS)[0] == (RECORDS, b"next")
    return log


@pytest.mark.ci
def test_an_intact_index_finds_every_record(stored):
    storage, paths = stored
    assert len(paths) > 4
    check_everything(storage)


@pytest.mark.ci
def test_without_any_index_file_everything_is_found_and_the_files_come_back(stored):
    storage, paths = stored
    for path in paths:
        storage.unlink(path)
    log = check_everything(storage)
    log.roll()
    for path in paths:
        if path.endswith(".index") and len(storage.file(path.replace(".index", ".log")).live) > 1000:
            assert storage.status(path) is not None, path


@pytest.mark.sampled(2)
@pytest.mark.parametrize("fill", [b"\0", b"\xff", b"\x7f", b"\x01"])
def test_an_index_full_of_nonsense_is_rebuilt(stored, fill):
    storage, paths = stored
    for path in paths:
        file = storage.file(path)
        file.live[:] = fill * len(file.live)
    check_everything(storage)


@pytest.mark.sampled(4)
@pytest.mark.parametrize("seed", range(30))
def test_an_index_with_any_bytes_changed_gives_no_wrong_answer(stored, seed):
    storage, paths = stored
    random = Random(seed)
    for path in paths:
        file = storage.file(path)
        if file.live:
            for _ in range(random.randint(1, 4)):
                file.live[random.randrange(len(file.live))] = random.randrange(256)
    check_everything(storage)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("kept", [0, 1, 7, 8, 12, 13, 24])
def test_a_short_or_torn_index_is_completed(stored, kept):
    storage, paths = stored
    for path in paths:
        del storage.file(path).live[kept:]
    check_everything(storage)


@pytest.mark.sampled(2)
@pytest.mark.parametrize("suffix", [".index", ".timeindex"])
@pytest.mark.parametrize("entries", [0, 1, 3])
def test_either_index_may_be_short_alone(stored, suffix, entries):
    storage, paths = stored
    for path in paths:
        if path.endswith(suffix):
            del storage.file(path).live[entries * (8 if suffix == ".index" else 12) :]
    check_everything(storage)


def test_indexes_of_another_log_are_rebuilt(stored):
    storage, paths = stored
    for suffix in (".index", ".timeindex"):
        same = [path for path in paths if path.endswith(suffix)]
        contents = [bytes(storage.file(path).live) for path in same]
        for path, content in zip(same, contents[1:] + contents[:1], strict=True):
            storage.file(path).live[:] = content
    check_everything(storage)


# ---- what an entry says


COUNTS = (1, 7, 2, 30, 1, 1)
"""Records of the batches of a log, again and again."""


def a_log_of_large_batches(storage, config=CONFIG):
    owner = Owner(storage).open(config)
    log = owner.log(config=config)
    for number in range(60):
        values = [(b"k%d" % (number % 9), b"v" * 20, (), 1000 + number) for _ in range(COUNTS[number % len(COUNTS)])]
        buffer = build_batch(values)
        log.append(buffer, check_batches(buffer, max_batch_bytes=1 << 20), leader_epoch=1, now_ms=0)
    log.roll()
    commit(owner, log)
    return owner, log


def index_entries(storage):
    """(batch, its segment's base offset, relative offset) of every index entry, each of which must point to a batch."""
    for path in storage.paths(".index"):
        stem = path.removesuffix(".index")
        base_offset = int(stem.rpartition("/")[2])
        batches = {batch.position: batch for batch in iterate_batches(bytes(storage.file(stem + ".log").live))}
        for relative, position in OffsetIndex(storage, stem).entries():
            yield batches[position], base_offset, relative
        for timestamp_ms, relative in TimeIndex(storage, stem).entries():
            (batch,) = [one for one in batches.values() if one.base_offset <= base_offset + relative <= one.last_offset]
            assert batch.max_timestamp == timestamp_ms
            yield batch, base_offset, relative


@pytest.mark.parametrize("way", ["appended", "copied", "rebuilt", "compacted"])
def test_entries_name_the_last_offset_of_a_batch_as_kafkas_tools_expect(way):
    storage = SimulatedStorage()
    config = replace(CONFIG, cleanup_policy="compact") if way == "compacted" else CONFIG
    owner, log = a_log_of_large_batches(storage, config)
    if way == "copied":
        data, storage = [bytes(storage.file(path).live) for path in storage.paths(".log")], SimulatedStorage()
        follower = Owner(storage).open(CONFIG)
        copy = follower.log(config=CONFIG)
        for one in data:
            copy.append_replicated(one, now_ms=0)
        copy.roll()
        follower.close()
    elif way == "rebuilt":
        owner.close()
        for path in storage.paths("index"):
            storage.unlink(path)
        again = Owner(storage).open(CONFIG)
        for timestamp_ms in range(1000, 1060):
            again.log(config=CONFIG).offset_for_timestamp(timestamp_ms, upper_offset=log.log_end_offset)
        again.close()
    elif way == "compacted":
        assert clean(log).totals.removed_records > 0
        owner.close()
    else:
        owner.close()
    found = list(index_entries(storage))
    assert len(found) > 5
    assert any(batch.last_offset_delta for batch, _, _ in found)
    assert all(batch.last_offset == base_offset + relative for batch, base_offset, relative in found)


@pytest.mark.ci
def test_files_whose_entries_name_the_first_offset_are_read_as_they_are():
    """Files of earlier versions; they are not rebuilt."""
    storage = SimulatedStorage()
    owner, log = a_log_of_large_batches(storage)
    end_offset = log.log_end_offset
    owner.close()
    for path in storage.paths(".index"):
        stem = path.removesuffix(".index")
        batches = list(iterate_batches(bytes(storage.file(stem + ".log").live)))
        base_offset = int(stem.rpartition("/")[2])
        firsts = {batch.last_offset - base_offset: batch.base_offset - base_offset for batch in batches}
        for index in (OffsetIndex(storage, stem), TimeIndex(storage, stem)):
            is_by_offset = isinstance(index, OffsetIndex)
            entries = [(firsts[a], b) if is_by_offset else (a, firsts[b]) for a, b in index.entries()]
            storage.file(index.path).live[:] = b"".join(index.ENTRY.pack(*entry) for entry in entries)
            storage.file(index.path).sync()
    before = {path: bytes(storage.file(path).live) for path in storage.paths("index")}
    log = Owner(storage).open(CONFIG).log(config=CONFIG)
    for offset in range(end_offset):
        assert read_all(log, offset)[0][0] == offset
        batch = next(iterate_batches(log.read(offset, max_bytes=1, upper_offset=end_offset).data))
        assert log.offset_for_timestamp(batch.max_timestamp, upper_offset=end_offset).offset == batch.base_offset
    assert {path: bytes(storage.file(path).live) for path in storage.paths("index")} == before


@pytest.mark.parametrize("flush_at", [None, 0, 1, 300, 700, 1500])
def test_the_floor_is_found_in_the_file_and_in_memory(flush_at):
    storage = SimulatedStorage()
    index = OffsetIndex(storage, "segment")
    for number in range(1500):
        if number == flush_at:
            index.flush()
        index.append(number * 10, number * 100)
    if flush_at == 1500:
        index.flush()
    assert index.floor(-1) is None
    for key in (0, 5, 10, 2999, 3000, 7001, 14_989, 14_990, 99_999):
        number = min(key // 10, 1499)
        assert index.floor(key) == (number * 10, number * 100)
    for key in (*range(14_000, 0, -2_555), *range(3_745, 3_765), *range(7_495, 7_505)):  # across the ends of kept pages
        assert index.floor(key) == (key // 10 * 10, key // 10 * 100)
    assert len(index) == 1500
    index.keep(20)
    assert index.floor(99_999) == index.last() == (190, 1900)
    index.append(200, 2000)
    index.flush()
    assert index.floor(99_999) == (200, 2000)
    assert len(OffsetIndex(storage, "segment")) == 21


def test_a_lookup_reads_few_of_many_entries():
    """There are 33,000 in memory before a checkpoint, and each fetch that begins anywhere looks there."""
    read = []

    class Counted(OffsetIndex):
        class ENTRY:
            size, pack = OffsetIndex.ENTRY.size, OffsetIndex.ENTRY.pack

            @staticmethod
            def unpack_from(data, position):
                read.append(position)
                return OffsetIndex.ENTRY.unpack_from(data, position)

    index = Counted(SimulatedStorage(), "data/0")
    for key in range(0, 200_000, 2):
        index.append(key, key * 10)
    assert index.floor(123_457) == (123_456, 1_234_560)
    assert len(read) < 25


def test_an_index_costs_no_descriptor():
    storage = SimulatedStorage()
    index = TimeIndex(storage, "segment")
    index.append(5, 5)
    index.flush()
    assert index.floor(9) == (5, 5)
    assert storage.open_handles == 0


def test_timestamps_in_the_index_only_grow():
    """S20: a clock that jumps back must not make later lookups skip records."""
    index = TimeIndex(SimulatedStorage(), "segment")
    for timestamp, offset in ((10, 0), (30, 1), (20, 2), (30, 3), (31, 4), (-1, 5)):
        index.append_if_later(timestamp, offset)
    assert index.entries() == [(10, 0), (30, 1), (31, 4)]


@pytest.mark.sampled(4)
@pytest.mark.parametrize("bit", range(32))
def test_a_flipped_bit_in_the_index_of_a_compacted_log_hides_nothing(bit):
    """If offsets may have holes, only the entry's key shows that it belongs to another batch."""
    config = LogConfig(cleanup_policy="compact", index_interval_bytes=300, segment_bytes=20 * BATCH_BYTES)
    storage, path = a_log(30, checkpointed=30, config=config)
    index = path.replace(".log", ".index")
    entries = len(storage.file(index).live) // 8
    assert entries >= 3
    for position in range(entries * 2):
        storage, path = a_log(30, checkpointed=30, config=config)
        flip(storage, index, position * 4 + 3 - bit // 8, bit % 8)
        _, log = reopen(storage, config)
        assert [log.read(start, max_bytes=1, upper_offset=30).base_offset for start in range(20)] == [*range(20)]
