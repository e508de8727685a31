"""The judge of replicas sees a lost key and another record, and takes no compaction for a difference."""

import pytest

from tests.faults.harness.checkers.replica_agreement import differences
from tests.faults.harness.checkers.replica_logs import Segment
from wire.record_batch import build_batch, stamp

WHOLE = {0: (b"a", b"old"), 1: (b"b", b"old"), 2: (b"a", b"new"), 3: (b"c", b"last")}


def replica(records: dict[int, tuple[bytes, bytes]], start: int = 0) -> list[Segment]:
    content = bytearray()
    for offset, (key, value) in records.items():
        stamp(batch := build_batch([(key, value, (), 1000)]), 0, base_offset=offset, leader_epoch=1)
        content += batch
    return [Segment("segment", start, bytes(content))]


def without(*offsets: int) -> dict[int, tuple[bytes, bytes]]:
    return {offset: record for offset, record in WHOLE.items() if offset not in offsets}


@pytest.mark.parametrize(
    ("other", "is_compacted", "expected"),
    [
        (replica(without(0)), True, ""),
        (replica(without(3)), True, ""),
        (replica(without(0, 1), start=2), False, ""),
        (replica(without(0)), False, "only one of replica 1 and replica 2 has offset 0"),
        (replica(without(1)), True, "replica 1 and replica 2 differ in the last value of 1 keys, such as b'b'"),
        (replica(WHOLE | {0: (b"a", b"other")}), True, "replica 1 and replica 2 differ at offset 0"),
    ],
)
def test_replicas_differ_only_in_what_readers_get(other, is_compacted, expected):
    assert "".join(differences({1: replica(WHOLE), 2: other}, is_compacted=is_compacted)) == expected
