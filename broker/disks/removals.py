"""Keeps the removal of deleted partitions from taking all the threads that a log directory needs for its syncs (L1)."""

import threading
from collections import deque
from collections.abc import Callable


class Removals:
    """Runs the removals of one log directory one after the other, in the threads that bring them."""

    def __init__(self) -> None:
        self._waiting: deque[Callable[[], None]] = deque()
        self._running = threading.Lock()

    def run(self, removal: Callable[[], None]) -> None:
        """Run `removal` now. If another thread is running one, leave it to that thread and return at once."""
        self._waiting.append(removal)
        # A thread looks again after it has released the lock, so it finds every removal that was left to it.
        while self._waiting and self._running.acquire(blocking=False):
            try:
                if self._waiting:
                    self._waiting.popleft()()
            finally:
                self._running.release()
