"""The start offset of each leader epoch, by which replicas find where their logs diverge (KIP-101, KIP-320).

The list is stored in `leader-epoch-checkpoint`, in Kafka's text form. That file is written before the checkpointed
recovery point moves past an epoch's batches. Recovery reads the later epochs from the batches.

Invariant (S4): the epochs and their start offsets strictly increase.
"""

from __future__ import annotations

from bisect import bisect_right
from typing import TYPE_CHECKING, NamedTuple

from logstore.files.checkpoints import CheckpointError, parse_checkpoint, render_checkpoint
from logstore.files.unreadable import read_rebuildable_file
from wire.identifiers import NO_EPOCH, NO_OFFSET

if TYPE_CHECKING:
    from collections.abc import Sequence

    from logstore.segments.segment import Segment
    from logstore.segments.segments import Segments
    from logstore.storage import Storage

FILE_NAME = "leader-epoch-checkpoint"


class EpochStart(NamedTuple):
    epoch: int
    start_offset: int


class LeaderEpochs:
    """The leader epochs of one log with their start offsets, oldest first."""

    __slots__ = ("_entries", "is_dirty")

    def __init__(self, entries: list[EpochStart] | None = None) -> None:
        self._entries = entries if entries is not None else []
        self.is_dirty = False
        """Whether the entries have changed, so that the next checkpoint must write their file."""

    @property
    def latest(self) -> int | None:
        """The newest epoch; None if the log was never written."""
        return self._entries[-1].epoch if self._entries else None

    def assign(self, epoch: int, start_offset: int) -> None:
        """Record that `epoch` begins at `start_offset`. Do nothing if it is the latest epoch already.

        An earlier epoch that begins at the same offset has no records, and is removed.
        """
        latest = self._entries[-1].epoch if self._entries else NO_EPOCH
        if epoch == latest:
            return
        assert epoch > latest, f"S4: leader epoch {epoch} after {latest}"
        while self._entries and self._entries[-1].start_offset >= start_offset:
            self._entries.pop()
        self._entries.append(EpochStart(epoch, start_offset))
        self.is_dirty = True

    def learn(self, epoch: int, start_offset: int) -> None:
        """Record the epoch of a batch that was read from the disk.

        Unlike `assign`, this first removes higher epochs, which must be wrong because epochs never fall within a log.
        """
        while self._entries and self._entries[-1].epoch > epoch:
            self._entries.pop()
        self.assign(epoch, start_offset)

    def epoch_for(self, offset: int) -> int | None:
        """Return the epoch in which `offset` was or would be written, or None if it is before the first known epoch."""
        # This is the usual case, because a follower asks for the epoch of its log's end before each fetch.
        if self._entries and offset >= self._entries[-1].start_offset:
            return self._entries[-1].epoch
        index = bisect_right(self._entries, offset, key=lambda entry: entry.start_offset)
        return self._entries[index - 1].epoch if index else None

    def starts(self) -> list[EpochStart]:
        return list(self._entries)

    def covers(self, epoch: int, offset: int, end_offset: int) -> bool:
        """Whether all offsets from `offset` to before `end_offset` belong to `epoch`."""
        # This is the usual case: every read calls this method, and most reads are in the latest epoch.
        if self._entries and offset >= self._entries[-1].start_offset:
            return epoch == self._entries[-1].epoch
        return epoch == self.epoch_for(offset) == self.epoch_for(end_offset - 1)

    def end_offset_for(self, epoch: int, log_end_offset: int) -> tuple[int, int]:
        """Return the largest known epoch that is at most `epoch`, and the offset at which that epoch ends.

        This is the answer of OffsetsForLeaderEpoch (KIP-101, KIP-279). It is (-1, -1) if `epoch` is -1 or newer than
        the latest epoch, or if the log has no epochs. An epoch that is older than all known epochs is returned itself,
        with the start of the first known epoch as its end.
        """
        if epoch == NO_EPOCH or not self._entries or epoch > self._entries[-1].epoch:
            return NO_EPOCH, NO_OFFSET
        if epoch == self._entries[-1].epoch:
            return epoch, log_end_offset
        index = bisect_right(self._entries, epoch, key=lambda entry: entry.epoch)
        higher = self._entries[index]
        return (self._entries[index - 1].epoch if index else epoch), higher.start_offset

    def truncate_from_end(self, end_offset: int) -> None:
        """Remove epochs that start at or beyond the log's new end."""
        while self._entries and self._entries[-1].start_offset >= end_offset:
            self._entries.pop()
            self.is_dirty = True

    def truncate_from_start(self, start_offset: int) -> None:
        """Remove the epochs before the log's new start, and let the epoch that covers `start_offset` begin there.

        The file is not rewritten for this, because retention would fsync one for each of thousands of logs at once. Its
        older entries are still true, and `fit` removes them when the file is loaded.
        """
        index = bisect_right(self._entries, start_offset, key=lambda entry: entry.start_offset)
        if index and self._entries[index - 1].start_offset < start_offset:
            self._entries[:index] = [EpochStart(self._entries[index - 1].epoch, start_offset)]

    def fit(self, start_offset: int, end_offset: int) -> None:
        """Reduce the epochs that were loaded from the disk to those of the log's records."""
        self.truncate_from_start(start_offset)
        self.truncate_from_end(end_offset)

    def render(self) -> bytes:
        return render_checkpoint(f"{entry.epoch} {entry.start_offset}" for entry in self._entries)

    @classmethod
    def parse(cls, data: bytes) -> LeaderEpochs:
        """Parse the file; raises CheckpointError if it is malformed or not increasing."""
        entries: list[EpochStart] = []
        for line in parse_checkpoint(data):
            try:
                epoch, start_offset = map(int, line.split())
            except ValueError:
                raise CheckpointError(f"not an epoch and an offset: {line!r}") from None
            if entries and not (epoch > entries[-1].epoch and start_offset > entries[-1].start_offset):
                raise CheckpointError(f"leader epochs do not increase at {line!r}")
            entries.append(EpochStart(epoch, start_offset))
        return cls(entries)


