"""What a reset makes of a share group's state in one partition. This module is pure.

A *replay* begins again at an offset, so that every later record is a new job, except for the cancelled jobs that the
queue has not passed. A *skip* only finishes the jobs before its offset, and keeps all other jobs' states and the dead
letters. So a skip never makes a finished job run again (Q1).
"""

from typing import NamedTuple

from msgspec import structs

from broker.groups.share.state import NOT_STARTED, CancelKind, ShareState, StoredRange, StoredReason


class ResetEffect(NamedTuple):
    """What a reset does in one partition. The counts are of offsets, of which a few may be markers or holes."""

    replayed_count: int = 0
    """How many finished jobs run again."""
    skipped_count: int = 0
    """How many unfinished jobs never run."""
    dead_count: int = 0
    """How many dead letters stop waiting, because their jobs run again anyway."""


def after_reset(old: ShareState, wanted: ShareState, position: int, *, is_skip: bool) -> ShareState:
    """Return what a reset to `wanted` stores in place of `old`, with a new epoch that fences the partition's leader."""
    epoch = max(position, old.epoch + 1)
    has_started = old.next_offset != NOT_STARTED
    return structs.replace(
        _skipped_to(old, wanted) if is_skip and has_started else _with_cancels(_with_letters(wanted, old), old),
        epoch=epoch,
        reset_epoch=epoch,
        trim_offset=old.trim_offset,
        topic_name=old.topic_name,
        quorum_id=old.quorum_id,
        leader_epoch=old.leader_epoch,
    )


def effect_of(old: ShareState, offset: int, *, is_skip: bool) -> ResetEffect:
    """Return what a reset to `offset` would do to the stored state of a group that has started."""
    later_count = sum(jobs.count for jobs in _ranges_from(old, offset))
    passed_count = sum(jobs.count for jobs in old.ranges) - later_count
    skipped_count = passed_count + max(0, offset - old.next_offset)
    if is_skip:
        return ResetEffect(skipped_count=skipped_count)
    return ResetEffect(
        replayed_count=max(0, old.next_offset - offset) - later_count,
        skipped_count=skipped_count,
        dead_count=old.dead_count - _with_letters(ShareState(next_offset=offset), old).dead_count,
    )


def _skipped_to(old: ShareState, wanted: ShareState) -> ShareState:
    offset = wanted.next_offset
    reasons = [StoredReason(reason.text, [at for at in reason.offsets if at >= offset]) for reason in old.reasons]
    return structs.replace(
        old,
        next_offset=max(old.next_offset, offset),
        ranges=_ranges_from(old, offset),
        reasons=[reason for reason in reasons if reason.offsets],
        copied_offset=wanted.copied_offset,
        skipped_to=offset if offset > old.start_offset else old.skipped_to,
        # The offset may lie beyond that epoch's records, and the next leader would take this for a log loss.
        log_epoch=-1 if offset > old.next_offset else old.log_epoch,
    )


def _ranges_from(state: ShareState, offset: int) -> list[StoredRange]:
    """Return the state's unfinished jobs from `offset` on."""
    ranges = [jobs for jobs in state.ranges if jobs.first_offset + jobs.count > offset]
    if ranges and (first := ranges[0]).first_offset < offset:
        ranges[0] = structs.replace(first, first_offset=offset, count=first.first_offset + first.count - offset)
    return ranges


def _with_cancels(state: ShareState, old: ShareState) -> ShareState:
    """Return the new `state` of a reset, with the cancels that the `old` state's queue has yet to carry out (Q2)."""
    cancels = {cancel.first_offset: cancel for cancel in state.cancels}
    cancelled_count = state.cancelled_count
    for cancel in old.cancels:
        offset = cancel.first_offset
        is_open = offset >= old.next_offset or cancel.state == CancelKind.REQUESTED
        if is_open and offset >= state.next_offset and offset not in cancels:
            kind = CancelKind.REJECTED if cancel.state == CancelKind.REJECTED else CancelKind.FINISHED
            cancels[offset] = structs.replace(cancel, state=int(kind))
            cancelled_count += kind is CancelKind.FINISHED
    kept = [cancels[offset] for offset in sorted(cancels)]
    return structs.replace(state, cancels=kept, cancelled_count=cancelled_count)


def _with_letters(state: ShareState, old: ShareState) -> ShareState:
    """Return the new `state` of a reset, with the dead letters of the `old` state that must keep waiting.

    A range of letters stops waiting only if the reset makes all jobs of that range run again anyway.
    """
    if state.seal_key:  # a backup brings its own letters
        return state
    waiting = [letters for letters in old.waiting_letters if letters.lowest_offset < state.next_offset]
    dead_count = max(state.dead_count, sum(letters.count for letters in waiting))
    return structs.replace(state, seal_key=old.seal_key, waiting_letters=waiting, dead_count=dead_count)
