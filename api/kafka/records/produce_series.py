"""Appends a series with one write. A series is a run of Produce requests for one partition that have arrived together.

A series never waits for more requests, and is appended whole or not at all. Nothing is written if the log refuses one
of the batches, already has one of them, or would have to begin a new segment. Each request is then handled alone, and
gets its own outcome (S13, S15).
"""

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from api.kafka.flow.record_checks import needs_walk
from api.kafka.records.produce_destination import Destination
from broker.batch_checks import LOOP_WEIGHT_MAX, BatchSample, weight_of_batch
from broker.clock import Clock
from logstore.append_rules import check_append
from logstore.log_answers import AppendResult
from wire.connection import RequestFrame
from wire.errors import RefusedError

if TYPE_CHECKING:
    from wire.messages.headers import RequestHeader

SERIES_BYTES_MAX: Final = 256 * 1024
"""The largest series. Its batches are copied into one buffer, and beyond this size a single write gains nothing."""


class ProduceSeries:
    """Consecutive Produce requests for one partition, whose batches are appended with a single write."""

    __slots__ = ("_batches", "_clock", "_destination", "_reads_all", "headers")

    def __init__(self, destination: Destination, clock: Clock) -> None:
        self._clock = clock
        self._reads_all = False
        self._destination = destination
        self._batches: list[memoryview] = []
        self.headers: list[RequestHeader] = []

    def collect(self, frames: Iterable[RequestFrame], sample: BatchSample, *, count_max: int) -> None:
        """Add requests from the start of `frames` to the series, until a request does not fit or a limit is reached.

        If the first batch `needs_walk`, the append checks the records of all batches, so their weight is limited.
        Otherwise the series ends before such a batch. Each added batch is then counted in `sample`, and its records are
        checked here if the sample selects it.
        """
        destination = self._destination
        config = destination.replica.log.config
        bytes_left = SERIES_BYTES_MAX
        weight_left = LOOP_WEIGHT_MAX
        for frame in frames:
            bytes_left -= frame.size_bytes
            if bytes_left < 0 or len(self.headers) >= count_max or not destination.is_named_by(frame):
                return
            if self.headers and frame.header.client_id != self.headers[0].client_id:
                return  # the other client id may have a quota of time
            if (batch := destination.batch_of(frame)) is None:
                return
            if not self._reads_all and needs_walk(batch, config, destination.version, self._clock):
                if self._batches:
                    return
                self._reads_all = True
            if self._reads_all:
                weight_left -= weight_of_batch(batch)
                if weight_left < 0:
                    return
            elif sample.is_next_due(batch) and not self._is_readable(batch):
                return
            else:
                sample.is_due(batch)
            self._batches.append(batch)
            self.headers.append(frame.header)

    def _is_readable(self, batch: memoryview) -> bool:
        """Return whether the batch is small enough to check all its records on the loop, and passes that check."""
        if weight_of_batch(batch) > LOOP_WEIGHT_MAX:
            return False
        try:
            config = self._destination.replica.log.config
            return check_append(batch, config, now_ms=self._clock.wall_ms(), reads_all=True).fault is None
        except RefusedError:
            return False

    def append(self) -> list[AppendResult]:
        """Append all batches with one write, and return a result for each. Return an empty list if nothing was written.

        Raise OutcomeUnknownError if the disk fails during the write.
        """
        if len(self._batches) < 2:
            return []
        destination = self._destination
        replica = self._destination.replica
        buffer = bytearray().join(self._batches)
        try:
            checked = check_append(buffer, replica.log.config, now_ms=self._clock.wall_ms(), reads_all=self._reads_all)
            if checked.fault is not None or not replica.log.fits_active_segment(checked.batches):
                return []
            whole = replica.append_now(
                buffer, acks=destination.acks, checked=checked, in_transaction=destination.in_transaction
            )
        except RefusedError:
            return []
        if whole.is_duplicate:
            return []
        # The replica has counted the whole series as one request.
        replica.counts.produces += len(checked.batches) - 1
        results: list[AppendResult] = []
        offset = whole.base_offset
        timestamp_ms = whole.timestamp_ms
        for batch in checked.batches:
            results.append(AppendResult(offset, offset + batch.last_offset_delta, batch.size_bytes, timestamp_ms))
            offset += batch.record_count
        return results
