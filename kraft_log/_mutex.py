"""A lock for `with` statements that the exception of a signal handler does not leave held.

Python 3.14 may run a handler between an `__enter__` that is written in C and its block, and then never calls
`__exit__`. It runs none after an `__enter__` that is written in Python. Other versions have no such gap.
"""

import sys
import threading
from contextlib import AbstractContextManager, suppress
from typing import Any, TypeAlias, cast

Mutex: TypeAlias = AbstractContextManager[object, None]


class _Mutex:
    """Wraps whatever `threading.RLock` is at the time, so that greenlets still yield to each other under gevent."""

    __slots__ = ("__exit__", "_acquire", "_is_owned")

    def __init__(self) -> None:
        lock: Any = threading.RLock()
        self._is_owned = lock._is_owned  # noqa: SLF001 - see `check_not_held`
        self._acquire = lock.acquire
        # This is the lock's own method, because a handler may run at the start of any function in Python.
        self.__exit__ = lock.__exit__

    def __enter__(self) -> None:
        acquired: list[bool] = []
        try:
            acquired.extend(map(self._acquire, (True,)))  # one call into C both takes the lock and notes that
        except BaseException:
            if acquired:
                self.__exit__(None, None, None)
            raise


def new_mutex() -> Mutex:
    """Return a lock that knows its thread. Use it for every lock that the application's thread may take."""
    return cast("Mutex", _Mutex() if sys.version_info[:2] == (3, 14) else threading.RLock())


def check_not_held(mutex: Mutex) -> None:
    """Raise RuntimeError if this thread holds the mutex, which means that a handler has interrupted its block."""
    if cast("Any", mutex)._is_owned():  # noqa: SLF001 - every RLock has it, for `threading.Condition`
        raise RuntimeError(
            "this call has interrupted the client in the same thread, as a signal handler does, and would wait for it: "
            "let the handler set a flag, and make the call afterwards"
        )


def start_safely(thread: threading.Thread) -> None:
    """Start a thread. `Thread.start` has the same gap, with a lock that every new thread of the process needs."""
    try:
        thread.start()
    except BaseException:
        if sys.version_info[:2] == (3, 14):
            with suppress(RuntimeError, KeyError):  # it is an RLock, which only the thread that holds it can release
                vars(threading)["_active_limbo_lock"].release()
        raise
