"""Reads the input of `kraft produce --input ndjson` ahead, so that an export can be refused before the first write."""

import os
import re
import select
import stat
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Final

from cli.records.inputs.file_kinds import read_head
from cli.records.inputs.line_source import READ_BYTES

PAUSE_S: Final = 2.0
"""A pipe that is silent for so long may be following a topic. A search reports its progress twice in that time."""
HELD_S_MAX: Final = 10.0
"""So may a pipe that is still open after this time."""
_MEMORY_BYTES_MAX: Final = 16 << 20
_HEAD_BYTES: Final = 1024
_FOREIGN_HEAD: Final = re.compile(
    rb'\{"topic_name":"|\{"partition_id":\d+,"offset":|\{"event": ?"start"|retry: |\{"topic":"[\w.-]+","partition":'
)
"""How the lines of the console, of a stream and of kcat begin. `kraft consume` writes a blank after each colon."""


class ReadAhead:
    """The part of an input that can be read twice: all of a file, or what a pipe with a foreign export has ready."""

    def __init__(self, descriptor: int, cleanup: ExitStack) -> None:
        self._descriptor = descriptor
        self._copy = cleanup.enter_context(tempfile.SpooledTemporaryFile(_MEMORY_BYTES_MAX))  # noqa: SIM115 - the stack closes it
        self.is_file = stat.S_ISREG(os.fstat(descriptor).st_mode)
        self._start = os.lseek(descriptor, 0, os.SEEK_CUR) if self.is_file else 0
        head = os.pread(descriptor, _HEAD_BYTES, self._start) if self.is_file else read_head(descriptor, READ_BYTES)
        # PowerShell saves a stream as UTF-16.
        narrow_head = head[:_HEAD_BYTES].replace(b"\0", b"").lstrip(b"\xef\xbb\xbf\xfe\xff")
        self.is_foreign = _FOREIGN_HEAD.match(narrow_head) is not None
        """Whether the input is an export of the console, of a stream or of kcat."""
        self.is_complete = self.is_file or not head
        """Whether the input ends with `pieces`."""
        if not self.is_file:
            self._copy.write(head)
            if self.is_foreign:
                self._hold_back()

    def _hold_back(self) -> None:
        deadline_s = time.monotonic() + HELD_S_MAX
        while not self.is_complete and time.monotonic() < deadline_s:
            if not select.select([self._descriptor], [], [], PAUSE_S)[0]:
                return
            piece = os.read(self._descriptor, READ_BYTES)
            self._copy.write(piece)
            self.is_complete = not piece

    def pieces(self) -> Iterator[bytes]:
        """Yield the bytes from their start. The position of a file's descriptor stays as it is."""
        position = self._start
        while piece := self._read(position):
            yield piece
            position += len(piece)

    def _read(self, position: int) -> bytes:
        if self.is_file:
            return os.pread(self._descriptor, READ_BYTES, position)
        self._copy.seek(position)
        return self._copy.read(READ_BYTES)
