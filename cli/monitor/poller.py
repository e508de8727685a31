"""`Poller`: reads something again and again in a thread of its own, so that a slow answer delays nothing else."""

import threading
import time
from collections.abc import Callable
from typing import Final, Generic, NamedTuple, TypeVar

from cli.client.http_client import HttpClient
from cli.terminal.failure import Failure

T = TypeVar("T")
CLOSE_S: Final = 0.2
"""How long `close` waits for a running request. After that, the daemon thread does not keep the process alive."""


class Reading(NamedTuple, Generic[T]):
    at_s: float
    """When the value was read, in seconds of the monotonic clock."""
    value: T


class Poller(Generic[T]):
    """Calls `read` every `interval_s` seconds in a thread of its own.

    `latest` and `before` are the last two successful readings. `failure` is the last attempt's failure, or None.
    """

    def __init__(self, client: HttpClient, read: Callable[[HttpClient], T], interval_s: float) -> None:
        """Start polling. The poller takes `client` for itself, and closes it when polling ends."""
        self.latest: Reading[T] | None = None
        self.before: Reading[T] | None = None
        self.failure: Failure | None = None
        self._client = client
        self._read = read
        self._interval_s = interval_s
        self._state = threading.Condition()
        self._is_closed = False
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def wait(self, readings: int, timeout_s: float) -> None:
        """Wait until there are `readings` readings (1 or 2), an attempt has failed, or the timeout has passed."""
        with self._state:
            self._state.wait_for(
                lambda: self.failure or (self.latest if readings == 1 else self.before) is not None, timeout_s
            )

    def close(self) -> None:
        with self._state:
            self._is_closed = True
            self._state.notify_all()
        self._thread.join(CLOSE_S)

    def _run(self) -> None:
        is_closed = False
        while not is_closed:
            began_s = time.monotonic()
            try:
                value = self._read(self._client)
            except Failure as failure:
                self._finish(None, failure)
            else:
                self._finish(Reading(time.monotonic(), value), None)
            with self._state:
                left_s = max(0.0, began_s + self._interval_s - time.monotonic())
                is_closed = self._state.wait_for(lambda: self._is_closed, left_s)
        self._client.close()

    def _finish(self, found: Reading[T] | None, failure: Failure | None) -> None:
        with self._state:
            if found is not None:
                self.before = self.latest
                self.latest = found
            self.failure = failure
            self._state.notify_all()
