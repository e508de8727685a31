"""Reads single records from the coordinator's log by their offsets."""

from typing import Final, TypeVar

from broker.replication.replica import Replica
from broker.schedules.records import content_in
from wire.codec import DecodeError
from wire.errors import ErrorCode, RefusedError
from wire.record_batch import RecordBatch, iterate_batches

PARSED_AT_ONCE: Final = 32

T = TypeVar("T")


class RecordReader:
    """Keeps the last batch that it has read, because schedules that are due together are often neighbours."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._batch: RecordBatch | None = None
        self._values: dict[int, bytes | None] = {}

    def read(self, offset: int, kind: type[T]) -> T:
        """Return the content of the committed record at `offset`, which must be the latest record of its key.

        Raises RefusedError if the record is damaged, or this broker does not lead the log any more.
        """
        if offset not in self._values:
            self._values = self._read_from(offset)
        try:
            if (value := self._values.get(offset)) is not None:
                return content_in(value, kind)
        except DecodeError:
            pass
        reason = f"offset {offset} of {self._replica.name} can't be read: see `kraft status`"
        raise RefusedError(ErrorCode.CORRUPT_MESSAGE, reason)

    def _read_from(self, offset: int) -> dict[int, bytes | None]:
        batch = self._batch
        if batch is None or not batch.base_offset <= offset <= batch.last_offset:
            data = self._replica.fetch_now(offset, max_bytes=1, max_offsets=1).slice.data
            batch = self._batch = next(iterate_batches(data), None)
        if batch is None:
            return {}
        for records in batch.record_runs(offset, PARSED_AT_ONCE):
            if records and records[-1].offset >= offset:
                return {record.offset: record.value for record in records}
        return {}
