"""Has Linux run `fdatasync` for many files at once, without a thread of this process (io_submit(2), since 4.18).

A thread syncs its files one after the other, and needs the interpreter's lock between any two of them. The kernel's own
workers sync all files at the same time, so they share the flushes of the disk's cache. They report through a descriptor
that the node's loop watches. Each worker makes the same call as `fdatasync`, with the same errors (S19).

The redo log's direct writes take the same way, through a queue of their own.

If the system lacks or forbids this interface, the queue accepts nothing, and threads do the work.
"""

import asyncio
import contextlib
import os
import struct
import sys
from collections.abc import Callable  # noqa: TC003 - one place for imports, as everywhere
from typing import Any, Final

from broker.event_log import logger
from runtime.system import IS_LINUX

RUNNING_MAX: Final = 64
"""The most syncs that run at once. Each occupies a kernel worker, and more would not share more flushes."""
CALL_NUMBERS: Final = {"x86_64": (206, 207, 209, 208), "aarch64": (0, 1, 2, 4)}
"""The numbers of the system calls io_setup, io_destroy, io_submit and io_getevents, which the C library lacks."""

# struct iocb: our own number, the operation, the file, the address, size and position of a write, the flags, and the
# descriptor that gets the signal
_REQUEST: Final = struct.Struct("<Q8xH2xIQQq8xII")
# struct io_event: our own number, and the result, which is the number of written bytes or a negative errno
_RESULT: Final = struct.Struct("<Q8xq8x")
_PWRITE: Final = 1
_FDATASYNC: Final = 3
_SIGNALS_DESCRIPTOR: Final = 1


class KernelSyncs:
    """A `SyncQueue` or a `WriteQueue` of one log directory, which the kernel runs. Use it only on the node's loop.

    The kernel's context is set up at the first sync.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.on_results: Callable[[], None] = lambda: None
        self._loop = loop
        self._context: _Context | None = None
        self._may_set_up = True
        self._running_count = 0

    def free_slots(self) -> int:
        return RUNNING_MAX - self._running_count

    def begin(self, handles: list[int]) -> int:
        context = self._context or self._set_up()
        begun_count = 0 if context is None else context.submit(handles)
        self._running_count += begun_count
        return begun_count

    def begin_write(self, handle: int, blocks: memoryview, position: int) -> bool:
        context = self._context or self._set_up()
        is_begun = context is not None and context.submit_write(handle, blocks, position)
        self._running_count += is_begun
        return is_begun

    def take_results(self, *, waits: bool) -> list[tuple[int, int]]:
        results = [] if self._context is None else self._context.results(waits=waits)
        self._running_count -= len(results)
        return results

    def _set_up(self) -> "_Context | None":
        if self._may_set_up:
            self._may_set_up = False
            try:
                self._context = _Context()
            except (OSError, ImportError) as error:
                logger().info("small syncs run in threads", reason=str(error))
            else:
                self._loop.add_reader(self._context.signal, self._on_signal, self._context.signal)
        return self._context

    def _on_signal(self, signal: int) -> None:
        os.eventfd_read(signal)  # before the results are taken, so that a later one signals again
        self.on_results()

    def close(self) -> None:
        """Release the kernel's context. Call this after the flusher has finished all its syncs."""
        context, self._context = self._context, None
        self._may_set_up = False
        if context is not None:
            self._loop.remove_reader(context.signal)
            context.close()


class _Context:
    """The kernel's context for asynchronous I/O, and the memory through which it gets requests and returns results."""

    def __init__(self) -> None:
        """Set up the context.

        Raise OSError if the system refuses, or ImportError if Python was built without ctypes.
        """
        numbers = CALL_NUMBERS.get(os.uname().machine) if IS_LINUX and sys.maxsize > 2**32 else None
        if numbers is None:
            raise OSError("only 64-bit Linux on x86 and ARM is known to run them itself")
        if not hasattr(os, "eventfd"):
            raise OSError("this Python lacks os.eventfd")
        import ctypes  # noqa: PLC0415 - not needed for a start

        set_up, self._destroy, self._submit, self._get_events = numbers
        self._call: Any = ctypes.CDLL(None, use_errno=True).syscall
        self._address_of: Any = lambda memory: ctypes.addressof(ctypes.c_char.from_buffer(memory))
        self._call.argtypes = [ctypes.c_long] * 6
        self._requests: Any = ctypes.create_string_buffer(RUNNING_MAX * _REQUEST.size)
        self._results: Any = ctypes.create_string_buffer(RUNNING_MAX * _RESULT.size)
        first = ctypes.addressof(self._requests)
        self._pointers: Any = (ctypes.c_long * RUNNING_MAX)(*range(first, first + len(self._requests), _REQUEST.size))
        self._pointers_at: int = ctypes.addressof(self._pointers)
        self._results_at: int = ctypes.addressof(self._results)
        context_id = ctypes.c_long(0)
        with contextlib.ExitStack() as undo:
            self.signal = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
            undo.callback(os.close, self.signal)
            if self._call(set_up, RUNNING_MAX, ctypes.addressof(context_id), 0, 0, 0) < 0:
                raise OSError(ctypes.get_errno(), f"io_setup: {os.strerror(ctypes.get_errno())}")
            undo.callback(self._call, self._destroy, context_id.value, 0, 0, 0, 0)
            # A filter of system calls may forbid only io_getevents. No sync would then ever be seen to end, so the call
            # is tried once here.
            if self._call(self._get_events, context_id.value, 0, RUNNING_MAX, self._results_at, 0) < 0:
                raise OSError(ctypes.get_errno(), f"io_getevents: {os.strerror(ctypes.get_errno())}")
            undo.pop_all()
        self._id: int = context_id.value

    def submit(self, handles: list[int]) -> int:
        """Begin to sync these files, and return how many the kernel has accepted.

        The kernel copies the requests at once, so their buffer can be used again.
        """
        for at, handle in enumerate(handles):
            fields = handle, _FDATASYNC, handle, 0, 0, 0, _SIGNALS_DESCRIPTOR, self.signal
            _REQUEST.pack_into(self._requests, at * _REQUEST.size, *fields)
        accepted_count: int = self._call(self._submit, self._id, len(handles), self._pointers_at, 0, 0)
        return max(accepted_count, 0)

    def submit_write(self, handle: int, blocks: memoryview, position: int) -> bool:
        """Begin to write `blocks` with direct I/O, and return whether the kernel has accepted that."""
        fields = handle, _PWRITE, handle, self._address_of(blocks), len(blocks), position
        _REQUEST.pack_into(self._requests, 0, *fields, _SIGNALS_DESCRIPTOR, self.signal)
        accepted_count: int = self._call(self._submit, self._id, 1, self._pointers_at, 0, 0)
        return accepted_count == 1

    def results(self, *, waits: bool) -> list[tuple[int, int]]:
        # The call fails only if a signal interrupts its wait, and the caller then waits again.
        count: int = self._call(self._get_events, self._id, int(waits), RUNNING_MAX, self._results_at, 0)
        results: list[tuple[int, int]] = []
        for at in range(count):
            event: tuple[int, int] = _RESULT.unpack_from(self._results, at * _RESULT.size)
            results.append((event[0], -event[1]))
        return results

    def close(self) -> None:
        self._call(self._destroy, self._id, 0, 0, 0, 0)
        os.close(self.signal)
