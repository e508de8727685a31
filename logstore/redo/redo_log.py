"""The redo log of a directory while it is in use: it writes the waiting appends of all logs as one frame.

One frame is written at a time, and the appends that arrive meanwhile form the next frame. A log that the redo log can't
take is synced by the flusher instead, so nothing waits for space in the ring. That applies to large appends, to a log
with a new segment, and to all logs while the ring is full.

Invariants:
- S26: a frame stays in the ring until the segments of its entries are synced (`deferred_syncs.py`).
- S27: before a segment changes in any other way than by an append, it is synced and its entries are voided (`void`).
  The ring keeps one block free for each log that has entries, so a void always fits.
- E1: a *wipe* overwrites each block of the ring once, when that block is free. Its writes take turns with frames.
- S19: after a failure nothing is written any more, and the ring stays as it is for the next start.
"""

from __future__ import annotations

import errno
from functools import partial
from typing import TYPE_CHECKING, Final

from logstore.redo.coverage import NO_FRAME, Coverage
from logstore.redo.deferred_syncs import STEP_BYTES, DeferredSyncs
from logstore.redo.frame_write import FrameWrite, WriteQueue
from logstore.redo.frames import (
    BLOCK_BYTES,
    ENTRY_HEAD_BYTES,
    FRAME_HEAD_BYTES,
    RING_START,
    encode_frame,
    frame_bytes_max,
)
from logstore.redo.ring_file import FIRST_FRAME
from logstore.redo.ring_space import RingSpace
from logstore.storage import aligned_buffer, error_of

if TYPE_CHECKING:
    from logstore.files.checkpoints import PartitionKey, RecoveryPoint
    from logstore.files.disk import Disk
    from logstore.flusher import Flusher
    from logstore.log.log_state import LogState
    from logstore.redo.frames import Header
    from logstore.segments.segment import Segment
    from logstore.storage import Bytes, DurableFile

WIPE_BYTES: Final = 256 << 10
"""How much a wipe overwrites in a tick. The default ring then takes four minutes, and the largest five hours."""


