"""Makes the calls of Linux that a build of Python lacks, and names the calls that this process can't make at all.

Python has only the names that the C library and the kernel headers of its build machine had. Portable builds, such as
those of conda-forge, are made on very old systems, although the system that runs them has the calls.
"""

import errno
import functools
import os
import struct
import sys
from collections.abc import Callable, Sequence
from typing import Any, Final

from runtime.system import IS_LINUX

OTHER_PYTHON: Final = "use the Python of a current Linux distribution, or Kraft's container image"
RWF_NOWAIT: Final = 8
"""The flag that makes preadv2(2) fail with EAGAIN instead of waiting for the disk."""
_MFD_CLOEXEC: Final = 1
_PIDFD_OPEN: Final = 434
"""The number of pidfd_open(2) on all processors but Alpha and MIPS. Before 2.36, glibc has no function for it."""
_IOVEC: Final = struct.Struct("PN")

_NAMES_OF_OS: Final = {
    "O_DIRECT": "the redo log needs an fsync after each write, and the scrub reads through the page cache",
    "eventfd": "small fsyncs run in threads, which is slower",
    "posix_fadvise": "after a failed fsync, a restarted node may take cached bytes for durable",
    "waitid": "a worker may signal a process that has got the id of a job's finished command",
}
"""The names that every known build for Linux has, so Kraft has no substitute. Each has the result of its absence."""


@functools.cache
def c_function(name: str, *argument_bits: int) -> Callable[..., int] | None:
    """Return a function of Linux's C library, or None if it is not available.

    `argument_bits` are the sizes of its arguments, if all are integers. Without them, an `int` is passed in 32 bits.
    """
    if not IS_LINUX:
        return None
    try:
        import ctypes  # noqa: PLC0415 - not needed for a start, and some builds of Python lack it

        function = ctypes.CDLL(None, use_errno=True)[name]
    except (ImportError, OSError, AttributeError):
        return None
    if argument_bits:
        function.argtypes = [{32: ctypes.c_int32, 64: ctypes.c_int64}[bits] for bits in argument_bits]
    return function


def c_sync_file_range() -> Callable[..., int] | None:
    return c_function("sync_file_range", 32, 64, 64, 32)


def c_fallocate() -> Callable[..., int] | None:
    # The offsets of glibc's `fallocate` have 32 bits on some machines, and musl may have only that name.
    return c_function("fallocate64", 32, 32, 64, 64) or c_function("fallocate", 32, 32, 64, 64)


def allocate(handle: int, size_bytes: int, /) -> None:
    """Reserve blocks for a file's first bytes. Unlike `os.posix_fallocate`, raise OSError instead of writing zeros."""
    _call(c_fallocate(), handle, 0, 0, size_bytes)


def _c_preadv2() -> Callable[..., int] | None:
    return c_function("preadv64v2") or c_function("preadv2")  # two names, as for `fallocate`


def _no_such_call() -> OSError:
    return OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))


def _call(function: Callable[..., int] | None, *arguments: object) -> int:
    """Return the result of a C function. Raise its error as OSError, or ENOSYS if the function is None."""
    if function is None:
        raise _no_such_call()
    import ctypes  # noqa: PLC0415 - as above

    while (result := function(*arguments)) < 0:
        if (number := ctypes.get_errno()) != errno.EINTR:
            raise OSError(number, os.strerror(number))
    return result


def _preadv2_of_c_library(handle: int, buffers: Sequence[memoryview], position: int, flags: int, /) -> int:
    """Do what `os.preadv` does with flags, for one buffer. Raise OSError if the C library lacks the call too."""
    if (function := _c_preadv2()) is None:
        raise _no_such_call()
    import ctypes  # noqa: PLC0415 - as above

    (buffer,) = buffers
    address = ctypes.addressof(ctypes.c_char.from_buffer(buffer)) if buffer else 0
    return _call(function, handle, _IOVEC.pack(address, len(buffer)), 1, ctypes.c_int64(position), flags)


preadv2: Final[Callable[[int, Sequence[memoryview], int, int], int]] = (
    os.preadv if hasattr(os, "RWF_NOWAIT") else _preadv2_of_c_library
)
"""Reads into one buffer, with flags. A Python without `RWF_NOWAIT` refuses every flag of `os.preadv`."""


def memfd_create(name: str) -> int:
    """Create a nameless file in memory, and return its descriptor. Raise OSError if the system can't."""
    if hasattr(os, "memfd_create"):
        return os.memfd_create(name)
    return _call(c_function("memfd_create"), name.encode(), _MFD_CLOEXEC)


def supply_pidfd_open() -> None:
    """Add `os.pidfd_open` if Python lacks it. Call this before the event loop is created.

    asyncio looks for that name, and without it waits for each child process in a thread.
    """
    if not hasattr(os, "pidfd_open") and _can_make_pidfd_open():
        module: Any = os
        module.pidfd_open = _pidfd_open


def _can_make_pidfd_open() -> bool:
    return c_function("syscall") is not None and not os.uname().machine.startswith(("alpha", "mips"))


def _pidfd_open(pid: int, flags: int = 0) -> int:
    long_bits = 64 if sys.maxsize > 2**32 else 32
    return _call(c_function("syscall", long_bits, long_bits, long_bits), _PIDFD_OPEN, pid, flags)


def missing_calls() -> dict[str, str]:
    """Return the calls that neither this Python nor the C library offers, each with the result of its absence.

    It is empty on other systems than Linux, which are for development and lack most of these calls.
    """
    if not IS_LINUX:
        return {}
    missing = {f"os.{name}": result for name, result in _NAMES_OF_OS.items() if not hasattr(os, name)}
    if c_function("syscall") is None:
        missing["ctypes"] = "small fsyncs run in threads, and the allocator is not tuned, which is slower"
    if not hasattr(os, "RWF_NOWAIT") and _c_preadv2() is None:
        missing["preadv2"] = "a read of records that are not in the page cache delays all clients of the node"
    if c_sync_file_range() is None:
        missing["sync_file_range"] = "the fsync of a large write takes longer"
    if c_fallocate() is None:
        missing["fallocate"] = "the redo log can't give its space back to a full disk"
    if not hasattr(os, "pidfd_open") and not _can_make_pidfd_open():
        missing["pidfd_open"] = "each child process of a node needs a thread"
    if not hasattr(os, "memfd_create") and c_function("memfd_create") is None:
        missing["memfd_create"] = "a worker passes a job's value to a command in a temporary file on the disk"
    return missing
