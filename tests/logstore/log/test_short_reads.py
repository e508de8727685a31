"""A read of a few offsets has the first batches of an unlimited one, and reads and checks little more than those."""

import random

import pytest
from crc32c import crc32c

from logstore.log_answers import DamagedRangeError
from logstore.log_config import LogConfig
from logstore.segments.batch_walk import WINDOW_BYTES
from logstore.storage import PosixStorage
from tests.logstore.harness.cleaning_harness import append_keyed, clean, commit
from tests.logstore.harness.owner import Owner, append
from tests.logstore.harness.simulated_storage import SimulatedStorage
from wire.record_batch import iterate_batches


class CountingStorage(SimulatedStorage):
    log_bytes = 0

    def pread(self, handle, size_bytes, position, /):
        data = super().pread(handle, size_bytes, position)
        self.log_bytes += len(data) if self._open_file(handle)[1].endswith(".log") else 0
        return data


@pytest.fixture
def owner():
    return Owner(CountingStorage()).open()


def read(log, offset, **limits):
    return log.read(offset, **{"max_bytes": 1 << 20, "upper_offset": log.log_end_offset, **limits})


@pytest.mark.sampled(1)
@pytest.mark.parametrize("compacts", [False, True])
def test_a_short_read_ends_with_the_batch_that_reaches_its_offsets(compacts):
    chance = random.Random(1)
    config = LogConfig(cleanup_policy="compact" if compacts else "delete", segment_bytes=60_000)
    owner = Owner(SimulatedStorage()).open(config)
    log = owner.log(config=config)
    for _ in range(200):
        count, size = chance.choice((1, 1, 1, 5, 30)), chance.choice((1, 1, 50, 900))
        append_keyed(log, [(b"%d" % chance.randrange(400), bytes(size)) for _ in range(count)])
    commit(owner, log)
    assert (clean(log) is not None) == log.may_have_holes == compacts
    for _ in range(400):
        offset, max_offsets = chance.randrange(log.log_end_offset), chance.choice((1, 2, 10, 200))
        limits = {"max_bytes": chance.choice((1, 2000, 1 << 20)), "upper_offset": log.log_end_offset - offset % 50}
        expected = b""
        for batch in iterate_batches(read(log, offset, **limits).data):
            expected += batch.buffer
            if batch.next_offset >= offset + max_offsets:
                break
        assert bytes(read(log, offset, max_offsets=max_offsets, **limits).data) == expected, (offset, max_offsets)


@pytest.mark.parametrize(
    ("batch_records", "max_offsets", "batches"), [(1, 1, 1), (1, 100, 100), (50, 1, 1), (50, 100, 3), (500, 1, 1)]
)
def test_a_short_read_reads_little_and_checks_what_it_returns(owner, monkeypatch, batch_records, max_offsets, batches):
    log, storage, checked = owner.log(), owner.directory.storage, []
    for _ in range(2000 // batch_records):
        append(log, [bytes(100)] * batch_records)
    commit(owner, log)
    monkeypatch.setattr("logstore.log.log_reader.crc32c", lambda data: checked.append(data) or crc32c(data))
    storage.log_bytes = 0
    data = read(log, 1025, max_offsets=max_offsets).data
    assert len(list(iterate_batches(data))) == len(checked) == batches
    assert storage.log_bytes <= 1.5 * len(data) + 2 * WINDOW_BYTES


def test_a_short_read_returns_no_damaged_batch(tmp_path):
    owner = Owner(PosixStorage(), str(tmp_path)).open()
    log = owner.log()
    for number in range(100):
        append(log, [b"record-%02d" % number])
    commit(owner, log)
    (file,) = tmp_path.glob("*/*.log")
    with file.open("r+b") as opened:
        opened.seek(file.read_bytes().index(b"record-70"))
        opened.write(b"R")
    assert read(log, 68, max_offsets=2).next_offset == 70
    with pytest.raises(DamagedRangeError):
        read(log, 70, max_offsets=1)
    assert read(log, 71, max_offsets=1).next_offset == 72
    owner.close()
