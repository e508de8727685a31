"""Stores a large queue state as a snapshot and a chain of updates, so that a write costs only what has changed.

Pure. A *change* is a `ShareState` with all its numbers, but with only the changed entries in `ranges`, `cancels`,
`endings`, `waiting_letters` and `reasons`. An entry replaces the entry with the same first offset or number. A count of
0, or an empty reason, removes that entry. A change never alters `cleared_unsealed_offsets`.

The snapshot and each update have a key of their own in the offsets topic. Invariant (Q5): the last values of these keys
always give a state that a leader has written, wherever the log ends and however it is compacted. The reasons are:
- One record holds a whole write, so no write can take effect in part.
- An update names the epoch and sequence of the state that it changes, and is applied to no other state.
- An update is replaced only by an update that includes it, and deleted only after a snapshot that includes it.
"""

from bisect import bisect_left
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from operator import attrgetter
from typing import Final, NamedTuple, TypeVar, cast

from msgspec import structs

from broker.groups.share.range_pages import RangePages
from broker.groups.share.records import ShareStateUpdate
from broker.groups.share.state import EndedJobs, ShareState, StoredRange, StoredReason, WaitingLetters

RANGE_BYTES: Final = 32
OFFSET_BYTES: Final = 8
REWRITTEN_BYTES_MAX: Final = 256
"""The size up to which a state or its last update is rewritten at each change, instead of getting a further update.

A job that is acquired and then accepted leaves nothing in the rewritten update, so such jobs never lengthen the chain.
"""
LISTED_RANGES_MAX: Final = 4_096
"""A state with more ranges keeps them in `RangePages`."""

Entry = TypeVar("Entry", StoredRange, WaitingLetters, EndedJobs)
_first_offset: Final[Callable[[StoredRange], int]] = attrgetter("first_offset")
_first_ended: Final[Callable[[EndedJobs], int]] = attrgetter("first_offset")
_first_number: Final[Callable[[WaitingLetters], int]] = attrgetter("first_number")


class Chain(NamedTuple):
    """The updates that follow the snapshot of one partition. Their keys have the indexes from 0 to below `length`."""

    length: int = 0
    closed_bytes: int = 0
    """The size of the updates that will not be rewritten."""
    rewritten: tuple[ShareState, ShareState] | None = None
    """The state before the last update and that update's change, if the next write replaces the last update."""

    def is_too_long(self, change: ShareState, state: ShareState) -> bool:
        """Whether a snapshot of `state`, which is the result of `change`, should replace this chain.

        A snapshot is due when the updates have half its size. So snapshots cost at most twice as much as the changes.
        """
        state_bytes = size_bytes(state)
        return state_bytes <= REWRITTEN_BYTES_MAX or 2 * (self.closed_bytes + size_bytes(change)) > state_bytes

    def extended(self, state: ShareState, change: ShareState) -> tuple["Chain", ShareStateUpdate]:
        """Return the chain after a change of `state`, and the update to store at that chain's last index."""
        length = self.length + 1
        if self.rewritten is not None:
            state, earlier = self.rewritten
            length = self.length
            change = _joined(state, [earlier, change])
        update = ShareStateUpdate(state.epoch, state.sequence, change)
        if (change_bytes := size_bytes(change)) <= REWRITTEN_BYTES_MAX:
            return Chain(length, self.closed_bytes, (state, change)), update
        return Chain(length, self.closed_bytes + change_bytes), update


NO_CHAIN: Final = Chain()


def size_bytes(state: ShareState) -> int:
    """Estimate the stored size of the lists in a state or a change."""
    size = RANGE_BYTES * (len(state.ranges) + len(state.waiting_letters) + len(state.cancels) + len(state.endings))
    for reason in state.reasons:
        size += len(reason.text) + OFFSET_BYTES * len(reason.offsets)
    return size + OFFSET_BYTES * len(state.cleared_unsealed_offsets)


def unchanged(state: ShareState) -> ShareState:
    """Return the change that has the numbers of `state`, and alters no list."""
    return structs.replace(
        state, ranges=[], waiting_letters=[], reasons=[], cancels=[], endings=[], cleared_unsealed_offsets=[]
    )


def applied(state: ShareState, change: ShareState) -> ShareState:
    """Return the whole state after `change`. `state` itself stays as it is, because an undo may need it."""
    return structs.replace(
        change,
        ranges=_replaced_ranges(state.ranges, change.ranges) if change.ranges else state.ranges,
        cancels=_replaced(state.cancels, change.cancels, _first_offset) if change.cancels else state.cancels,
        endings=_replaced(state.endings, change.endings, _first_ended) if change.endings else state.endings,
        waiting_letters=_replaced(state.waiting_letters, change.waiting_letters, _first_number),
        reasons=_replaced_reasons(state.reasons, change.reasons),
        cleared_unsealed_offsets=state.cleared_unsealed_offsets,
    )


