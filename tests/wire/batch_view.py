"""A buffer as a record batch whose CRC was checked, and batches that no producer here would build."""

from crc32c import crc32c

from wire.record_batch import RecordBatch, build_batch, read_header
from wire.record_filter import filtered_batch
from wire.record_walk import KeptRecords, RecordWalk


def view(buffer) -> RecordBatch:
    batch = read_header(bytes(buffer))
    assert batch is not None
    assert batch.crc_is_valid()
    return batch


def with_max_timestamp(timestamps, max_timestamp, *, value=b"v", **options):
    """A batch with a record for each timestamp, whose header claims `max_timestamp`, as some clients' headers do."""
    buffer = build_batch([(b"k", value, (), timestamp) for timestamp in timestamps], **options)
    buffer[35:43] = max_timestamp.to_bytes(8, signed=True)
    buffer[17:21] = crc32c(buffer[21:]).to_bytes(4)
    return buffer


def walk(batch: RecordBatch) -> RecordWalk:
    return RecordWalk(batch, batch.plain_records())


def with_records(batch: RecordBatch, indexes, **options) -> RecordBatch:
    """What compaction makes of a batch of which only the records with these indexes stay."""
    record = walk(batch)
    kept = KeptRecords(record)
    for index in range(batch.record_count):
        record.advance()
        if index in indexes:
            kept.add_current()
    return view(filtered_batch(batch, kept, **options))
