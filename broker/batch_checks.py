"""Checks producers' batches before the append: on the event loop if that is quick, otherwise in a thread.

The estimated cost of a check is its *weight*. One unit of weight is the cost of a record of a hundred bytes, which is
less than a microsecond. Invariant: no check blocks the loop for more than 5 ms.
"""

import time
from collections.abc import Callable
from functools import partial
from typing import Final

from logstore.append_rules import CheckedBatches, check_append, check_records_of
from logstore.log_config import LogConfig
from runtime.background.client_threads import in_thread
from wire.record_batch import (
    ATTRIBUTES_AT,
    CODEC_MASK,
    HEADER_BYTES,
    Buffer,
    check_batches,
    iterate_batches,
    lacks_max_timestamp,
)

FIRST_BATCHES: Final = 10
LOOP_WEIGHT_MAX: Final = 1_000
"""The greatest weight of one request's check that runs on the loop. A heavier check runs in a thread."""
REST_S: Final = 0.0002
"""How long a checking thread pauses, so that the loop gets the interpreter's lock.

Without such pauses the thread would release the lock only every 5 ms.
"""
WORK_S: Final = 0.0003
"""How long the thread works between two pauses."""
BATCH_WEIGHT: Final = 8
PLAIN_BYTES: Final = 4096
"""So many uncompressed bytes are copied and checksummed in the time of one record, and so weigh one unit."""
PACKED_BYTES: Final = 24
"""So many compressed bytes are decompressed in the time of one record, and so weigh one unit."""


class Rests:
    """Makes work that runs in a thread pause regularly, so that the node's loop can run.

    The pauses are timed by the clock and not by a count of records, because compiled code is many times as fast.
    """

    __slots__ = ("_due_s", "_work_s")

    def __init__(self, work_s: float = WORK_S) -> None:
        self._work_s = work_s
        self._due_s = 0.0

    def rest_if_due(self) -> None:
        if time.perf_counter() >= self._due_s:
            if self._due_s:  # the first call only starts the clock, because most checks end with it
                time.sleep(REST_S)
            self._due_s = time.perf_counter() + self._work_s


def weight_of_batch(batch: Buffer) -> int:
    """Estimate the cost of decoding all records of one batch."""
    is_packed = batch[ATTRIBUTES_AT + 1] & CODEC_MASK
    count = int.from_bytes(batch[HEADER_BYTES - 4 : HEADER_BYTES], "big")
    return BATCH_WEIGHT + count + len(batch) // (PACKED_BYTES if is_packed else PLAIN_BYTES)


class BatchSample:
    """Selects the batches of one connection whose records are decoded before the append.

    A producer that builds unreadable batches does so from the start. So the first batches of each codec are decoded,
    and later ones only as often as that costs next to nothing: one small batch in ten, and large ones more rarely.
    """

    __slots__ = ("_firsts", "_unread")

    def __init__(self) -> None:
        self._firsts = [FIRST_BATCHES] * (CODEC_MASK + 1)
        self._unread = [0] * (CODEC_MASK + 1)

    def is_due(self, batch: Buffer) -> bool:
        """Return whether to decode the records of this batch.

        After a batch is decoded, as many batches are skipped as it had units of cost. So the decoding adds a few
        percent in total.
        """
        codec = batch[ATTRIBUTES_AT + 1] & CODEC_MASK
        unread = self._unread[codec]
        if unread:
            self._unread[codec] = unread - 1
            return False
        if self._firsts[codec]:
            self._firsts[codec] -= 1
        else:
            self._unread[codec] = weight_of_batch(batch)
        return True

    def is_next_due(self, batch: Buffer) -> bool:
        """Return what `is_due` would return, but without counting the batch."""
        return not self._unread[batch[ATTRIBUTES_AT + 1] & CODEC_MASK]


async def check_readable(buffer: Buffer) -> None:
    """Check the batches with `check_batches` and `check_records_of`, which may correct them; raises RefusedError."""
    if _weight(buffer) <= LOOP_WEIGHT_MAX:
        _check_readable(buffer)
    else:
        check = partial(_check_readable, buffer, rest=Rests().rest_if_due)
        await in_thread(check, is_batch_check=True)


def _check_readable(buffer: Buffer, rest: Callable[[], object] = lambda: None) -> None:
    check_records_of(check_batches(buffer, max_batch_bytes=len(buffer)), rest)


async def check_if_long(
    buffer: Buffer, config: LogConfig, *, now_ms: int, reads_all: bool = False
) -> CheckedBatches | None:
    """If the checks of an append would block the loop, run them in a thread and return their result.

    Return None without checking if they are quick, so that the append does them itself. Raise as `check_append`.
    """
    weight = len(buffer) // PLAIN_BYTES
    if weight <= LOOP_WEIGHT_MAX and (reads_all or config.reads_records or lacks_max_timestamp(buffer)):
        weight = _weight(buffer)
    if weight <= LOOP_WEIGHT_MAX:
        return None
    return await check_in_thread(buffer, config, now_ms=now_ms, reads_all=reads_all)


def is_quick_to_check(buffer: Buffer) -> bool:
    """Whether the loop may decode all records of these batches itself.

    That is never so for a compressed batch, because the caller may have no limit on how large it becomes.
    """
    weight = 0
    for batch in iterate_batches(buffer):
        weight += weight_of_batch(batch.buffer)
        if weight > LOOP_WEIGHT_MAX or batch.attributes & CODEC_MASK:
            return False
    return True


def _weight(buffer: Buffer) -> int:
    return sum(weight_of_batch(batch.buffer) for batch in iterate_batches(buffer))


async def check_in_thread(buffer: Buffer, config: LogConfig, *, now_ms: int, reads_all: bool) -> CheckedBatches:
    check = partial(check_append, buffer, config, now_ms=now_ms, reads_all=reads_all, rest=Rests().rest_if_due)
    return await in_thread(check, is_batch_check=True)
