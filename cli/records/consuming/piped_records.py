"""Keeps `kraft consume -g` from committing records that the reader of its pipe has not handled.

A write to a pipe proves nothing, and nor does an empty pipe, because `head` reads more than it prints. So records are
committed only if the reader has emptied the pipe, and is still there `SETTLING_S` later. The next records are printed
meanwhile, so only the commit waits.
"""

import fcntl
import io
import os
import stat
import sys
import termios
import time
from collections import deque
from collections.abc import Collection
from contextlib import suppress
from typing import Final

from cli.terminal.failure import OutputClosed
from cli.terminal.output import check_reader
from kraft_log.core.consuming.held_records import HeldRecords, Partition, Ranges

SETTLING_S: Final = 0.25
FIRST_PAUSE_S: Final = 0.001
LONGEST_PAUSE_S: Final = 0.05


def prints_to_pipe() -> bool:
    try:
        return stat.S_ISFIFO(os.fstat(sys.stdout.fileno()).st_mode)
    except io.UnsupportedOperation:  # stdout is in memory
        return False


def wait_until_read() -> None:
    """Return when the pipe at stdout is empty. Raises OutputClosed if its reader leaves."""
    pause_s = FIRST_PAUSE_S
    while any(fcntl.ioctl(sys.stdout, termios.FIONREAD, bytes(4))):
        check_reader(timeout_s=pause_s)
        pause_s = min(2 * pause_s, LONGEST_PAUSE_S)


class PipedRecords(HeldRecords):
    """Held records that are offered for a commit only if the pipe's reader has outlived their `finish`."""

    def __init__(self) -> None:
        super().__init__(auto_commit=True)
        self._settling: deque[tuple[float, Ranges]] = deque()
        """The finished records after each step, with the monotonic time from which they may be committed."""
        self._settled: Ranges = {}

    def finish(self) -> None:
        if self.in_hand:
            super().finish()
            self._settling.append((time.monotonic() + SETTLING_S, self.ranges()))

    def ranges_due(self) -> Ranges:
        now_s = time.monotonic()
        with suppress(OutputClosed):
            check_reader()
            with self._mutex:
                while self._settling and self._settling[0][0] <= now_s:
                    _, self._settled = self._settling.popleft()
        return self.ranges_within(self._settled)

    def settle(self) -> bool:
        """Wait for the last finished records, and return whether all of them may be committed."""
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
