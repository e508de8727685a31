"""The compaction state of one log, between two cleanings.

`cleaner-offset-checkpoint` (Kafka's name) stores the end of the clean part; a line there also means that the log is or
was compacted. Invariants: below `clean_end_offset` each key has at most one record; that offset is on disk only after
the cleaned segments; once a log may have holes it always may, whatever its policy becomes.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from wire.identifiers import NO_OFFSET

if TYPE_CHECKING:
    from logstore.files.checkpoints import RecoveryPoint


@dataclass(slots=True)
class CompactionState:
    """Belongs to one `PartitionLog`; used on the owner's thread only."""

    may_have_holes: bool
    """Whether offsets may be missing between batches: the log is or was compacted, here or at the leader."""
    written_point: RecoveryPoint
    """The checkpointed recovery point. Recovery may start there, so the cleaner leaves its segment alone."""
    clean_end_offset: int = 0
    holes_are_written: bool = False
    """Whether the checkpoint on disk says that there may be holes."""
    has_unsynced_names: bool = False
    """Whether cleaned segments were renamed since the folder was last synced."""
    tombstones_due_ms: int | None = None
    """When the first tombstone of the clean part may be removed; None if unknown."""
    stopped_by: str | None = None
    """The error that excludes this log from cleaning until a restart."""
    refused_hole: tuple[int, int] = (NO_OFFSET, NO_OFFSET)
    """The last refused hole in a leader's batches: (expected offset, received offset)."""
