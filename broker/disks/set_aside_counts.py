"""Counts the records that this broker has set aside, so that health can say how many they are (S21).

A folder may hold whole logs, so a thread counts in short steps, and each file is counted only once.
"""

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress

from broker.machine import Machine
from logstore.set_aside import SegmentFile, count_records
from logstore.storage import Storage
from runtime.background.backoff import wait_for_event


class SetAsideCounts:
    """The number of records in each set-aside segment file. Start `run` as a task, and use it on the node's loop."""

    def __init__(self, machine: Machine, *, on_counted: Callable[[], None]) -> None:
        """`on_counted` is called whenever all files that `total` has met are counted."""
        self._on_counted = on_counted
        self._executor = machine.threads(1, "set-aside-count")
        self._counts: dict[SegmentFile, int | None] = {}
        """The number of records in each file, or None if the file can't be read."""
        self._due: dict[SegmentFile, Storage] = {}
        self._has_work = asyncio.Event()

    def total(self, storage: Storage, files: Iterable[SegmentFile]) -> int | None:
        """Return the number of records in these files, or None if it is not known. New files are counted soon."""
        counts = [self._count_of(storage, file) for file in files]
        return None if None in counts else sum(filter(None, counts))

    def _count_of(self, storage: Storage, file: SegmentFile) -> int | None:
        if file not in self._counts:
            self._due[file] = storage
            self._has_work.set()
        return self._counts.get(file)

    async def run(self) -> None:
        """Count until cancelled."""
        loop = asyncio.get_running_loop()
        while True:
            await wait_for_event(self._has_work, None)
            for file, storage in list(self._due.items()):
                total = None
                with suppress(OSError):  # an operator may have deleted the file
                    steps = count_records(storage, file)
                    records_count = 0
                    while (more := await loop.run_in_executor(self._executor, next, steps, None)) is not None:
                        records_count += more
                    total = records_count
                self._counts[file] = total
                del self._due[file]
            self._on_counted()

    def close(self) -> None:
        """Wait until the thread has finished its current step. Cancel `run` first."""
        self._executor.shutdown()