class RedoLog:
    """Makes appends durable through the ring. Only the node's loop calls its methods."""

    def __init__(
        self, disk: Disk, flusher: Flusher, *, file: DurableFile, header: Header, queue: WriteQueue | None
    ) -> None:
        """Take a ring that `begin_use` has prepared."""
        self.space = RingSpace(header.size_bytes)
        self._disk = disk
        self._flusher = flusher
        self._file = file
        self._salt = header.salt
        # The kernel would run a write through the page cache at once, on the node's loop.
        self._queue = queue if file.is_direct else None
        self._frame_bytes_max = frame_bytes_max(header.size_bytes)
        self._buffer = aligned_buffer(self._frame_bytes_max)
        self._syncs = DeferredSyncs()
        self._coverages: dict[LogState, Coverage] = {}
        self._waiting: dict[Coverage, None] = {}
        """The logs that wait for the next frame, as an ordered set."""
        self._replayed: dict[PartitionKey, Coverage] = {}
        """The partitions of which a replay may find entries, including those whose logs were deleted since."""
        self._writing: FrameWrite | None = None
        self._requests = 0
        self._has_several = False
        """Whether the last frame has served several appends. The next frame then waits for the loop's ready work."""
        self._starts_soon = False
        self._has_unsynced_deletion = False
        self._has_stray_frame = False
        """Whether a write was given up. The next frame must overwrite it, since it has the same sequence number.

        So no entries are written until an empty frame or a void, which have one block, has overwritten it.
        """
        self._last_entry_sequence = NO_FRAME
        self._needs_successor = False
        """Whether the last frame has ended the validity of entries, by a void or by its tail.

        Damage to the last frame looks like a torn write, and a replay would then write those entries. So the ring
        gets one more frame before any segment changes, or else at the next tick.
        """
        self._is_closing = False
        self._wiped_from = RING_START
        """The position from which the last wipe has overwritten the file. It is `RING_START` when that is complete.

        A wipe goes backward. So the frames that are in its way move past it, and do not stay ahead of it for ever.
        """
        self._wipe_sequence = NO_FRAME
        """The next frame's sequence number when the last wipe began."""
        self._is_wipe_due = False
        if queue is not None:
            queue.on_results = self._on_queue_results

    # ---- appends

    def request(self, log: LogState, segment: Segment, appended: Bytes) -> None:
        """Have the bytes that were just appended to `segment` made durable soon, in one way or the other."""
        coverage = self._coverages.get(log)
        if coverage is None:
            coverage = self._coverages[log] = Coverage(log)
        if coverage.add(segment, appended) and not log.has_unsynced_names and not self._is_closing:
            self._wait_for_frame(coverage)
        else:
            self._sync_instead(coverage)

    def _wait_for_frame(self, coverage: Coverage) -> None:
        self._requests += 1
        self._waiting[coverage] = None
        if self._writing is not None or self._starts_soon:
            return
        if self._has_several:
            self._starts_soon = True
            self._flusher.defer(self._start)
        else:
            self._start()

    def _sync_instead(self, coverage: Coverage) -> None:
        """Have the segment synced. If a sync of the log is running, decide again when it has ended.

        A second sync is not requested at once, because a busy log would then never return to the redo log.
        """
        if self._flusher.is_syncing(coverage.log) and not self._is_closing:
            coverage.waits_for_sync = True
        else:
            self._flusher.request(coverage.log)

    def on_sync_begun(self, log: LogState) -> None:
        """Note the start of a sync that covers all entries that the log has had so far."""
        if (coverage := self._coverages.get(log)) is not None:
            coverage.first_after_sync = NO_FRAME

    def on_sync_ended(self, log: LogState, *, is_done: bool) -> None:
        """Note the end of a sync of the log's segments. `is_done` says that all bytes before its start are on disk."""
        coverage = self._coverages.get(log)
        if coverage is None:
            return
        if is_done:
            self._syncs.release(coverage, still_needed=coverage.first_after_sync)
            coverage.drop_synced_copies()
        if coverage.waits_for_sync:
            coverage.waits_for_sync = False
            if coverage.can_make_entry():
                self._wait_for_frame(coverage)
            elif not log.is_safe:
                self._flusher.request(log)
        self._syncs.on_sync_ended(coverage)

    def tick(self) -> None:
        """Sync the segments that are due, and record which frames are no longer needed. Call it once a second."""
        self._is_wipe_due = False  # the frames of this tick come first, because they free space
        self._syncs.tick(self.space.next_sequence)
        self._replayed = {
            key: coverage for key, coverage in self._replayed.items() if coverage.last_sequence >= self.space.tail
        }
        self._start()
        is_due = (self._has_stray_frame or self._needs_successor) and self._writing is None
        if is_due and self._disk.failure is None and self.space.largest_frame_bytes(len(self._replayed)):
            self._submit(self._make_write(b"", [], has_void=False))
        if self._wiped_from > RING_START:
            self._is_wipe_due = True
            self._start()

    def unfinished_ms(self) -> float | None:
        """Return how long the frame that is being written has taken so far, or None if there is none."""
        return None if self._writing is None else self._flusher.now_ms() - self._writing.began_ms

    # ---- frames

    def _start(self) -> None:
        """Begin to write the waiting appends. Without any, write an empty frame if its tail frees entries."""
        self._starts_soon = False
        if self._writing is not None or self._disk.failure is not None:
            return
        if self._is_wipe_due and self._start_wipe_step():
            return
        self._has_several = self._requests > 1
        self._requests = 0
        parts: list[bytes] = []
        large: list[Coverage] = []
        points, others = self._make_entries(parts, large)
        space = self.space
        if points or self._can_free_entries():
            write = self._make_write(b"".join(parts), points, has_void=False)
            proof = self._disk.proof
            if points and proof.unsynced_sequence:
                write.proof_path = proof.path
                write.proof_sequence = proof.unsynced_sequence
            self._submit(write)
        for coverage in others:
            self._sync_instead(coverage)
        used_bytes = space.used_bytes
        self._syncs.is_ring_nearly_full = 4 * used_bytes > 3 * space.capacity_bytes
        if 2 * used_bytes > space.capacity_bytes:
            self._syncs.hurry((space.tail + space.next_sequence + 1) // 2)
        if large:
            self._syncs.sync_early(large)

    def _can_free_entries(self) -> bool:
        """Return whether an empty frame would move the tail, in a ring that still has entries for a replay."""
        tail = self.space.tail
        if self._is_closing or self._has_stray_frame or self._syncs.oldest_held(self.space.next_sequence) == tail:
            return False
        return any(coverage.last_sequence >= tail for coverage in self._replayed.values())

    def _make_entries(
        self, parts: list[bytes], large: list[Coverage]
    ) -> tuple[list[tuple[LogState, RecoveryPoint]], list[Coverage]]:
        """Put the entries of the waiting logs into `parts`. Logs for which the frame is too small go on waiting.

        Return the point to which the frame brings each log, and the logs that must be synced instead or as well.
        Add the logs that have enough bytes for an early sync to `large`.
        """
        points: list[tuple[LogState, RecoveryPoint]] = []
        others: list[Coverage] = []
        waiting, self._waiting = self._waiting, {}
        sequence = self.space.next_sequence
        size_bytes = FRAME_HEAD_BYTES
        # One more block stays free for an empty frame, without which a full ring could never record a new tail.
        free_bytes = self.space.largest_frame_bytes(len(self._replayed) + 1)
        for coverage in waiting:
            log = coverage.log
            entry_bytes = ENTRY_HEAD_BYTES + coverage.copied_bytes
            if not coverage.can_make_entry() or self._is_closing or self._has_stray_frame:
                if not log.is_safe:
                    others.append(coverage)
                continue
            # A log with an entry in the ring is known without the look-up, in which a topic id is slow to hash.
            is_new = coverage.last_sequence < self.space.tail and self._replayed.get(log.key) is not coverage
            left_bytes = free_bytes - BLOCK_BYTES if is_new else free_bytes
            if size_bytes + entry_bytes > left_bytes or FRAME_HEAD_BYTES + entry_bytes > self._frame_bytes_max:
                others.append(coverage)
            elif size_bytes + entry_bytes > self._frame_bytes_max:
                self._waiting[coverage] = None
            else:
                if is_new:
                    self._replayed[log.key] = coverage
                free_bytes = left_bytes
                size_bytes = size_bytes + entry_bytes
                points.append((log, coverage.make_entry(sequence, parts)))
                self._syncs.hold(coverage, sequence)
                if log.unsynced_bytes >= STEP_BYTES and not self._flusher.is_syncing(log):
                    (others if log.has_many_unsynced_bytes() else large).append(coverage)
        return points, others

    def _make_write(self, body: bytes, points: list[tuple[LogState, RecoveryPoint]], *, has_void: bool) -> FrameWrite:
        tail = self._syncs.oldest_held(self.space.next_sequence)
        frame = self.space.next_frame(len(body), tail=tail, has_void=has_void)
        write = self._writing = FrameWrite(frame, encode_frame(self._buffer, self._salt, frame, body), points)
        write.began_ms = self._flusher.now_ms()
        if self._has_unsynced_deletion:
            write.directory = self._disk.path
            self._has_unsynced_deletion = False
        return write

    def _submit(self, write: FrameWrite) -> None:
        queue = self._queue if write.proof_path is None and write.directory is None else None
        if queue is None or not queue.begin_write(self._file.handle, write.blocks, write.frame.position):
            write.job = self._flusher.submit(partial(self._run, write))

    def _run(self, write: FrameWrite) -> None:
        write.run(self._disk.storage, self._file)
        write.took_ms = self._flusher.now_ms() - write.began_ms
        self._flusher.post(partial(self._on_job_ended, write))

    def _on_job_ended(self, write: FrameWrite) -> None:
        if self._writing is write:
            self._end(write)
            self._report(write)

    def _on_queue_results(self) -> None:
        write = self._writing
        if write is not None and write.job is None and self._take_from_queue(write, waits=False):
            self._end(write)
            self._report(write)

    def _take_from_queue(self, write: FrameWrite, *, waits: bool) -> bool:
        """Store the kernel's result in `write`, and return whether it has one yet."""
        assert self._queue is not None
        for _, negated in self._queue.take_results(waits=waits):
            if negated != -len(write.blocks):
                write.error = error_of(negated if negated > 0 else errno.ENOSPC)  # a short write lacks space
            write.took_ms = self._flusher.now_ms() - write.began_ms
            return True
        return False

    def _end(self, write: FrameWrite) -> None:
        """Apply the result of a write to the ring and to the logs' safe points, without calling the logs' owners."""
        self._writing = None
        if write.is_wipe:
            self._end_wipe_step(write)
            return
        self._has_stray_frame = write.is_given_up
        if write.is_given_up:
            self.space.move_to(write.frame)
            self._has_unsynced_deletion |= write.directory is not None
        elif write.error is not None:
            self._disk.fail(write.error)
        else:
            frame = write.frame
            tail = self.space.tail
            has_passed_entries = frame.tail > tail and self._last_entry_sequence >= tail
            self._needs_successor = has_passed_entries or frame.last_void == frame.sequence
            if write.points:
                self._last_entry_sequence = frame.sequence
            self.space.on_written(frame)
            if write.proof_sequence:
                self._disk.proof.on_synced(write.proof_sequence)
            for log, point in write.points:
                log.redone_point = point

    def _report(self, write: FrameWrite) -> None:
        """Let the logs acknowledge the records of an ended write, and begin the next write."""
        self._flusher.on_synced(write.took_ms)
        # The next frame begins first, so that the disk works while the answers are sent.
        if self._waiting or self._is_wipe_due:
            self._start()
        results = [log.sync_again if write.is_given_up else log.finish_redo for log, _ in write.points]
        self._flusher.apply_results(results)

    def _finish_writing(self) -> None:
        """Block until no frame is being written. Its logs acknowledge their records in a later loop iteration."""
        write = self._writing
        if write is None:
            return
        if write.job is not None:
            write.job.result()
        else:
            while not self._take_from_queue(write, waits=True):
                pass
        self._end(write)
        self._flusher.post(partial(self._report, write))

    # ---- wiping (E1)

    def begin_wipe(self) -> None:
        """Have the next ticks overwrite all that the ring has now, unless it has got no entry since the last wipe."""
        if self._wiped_from == RING_START and self._last_entry_sequence >= self._wipe_sequence:
            self._wiped_from = RING_START + self.space.capacity_bytes
            self._wipe_sequence = self.space.next_sequence

    def _start_wipe_step(self) -> bool:
        """Begin to overwrite the next blocks if they are free, and return whether a write has begun."""
        self._is_wipe_due = False
        if self._is_closing or self._has_stray_frame:
            return False
        size_bytes = min(self.space.wipeable_bytes(self._wiped_from), WIPE_BYTES, self._frame_bytes_max)
        if not size_bytes:
            # The ticks sync the segments. After that, empty frames must move the tail, even if no append comes.
            self._needs_successor |= not self._syncs.holds
            return False
        position = self._wiped_from - size_bytes
        blocks = self._buffer[:size_bytes]
        blocks[:] = bytes(size_bytes)
        if position == RING_START:
            # A replay without a header finds the salt here. The frame's tail does not exist, so a replay that has lost
            # all later frames reports damage.
            encode_frame(blocks, self._salt, FIRST_FRAME._replace(tail=NO_FRAME), b"")
        write = self._writing = FrameWrite(FIRST_FRAME._replace(position=position), blocks, [])
        write.is_wipe = True
        write.began_ms = self._flusher.now_ms()
        self._submit(write)
        return True

    def _end_wipe_step(self, write: FrameWrite) -> None:
        if write.error is None:
            self._wiped_from = write.frame.position
        elif not write.is_given_up:
            self._disk.fail(write.error)

    # ---- changes other than appends (S27)

    def void(self, key: PartitionKey, *, up_to_base_offset: int | None = None) -> None:
        """Make sure that no replay writes into a partition's present segments, because they are about to change.

        With `up_to_base_offset`, only the segments up to that one will change. If a replay could write into them, this
        blocks for a sync and two writes. Raise KAFKA_STORAGE_ERROR if the disk is offline or full or descriptors are
        lacking, and OSError for any other failure.
        """
        self._write_void(key, up_to_base_offset)
        if self._needs_successor:
            self._write_successor()

    def _write_successor(self) -> None:
        """Block until the last frame has a successor. A full ring or disk goes without, since the change must go on."""
        self._finish_writing()
        if self._disk.failure is None and self.space.largest_frame_bytes(len(self._replayed) + 1) > 0:
            self._write_now(b"", has_void=False)
        if self._disk.failure is not None:
            self._disk.refuse_offline()

    def _write_now(self, body: bytes, *, has_void: bool) -> OSError | None:
        write = self._make_write(body, [], has_void=has_void)
        write.run(self._disk.storage, self._file)
        self._end(write)
        return write.error

    def _write_void(self, key: PartitionKey, up_to_base_offset: int | None) -> None:
        coverage = self._replayed.get(key)
        if coverage is None:
            return
        last = coverage.last_sequence if up_to_base_offset is None else coverage.last_sequence_up_to(up_to_base_offset)
        if last < self.space.tail:
            return
        self._finish_writing()
        if self._disk.failure is not None:
            self._disk.refuse_offline()
        if coverage in self._syncs.holds:
            # The sync comes first, because the entries are the only durable copy of the records that stay.
            coverage.log.sync_redone()
            coverage.first_after_sync = NO_FRAME
            self._syncs.release(coverage)
            self._flusher.post(
                partial(self._syncs.on_sync_ended, coverage)
            )  # its requested sync may find nothing to do
        if (error := self._write_now(coverage.make_void(), has_void=True)) is not None:
            self._disk.refuse_or_fail(error, f"no space to write the redo log of {self._disk.path}")
        coverage.on_voided()
        del self._replayed[key]

    def on_truncated(self, log: LogState) -> None:
        """Drop the copies of appends that have not reached a frame, because the records may be gone."""
        if (coverage := self._coverages.get(log)) is not None:
            coverage.drop_copies()

    def on_closed(self, log: LogState) -> None:
        """Drop the requests and the hold of a log that is closed because its folder is being deleted or moved.

        The entries need no void, because a replay creates no folder for a partition. But the ring must keep them until
        the folder is gone for certain, or a power failure could bring it back with holes in its files.
        """
        coverage = self._coverages.pop(log, None)
        if coverage is None:
            return
        self._waiting.pop(coverage, None)
        coverage.drop_copies()
        self._has_unsynced_deletion |= coverage in self._syncs.holds
        self._syncs.release(coverage)
        self._syncs.on_sync_ended(coverage)

    # ---- the end

    def retire(self) -> bool:
        """Make no more entries, and have all segments synced, without blocking. Return whether that is complete."""
        self._is_closing = True
        self._syncs.request_all()
        return not self._syncs.holds

    def drain(self) -> bool:
        """Block until all segments are synced, and close the file. Return whether the ring is no longer needed."""
        self._is_closing = True
        self._finish_writing()
        waiting, self._waiting = self._waiting, {}
        for coverage in waiting:
            self._flusher.request(coverage.log)
        if self._disk.failure is None:
            self._syncs.request_all()
        self._flusher.drain()
        self._disk.storage.close(self._file.handle)
        self._replayed.clear()
        return self._disk.failure is None and not self._syncs.holds
