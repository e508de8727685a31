"""The limits on the size of one append of copied batches, as a restore or a mirror sends them (pure)."""

from collections.abc import Iterable, Iterator
from typing import Final

from wire.record_batch import RecordBatch

BATCHES_MAX: Final = 5_000
BYTES_MAX: Final = 16 << 20
"""The most bytes that one append may have, unless it is a single batch."""
OFFSET_SPAN_MAX: Final = 2**31 - 1
"""The most offsets that one append may span. It goes into one segment, whose index has 31 bits for an offset."""


def append_runs(batches: Iterable[RecordBatch], bytes_max: int | None = None) -> Iterator[list[RecordBatch]]:
    """Split the batches into consecutive lists, each of which is within the limits of one append."""
    run: list[RecordBatch] = []
    size_bytes = 0
    for batch in batches:
        size_bytes += batch.size_bytes
        if run and (
            len(run) == BATCHES_MAX
            or size_bytes > (bytes_max or BYTES_MAX)
            or batch.next_offset - run[0].base_offset > OFFSET_SPAN_MAX
        ):
            yield run
            run = []
            size_bytes = batch.size_bytes
        run.append(batch)
    if run:
        yield run
