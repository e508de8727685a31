"""What a reset makes of a share group's state in one partition. This module is pure.

A *replay* begins again at an offset, so that every later record is a new job, except for the cancelled jobs that the
queue remembers. A *skip* only finishes the jobs before its offset, and keeps all other jobs' states and the dead
letters. So a skip never makes a finished job run again (Q1).
"""

from typing import NamedTuple

from msgspec import structs

from broker.groups.share.endings import Endings
from broker.groups.share.state import (
    NOT_RECORDED,
    NOT_REPLAYED,
    NOT_STARTED,
    CancelKind,
    Ending,
    ShareState,
    StoredRange,
    StoredReason,
    WaitingLetters,
)


class ResetEffect(NamedTuple):
    """What a reset does in one partition. The counts are of offsets, of which a few may be markers or holes."""

    replayed_count: int = 0
    """How many finished jobs run again."""
    skipped_count: int = 0
    """How many unfinished jobs never run."""
    dead_count: int = 0
    """How many dead letters stop waiting, because their jobs run again anyway."""
    cancelled_count: int = 0
    """How many of the jobs that run again may have been cancelled, because the queue has forgotten their cancels."""


def after_reset(old: ShareState, wanted: ShareState, position: int, *, is_skip: bool) -> ShareState:
    """Return what a reset to `wanted` stores in place of `old`, with a new epoch that fences the partition's leader."""
    epoch = max(position, old.epoch + 1)
    has_started = old.next_offset != NOT_STARTED
    state = _skipped_to(old, wanted) if is_skip and has_started else _with_cancels(_with_letters(wanted, old), old)
    if _is_seek(wanted):
        state = _with_endings(state, old, wanted.next_offset)
    return structs.replace(
        state,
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
    kept_count = sum(
        cancel.state == CancelKind.FINISHED and offset <= cancel.first_offset < old.next_offset
        for cancel in old.cancels
    )
    replayed_count = max(0, old.next_offset - offset - later_count - kept_count)
    doubtful_count = max(0, old.forgotten_cancels_end - offset)
    return ResetEffect(
        replayed_count=replayed_count,
        cancelled_count=min(replayed_count, doubtful_count, old.forgotten_cancels_count),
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


def _with_endings(state: ShareState, old: ShareState, offset: int) -> ShareState:
    """Return the new `state` of a seek to `offset`, with the endings of `old` and of the jobs that it skips (Q11)."""
    endings = Endings(old)
    if not endings.has_begun:
        return state
    skipped = [(jobs.first_offset, min(offset, jobs.first_offset + jobs.count)) for jobs in old.ranges]
    skipped.append((old.next_offset, offset))
    endings.note_all(((first, min(end, old.replayed_end)) for first, end in skipped), Ending.SKIPPED_IN_REPLAY)
    endings.note_all(((max(first, old.replayed_end), end) for first, end in skipped), Ending.SKIPPED)
    endings.truncate(state.next_offset)
    replayed_end = old.next_offset if state.next_offset < old.next_offset else 0
    return structs.replace(endings.stored_in(state), replayed_end=max(old.replayed_end, replayed_end))


def _with_cancels(state: ShareState, old: ShareState) -> ShareState:
    """Return the new `state` of a replay or a restore, with the cancels that the `old` state remembers (Q2)."""
    cancels = {cancel.first_offset: cancel for cancel in state.cancels}
    forgotten_count = max(state.forgotten_cancels_count, old.forgotten_cancels_count)
    for cancel in old.cancels:
        offset = cancel.first_offset
        if offset not in cancels and (kind := _kept_kind(state, cancel)) is not None:
            cancels[offset] = structs.replace(cancel, state=int(kind))
    kept = [cancels[offset] for offset in sorted(cancels)]
    finished_count = sum(cancel.state == CancelKind.FINISHED for cancel in kept)
    return structs.replace(state, cancels=kept, cancelled_count=forgotten_count + finished_count)


def _kept_kind(state: ShareState, cancel: StoredRange) -> CancelKind | None:
    """Return what an earlier cancel does in the new `state`, or None if that state does not need it."""
    is_ahead = cancel.first_offset >= state.next_offset
    if cancel.state == CancelKind.REJECTED:
        return CancelKind.REJECTED if is_ahead else None
    if state.range_at(cancel.first_offset) is not None:
        return CancelKind.REQUESTED  # the job has no lock, so the leader ends it at once
    is_mirrored = state.copied_offset >= 0  # the source knows better how the job has ended
    return None if is_mirrored and not is_ahead else CancelKind.FINISHED


def _is_seek(wanted: ShareState) -> bool:
    """Return whether the state is an operator's seek. A restored or mirrored state has a history of its own."""
    return not wanted.sequence


def _with_letters(state: ShareState, old: ShareState) -> ShareState:
    """Return the new `state` of a reset, with the dead letters of the `old` state that must keep waiting.

    A range of letters stops waiting only if the reset makes all jobs of that range run again anyway. The other
    ranges note the replay, so that their retry can't run a job that has been cancelled since (Q2).
    """
    if state.seal_key:  # a backup brings its own letters
        return state
    waiting = [letters for letters in old.waiting_letters if letters.lowest_offset < state.next_offset]
    if old.endings_known_from != NOT_RECORDED:
        waiting = [_replayed_from(letters, state.next_offset) for letters in waiting]
    dead_count = max(state.dead_count, sum(letters.count for letters in waiting))
    return structs.replace(state, seal_key=old.seal_key, waiting_letters=waiting, dead_count=dead_count)


def _replayed_from(letters: WaitingLetters, offset: int) -> WaitingLetters:
    if letters.replayed_from != NOT_REPLAYED:
        offset = min(offset, letters.replayed_from)
    return structs.replace(letters, replayed_from=offset)
