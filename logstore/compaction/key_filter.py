"""The two loops of a cleaning that handle each record's key. They have their own module so that they can be compiled.

`cleaning.py` itself must stay interpreted: it relies on the interpreter to close the files of an abandoned generator.
"""

from collections.abc import Iterable

from logstore.compaction.offset_map import OffsetMap
from wire.record_spans import RecordSpan


def add_keys(offsets: OffsetMap, spans: Iterable[RecordSpan], *, base_offset: int, first_offset: int) -> int | None:
    """Put the keys of a batch from `first_offset` on into the map.

    Return the offset of the first key that does not fit, or None if all fit.
    """
    for span in spans:
        offset = base_offset + span.offset_delta
        if span.key is None or offset < first_offset:
            continue
        fits = offsets.put(span.key, offset)
        if not fits:
            return offset
    return None


def kept_records(
    offsets: OffsetMap, spans: Iterable[RecordSpan], *, base_offset: int, end_offset: int, drops_tombstones: bool
) -> tuple[list[RecordSpan], int]:
    """Return the records of a batch that stay, and the number of records that are removed for lack of a key.

    All records from `end_offset` on stay, because the map does not have their keys.
    """
    kept: list[RecordSpan] = []
    keyless_count = 0
    for span in spans:
        offset = base_offset + span.offset_delta
        if offset >= end_offset:
            kept.append(span)
            continue
        if span.key is None:
            keyless_count += 1
            continue
        if span.is_tombstone and drops_tombstones:
            continue
        is_superseded = offsets.last_offset(span.key) > offset
        if not is_superseded:
            kept.append(span)
    return kept, keyless_count
