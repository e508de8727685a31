"""Decides where each frame goes, so that no frame overwrites one that a replay may need (S26). It performs no I/O.

The space of a frame is free only when a later frame that is completely written names a tail beyond it. The frame that
is being written can't free space for itself, because a replay uses the previous frame's tail if that write is torn.
"""

from __future__ import annotations

from collections import deque

from logstore.redo.frames import BLOCK_BYTES, FRAME_HEAD_BYTES, RING_START, Frame, whole_blocks
from logstore.redo.ring_file import FIRST_FRAME


class RingSpace:
    """The used and free space of a ring. A *distance* counts the bytes from the first frame on, over all laps."""

    def __init__(self, size_bytes: int) -> None:
        self.capacity_bytes = size_bytes - RING_START
        self.tail = FIRST_FRAME.tail
        """The sequence number of the oldest frame that a replay would read."""
        self.next_sequence = FIRST_FRAME.sequence + 1
        self._last_void = 0
        self._starts = deque([0])
        """The distance at which each frame from the tail on begins."""
        self._end = BLOCK_BYTES
        self._former_start = 0
        """The distance of the tail that the last frame but one has named."""

    @property
    def used_bytes(self) -> int:
        return self._end - self._starts[0]

    def largest_frame_bytes(self, spare_blocks: int) -> int:
        """Return the size of the largest frame that leaves so many blocks free. A frame is never split at the end."""
        free_bytes = self.capacity_bytes - self.used_bytes - spare_blocks * BLOCK_BYTES
        before_end_bytes = self.capacity_bytes - self._end % self.capacity_bytes
        return max(min(free_bytes, before_end_bytes), free_bytes - before_end_bytes)

    def wipeable_bytes(self, end_position: int) -> int:
        """Return how many bytes directly before this position of the file are free, and may become zeros.

        What only the last frame has freed does not count. If that frame is damaged later, a replay uses the frame
        before it. Without that one too, the replay would take an old frame for the newest (S27).
        """
        ahead_bytes = (end_position - RING_START - self._end) % self.capacity_bytes
        is_free = self._end + ahead_bytes <= self._former_start + self.capacity_bytes
        return min(ahead_bytes, end_position - RING_START) if is_free else 0

    def next_frame(self, body_bytes: int, *, tail: int, has_void: bool) -> Frame:
        """Return the position and numbers of the next frame. Nothing changes until `on_written`."""
        size_bytes = whole_blocks(FRAME_HEAD_BYTES + body_bytes)
        assert size_bytes <= self.largest_frame_bytes(0), "the frame would overwrite a needed frame"
        assert self.tail <= tail <= self.next_sequence
        at = self._end % self.capacity_bytes
        position = RING_START + (at if at + size_bytes <= self.capacity_bytes else 0)
        last_void = self.next_sequence if has_void else self._last_void
        return Frame(position, self.next_sequence, tail, last_void, body_bytes)

    def move_to(self, frame: Frame) -> None:
        """Skip the end of the ring if this frame has skipped it, so that a frame of one block would overwrite it."""
        self._end += (frame.position - RING_START - self._end) % self.capacity_bytes

    def on_written(self, frame: Frame) -> None:
        assert frame.sequence == self.next_sequence
        self.move_to(frame)
        self._former_start = self._starts[0]
        self._starts.append(self._end)
        self._end += whole_blocks(FRAME_HEAD_BYTES + frame.body_bytes)
        self.next_sequence += 1
        self._last_void = frame.last_void
        while self.tail < frame.tail:
            self._starts.popleft()
            self.tail += 1
