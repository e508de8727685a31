"""Keeps `kraft consume -g` from committing records that the reader of its pipe has not handled.

A write to a pipe proves nothing, and nor does an empty pipe, because `head` reads more than it prints. So records are
committed only if the reader has emptied the pipe, and is still there `SETTLING_S` later. The next records are printed
meanwhile, so only the commit waits.
"""

import fcntl
import io
import math
import os
import stat
import sys
import termios
import time
from collections import deque
from collections.abc import Callable, Collection
from contextlib import suppress
from typing import Final

from cli.terminal.failure import OutputClosed
from cli.terminal.output import check_reader
from kraft_log.core.consuming.held_records import HeldRecords, Partition, Ranges

SETTLING_S: Final = 0.25
STALLED_S: Final = 1.0
"""After this time without a read, the next records are printed. The unread ones are committed with a later step."""
LAST_STALLED_S: Final = 30.0
"""How long the command's end waits for a read. A parent process may wait for that end before it reads."""
FIRST_PAUSE_S: Final = 0.001
LONGEST_PAUSE_S: Final = 0.05


def prints_to_pipe() -> bool:
    try:
        return stat.S_ISFIFO(os.fstat(sys.stdout.fileno()).st_mode)
    except io.UnsupportedOperation:  # stdout is in memory
        return False


def _wait_until_read(stalled_s: float) -> bool:
    """Return True when the pipe at stdout is empty, or False if its reader takes nothing for `stalled_s`.

    Raises OutputClosed if that reader leaves.
    """
    pause_s = FIRST_PAUSE_S
    last_count = None
    since_s = 0.0
    while any(unread_count := fcntl.ioctl(sys.stdout, termios.FIONREAD, bytes(4))):
        if unread_count != last_count:
            last_count = unread_count
            since_s = time.monotonic()
        elif time.monotonic() - since_s >= stalled_s:
            return False
        check_reader(timeout_s=pause_s)
        pause_s = min(2 * pause_s, LONGEST_PAUSE_S)
    return True


def wait_for_reader(notice: Callable[[str], None]) -> None:
    """Return when the pipe's reader has taken all that was printed, and has stayed. Raises OutputClosed."""
    if not _wait_until_read(LAST_STALLED_S):
        notice("kraft: waiting for the pipe's reader to take the last records")
        _wait_until_read(math.inf)
    check_reader(timeout_s=SETTLING_S)


class PipedRecords(HeldRecords):
    """Held records that are offered for a commit only if the pipe's reader has outlived their `finish`."""

    def __init__(self) -> None:
        super().__init__(auto_commit=True)
        self._settling: deque[tuple[float, Ranges]] = deque()
        """The finished records after each step, with the monotonic time from which they may be committed."""
        self._settled: Ranges = {}
        self._is_read = True

    def wait_until_read(self) -> None:
        """Wait for the reader to take the printed records. Call it before `finish`. Raises OutputClosed."""
        self._is_read = _wait_until_read(STALLED_S)

    def finish(self) -> None:
        if self.in_hand:
            super().finish()
            if self._is_read:
                self._settling.append((time.monotonic() + SETTLING_S, self.ranges()))

    def _notice_late_read(self, stalled_s: float) -> None:
        """Let the finished records settle if the reader has taken them since it had stalled. Raises OutputClosed."""
        if not self._is_read and _wait_until_read(stalled_s):
            with self._mutex:
                self._is_read = True
                self._settling.append((time.monotonic() + SETTLING_S, dict(self.finished)))

    def ranges_due(self) -> Ranges:
        now_s = time.monotonic()
        with suppress(OutputClosed):
            check_reader()
            self._notice_late_read(0)
            with self._mutex:
                while self._settling and self._settling[0][0] <= now_s:
                    _, self._settled = self._settling.popleft()
        return self.ranges_within(self._settled)

    def settle(self) -> bool:
        """Wait for the last finished records, and return whether all of them may be committed."""
        with suppress(OutputClosed):
            self._notice_late_read(LAST_STALLED_S)
        with self._mutex:
            settled_s = self._settling[-1][0] if self._settling else 0.0
        with suppress(OutputClosed):
            check_reader(timeout_s=max(0.0, settled_s - time.monotonic()))
        return self.ranges_due() == self.ranges()

    def forget(self, partitions: Collection[Partition] | None = None) -> None:
        super().forget(partitions)
        if partitions is None:  # the next records may be those of a recreated topic, with the same offsets
            with self._mutex:
                self._settling.clear()
                self._settled = {}
