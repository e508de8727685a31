"""Turns fetched batches into the records of an answer, in short steps with other requests between them.

The records are first taken as columns: by `ColumnPass` on a compiled node, and by `BatchParser` on any other node or if
the pass has given up at a damaged record. The result is the same. The columns are then decoded if the client has asked
for that, and are sent as they are or built into a shape.

Many answers grow side by side, and each can be far larger than its batches. So an answer counts as bytes in flight
while it pauses. If the node holds too many bytes for that, the answer is finished without a pause, which frees them.
"""

from __future__ import annotations

from inspect import isfunction
from typing import TYPE_CHECKING, Any, Final

from api.http.protocol.errors import ApiError
from api.http.protocol.sending import LARGE_BYTES
from api.http.reads.batch_records import VALUE_BYTES_A_WEIGHT, Allowance, BatchParser, RecordRuns
from api.http.reads.column_pass import ColumnPass
from api.http.reads.record_columns import RecordColumns
from runtime.background.client_tasks import pause

if TYPE_CHECKING:
    from api.http.protocol.in_flight import HttpBytesInFlight
    from api.http.reads.leader_reads import Batches
    from api.http.reads.record_shapes import Shape
    from api.http.reads.schema_decoding import RecordDecoder

IS_COMPILED: Final = not isfunction(ColumnPass.steps)
COLUMNS_BYTES_MAX: Final = 4 << 20
"""The most bytes of records in an answer in columns. All of them are encoded in one step."""
OBJECT_BYTES: Final = 128
"""About how much memory a record or a header takes in columns, beside its own bytes."""
QUEUED_FROM_BYTES: Final = 8 << 20
"""While responses hold more memory than this, only a few are built at a time, and further requests wait."""


class AnswerRecords:
    """Builds the records for one answer, partition by partition, until the answer's limits are reached."""

    def __init__(
        self,
        in_flight: HttpBytesInFlight,
        *,
        max_records: int,
        max_bytes: int,
        decoder: RecordDecoder | None = None,
        sends_columns: bool = False,
    ) -> None:
        self.records_left = max_records
        self._in_flight = in_flight
        self._is_for_columns = sends_columns and IS_COMPILED
        max_bytes = min(max_bytes, COLUMNS_BYTES_MAX) if self._is_for_columns else max_bytes
        self._allowance = Allowance(max_bytes, is_for_columns=self._is_for_columns)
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
        step_ends: list[int] = []
        columns, next_offset = await self._take_decoded(batches, shape.topic, step_ends)
        count = len(columns.values)
        records: list[Any] = []
        start = 0
        # The records are built in the same steps in which they were taken.
        for step_end in (*step_ends, count):
            end = min(count, step_end)
            if end <= start:
                continue
            if start:
                await self._pause(0)
            try:
                records += shape.build(columns.part(start, end))
            except ApiError:
                if not records:
                    raise
            if len(records) < end:
                next_offset = columns.all_offsets()[len(records)]
                break
            start = end
        self.records_left -= len(records)
        return records, next_offset

    async def take_columns(self, batches: Batches, topic: str) -> tuple[RecordColumns, int]:
        """Do what `take` does, but return the records as columns, which every record fits."""
        columns, next_offset = await self._take_decoded(batches, topic, [])
        self.records_left -= len(columns)
        return columns, next_offset

    async def _take_decoded(self, batches: Batches, topic: str, step_ends: list[int]) -> tuple[RecordColumns, int]:
        """Return the records and the next offset. At each pause, add the number of records to `step_ends`."""
        if self.records_left == 0:
            return RecordColumns(), batches.start_offset
        if not batches.data:
            return RecordColumns(), batches.next_offset
        if len(batches.data) > LARGE_BYTES:
            await self._pause(0)  # the batches of many forwarded reads may have arrived together
        found = await self._take_in_one_pass(batches, step_ends) if IS_COMPILED else None
        columns, next_offset = found or await self._take_parsed(batches, step_ends)
        if self._decoder is not None and (count := await self._decoder.decode_first(topic, columns)) < len(columns):
            return columns.part(0, count), columns.all_offsets()[count]
        return columns, next_offset

    async def _take_in_one_pass(self, batches: Batches, step_ends: list[int]) -> tuple[RecordColumns, int] | None:
        column_pass = ColumnPass(batches, max_records=self.records_left, allowance=self._allowance)
        for batch_bytes in column_pass.steps():
            step_ends.append(column_pass.count)
            await self._pause(batch_bytes)
        return None if column_pass.has_given_up else (column_pass.columns(), column_pass.next_offset)

    async def _take_parsed(self, batches: Batches, step_ends: list[int]) -> tuple[RecordColumns, int]:
        step_ends.clear()  # those of a pass that has given up
        parser = BatchParser(batches, max_records=self.records_left, allowance=self._allowance)
        for batch_bytes in parser.steps():
            step_ends.append(sum(len(records) for _, records in parser.runs))
            await self._pause(batch_bytes)
        return RecordColumns.of(parser.runs), parser.next_offset

    async def parse(self, batches: Batches) -> tuple[RecordRuns, int]:
        """Only parse a partition's records, as `records_in` does, for a caller that converts them itself."""
        parser = BatchParser(batches, max_records=self.records_left, allowance=self._allowance)
        for batch_bytes in parser.steps():
            await self._pause(batch_bytes)
        return parser.runs, parser.next_offset

    async def _pause(self, batch_bytes: int) -> None:
        """Let other requests run, if the node can hold the records so far and a decompressed batch of this size."""
        in_flight = self._in_flight
        weight = self._whole_weight - self._allowance.left
        held_bytes = batch_bytes
        held_bytes += self.size_bytes + weight * OBJECT_BYTES if self._is_for_columns else weight * VALUE_BYTES_A_WEIGHT
        # Pauses may fill only half of the space for answers, so that no other read is refused because of them.
        if 2 * (in_flight.answer_bytes + held_bytes) <= in_flight.answer_bytes_max:
            in_flight.add_answers_unchecked(held_bytes)
            try:
                await pause(holds_much_memory=in_flight.answer_bytes > QUEUED_FROM_BYTES)
            finally:
                in_flight.add_answers_unchecked(-held_bytes)
