"""One sync of one log: `LogState.begin_sync` creates it, a thread runs it, `LogState.finish_sync` applies the result.

`run` uses the storage only. Invariant (S3): `point` is durable only if `is_done`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from logstore.storage import OUT_OF_DESCRIPTORS, error_of

if TYPE_CHECKING:
    from logstore.files.checkpoints import RecoveryPoint
    from logstore.flusher import SyncedLog
    from logstore.segments.segment import Segment
    from logstore.storage import Storage


class LogSync:
    """The unsynced bytes and names of a log at one moment; once they are synced, `point` is durable."""

    __slots__ = (
        "_handles",
        "directories",
        "error",
        "generation",
        "is_done",
        "log",
        "paths",
        "point",
        "proof_sequence",
        "segments",
        "storage",
    )

    def __init__(
        self,
        log: SyncedLog,
        *,
        storage: Storage,
        generation: int,
        point: RecoveryPoint,
        segments: list[Segment],
        handles: list[int],
        paths: list[str],
        directories: list[str],
    ) -> None:
        self.log = log
        self.storage = storage
        self.generation = generation
        self.point = point
        self.segments = segments
        self._handles = handles
        self.paths = paths
        self.directories = directories
        self.proof_sequence = 0
        """The write of the directory's proof that this sync covers; 0: none."""
        self.is_done = False
        self.error: OSError | None = None

    def start_writeback(self) -> None:
        """Let the disk begin with what `run` waits for, in any thread."""
        for handle in self._handles:
            self.storage.start_writeback(handle)

    def run(self) -> None:
        """Sync everything, in any thread; then either `is_done` or `error` is set."""
        try:
            for handle in self._handles:
                self.storage.fdatasync(handle)
            for path in self.paths:
                self._sync_path(path)
            for directory in self.directories:
                self._sync_directory(directory)
        except OSError as error:
            self.error = error
        else:
            self.is_done = True

    @property
    def handle(self) -> int:
        """The only file of a small sync (see `LogState.is_sync_small`)."""
        assert (len(self._handles), len(self.paths), len(self.directories)) == (1, 0, 0), self.log
        return self._handles[0]

    def end(self, error_number: int) -> None:
        """Take the result of an fdatasync of `handle`, which was made in place of `run`."""
        if error_number:
            self.error = error_of(error_number)
        else:
            self.is_done = True

    @property
    def lacked_descriptors(self) -> bool:
        """Whether a file could not be opened for lack of descriptors; no fsync failed, so the sync can be repeated."""
        return self.error is not None and self.error.errno in OUT_OF_DESCRIPTORS

    def _sync_path(self, path: str) -> None:
        try:
            handle = self.storage.open_read_only(path)
        except FileNotFoundError:
            return  # deleted by retention or with its topic
        try:
            self.storage.fsync(handle)
        finally:
            self.storage.close(handle)

    def _sync_directory(self, path: str) -> None:
        try:
            self.storage.fsync_directory(path)
        except FileNotFoundError:
            return  # the topic was deleted
