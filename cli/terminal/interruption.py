"""Lets a command complete its output when Ctrl-C or SIGTERM ends it."""

import signal
import threading
import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Self


class Interruption:
    """While it is entered, SIGINT and SIGTERM raise KeyboardInterrupt, except within `deferred`.

    On leaving, the signal goes to its former handler, so the process ends as it would have without this class. A second
    signal goes there at once, which ends a command whose output is blocked.
    """

    def __init__(self) -> None:
        self._former_handlers: dict[int, Any] = {}
        self._received: int | None = None
        self._is_deferred = False

    def __enter__(self) -> Self:
        if threading.current_thread() is threading.main_thread():  # no other thread gets signals
            for number in (signal.SIGINT, signal.SIGTERM):
                if signal.getsignal(number) is not signal.SIG_IGN:
                    self._former_handlers[number] = signal.signal(number, self._on_signal)
        return self

    def __exit__(self, *_: object) -> None:
        self._restore_handlers()
        if self._received is not None:
            signal.raise_signal(self._received)

    @contextmanager
    def deferred(self) -> Iterator[None]:
        """Run the block to its end, and only then raise KeyboardInterrupt if a signal has arrived."""
        self._is_deferred = True
        try:
            yield
        finally:
            self._is_deferred = False
        if self._received is not None:
            raise KeyboardInterrupt

    def _on_signal(self, number: int, _: object) -> None:
        self._received = number
        # The exception may come between the creation of a coroutine and its first step, which is no bug.
        warnings.filterwarnings("ignore", "coroutine .* was never awaited", RuntimeWarning)
        self._restore_handlers()
        if not self._is_deferred:
            raise KeyboardInterrupt

    def _restore_handlers(self) -> None:
        while self._former_handlers:
            signal.signal(*self._former_handlers.popitem())
