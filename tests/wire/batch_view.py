"""A buffer as a record batch whose CRC was checked."""

from wire.record_batch import RecordBatch, read_header


def view(buffer) -> RecordBatch:
    batch = read_header(bytes(buffer))
    assert batch is not None
    assert batch.crc_is_valid()
    return batch
