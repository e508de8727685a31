"""The idempotent producers of one log: their state in memory, its snapshots, and how it is rebuilt.

The state is loaded at its first use: from the newest intact snapshot, and the batch headers from there to `end_offset`,
after which no batch has a producer id. `end_offset` is checkpointed with the recovery point, and recovery reads
everything after that, so a log without idempotent producers costs nothing at a start. `has_transactions` is
checkpointed too, so the readers of other logs never load the state.
S13 holds across restarts, leader changes and truncation, because the state always equals what the log's batches say.
Each segment begins with a snapshot: retention deletes no information, and no truncation goes below the first segment's
snapshot (S5).
"""

from __future__ import annotations

from functools import partial
from types import MappingProxyType
from typing import TYPE_CHECKING, Final

from logstore.files.disk import read_refusal
from logstore.producers.producer_snapshots import load_snapshot, remove_snapshots_beyond, snapshot_path
from logstore.producers.producer_state import ANYTHING_FORGOTTEN, NOTHING_FORGOTTEN, ProducerState
from logstore.producers.replay import Replay, note_batch

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from logstore.files.disk import Disk
    from logstore.producers.transactions import Transactions
    from logstore.segments.aborted_transactions import Abort
    from logstore.segments.segment import PlacedBatch, Segment
    from logstore.segments.segments import Segments
    from wire.record_batch import RecordBatch

SNAPSHOT_BATCHES: Final = 1000
"""Take a snapshot at the next checkpoint after this many new batches, whose headers are read in 3 ms."""
SNAPSHOT_BATCHES_AT_CLOSE: Final = 100
"""The same limit at a clean stop: reading fewer headers is cheaper than the two syncs of a file, for thousands of
logs."""
SNAPSHOTS_KEPT: Final = 2
"""Below the synced end, besides those at segment starts. Those above it may be lost with a power cut."""
NOTHING: Final[Mapping[int, ProducerState]] = MappingProxyType({})
"""Shared by the many logs without snapshots to write."""


