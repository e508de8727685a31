"""Two logs have the same digest exactly if their readers end up with the same records, however they were compacted."""

import asyncio
from random import Random

import pytest

from broker.comparing.digests import Digest, OffsetRange, digest_of
from logstore.partition_log import PartitionLog
from tests.logstore.harness.cleaning_harness import COMPACT, append_keyed, as_map, clean, commit
from tests.logstore.harness.owner import Owner
from tests.logstore.harness.simulated_storage import SimulatedStorage
from tests.logstore.harness.transaction_harness import end, read_committed, send


def digest(log: PartitionLog, *, start_offset: int = 0, is_compacted: bool = True) -> Digest:
    offsets = OffsetRange(start_offset, log.log_end_offset if is_compacted else start_offset, log.log_end_offset)
    return asyncio.run(digest_of(log, offsets, lambda read: asyncio.sleep(0, read())))


def log_with(*batches) -> PartitionLog:
    owner = Owner(SimulatedStorage()).open(COMPACT)
    log = owner.log(config=COMPACT)
    for records in batches:
        append_keyed(log, records)
    commit(owner, log)
    return log


@pytest.mark.sampled(2)
@pytest.mark.parametrize("seed", range(10))
def test_neither_compaction_nor_a_lack_of_memory_changes_a_digest(seed, monkeypatch):
    rng, owner = Random(seed), Owner(SimulatedStorage()).open(COMPACT)
    log = owner.log(config=COMPACT)
    for number in range(60):
        records = [(b"%d" % rng.randrange(30), rng.choice((None, b"%d" % number, b"x"))) for _ in range(3)]
        if rng.random() < 0.3:
            send(log, 7, *records)
            end(log, 7, commits=rng.random() < 0.5)
        else:
            append_keyed(log, records)
    commit(owner, log)
    whole, later, size_bytes = digest(log), digest(log, start_offset=100), log.size_bytes
    assert len(as_map(read_committed(log))) == whole.keys_count > 4
    monkeypatch.setattr("broker.comparing.digests.KEYS_MAX", 3)
    for now_ms in (0, 10**9, 2 * 10**9):  # the later cleanings remove tombstones and markers
        clean(log, now_ms=now_ms)
        assert (digest(log), digest(log, start_offset=100)) == (whole, later)
    assert log.size_bytes < size_bytes


@pytest.mark.parametrize("is_compacted", [False, True])
@pytest.mark.parametrize("other", [(b"b", b"other"), (b"c", b"2"), (b"b", None)])
def test_another_value_or_key_changes_a_digest(other, is_compacted):
    first, same, changed = (log_with([(b"a", b"1")], [last]) for last in ((b"b", b"2"), (b"b", b"2"), other))
    digests = [digest(log, is_compacted=is_compacted) for log in (first, same, changed)]
    assert digests[0] == digests[1] != digests[2]
    assert (digests[0].keys_count, digests[0].records_count) == ((2, 0) if is_compacted else (0, 2))
