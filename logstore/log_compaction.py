"""What other packages use of `compaction/`, which keeps only the last record of each key."""

from logstore.compaction.cleaned_file import CleanedSegment
from logstore.compaction.cleaner import (
    CleanableLog,
    cleanable_active_bytes,
    complete,
    find_cleanable,
    is_current,
    note_damage_found,
    plan_cleaning,
    replace_segments,
)
from logstore.compaction.cleaning import Cleaning, StepProgress
from logstore.compaction.segment_scan import DamagedSegmentError

__all__ = [
    "CleanableLog", "CleanedSegment", "Cleaning", "DamagedSegmentError", "StepProgress", "cleanable_active_bytes",
    "complete", "find_cleanable", "is_current", "note_damage_found", "plan_cleaning", "replace_segments",
]  # fmt: skip
