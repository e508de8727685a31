"""Transaction markers: the control batches that end a producer's transaction in one partition (KIP-98).

A marker has one record. The record's key holds a version and a type (0 for abort, 1 for commit). Its value holds a
version and the coordinator's epoch. A marker takes an offset in the log, but uses none of its producer's sequence
numbers.
"""

import re
import struct
from functools import cache
from typing import Final, NamedTuple

from wire.record_batch import (
    ATTRIBUTES_AT,
    CONTROL_BIT,
    HEADER_BYTES,
    LENGTH_AT,
    LENGTH_END,
    TRANSACTIONAL_BIT,
    RecordBatch,
    build_batch,
    rebuild_batch,
)
from wire.records import invalid

NO_COORDINATOR_EPOCH: Final = -1

_KEY: Final = struct.Struct(">hh")
_VALUE: Final = struct.Struct(">hi")
_VERSION: Final = 0
_ABORT: Final = 0
_COMMIT: Final = 1
_LENGTHS: Final = range(66, 76)
"""The `batch_length` of a marker. Its record's timestamp takes up to nine more bytes once it has a delete horizon."""


class Marker(NamedTuple):
    """The end of a transaction: a commit or an abort."""

    producer_id: int
    producer_epoch: int
    commits: bool
    coordinator_epoch: int


def build_marker(marker: Marker, *, timestamp_ms: int) -> bytearray:
    """Build the control batch of a marker."""
    key = _KEY.pack(_VERSION, _COMMIT if marker.commits else _ABORT)
    value = _VALUE.pack(_VERSION, marker.coordinator_epoch)
    plain = build_batch(
        [(key, value, (), timestamp_ms)], producer_id=marker.producer_id, producer_epoch=marker.producer_epoch
    )
    return rebuild_batch(
        RecordBatch(plain, 0),
        plain[HEADER_BYTES:],
        attributes=TRANSACTIONAL_BIT | CONTROL_BIT,
        base_timestamp=timestamp_ms,
        max_timestamp=timestamp_ms,
        record_count=1,
    )


def skip_markers(data: bytes | bytearray | memoryview, position: int) -> int:
    """Return the position after the whole markers that follow each other from `position` on, without parsing them.

    The batches must have been checked. A control batch of an unusual size ends the run, as any other batch does.
    """
    run = _run_of_markers().match(data, position)
    assert run is not None, "the pattern also matches no bytes"
    return run.end()


@cache
def _run_of_markers() -> re.Pattern[bytes]:
    """Return a pattern for any number of markers. It passes them ten times as fast as a loop in Python."""
    before = ATTRIBUTES_AT + 1 - LENGTH_END  # the bytes between the length and the attributes' low byte
    control = re.escape(bytes(low for low in range(256) if low & CONTROL_BIT))
    forms = (
        re.escape(length.to_bytes(4)) + b".{%d}[%b].{%d}" % (before, control, length - before - 1)
        for length in _LENGTHS
    )
    return re.compile(b"(?:.{%d}(?:%b))*" % (LENGTH_AT, b"|".join(forms)), re.DOTALL)


def read_marker(batch: RecordBatch) -> Marker | None:
    """Return the marker in a batch, or None if the batch has data, is empty, or has another type of control record.

    Raise RefusedError(INVALID_RECORD) for a malformed control record. Extra bytes after the known fields are ignored,
    because later versions may append fields.
    """
    if not batch.is_control or not batch.record_count:
        return None
    record = batch.records()[0]
    try:
        _, kind = _KEY.unpack_from(record.key or b"")
        if kind not in (_ABORT, _COMMIT):
            return None
        _, coordinator_epoch = _VALUE.unpack_from(record.value or b"")
    except struct.error:
        raise invalid(f"the control record at offset {batch.base_offset} is too short for a marker") from None
    return Marker(batch.producer_id, batch.producer_epoch, kind == _COMMIT, coordinator_epoch)
