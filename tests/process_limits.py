"""Reads and sets the resource limits of another process, also on a Python that lacks `resource.prlimit`."""

import ctypes
import os

Limits = ctypes.c_int64 * 2
"""The soft and the hard limit. They are signed, so that no limit reads as -1."""


def prlimit(pid: int, kind: int, limits: tuple[int, int] | None = None) -> tuple[int, int]:
    """Return the soft and the hard limit, and then set `limits` if they are given. Raise OSError."""
    before = Limits()
    library = ctypes.CDLL(None, use_errno=True)
    call = library.prlimit64 if hasattr(library, "prlimit64") else library.prlimit
    if call(pid, kind, None if limits is None else Limits(*limits), before) != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return before[0], before[1]
