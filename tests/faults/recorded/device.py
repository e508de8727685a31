"""The process behind a recording disk: a FUSE file that completes its writes out of order, and records each one.

The numbers and layouts are those of <linux/fuse.h>. The process begins at the first byte on its standard input, and
ends when that is closed.
"""

import contextlib
import errno
import heapq
import os
import random
import select
import stat
import struct
import sys
import time
from typing import NamedTuple

BLOCK_BYTES = 4096
FILLER = "<record>"
"""The text that fills the workload's records, by which the device knows the blocks of a segment."""
EVENT = struct.Struct("<QIQ")
"""A finished request: its position, its size (0 for a flush), and the recording's size when the request arrived."""
FORGET, GETATTR, OPEN, READ, WRITE, RELEASE, FSYNC, INIT, INTERRUPT, BATCH_FORGET = 2, 3, 14, 15, 16, 18, 20, 26, 36, 42
ASYNC_READ, BIG_WRITES, ASYNC_DIO, MAX_PAGES = 1, 1 << 5, 1 << 15, 1 << 22
DIRECT_IO = 1
REQUEST = struct.Struct("<4xIQ24x")
TRANSFER = struct.Struct("<8xQI20x")
RESPONSE = struct.Struct("<IiQ")
WRITE_BYTES_MAX = 1 << 20
FLUSH_S = 0.001
SLOW_S = (0.002, 0.04)
SLOW_SHARE = 0.02


class Waiting(NamedTuple):
    """A write that is not finished yet, or a flush if it has no content."""

    due_s: float
    unique: int
    position: int
    content: bytes
    arrival: int


class Device:
    def __init__(self, *, fuse: int, image: int, recording: int, seed: int) -> None:
        self._fuse, self._image, self._recording = fuse, image, recording
        self._chance = random.Random(seed)
        self._waiting: list[Waiting] = []
        self._recorded_bytes = 0

    def serve(self) -> None:
        while True:
            while self._waiting and self._waiting[0].due_s <= time.monotonic():
                self._finish(heapq.heappop(self._waiting))
            timeout_s = max(0, self._waiting[0].due_s - time.monotonic()) if self._waiting else None
            if sys.stdin in select.select([self._fuse, sys.stdin], [], [], timeout_s)[0]:
                return
            try:
                self._handle(os.read(self._fuse, WRITE_BYTES_MAX + BLOCK_BYTES))
            except BlockingIOError:
                continue
            except OSError as error:
                if error.errno in {errno.ENODEV, errno.ECONNABORTED}:  # unmounted
                    return
                raise

    def _handle(self, request: bytes) -> None:
        opcode, unique = REQUEST.unpack_from(request)
        if opcode == WRITE:
            position, _ = TRANSFER.unpack_from(request, REQUEST.size)
            self._begin(unique, position, request[REQUEST.size + TRANSFER.size :])
        elif opcode == FSYNC:
            self._begin(unique, 0, b"")
        elif opcode == READ:
            position, size_bytes = TRANSFER.unpack_from(request, REQUEST.size)
            self._respond(unique, os.pread(self._image, size_bytes, position))
        elif opcode == INIT:
            flags, pages = ASYNC_READ | BIG_WRITES | ASYNC_DIO | MAX_PAGES, WRITE_BYTES_MAX // BLOCK_BYTES
            self._respond(unique, struct.pack("<4I2H2IH34x", 7, 31, 0, flags, 128, 128, WRITE_BYTES_MAX, 1, pages))
        elif opcode == GETATTR:
            size_bytes, mode, valid_s = os.fstat(self._image).st_size, stat.S_IFREG | 0o600, 86_400
            self._respond(unique, struct.pack("<Q8x2Q44x2I12xI4x", valid_s, 1, size_bytes, mode, 1, BLOCK_BYTES))
        elif opcode == OPEN:
            self._respond(unique, struct.pack("<8xI4x", DIRECT_IO))
        elif opcode not in {FORGET, BATCH_FORGET, INTERRUPT}:
            self._respond(unique, error_number=0 if opcode == RELEASE else errno.ENOSYS)

    def _begin(self, unique: int, position: int, content: bytes) -> None:
        """Queue a request. A single full block of records is always slow, so that the blocks after it overtake it."""
        delay_s = 0.0 if content else FLUSH_S
        fills_block = len(content) == BLOCK_BYTES and FILLER.encode() in content and not content.endswith(bytes(8))
        if fills_block or (content and self._chance.random() < SLOW_SHARE):
            delay_s = self._chance.uniform(*SLOW_S)
        due_s = time.monotonic() + delay_s
        heapq.heappush(self._waiting, Waiting(due_s, unique, position, content, self._recorded_bytes))

    def _finish(self, request: Waiting) -> None:
        _, unique, position, content, arrival = request
        os.pwrite(self._image, content, position)
        self._recorded_bytes += os.writev(self._recording, [EVENT.pack(position, len(content), arrival), content])
        self._respond(unique, struct.pack("<I4x", len(content)) if content else b"")

    def _respond(self, unique: int, body: bytes = b"", error_number: int = 0) -> None:
        with contextlib.suppress(FileNotFoundError):  # the request was interrupted
            os.writev(self._fuse, [RESPONSE.pack(RESPONSE.size + len(body), -error_number, unique), body])


if __name__ == "__main__":
    fuse, image, recording, seed = map(int, sys.argv[1:])
    if os.read(sys.stdin.fileno(), 1):
        Device(fuse=fuse, image=image, recording=recording, seed=seed).serve()