def _replaced_ranges(ranges: list[StoredRange], changed: list[StoredRange]) -> list[StoredRange]:
    """Do `_replaced` for the ranges of a state. Readers of the result may use only the methods of a sequence."""
    known: Sequence[StoredRange] = ranges
    if len(ranges) <= LISTED_RANGES_MAX:
        return _replaced(ranges if type(known) is list else list(known), changed, _first_offset)
    pages = known if isinstance(known, RangePages) else RangePages.of(ranges)
    return cast("list[StoredRange]", pages.changed(changed, partial(_replaced, key=_first_offset)))


def encodable(state: ShareState) -> ShareState:
    """Return the state with a plain list of ranges, as it must be stored or sent."""
    return state if type(state.ranges) is list else structs.replace(state, ranges=list(state.ranges))


def replayed(snapshot: ShareState, updates: Mapping[int, ShareStateUpdate]) -> tuple[ShareState, Chain]:
    """Return the state and the chain that a snapshot and its updates give. `updates` has them by index.

    The chain ends before the first update that is missing or does not fit. That update is older than the snapshot, or
    follows a damaged record.
    """
    last = snapshot
    changes = list[ShareState]()
    while update := updates.get(len(changes)):
        if (update.base_epoch, update.base_sequence) != (last.epoch, last.sequence):
            break
        changes.append(last := update.change)
    if not changes:
        return snapshot, NO_CHAIN
    closed_bytes = sum(max(size_bytes(change), REWRITTEN_BYTES_MAX) for change in changes)
    return applied(snapshot, _joined(snapshot, changes)), Chain(len(changes), closed_bytes)


def _joined(state: ShareState, changes: Sequence[ShareState]) -> ShareState:
    """Return one change of `state` that does what `changes` do in their order."""
    ranges = {stored_range.first_offset: stored_range for change in changes for stored_range in change.ranges}
    letters = {letter_range.first_number: letter_range for change in changes for letter_range in change.waiting_letters}
    cancels = {cancel.first_offset: cancel for change in changes for cancel in change.cancels}
    endings = {jobs.first_offset: jobs for change in changes for jobs in change.endings}
    texts = {offset: reason.text for change in changes for reason in change.reasons for offset in reason.offsets}
    return structs.replace(
        changes[-1],
        ranges=[
            stored_range for first, stored_range in ranges.items() if stored_range.count or _has_range(state, first)
        ],
        waiting_letters=list(letters.values()),
        cancels=list(cancels.values()),
        endings=list(endings.values()),
        reasons=grouped_reasons(texts),
    )


def grouped_reasons(texts: Mapping[int, str]) -> list[StoredReason]:
    """Convert reasons by offset into their stored form, which has each text once."""
    offsets_by_text: dict[str, list[int]] = {}
    for offset, text in texts.items():
        offsets_by_text.setdefault(text, []).append(offset)
    return [StoredReason(text, offsets) for text, offsets in offsets_by_text.items()]


def _has_range(state: ShareState, first_offset: int) -> bool:
    index = bisect_left(state.ranges, first_offset, key=_first_offset)
    return index < len(state.ranges) and state.ranges[index].first_offset == first_offset


def _replaced(entries: list[Entry], changed: list[Entry], key: Callable[[Entry], int]) -> list[Entry]:
    """Return the sorted `entries` with the `changed` entries put in or removed."""
    if not changed:
        return entries
    if len(changed) > len(entries) // 8:  # sorting all entries is cheaper than so many searches
        by_key = dict(zip(map(key, entries + changed), entries + changed, strict=True))
        return sorted((entry for entry in by_key.values() if entry.count), key=key)
    entries = entries.copy()
    for entry in changed:
        index = bisect_left(entries, first := key(entry), key=key)
        is_known = index < len(entries) and key(entries[index]) == first
        entries[index : index + is_known] = [entry] if entry.count else []
    return entries


def _replaced_reasons(reasons: list[StoredReason], changed: list[StoredReason]) -> list[StoredReason]:
    if not changed:
        return reasons
    offsets = {offset for reason in changed for offset in reason.offsets}
    by_text = {
        reason.text: reason.offsets
        if offsets.isdisjoint(reason.offsets)
        else [at for at in reason.offsets if at not in offsets]
        for reason in reasons
    }
    for reason in changed:
        by_text[reason.text] = by_text.get(reason.text, []) + reason.offsets
    return [StoredReason(text, own) for text, own in by_text.items() if text and own]
