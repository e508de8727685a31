"""Split a stream into length-prefixed frames, and manage the buffers that receive the stream.

A buffer that a large frame has filled is *kept* for reuse. A later large frame is received directly into a kept buffer,
and is not copied. All other bytes are received into one buffer that all connections share, and are then copied. A
negative length, or a length above the limit, raises DecodeError.

Invariants
- A connection allocates only as many bytes as it has received, whatever length a frame announces. This also holds for
  the few kept buffers, because an earlier frame has filled each of them.
- A frame's bytes do not change while a view of them exists. Python refuses to resize a bytearray that has a view, and
  that refusal shows whether a kept buffer is free.
"""

import struct
from typing import Final

from wire.decoding import DecodeError
from wire.schema import Buffer

_LENGTH: Final = struct.Struct(">i")
LENGTH_BYTES: Final = _LENGTH.size
SHARED_BYTES: Final = 256 * 1024
KEPT_BYTES_MIN: Final = 64 * 1024
"""The size from which a frame is received into a kept buffer. Copying a smaller frame costs less than finding one."""
KEPT_BUFFERS_MAX: Final = 4


class FrameLengthError(DecodeError):
    """A frame's length is negative or above the limit. `frames` has the complete frames that came before it."""

    def __init__(self, frame_bytes: int, frame_bytes_max: int, frames: list[memoryview]) -> None:
        super().__init__(f"a frame has {frame_bytes} bytes, the limit is {frame_bytes_max}")
        self.frame_bytes = frame_bytes
        self.frames = frames


class ReceiveBuffers:
    """The receive buffers that all connections of one event loop share.

    There is one buffer for small frames, and a few large buffers that are kept for reuse and lent to one connection at
    a time. `kept_bytes_max` limits the total size of the large buffers.
    """

    def __init__(self, kept_bytes_max: int) -> None:
        self.shared = memoryview(bytearray(SHARED_BYTES))
        self._kept_bytes_max = kept_bytes_max
        self._ready: list[bytearray] = []  # the longest first
        self._kept_bytes = self._lent_count = 0

    def lend(self, size_bytes: int) -> bytearray | None:
        """Lend the longest free buffer if it has at least `size_bytes`, and otherwise return None."""
        for position, buffer in enumerate(self._ready):
            if len(buffer) < size_bytes:
                return None
            if _is_free(buffer):
                self._lent_count += 1
                return self._ready.pop(position)
        return None

    def take_back(self, buffer: bytearray) -> None:
        """Take back a lent buffer. Views of it may still exist, and it is not lent again until they are gone."""
        self._lent_count -= 1
        self._ready.append(buffer)
        self._ready.sort(key=len, reverse=True)

    def keep(self, buffer: bytearray) -> None:
        """Keep a buffer that a frame has filled for reuse, if the limits allow. Shorter buffers are dropped for it."""
        size_bytes = len(buffer)
        while self._ready and not self._has_space(size_bytes) and len(self._ready[-1]) < size_bytes:
            self._kept_bytes -= len(self._ready.pop())
        if size_bytes >= KEPT_BYTES_MIN and self._has_space(size_bytes):
            # The new buffer is counted as lent for a moment, so that `take_back` can sort it in.
            self._kept_bytes += size_bytes
            self._lent_count += 1
            self.take_back(buffer)

    def _has_space(self, size_bytes: int) -> bool:
        count = len(self._ready) + self._lent_count
        return count < KEPT_BUFFERS_MAX and self._kept_bytes + size_bytes <= self._kept_bytes_max


