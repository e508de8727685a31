"""Serves one file through FUSE, and answers its writes as late as a cloud volume with limits would.

`volumes.py` runs this module as a process, and puts a loop device on the file. The data goes to a backing file at once,
and only the answer waits. Reads are not limited. The process ends when the file is unmounted.

The messages are those of <linux/fuse.h>, version 7.31.
"""

import errno
import os
import select
import struct
import sys
import time
from collections import deque
from typing import Final, NamedTuple

REQUEST_BYTES_MAX: Final = 1 << 20
BURST_S: Final = 0.1
"""An idle volume saves up its operations and bytes for so long, as real volumes allow short bursts."""

_GETATTR = 3
_OPEN = 14
_READ = 15
_WRITE = 16
_INIT = 26
_WITHOUT_ANSWER: Final = {2, 36, 42}  # FORGET, INTERRUPT and BATCH_FORGET
_FEATURES: Final = 1 | 1 << 5 | 1 << 15 | 1 << 22  # ASYNC_READ, BIG_WRITES, ASYNC_DIO and MAX_PAGES
_REQUESTS_MAX: Final = 1024
_REQUEST: Final = struct.Struct("=4xIQ24x")  # the operation, and the number of the request
_TRANSFER: Final = struct.Struct("=8xQI20x")  # the position and the size of a read or write
_ANSWER: Final = struct.Struct("=IiQ")  # the length, a negative errno, and the number of the request
_INIT_ANSWER: Final = struct.Struct("=IIIIHHIIH34x")
_ATTRIBUTES: Final = struct.Struct("=Q8xQQ44xII20x")  # how long they are valid, the inode, size, mode and links
_WRITTEN: Final = struct.Struct("=I4x")


class Limits(NamedTuple):
    """What a volume allows. A write counts as one operation, or by its bytes if that is more."""

    writes_per_s: float
    megabytes_per_s: float
    latency_ms: float


class Throttle:
    """Says when each write ends, if the volume serves them in the order of their arrival."""

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        self._spent_until_s = float("-inf")

    def end_s(self, now_s: float, size_bytes: int) -> float:
        cost_s = max(1 / self._limits.writes_per_s, size_bytes / 1e6 / self._limits.megabytes_per_s)
        self._spent_until_s = max(self._spent_until_s, now_s - BURST_S) + cost_s
        return max(self._spent_until_s, now_s) + self._limits.latency_ms / 1000


def serve(fuse: int, backing: int, limits: Limits) -> None:
    """Answer the kernel's requests on the descriptor `fuse` until the file is unmounted."""
    throttle = Throttle(limits)
    request = memoryview(bytearray(2 * REQUEST_BYTES_MAX))
    writes: deque[tuple[float, int, int]] = deque()  # the end, the number and the written bytes of each open write
    while True:
        while writes and writes[0][0] <= time.monotonic():
            _, number, size_bytes = writes.popleft()
            _answer(fuse, number, _WRITTEN.pack(size_bytes))
        if not select.select([fuse], [], [], max(writes[0][0] - time.monotonic(), 0) if writes else None)[0]:
            continue
        try:
            length = os.readv(fuse, [request])
        except OSError as error:
            if error.errno == errno.ENODEV:
                return
            raise
        operation, number = _REQUEST.unpack_from(request)
        body = request[_REQUEST.size : length]
        if operation == _WRITE:
            size_bytes = os.pwrite(backing, body[_TRANSFER.size :], _TRANSFER.unpack_from(body)[0])
            writes.append((throttle.end_s(time.monotonic(), size_bytes), number, size_bytes))
        elif operation not in _WITHOUT_ANSWER:
            _answer(fuse, number, _result(operation, body, backing))


def _result(operation: int, body: memoryview, backing: int) -> bytes | None:
    """Return the answer to a request that is not delayed, or None for an operation that the kernel can do without."""
    if operation == _READ:
        position, size_bytes = _TRANSFER.unpack_from(body)
        return os.pread(backing, size_bytes, position)
    if operation == _GETATTR:
        status = os.fstat(backing)
        return _ATTRIBUTES.pack(86_400, 1, status.st_size, status.st_mode, 1)
    if operation == _INIT:
        pages = REQUEST_BYTES_MAX // os.sysconf("SC_PAGE_SIZE")
        return _INIT_ANSWER.pack(7, 31, 0, _FEATURES, _REQUESTS_MAX, _REQUESTS_MAX, REQUEST_BYTES_MAX, 1, pages)
    return bytes(16) if operation == _OPEN else None


def _answer(fuse: int, number: int, result: bytes | None) -> None:
    head = _ANSWER.pack(_ANSWER.size + len(result or b""), -errno.ENOSYS if result is None else 0, number)
    os.writev(fuse, [head, result or b""])


if __name__ == "__main__":
    os.nice(-10)  # a real volume does not wait for the CPU of the nodes
    serve(int(sys.argv[1]), os.open(sys.argv[2], os.O_RDWR), Limits(*map(float, sys.argv[3:])))
