"""Scrub a log, and repair its gaps or give them up, as a broker does."""

from collections.abc import Mapping

from logstore.repair import scrub
from logstore.repair.loss import plan_loss
from logstore.repair.patch import fit, read_cached
from logstore.repair.rewrite import Rewrite, find_lost_part


def scrub_log(log, offset=0):
    while (scan := scrub.plan_scan(log, offset, log.log_end_offset, lambda: None)) is not None:
        while scan.step():
            pass
        scan.record_gap()
        scan.repair_epochs()
        offset = scan.offset


def patch_gaps(log, intact_files: Mapping[str, bytes]) -> None:
    for gap in log.gaps:
        path = f"{log.folder}/{gap.segment_base_offset:020d}.log"
        patch = fit(log, gap, intact_files[path][gap.position : gap.end_position], read_cached(log, path, gap))
        patch.write()
        patch.sync()
        patch.finish()


def give_up(owner, log):
    """Give up the log's first gap, and return the loss."""
    loss = plan_loss(log, log.gaps[0])
    rewrite = Rewrite(log, loss, find_lost_part(log, loss, loss.offset))
    while rewrite.copy():
        pass
    owner.settle()
    rewrite.replace("set-aside/damaged")
    return loss
