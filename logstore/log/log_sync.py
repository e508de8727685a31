"""One sync of one log: `LogState.begin_sync` creates it, a thread runs it, `LogState.finish_sync` applies the result.

`run` uses only the storage and never the log's state, so any thread can call it. Invariant (S3): `point` is durable
only if `is_done`.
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
    """The files and directories of a log that were unsynced at one moment. Once they are synced, `point` is durable."""

    __slots__ = (
        "_handles",
        "directories",
        "error",
        "failed_path",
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
        """The sequence number of the write of the directory's proof that this sync covers, or 0 if it covers none."""
        self.failed_path: str | None = None
        """The small file or the folder that an `error` concerns, or None if it concerns a segment."""
        self.is_done = False
        self.error: OSError | None = None

    def start_writeback(self) -> None:
        """Start writing the segments to the disk, so that `run` has less to wait for. Any thread may call this."""
        for handle in self._handles:
            self.storage.start_writeback(handle)

    def run(self) -> None:
        """Sync all files and directories, and set either `is_done` or `error`. Any thread may call this."""
        path: str | None = None
        try:
            for handle in self._handles:
                self.storage.fdatasync(handle)
            for path in self.paths:
                self._sync_path(path)
            for path in self.directories:
                self._sync_directory(path)
        except OSError as error:
            self.failed_path = path
            self.error = error
        else:
            self.is_done = True

    @property
    def handle(self) -> int:
        """The handle of the one file to sync. Only a small sync has it (see `LogState.is_sync_small`)."""
        assert (len(self._handles), len(self.paths), len(self.directories)) == (1, 0, 0), self.log
        return self._handles[0]

    def end(self, error_number: int) -> None:
        """Store the result of the fdatasync that a `SyncQueue` has run instead of `run`: an errno, or 0 for success."""
        if error_number:
            self.error = error_of(error_number)
        else:
            self.is_done = True

    @property
    def lacked_descriptors(self) -> bool:
        """Whether the sync stopped for lack of file descriptors. It may then be repeated, as no fsync has failed."""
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
