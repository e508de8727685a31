"""Corrects the timestamps that a node gave to records while its clock was ahead.

A node stamps the records that come without a timestamp. A leader refuses records from the future
(`message.timestamp.after.max.ms`), and the client can't help that, because it has sent no time. Timestamps that clients
have set stay as they are. There are two cases: the node's clock is set right before the batch is sent or appended, or
the node's clock is ahead of the leader's clock. Where clocks are compared, nodes stamp by the majority's time (S20), so
both cases arise only in the first seconds after a jump.
"""

from collections.abc import Iterable
from typing import Final

from metadata.deciding.clock_comparison import APART_MS_MAX
from wire.record_batch import RecordBatch, iterate_batches, shift_timestamps
from wire.records import TIMESTAMP_MAX

SKEW_MAX_MS: Final = 2 * APART_MS_MAX
"""Timestamps are corrected only if a clock is ahead by more than this.

Two clocks that both count as right can be this far apart, and a client's own timestamps must not move between them.
"""
UNDER_WAY_MS_MAX: Final = 120_000
"""The longest time between building a batch and sending it. An older timestamp is taken for the client's own."""


def correct_timestamps(buffer: bytearray, batches: Iterable[RecordBatch], *, sent_ms: int, now_ms: int) -> None:
    """If the sending node's clock is far ahead, shift the timestamps that it set back to this node's time.

    `sent_ms` is the time of sending by the sender's clock, and `now_ms` is this node's time. `buffer` is changed in
    place.
    """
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
    """If this node's clock was set back after it stamped these batches, shift their timestamps back too.

    `wall_ms` is the clock's time, and `expected_ms` is the time that it would show if it had not been set.
    """
    if expected_ms - wall_ms > SKEW_MAX_MS:
        correct_timestamps(buffer, iterate_batches(buffer), sent_ms=expected_ms, now_ms=wall_ms)
