"""A buffer as a record batch whose CRC was checked."""

from crc32c import crc32c

from wire.record_batch import RecordBatch, build_batch, read_header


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
