"""The write of one frame: `RedoLog` creates it, a thread or the kernel runs it, and `RedoLog` applies the result."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

from logstore.storage import TRANSIENT_ERRORS, write_durably

if TYPE_CHECKING:
    from collections.abc import Callable

    from logstore.files.checkpoints import RecoveryPoint
    from logstore.flusher import Job
    from logstore.log.log_state import LogState
    from logstore.redo.frames import Frame
    from logstore.storage import DurableFile, Storage


class WriteQueue(Protocol):
    """A queue in the kernel that writes a frame without a thread of this process. Only the node's loop uses it."""

    on_results: Callable[[], None]

    def begin_write(self, handle: int, blocks: memoryview, position: int) -> bool:
        """Begin a direct write, and return whether it was accepted. `blocks` must not change until it has ended."""
        ...

    def take_results(self, *, waits: bool) -> list[tuple[int, int]]:
        """Return (handle, result) for an ended write. The result is an errno, or minus the bytes that were written."""
        ...


class FrameWrite:
    """One frame on its way to the disk, with the point up to which it makes each of its logs durable."""

    def __init__(self, frame: Frame, blocks: memoryview, points: list[tuple[LogState, RecoveryPoint]]) -> None:
        self.frame = frame
        self.blocks = blocks
        self.points = points
        self.is_wipe = False
        """Whether this write only overwrites free space. Of `frame`, only the position counts then."""
        self.proof_path: str | None = None
        """The directory's proof, if it must be synced before the frame (S22)."""
        self.proof_sequence = 0
        self.directory: str | None = None
        """The log directory, if the deletion of a log must be synced before the frame."""
        self.began_ms = 0.0
        self.took_ms = 0.0
        self.job: Job | None = None
        self.error: OSError | None = None

    @property
    def is_given_up(self) -> bool:
        """Whether the write has stopped for lack of descriptors or space. That is no failure of the disk.

        Space can be lacking although the file does not grow, on a file system that writes each change to a new block.
        """
        return self.error is not None and self.error.errno in TRANSIENT_ERRORS

    def run(self, storage: Storage, file: DurableFile) -> None:
        """Write the frame durably, and store a failure in `error` instead of raising it. Any thread may call this."""
        try:
            if self.proof_path is not None:
                # The proof gets a descriptor of its own, because the kernel reports an error once for each descriptor.
                proof = storage.open_read_only(self.proof_path)
                try:
                    storage.fdatasync(proof)
                finally:
                    storage.close(proof)
            if self.directory is not None:
                storage.fsync_directory(self.directory)
            write_durably(storage, file, self.blocks, self.frame.position)
        except OSError as error:
            self.error = error