class Frames:
    """Splits one stream of bytes into frames.

    The caller either reads into `space()` and then calls `received`, or passes its own bytes to `receive`.
    """

    def __init__(self, max_frame_bytes: int, buffers: ReceiveBuffers | None = None) -> None:
        """Create the splitter for a new stream. `buffers` is needed only for `space` and `received`."""
        self._max_frame_bytes = max_frame_bytes
        self._buffers = buffers
        self._received = bytearray()
        self._lent: bytearray | None = None
        self._start = self._end = 0  # of the incomplete frame in `_lent`
        self.pending_bytes = 0
        """The number of bytes that have arrived of a frame that is still incomplete."""

    @property
    def frame_bytes(self) -> int:
        """The full size of the incomplete frame, with its length prefix, or 0 if the prefix has not arrived yet."""
        if self.pending_bytes < LENGTH_BYTES:
            return 0
        size: int = _LENGTH.unpack_from(self._received if self._lent is None else self._lent, self._start)[0]
        return LENGTH_BYTES + size

    def space(self) -> memoryview:
        """Return the buffer into which the caller should read the next bytes. The caller must then call `received`."""
        buffers = self._buffers
        assert buffers is not None, "made without buffers"
        if self._lent is None:
            have = len(self._received)
            if have < LENGTH_BYTES:
                wanted_bytes = KEPT_BYTES_MIN
            else:
                wanted_bytes = LENGTH_BYTES + _LENGTH.unpack_from(self._received)[0]
            lent = buffers.lend(wanted_bytes)
            if lent is None:
                return buffers.shared
            lent[:have] = self._received
            self._received = bytearray()
            self._lent = lent
            self._start = 0
            self._end = have
        return memoryview(self._lent)[self._end :]

    def received(self, count: int) -> list[memoryview]:
        """Return the complete frames like `receive`, after the caller has read `count` bytes into `space()`."""
        buffers = self._buffers
        lent = self._lent
        assert buffers is not None, "made without buffers"
        if lent is None:
            return self.receive(buffers.shared[:count])
        self._end += count
        frames, self._start, size_bytes = self._split(lent, self._start, self._end)
        rest_bytes = self._end - self._start
        # The connection holds on to the lent buffer only while a large frame that fits into it is arriving.
        if rest_bytes < LENGTH_BYTES or size_bytes < KEPT_BYTES_MIN or self._start + size_bytes > len(lent):
            self._received = lent[self._start : self._end]
            self._lent = None
            self._start = self._end = 0
            buffers.take_back(lent)
        self.pending_bytes = rest_bytes
        return frames

    def receive(self, data: Buffer) -> list[memoryview]:
        """Add received bytes, and return the complete frames without their length prefixes.

        Raise FrameLengthError if a frame's length is negative or above the limit.
        """
        assert self._lent is None, "call received after space"
        self._received += data
        received = self._received
        frames, start, _ = self._split(received, 0, len(received))
        if frames:
            self._received = received[start:]  # a copy: the frames are views of the old buffer
            if self._buffers is not None and len(received) >= KEPT_BYTES_MIN:
                self._buffers.keep(received)
        self.pending_bytes = len(self._received)
        return frames

    def close(self) -> None:
        """Give the borrowed buffer, if there is one, back to the `ReceiveBuffers`."""
        if self._lent is not None and self._buffers is not None:
            self._buffers.take_back(self._lent)
        self._lent = None
        self._start = self._end = 0
        self.pending_bytes = len(self._received)

    def _split(self, buffer: bytearray, start: int, end: int) -> tuple[list[memoryview], int, int]:
        """Split `buffer[start:end]` into its complete frames, as views.

        Return these frames, the position of the next frame, and the size of that frame with its length prefix. The size
        is 0 if the prefix is incomplete.
        """
        frames: list[memoryview] = []
        whole = memoryview(buffer)
        while end - start >= LENGTH_BYTES:
            size: int = _LENGTH.unpack_from(buffer, start)[0]
            if not 0 <= size <= self._max_frame_bytes:
                raise FrameLengthError(size, self._max_frame_bytes, frames)
            next_start = start + LENGTH_BYTES + size
            if next_start > end:
                return frames, start, LENGTH_BYTES + size
            frames.append(whole[start + LENGTH_BYTES : next_start])
            start = next_start
        return frames, start, 0


def _is_free(buffer: bytearray) -> bool:
    """Return whether no view of the buffer exists. The test is a resize, which Python refuses while there is a view."""
    try:
        last = buffer.pop()
    except BufferError:
        return False
    buffer.append(last)
    return True
