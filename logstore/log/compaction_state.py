"""The compaction state of one log, between two cleanings.

The file `cleaner-offset-checkpoint` (Kafka's name) stores the end of the clean part. A log's line in that file also
means that the log is or was compacted. Invariants:
- Below `clean_end_offset`, each key has at most one record.
- `clean_end_offset` is checkpointed only after the cleaned segments are durable.
- Once `may_have_holes` is set, it stays set, even if the topic's cleanup policy changes.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, NamedTuple

from wire.identifiers import NO_EPOCH, NO_OFFSET

if TYPE_CHECKING:
    from logstore.files.checkpoints import RecoveryPoint


class Basis(NamedTuple):
    """The newer values and abort markers that have made compaction remove older records (`compaction_basis.py`)."""

    end_offset: int
    """The offset below which these records lie. It is 0 if compaction has removed nothing."""
    leader_epoch: int
    """The epoch of the last leader from which compacted batches were copied, or -1 if none were copied."""


NO_BASIS: Final = Basis(0, NO_EPOCH)


@dataclass(slots=True)
class CompactionState:
    """What one `PartitionLog` remembers about its compaction and its holes. Only the node's loop uses it."""

    may_have_holes: bool
    """Whether offsets may be missing between batches, because this log or its leader's log is or was compacted."""
    written_point: RecoveryPoint
    """The recovery point in the checkpoint file. The cleaner leaves its segment alone, as recovery may start there."""
    clean_end_offset: int = 0
    resume_offset: int = 0
    """Where the map of an incomplete cleaning was full, so that the next one maps the keys from there on, or 0."""
    basis: Basis = NO_BASIS
    stored_basis: Basis | None = None
    """The basis that the log's folder records, or None if it records none."""
    holes_are_written: bool = False
    """Whether the checkpoint on disk says that there may be holes."""
    has_unsynced_names: bool = False
    """Whether cleaned segments were renamed since the folder was last synced."""
    tombstones_due_ms: dict[int, int] = field(default_factory=dict)
    """For each clean segment with known tombstones, the wall-clock time at which the first of them may be removed.

    The key is the segment's last offset, which still leads to its records after it was merged or shortened.
    """
    markers_due_ms: int | None = None
    """The wall-clock time by which all markers that wait for removal may be removed, or None if none is known.

    Only a pass over the whole log removes markers. Waiting for the last marker and not for the first limits the passes
    that markers cause to one in `delete.retention.ms`.
    """
    rolled_ms: int = 0
    """The wall-clock time at which a retention check has last closed the active segment for its age."""
    trimmed_offset: int = 0
    """A log start before which trimmed batches are left that no shortening can remove."""
    cleaned_start_offset: int = 0
    """The log start at the last full cleaning. A cleaning is due while this is below `trimmed_offset`."""
    removals_count: int = 0
    """Rises whenever this process's cleaner removes records. A copy from before that may still have those records."""
    is_awaited: bool = False
    """Whether the log may be larger than compaction would leave it, because no cleaner could work on it yet (S32)."""
    stopped_by: str | None = None
    """The error that excludes this log from cleaning until a restart."""
    refused_hole: tuple[int, int] = (NO_OFFSET, NO_OFFSET)
    """The last hole that this follower has refused in its leader's batches, as (expected offset, received offset).

    The follower accepts the hole if the leader sends it again (`replicated_append.py`).
    """
