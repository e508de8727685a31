"""Correct the timestamps of records that a node stamped, because they came without one, while its clock was ahead.

A leader refuses records from the future (`message.timestamp.after.max.ms`), but the client has sent no time that it
could correct. Timestamps of clients stay as they are. The clock may be set right before the batch is sent or appended,
or it may be ahead of the leader's.
"""

from collections.abc import Iterable
from typing import Final

from wire.record_batch import RecordBatch, iterate_batches, shift_timestamps
from wire.records import TIMESTAMP_MAX

SKEW_MAX_MS: Final = 60_000
"""Smaller differences between two clocks are normal."""
UNDER_WAY_MS_MAX: Final = 120_000
"""The longest time between building a batch and sending it. An older timestamp is taken for the client's own."""


def correct_timestamps(buffer: bytearray, batches: Iterable[RecordBatch], *, sent_ms: int, now_ms: int) -> None:
    """Shift batches with the sender's time to this node's clock; `sent_ms` is the time of sending by the sender's."""
    ahead_ms = sent_ms - now_ms
    if ahead_ms <= SKEW_MAX_MS:
        return
    for batch in batches:
        age_ms = sent_ms - batch.max_timestamp
        is_senders = 0 <= age_ms <= UNDER_WAY_MS_MAX and age_ms < abs(now_ms - batch.max_timestamp)
        may_shift = is_senders and abs(batch.base_timestamp) <= TIMESTAMP_MAX  # a client may have built the batch
        if may_shift and batch.crc_is_valid():  # S18: a new CRC would hide that the batch is corrupt
            shift_timestamps(buffer, batch.position, delta_ms=-ahead_ms)


def correct_after_clock_change(buffer: bytearray, *, wall_ms: int, expected_ms: int) -> None:
    """Shift batches with this node's time if its clock was set back; `expected_ms` is what it would show otherwise."""
    if expected_ms - wall_ms > SKEW_MAX_MS:
        correct_timestamps(buffer, iterate_batches(buffer), sent_ms=expected_ms, now_ms=wall_ms)
