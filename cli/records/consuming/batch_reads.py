"""Converts the record batches of a fetch to the records that `kraft consume` prints. The module is pure.

Importing it takes as long as reading thousands of records as JSON, so the consumer imports it only for a backlog.
"""

from collections.abc import Iterator

from cli.records.outputs.record_format import ConsumedRecords
from wire.errors import RefusedError
from wire.record_batch import Record, iterate_batches
from wire.record_columns import RECORDS_MIN, Columns, parse_columns


class UnreadableBatchError(Exception):
    """A batch has invalid records. The records of all earlier batches have been yielded."""


def records_in(data: bytes, topic: str, partition: int) -> Iterator[ConsumedRecords]:
    """Yield the records of the batches in order. A large batch is yielded alone, and small batches are combined."""
    for columns in _columns_in(data):
        yield ConsumedRecords(topic, partition, *columns)


def _columns_in(data: bytes) -> Iterator[Columns]:
    small: list[Record] = []
    is_readable = True
    try:
        for batch in iterate_batches(data):
            is_small = batch.record_count < RECORDS_MIN
            # A compressed batch with few records may still be large, so do not collect several of those.
            if small and (batch.compression or not is_small):
                yield Columns.of(small)
                small = []
            if is_small:
                small += batch.records()
            elif (columns := parse_columns(batch)) is not None:
                yield columns
            else:
                yield Columns.of(batch.records())
    except RefusedError:
        is_readable = False
    if small:
        yield Columns.of(small)
    if not is_readable:
        raise UnreadableBatchError