class LogProducers:
    """Belongs to one `PartitionLog`; used on the owner's thread only."""

    __slots__ = (
        "_disk",
        "_due",
        "_folder",
        "_known_from",
        "_saving",
        "_snapshots",
        "_state",
        "_unsaved_batches",
        "end_offset",
        "has_transactions",
    )

    def __init__(
        self, disk: Disk, folder: str, *, snapshots: list[int], end_offset: int, has_transactions: bool = False
    ) -> None:
        """`snapshots`: the offsets of the snapshot files, ascending."""
        self.end_offset = end_offset
        self.has_transactions = has_transactions
        """Whether the log may have a transactional batch."""
        self._disk = disk
        self._folder = folder
        self._snapshots = tuple(snapshots)
        self._state: ProducerState | None = None
        self._known_from = 0
        self._unsaved_batches = 0
        self._due = NOTHING
        self._saving = NOTHING

    def __len__(self) -> int:
        """The number of producers in memory."""
        return len(self._state.entries) if self._state is not None else 0

    @property
    def is_unused(self) -> bool:
        """Whether no batch of this log ever had a producer id."""
        return not self.end_offset

    @property
    def transactions(self) -> Transactions | None:
        """None if the log has none, or if the state is not loaded."""
        return None if self._state is None else self._state.transactions

    def state(self, segments: Segments) -> ProducerState:
        """Return the state, loading it if necessary.

        Raises KAFKA_STORAGE_ERROR if the disk cannot read it, BrokenHeadersError at new damage.
        """
        if self._state is None:
            try:
                self._make_state(list(segments))
            except OSError as error:
                raise read_refusal(self._folder, error) from error
        assert self._state is not None
        return self._state

    def _make_state(self, segments: Sequence[Segment], end_position: int | None = None) -> None:
        replay = self._replay_to(self.end_offset, segments, self._snapshots, end_position)
        self._known_from, self._state, self._unsaved_batches = replay.start_offset, replay.state, replay.batches
        self.has_transactions = self.has_transactions or replay.state.transactions is not None

    def _replay_to(
        self,
        end_offset: int,
        segments: Sequence[Segment],
        snapshots: Sequence[int],
        end_position: int | None = None,
    ) -> Replay:
        """Build the state below `end_offset`.

        Starts with the newest intact one of `snapshots`, or with the first segment.
        """
        known_from = segments[0].base_offset if segments else 0
        is_whole = not known_from or self.is_unused
        if self.is_unused and any(segment.may_have_holes for segment in segments):
            is_whole = False  # compaction may have removed all batches of a producer, here or at the leader
        state = ProducerState(forgotten_up_to=NOTHING_FORGOTTEN if is_whole else ANYTHING_FORGOTTEN)
        for offset in reversed(snapshots):
            found = load_snapshot(self._disk.storage, self._folder, offset, now_ms=self._disk.uptime_ms)
            if found is not None:
                if offset < min(known_from, end_offset):
                    found.forgotten_up_to = ANYTHING_FORGOTTEN  # the batches between were deleted
                state, known_from = found, offset
                break
        replay = Replay(state, known_from, segments, now_ms=self._disk.uptime_ms)
        replay.run(end_offset, end_position)
        return replay

    def replay_aborts(self, segments: Segments, offset: int, end_offset: int) -> tuple[list[Abort], int]:
        """Read the aborts with a marker in [offset, end_offset) from the log, and the first offset still open then.

        Raises OSError; BrokenHeadersError at new damage.
        """
        replay = self._replay_to(end_offset, list(segments), [known for known in self._snapshots if known <= offset])
        transactions = replay.state.transactions
        stable_offset = end_offset if transactions is None else transactions.first_open_offset(end_offset)
        return [abort for abort in replay.aborts if abort.marker_offset >= offset], stable_offset

    # ---- appending

    def learn(
        self, segments: Segments, batches: Sequence[RecordBatch], placed: Sequence[PlacedBatch], high_watermark: int
    ) -> None:
        """Add written batches; those without a producer id are skipped."""
        state = self._state or self.state(segments)
        if not self.end_offset and segments[0].base_offset:
            self.take_snapshot(segments, placed[0].base_offset)  # stores that no producer was forgotten before
        for batch, place in zip(batches, placed, strict=True):
            base_offset, last_offset, timestamp_ms = place.base_offset, place.last_offset, place.max_timestamp_ms
            if batch.producer_id >= 0:
                abort = note_batch(state, batch, base_offset, last_offset, timestamp_ms, now_ms=self._disk.uptime_ms)
                if abort is not None:
                    self._index(segments[-1], abort)
                # A start loads the state of a log with transactions, and reads the headers in between too.
                self._unsaved_batches += 1 + (base_offset - self.end_offset if state.transactions is not None else 0)
                self.end_offset = last_offset + 1
        if state.transactions is not None:
            self.has_transactions = True
            state.transactions.settle(high_watermark)

    def _index(self, active: Segment, abort: Abort) -> None:
        transactions = self.transactions
        if transactions is not None and transactions.first_abort_offset == abort.marker_offset:
            active.aborts.complete()  # it lacks nothing, although no start has loaded it
        active.aborts.add(abort)

    def expire(self, before_ms: int) -> None:
        """Forget producers whose last append was before `before_ms` by `Disk.uptime_ms`."""
        if self._state is not None:
            self._state.expire(before_ms)

    def forget_oldest(self, count: int) -> None:
        if self._state is not None:
            self._state.forget_oldest(count)

    # ---- recovery

    def begin_scan(self, segments: Sequence[Segment], offset: int, position: int, *, is_known_before: bool) -> None:
        """Prepare for recovery, which scans from `offset`, at `position` of the last one of `segments`.

        `is_known_before`: the checkpointed `end_offset` is valid below `offset`. Raises OSError; BrokenHeadersError at
        new damage.
        """
        self.end_offset = min(self.end_offset, offset) if is_known_before else offset
        if self._snapshots or not self.is_unused:
            self._make_state(segments, position)

    def add_scanned(self, batch: RecordBatch, *, is_after_hole: bool) -> None:
        """Add the next batch that recovery scanned; a hole before it may have held batches of any producer."""
        if is_after_hole and self._state is not None:
            self._state.accept_unknown_producers()
        if batch.producer_id < 0:
            return
        self.end_offset = max(self.end_offset, batch.next_offset)
        self.has_transactions = self.has_transactions or batch.is_transactional
        if batch.base_offset < self._known_from:
            return  # it is in the snapshot
        if self._state is None:
            self._state = ProducerState()
        note_batch(
            self._state, batch, batch.base_offset, batch.last_offset, batch.max_timestamp, now_ms=self._disk.uptime_ms
        )
        self._unsaved_batches += 1

    def end_scan(self, log_end_offset: int, *, has_gaps: bool, may_have_holes: bool) -> None:
        """Delete snapshots beyond the log's end, durably."""
        if self.has_transactions and (has_gaps or may_have_holes):
            self._state = None  # a marker may be missing, which only a `Replay` allows for
            if has_gaps:
                self.end_offset = log_end_offset
        if self._snapshots and self._snapshots[-1] > log_end_offset:
            remove_snapshots_beyond(self._disk.storage, self._folder, log_end_offset)
            self._snapshots = tuple(known for known in self._snapshots if known <= log_end_offset)
        self.truncate_to(log_end_offset)  # the checkpointed end may be of batches that a power cut took

    # ---- cutting

    def discard_snapshots(self, offset: int) -> None:
        """Delete snapshots beyond `offset`, durably, before the log is truncated there; raises OSError."""
        if self._saving:
            self._disk.finish_checkpoint()
        self._due = {known: state for known, state in self._due.items() if known <= offset}
        if self._snapshots or not self.is_unused:
            self._disk.attempt(partial(remove_snapshots_beyond, self._disk.storage, self._folder, offset))
            self._snapshots = tuple(known for known in self._snapshots if known <= offset)

    def truncate_to(self, end_offset: int) -> None:
        """Drop the state if it covers offsets beyond the log's new end; the next use rebuilds it."""
        if self.end_offset > end_offset or self._known_from > end_offset:
            self.end_offset = min(self.end_offset, end_offset)
            self._state = None

    def restart_at(self, offset: int) -> None:
        """Start with an empty log whose next offset is `offset`."""
        self._state = ProducerState(forgotten_up_to=ANYTHING_FORGOTTEN if offset else NOTHING_FORGOTTEN)
        self._known_from = self.end_offset = offset
        self.has_transactions = False
        self._unsaved_batches = 0

    def adopt(self, state: ProducerState, offset: int) -> None:
        """Continue an empty log at `offset` with another replica's state; the next checkpoint writes it."""
        self._state = state
        self._known_from = self.end_offset = offset
        self.has_transactions = state.transactions is not None
        self.add_snapshot(offset, state.copy())

    # ---- snapshots

    def take_snapshot(self, segments: Segments, offset: int) -> None:
        """Take a snapshot at `offset`, the log's end, to be written with the next checkpoint.

        Raises KAFKA_STORAGE_ERROR if the disk cannot read the state.
        """
        self._due = {**self._due, offset: self.state(segments).copy()}

    def keep_snapshot(self, segments: Segments, base_offset: int) -> None:
        """Ensure that a snapshot covers the segments below `base_offset`, which are about to be deleted.

        The snapshot taken at the roll may have been lost in a crash. Raises KAFKA_STORAGE_ERROR.
        """
        snapshots = [offset for offset in self._snapshots if offset <= base_offset]
        newest = max([0, *snapshots, *(offset for offset in self._due if offset <= base_offset)])
        if newest < min(base_offset, self.end_offset):
            try:
                state = self._replay_to(base_offset, list(segments), snapshots).state
            except OSError as error:
                raise read_refusal(self._folder, error) from error
            if state.transactions is not None:
                state.transactions.settle(base_offset)
            self._due = {**self._due, base_offset: state}

    def replay_in_steps(self, segments: Segments, offset: int) -> Iterator[ProducerState]:
        """Build the state below `offset`, where a batch begins: the last value is that state.

        In the first segment each step reads at most about `SNAPSHOT_BATCHES` headers. Raises OSError; BrokenBatchError
        or BrokenHeadersError at new damage.
        """
        first, snapshots = segments[0], [known for known in self._snapshots if known <= offset]
        if offset > first.next_offset:
            yield self._replay_to(min(offset, self.end_offset), list(segments), snapshots).state
            return
        reached = max([first.base_offset, *snapshots])
        state = self._replay_to(reached, [first], snapshots).state
        yield state
        while reached < min(offset, self.end_offset):
            head = first.locate(min(reached + SNAPSHOT_BATCHES, offset))
            replay = Replay(state, reached, [first], now_ms=self._disk.uptime_ms)
            reached = offset if head is None else min(head.next_offset, offset)
            replay.run(reached, None)
            if state.transactions is not None:
                state.transactions.settle(reached)
            yield state

    def add_snapshot(self, offset: int, state: ProducerState) -> None:
        """Write this state, the one below `offset`, with the next checkpoint."""
        self._due = {**self._due, offset: state}

    def take_snapshot_if_new(self, segments: Segments, offset: int, *, batches_min: int = SNAPSHOT_BATCHES) -> None:
        """Take a snapshot at the log's end `offset` if there are `batches_min` batches since the last one."""
        if self._unsaved_batches >= batches_min and self._state is not None:
            self.take_snapshot(segments, offset)

    def begin_save(self) -> dict[str, ProducerState]:
        """Return the snapshots that are due: path and content."""
        if not self._due:
            return {}
        assert not self._saving
        self._saving, self._due = self._due, NOTHING
        self._unsaved_batches = 0
        return {snapshot_path(self._folder, offset): state for offset, state in self._saving.items()}

    def end_save(self, segments: Segments, *, log_start_offset: int, synced_end_offset: int) -> list[str]:
        """The snapshots are durable: return the paths of those that are no longer needed."""
        known = sorted({*self._snapshots, *self._saving})
        self._saving = NOTHING
        first = segments[0].base_offset if len(segments) else 0
        kept = {segment.base_offset for segment in segments}
        kept.update([offset for offset in known if offset <= synced_end_offset][-SNAPSHOTS_KEPT:])
        kept.update([offset for offset in known if offset <= first][-1:])
        kept.update([offset for offset in known if offset <= log_start_offset][-1:])  # a segment may soon begin there
        kept.update(offset for offset in known if offset > synced_end_offset)
        self._snapshots = tuple(offset for offset in known if offset in kept)
        return [snapshot_path(self._folder, offset) for offset in known if offset not in kept]

    def cancel_save(self) -> None:
        """Make the snapshots due again."""
        self._due, self._saving = {**self._saving, **self._due}, NOTHING
