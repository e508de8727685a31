"""Placeholders: the batches that cover offsets whose records were lost through damage (S18).

A placeholder is an empty batch or a transaction marker, so readers skip it. Its base timestamp tells it apart from the
empty batches of compaction and from the markers of coordinators.
"""

from typing import Final

from wire.markers import Marker, build_marker
from wire.record_batch import HEADER_BYTES, RecordBatch, assemble_batch, rebuild_batch, stamp

_BASE_TIMESTAMP: Final = -2


def build_placeholder(offset: int, next_offset: int, leader_epoch: int, marker: Marker | None) -> bytearray:
    """Build the placeholder for the offsets [offset, next_offset). A marker takes exactly one offset."""
    if marker is None:
        plain = assemble_batch([], count=next_offset - offset, timestamps=(-1, -1))
    else:
        assert next_offset == offset + 1
        plain = build_marker(marker, timestamp_ms=-1)
    stamp(plain, 0, base_offset=offset, leader_epoch=leader_epoch)
    batch = RecordBatch(plain, 0)
    return rebuild_batch(
        batch,
        plain[HEADER_BYTES:],
        attributes=batch.attributes,
        base_timestamp=_BASE_TIMESTAMP,
        max_timestamp=-1,
        record_count=int(marker is not None),
    )


def is_placeholder(batch: RecordBatch) -> bool:
    return batch.base_timestamp == _BASE_TIMESTAMP and (batch.is_control or not batch.record_count)
