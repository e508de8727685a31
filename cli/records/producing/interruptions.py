"""Decides when a signal ends `kraft produce`."""

import contextlib
import signal
import threading
from collections.abc import Iterator
from typing import Any, Final, Self

ENDING_SIGNALS: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT)
GRACE_S: Final = 5.0
"""How long a write may go on after a signal. The outcome of the batches that are under way after that is unknown."""


class Interruptions:
    """Lets a signal end `kraft produce` between two runs of records, so that the command knows what it has written.

    Inside its `with` block, each signal that would end the process raises KeyboardInterrupt instead.
    """

    def __init__(self) -> None:
        self._earlier_handlers: dict[int, Any] = {}
        self._is_writing = False
        self._is_pending = False

    def __enter__(self) -> Self:
        if threading.current_thread() is threading.main_thread():  # no other thread may set handlers
            for number in ENDING_SIGNALS:
                if signal.getsignal(number) != signal.SIG_IGN:  # as under nohup
                    self._earlier_handlers[number] = signal.signal(number, self._on_signal)
        return self

    def __exit__(self, *_: object) -> None:
        if self._is_pending:
            signal.setitimer(signal.ITIMER_REAL, 0)
        for number, handler in self._earlier_handlers.items():
            signal.signal(number, handler)

    @contextlib.contextmanager
    def postponed(self) -> Iterator[None]:
        """Hold a signal back until the block ends. A second signal, or the end of GRACE_S, interrupts the block."""
        self._is_writing = True
        try:
            yield
        finally:
            self._is_writing = False
        if self._is_pending:
            raise KeyboardInterrupt

    def _on_signal(self, *_: object) -> None:
        if self._is_pending or not self._is_writing:
            raise KeyboardInterrupt
        self._is_pending = True
        self._earlier_handlers[signal.SIGALRM] = signal.signal(signal.SIGALRM, self._on_signal)
        signal.setitimer(signal.ITIMER_REAL, GRACE_S)
