"""A cache of open segment files with a bounded size. The clock (second chance) algorithm chooses the file to close.

A partition needs no descriptor until it is read or written, and all logs of a directory share `capacity` descriptors.
Indexes and checkpoints are not in this cache: they are opened and closed for each use.

Invariant: a pinned file is never closed, because another thread is syncing its handle. It is safe on Linux to close a
file with unsynced bytes, because an fdatasync on the next descriptor reports a write-back error that has not been
reported yet (errseq_t, since 4.13).
"""

from collections import deque

from logstore.storage import OUT_OF_DESCRIPTORS, Storage


class OpenFile:
    """A file that `OpenFiles` opens and closes as needed. `handle` is -1 while the file is closed."""

    __slots__ = ("handle", "is_closing", "path", "pins", "was_used")

    def __init__(self, path: str) -> None:
        self.path = path
        self.handle = -1
        self.pins = 0
        self.was_used = False
        self.is_closing = False


class OpenFiles:
    """The open files of a log directory."""

    def __init__(self, storage: Storage, *, capacity: int) -> None:
        assert capacity >= 1
        self._storage = storage
        self.capacity = capacity
        self._open: deque[OpenFile] = deque()

    def __len__(self) -> int:
        return len(self._open)

    def handle(self, file: OpenFile, *, create: bool = False) -> int:
        """Return the file's handle, opening it if necessary; raises OSError."""
        if file.handle < 0:
            self._close_unused(self.capacity)
            file.handle = self._open_now(file.path, create=create)
            self._open.append(file)
        file.was_used = True
        return file.handle

    def pin(self, file: OpenFile) -> int:
        """Return the handle and keep it open until the matching `unpin`."""
        handle = self.handle(file)
        file.pins += 1
        return handle

    def pin_all(self, files: list[OpenFile]) -> list[int]:
        """Pin all files and return their handles. If this raises an OSError, no file stays pinned by the call."""
        handles: list[int] = []
        try:
            handles.extend(map(self.pin, files))
        except OSError:
            for file in files[: len(handles)]:
                self.unpin(file)
            raise
        return handles

    def unpin(self, file: OpenFile) -> None:
        assert file.pins > 0
        file.pins -= 1
        if not file.pins and (file.is_closing or len(self._open) > self.capacity):
            self.close(file)

    def close(self, file: OpenFile) -> None:
        """Close the file, or let `unpin` close it if it is pinned."""
        if file.pins:
            file.is_closing = True
            return
        file.is_closing = False
        if file.handle >= 0:
            handle, file.handle = file.handle, -1
            self._open.remove(file)
            self._storage.close(handle)

    def close_all(self) -> None:
        for file in list(self._open):
            self.close(file)

    def _open_now(self, path: str, *, create: bool) -> int:
        """Open a file. If the process has no free descriptor, close half of the open files and try once more."""
        try:
            return self._storage.open(path, create=create)
        except OSError as error:
            if error.errno not in OUT_OF_DESCRIPTORS or not self._open:
                raise
        self._close_unused(max(1, len(self._open) // 2))
        return self._storage.open(path, create=create)

    def _close_unused(self, capacity: int) -> None:
        """Close files that were not used recently, until fewer than `capacity` are open. Pinned files stay open.

        A file that was used gets a second chance: the first pass only clears its `was_used`, and the next pass closes
        it.
        """
        for _ in range(3 * len(self._open)):
            if len(self._open) < capacity:
                return
            file = self._open.popleft()
            if file.pins or file.was_used:
                file.was_used = False
                self._open.append(file)
            else:
                handle, file.handle = file.handle, -1
                self._storage.close(handle)
