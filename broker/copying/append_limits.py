"""How much one append of a copy may have (pure)."""

from collections.abc import Iterable, Iterator
from typing import Final

from wire.record_batch import RecordBatch

BATCHES_MAX: Final = 5_000
BYTES_MAX: Final = 16 << 20
"""Of one append, unless it is a single batch."""
OFFSET_SPAN_MAX: Final = 2**31 - 1
"""One append goes into one segment, whose index counts offsets in 31 bits."""


def append_runs(batches: Iterable[RecordBatch]) -> Iterator[list[RecordBatch]]:
    """The batches in runs that one append may have."""
    run: list[RecordBatch] = []
    size_bytes = 0
    for batch in batches:
        size_bytes += batch.size_bytes
        if run and (
            len(run) == BATCHES_MAX
            or size_bytes > BYTES_MAX
            or batch.next_offset - run[0].base_offset > OFFSET_SPAN_MAX
        ):
            yield run
            run, size_bytes = [], batch.size_bytes
        run.append(batch)
    if run:
        yield run
