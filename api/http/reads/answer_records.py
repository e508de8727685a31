"""Turns fetched batches into the records of an answer, in short steps with other requests between them.

A compiled node builds the records in one pass (`one_pass.py`). They are first parsed and then converted if the node is
not compiled, if they must be decoded, or if the pass has given up at a damaged record. The answer is the same.

Many answers grow side by side, and each can be far larger than its batches. So an answer counts as bytes in flight
while it pauses. If the node holds too many bytes for that, the answer is finished without a pause, which frees them.
"""

from __future__ import annotations

from inspect import isfunction
from itertools import pairwise
from typing import TYPE_CHECKING, Any, Final

from api.http.protocol.errors import ApiError
from api.http.protocol.sending import LARGE_BYTES
from api.http.reads.batch_records import VALUE_BYTES_A_WEIGHT, Allowance, BatchParser, RecordRuns
from api.http.reads.one_pass import OnePass
from api.http.reads.record_rendering import convert_records
from runtime.background.client_tasks import pause

if TYPE_CHECKING:
    from api.http.protocol.in_flight import HttpBytesInFlight
    from api.http.reads.leader_reads import Batches
    from api.http.reads.record_shapes import Shape
    from api.http.reads.schema_decoding import RecordDecoder

IS_COMPILED: Final = not isfunction(OnePass.steps)
QUEUED_FROM_BYTES: Final = 8 << 20
"""While responses hold more memory than this, only a few are built at a time, and further requests wait."""


class AnswerRecords:
    """Builds the records for one answer, partition by partition, until the answer's limits are reached."""

    def __init__(
        self, in_flight: HttpBytesInFlight, *, max_records: int, max_bytes: int, decoder: RecordDecoder | None = None
    ) -> None:
        self.records_left = max_records
        self._in_flight = in_flight
        self._allowance = Allowance(max_bytes)
        self._whole_weight = self._allowance.left
        self._decoder = decoder

    @property
    def is_full(self) -> bool:
        is_decoder_full = self._decoder is not None and self._decoder.is_full
        return self.records_left == 0 or self._allowance.left <= 0 or is_decoder_full

    @property
    def size_bytes(self) -> int:
        """The size of the records so far, after decompression."""
        return self._allowance.max_bytes - self._allowance.bytes_left

    async def take(self, batches: Batches, shape: Shape) -> tuple[list[Any], int]:
        """Build as many of a partition's records as still fit. Return them, and the next offset to read.

        The records end before one that can't be read or does not fit the format. Raises ApiError if that is the first.
        """
        if self.records_left == 0:
            return [], batches.start_offset
        if len(batches.data) > LARGE_BYTES:
            await self._pause(0)  # the batches of many forwarded reads may have arrived together
        return await self.take_in_one_pass(batches, shape) or await self._parse_and_convert(batches, shape)

    async def take_in_one_pass(self, batches: Batches, shape: Shape) -> tuple[list[Any], int] | None:
        """Do what `take` does if one pass can do that. Otherwise take nothing, and return None."""
        if not (IS_COMPILED and shape.can_build and self._decoder is None):
            return None
        one_pass = OnePass(batches, shape, max_records=self.records_left, allowance=self._allowance)
        for batch_bytes in one_pass.steps():
            await self._pause(batch_bytes)
        if one_pass.has_given_up:
            return None
        self.records_left -= len(one_pass.records)
        return one_pass.records, one_pass.next_offset

    async def parse(self, batches: Batches) -> tuple[RecordRuns, int]:
        """Only parse a partition's records, as `records_in` does, for a caller that converts them itself."""
        parser = BatchParser(batches, max_records=self.records_left, allowance=self._allowance)
        for batch_bytes in parser.steps():
            await self._pause(batch_bytes)
        return parser.runs, parser.next_offset

    async def _pause(self, batch_bytes: int) -> None:
        """Let other requests run, if the node can hold the records so far and a decompressed batch of this size."""
        in_flight = self._in_flight
        held_bytes = batch_bytes + (self._whole_weight - self._allowance.left) * VALUE_BYTES_A_WEIGHT
        # Pauses may fill only half of the space for answers, so that no other read is refused because of them.
        if 2 * (in_flight.answer_bytes + held_bytes) <= in_flight.answer_bytes_max:
            in_flight.change_answers(held_bytes)
            try:
                await pause(holds_much_memory=in_flight.answer_bytes > QUEUED_FROM_BYTES)
            finally:
                in_flight.change_answers(-held_bytes)

    async def _parse_and_convert(self, batches: Batches, shape: Shape) -> tuple[list[Any], int]:
        parser = BatchParser(batches, max_records=self.records_left, allowance=self._allowance)
        # The runs are converted in the same steps in which they were parsed.
        step_starts = [0]
        for batch_bytes in parser.steps():
            if len(parser.runs) > step_starts[-1]:
                step_starts.append(len(parser.runs))
            await self._pause(batch_bytes)
        runs = parser.runs
        next_offset = parser.next_offset
        if self._decoder is not None:
            runs, next_offset = await self._decoder.decode_first(shape.topic, runs, next_offset)
        records: list[Any] = []
        where = shape.topic, shape.partition
        for start, end in pairwise([*step_starts, len(parser.runs)]):
            if start:
                await self._pause(0)
            try:
                some, mismatch_offset = convert_records(runs[start:end], -1, where, shape.convert)
            except ApiError as error:
                if not records:
                    raise
                some = []
                mismatch_offset = error.details["offset"]
            records += some
            if mismatch_offset >= 0:
                next_offset = mismatch_offset
                break
        self.records_left -= len(records)
        return records, next_offset
