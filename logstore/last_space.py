"""Says who may use the last space of a disk, so that new work stops earlier than the work that frees space (L12). Pure.

That space is `log.dir.reserved.bytes`. Transaction markers, checkpoints and the metadata journal have no rank, because
they are written for as long as the disk takes them.
"""

from enum import IntEnum
from typing import Final

METADATA_BYTES: Final = 16 << 20
"""The part of the reserve that even coordinators must leave free, for the metadata journal and for checkpoints."""


class Rank(IntEnum):
    """The kinds of writes, from the first that a full disk refuses to the last."""

    NEW_WORK = 0
    """Clients' records and schedules, also in a dead-letter topic, and the runs of repeating schedules."""
    DRAINING = 1
    """Dead letters and the records of single schedules, each of which lets its original leave the disk.

    All that a follower fetches has this rank too, because a follower can't tell such records from new work. The logs of
    groups and transactions are excepted, and that of schedules while it must drain (`ShortDisks.schedules_rank`).
    """
    COMPACTION = 2
    """Compaction's copies. They drain too, but must still fit on a follower that has stored all it may."""
    COORDINATION = 3
    """The logs of coordinators and their compaction, so that jobs and transactions can still end."""
    SHORTENING = 4
    """The copy that frees the beginning of a segment."""


def left_bytes(rank: Rank, reserved_bytes: int) -> int:
    """Return the free space that a write of this rank must leave. By default that is 64, 48, 32, 16 or 8 MiB."""
    metadata_bytes = min(reserved_bytes, METADATA_BYTES)
    step_bytes = (reserved_bytes - metadata_bytes) // 3
    table = {
        Rank.NEW_WORK: reserved_bytes,
        Rank.DRAINING: metadata_bytes + 2 * step_bytes,
        Rank.COMPACTION: metadata_bytes + step_bytes,
        Rank.COORDINATION: metadata_bytes,
        Rank.SHORTENING: min(reserved_bytes // 4, METADATA_BYTES // 2),
    }
    return table[rank]