class EpochScan:
    """Rebuilds the epoch history from batches that are read from the disk in order.

    No CRC covers a batch's leader epoch (KIP-98). So an epoch that differs from the previous batch's epoch counts only
    if the next batch confirms it. A flipped bit then neither moves the start of an epoch nor adds an epoch.

    In a sequence of epochs such as 2, 3, 2, 3, either of the two middle batches may be wrong. Epoch 3 then starts at
    the earlier batch, because a later start could hide a divergence (S5).
    """

    __slots__ = ("_doubted", "_due", "_epochs")

    def __init__(self, epochs: LeaderEpochs) -> None:
        self._epochs = epochs
        self._due: EpochStart | None = None
        """The new epoch of the last batch, which waits for the next batch to confirm it."""
        self._doubted: EpochStart | None = None
        """A higher epoch that the last batch has not confirmed, as the first 3 in the epochs 2, 3, 2.

        It counts after all if the next batch has that epoch again.
        """

    def add(self, epoch: int, start_offset: int) -> None:
        """Add the leader epoch of the next batch. `start_offset` is where the epoch begins if it is a new epoch."""
        doubted, self._doubted = self._doubted, None
        if doubted is not None and doubted.epoch == epoch:
            self._epochs.learn(epoch, doubted.start_offset)
        self._confirm(epoch)
        self._due = EpochStart(epoch, start_offset) if epoch != self._epochs.latest else None

    def add_missing(self, stored: LeaderEpochs, offset: int, next_offset: int) -> None:
        """Add the `stored` epochs of offsets that have no batches, unless the batches around them contradict that.

        A repair accepts another replica's batch only if it has the epoch that this log knows for its offsets (S18).
        """
        later = [entry.start_offset for entry in stored.starts() if offset < entry.start_offset < next_offset]
        for start_offset in (offset, *later):
            epoch = stored.epoch_for(start_offset)
            before = self._epochs.latest if self._due is None else self._due.epoch
            if epoch is not None and (before is None or epoch >= before):
                self.add(epoch, start_offset)
                self.add(epoch, start_offset)  # confirms it

    def end(self) -> None:
        """Finish the scan. A new epoch in the last batch counts only if it is higher than the previous epoch."""
        self._confirm(None)
        self._due = None

    def _confirm(self, following: int | None) -> None:
        """Accept, correct or drop the new epoch in `_due`, given the epoch of the following batch (None at the end)."""
        if self._due is None:
            return
        epoch, start_offset = self._due
        latest = self._epochs.latest if self._epochs.latest is not None else NO_EPOCH
        if epoch > latest and following is not None and latest <= following < epoch:
            self._doubted = self._due if following == latest else None
            # The batch's epoch is too high. It belongs at most to the epoch of the following batch.
            epoch = following
        elif epoch < latest and (following is None or following >= latest):
            return
        if epoch > NO_EPOCH:
            self._epochs.learn(epoch, start_offset)


def load_leader_epochs(storage: Storage, folder: str) -> LeaderEpochs | None:
    """Read the leader epochs from the file in a partition folder. Return None if the file is missing or damaged."""
    try:
        return LeaderEpochs.parse(read_rebuildable_file(storage, f"{folder}/{FILE_NAME}"))
    except (FileNotFoundError, CheckpointError):
        return None


def known_leader_epochs(
    storage: Storage, folder: str, segments: Sequence[Segment] | Segments, end_offset: int
) -> LeaderEpochs:
    """Return the leader epochs that begin below `end_offset`.

    They come from the folder's file, or from all batch headers if that file is missing or damaged.
    """
    epochs = load_leader_epochs(storage, folder)
    if epochs is None:
        return _epochs_from_headers(segments, end_offset)
    epochs.truncate_from_end(end_offset)
    return epochs


def _epochs_from_headers(segments: Sequence[Segment] | Segments, end_offset: int) -> LeaderEpochs:
    epochs = LeaderEpochs()
    scan = EpochScan(epochs)
    due_offset = -1
    for segment in segments:
        for head in segment.intact_heads(0, segment.base_offset):
            if head.base_offset >= end_offset:
                scan.end()
                return epochs
            # After a hole, a new epoch starts at the beginning of the hole, as it does in a follower.
            # Compaction may have removed its first records, and too late a start could hide a divergence (S5).
            is_after_hole = segment.may_have_holes and 0 <= due_offset < head.base_offset
            is_after_gap = any(gap.end_position == head.position for gap in segment.gaps)
            scan.add(head.leader_epoch, due_offset if is_after_hole and not is_after_gap else head.base_offset)
            due_offset = head.next_offset
    scan.end()
    return epochs
