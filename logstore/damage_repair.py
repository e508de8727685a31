"""What other packages use of `repair/`, which finds damaged batches, repairs them, or gives them up (S18)."""

from logstore.log.log_mark import LogMark
from logstore.log.lost_files import has_lost_file, note_lost_files
from logstore.log.truncation import truncate_damaged_end
from logstore.repair.kept_batches import intact_batches, kept_files
from logstore.repair.loss import LostRange, loss_of, placeholders, plan_loss
from logstore.repair.patch import Patch, fit, own_batches, read_cached, segment_of
from logstore.repair.refill import Refill, VersionCheck
from logstore.repair.rewrite import Rewrite, SegmentRewrite, find_lost_part
from logstore.repair.scrub import plan_scan
from logstore.segments.gaps import LogGap

__all__ = [
    "LogGap", "LogMark", "LostRange", "Patch", "Refill", "Rewrite", "SegmentRewrite", "VersionCheck",
    "find_lost_part", "fit", "has_lost_file", "intact_batches", "kept_files", "loss_of", "note_lost_files",
    "own_batches", "placeholders", "plan_loss", "plan_scan", "read_cached", "segment_of", "truncate_damaged_end",
]  # fmt: skip
