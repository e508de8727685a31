"""A page cache that has lost the files of a topic, for nodes that run in the test's process."""

import os
import threading
from pathlib import Path

import pytest

from broker.disks import page_loader
from logstore.segments import segment
from logstore.storage import PosixStorage


class ColdFiles:
    """Counts a segment or an index as cached once a thread has read it, and notes the loop's reads before that."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, topic: str) -> None:
        self.loaded: set[Path] = set()
        self.loop_reads: list[Path] = []
        self._topic = topic
        monkeypatch.setattr(segment, "FRESH_MS", -1)
        monkeypatch.setattr(page_loader, "LOADED_S", -1)
        monkeypatch.setattr(PosixStorage, "is_cached", lambda _, handle, *__: self._missing(handle) is None)
        monkeypatch.setattr(PosixStorage, "pread", staticmethod(self._pread))

    def check_and_drop(self) -> None:
        """Check that threads have done all the waiting so far, and empty the cache again."""
        assert self.loop_reads == []
        assert self.loaded
        self.loaded.clear()

    def _missing(self, handle: int) -> Path | None:
        file = Path(f"/proc/self/fd/{handle}").readlink()
        is_cold = file.suffix in (".log", ".index", ".timeindex") and file.parent.name.startswith(f"{self._topic}-")
        return file if is_cold and file not in self.loaded else None

    def _pread(self, handle: int, size_bytes: int, position: int) -> bytes:
        if (file := self._missing(handle)) is not None:
            # A checkpoint may come at any time. It tests the last byte of an index before it appends to that block,
            # which the kernel would load for the write anyway.
            is_part_of_a_write = file.suffix != ".log" and size_bytes == 1
            if threading.current_thread() is not threading.main_thread():
                self.loaded.add(file)
            elif not is_part_of_a_write:
                self.loop_reads.append(file)
        return os.pread(handle, size_bytes, position)
