"""A read returns all batches that fit into `max_bytes`, and reads little of a large batch that does not fit."""

import random
from itertools import accumulate

import pytest

from logstore.log_answers import DamagedRangeError, NotCachedError
from logstore.partition_log import PartitionLog
from logstore.segments import segment
from logstore.storage import PosixStorage
from tests.logstore.harness.owner import Owner, append
from wire.record_batch import iterate_batches

LARGE = 300_000


class RecordingStorage(PosixStorage):
    def __init__(self) -> None:
        super().__init__()
        self.read_bytes = 0

    def pread(self, handle: int, size_bytes: int, position: int, /) -> bytes:  # type: ignore[override] # a method here
        self.read_bytes += size_bytes
        return PosixStorage.pread(handle, size_bytes, position)


@pytest.fixture
def owner(tmp_path):
    made = Owner(RecordingStorage(), str(tmp_path)).open()
    yield made
    made.close()


def filled(owner: Owner, value_sizes: list[int]) -> PartitionLog:
    log = owner.log()
    for size_bytes in value_sizes:
        append(log, [bytes(size_bytes)])
    return log


@pytest.mark.parametrize("at_least_one", [False, True])
def test_a_read_returns_exactly_the_batches_that_fit(owner, tmp_path, at_least_one):
    chance = random.Random(1)
    log = filled(owner, [chance.choice((1, 5000, LARGE, LARGE)) for _ in range(30)])
    (file,) = tmp_path.glob("*/*.log")
    batches = [bytes(batch.buffer) for batch in iterate_batches(file.read_bytes())]
    for _ in range(300):
        offset = chance.randrange(len(batches))
        ends = list(accumulate(map(len, batches[offset:])))
        max_bytes = max(chance.choice(ends[:5]) + chance.choice((-5000, -1, 0, 1, 61, 5000, 100_000)), 0)
        count = max(sum(end <= max_bytes for end in ends), at_least_one)
        found = log.read(offset, max_bytes=max_bytes, upper_offset=len(batches), at_least_one=at_least_one)
        assert found.next_offset == offset + count, (offset, max_bytes)
        assert bytes(found.data) == b"".join(batches[offset : offset + count])


@pytest.mark.parametrize(
    ("max_bytes", "at_least_one", "count"),
    [(LARGE, False, 0), (LARGE, True, 1), (2 * LARGE, False, 1), (4 * LARGE, False, 3)],
)
def test_a_read_takes_only_the_header_of_a_large_batch_that_does_not_fit(owner, max_bytes, at_least_one, count):
    log = filled(owner, [1] + [LARGE] * 5)
    log.read(0, max_bytes=1, upper_offset=6)  # so that the next read needs no lookup
    storage = owner.directory.storage
    storage.read_bytes = 0
    found = log.read(1, max_bytes=max_bytes, upper_offset=6, at_least_one=at_least_one)
    assert found.next_offset == 1 + count
    assert storage.read_bytes - len(found.data) < 200


def test_a_marker_between_large_batches_does_not_make_a_read_take_a_part_of_one(owner):
    log = filled(owner, [1] + [1, LARGE] * 4)
    log.read(0, max_bytes=1, upper_offset=9)
    storage = owner.directory.storage
    storage.read_bytes = 0
    found = log.read(1, max_bytes=2 * LARGE, upper_offset=9, at_least_one=False)
    assert found.next_offset == 4
    assert storage.read_bytes - len(found.data) < 200


def test_a_read_outside_the_page_cache_asks_for_all_its_bytes_at_once(owner, monkeypatch):
    log = filled(owner, [1] + [LARGE] * 5)
    log.read(0, max_bytes=1, upper_offset=6)
    monkeypatch.setattr(segment, "FRESH_MS", -1)
    monkeypatch.setattr(RecordingStorage, "is_cached", lambda *_: False)
    storage = owner.directory.storage
    storage.read_bytes = 0
    with pytest.raises(NotCachedError) as missing:
        log.read(1, max_bytes=4 * LARGE, upper_offset=6, cached_only=True)
    assert missing.value.size_bytes == 4 * LARGE
    assert storage.read_bytes == 0


@pytest.mark.parametrize("length", [-12, 0, 2**31 - 1])
def test_s18_a_damaged_length_is_not_taken_for_a_batch_that_does_not_fit(owner, tmp_path, length):
    log = filled(owner, [1] + [LARGE] * 3)
    position = len(log.read(0, max_bytes=1, upper_offset=4).data)
    (file,) = tmp_path.glob("*/*.log")
    with file.open("r+b") as opened:
        opened.seek(position + 8)
        opened.write(length.to_bytes(4, "big", signed=True))
    with pytest.raises(DamagedRangeError):
        log.read(1, max_bytes=LARGE, upper_offset=4, at_least_one=False)
