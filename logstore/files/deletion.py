"""Delete files: the node's loop renames them to `.deleted`, and a thread unlinks them.

Retention or a trim may take thousands of segments out of a log at once, so `Deletions` removes their files in steps. A
step begins when the thread has unlinked the files of the previous step, so a large deletion occupies neither the loop
nor all the threads that fsync (L1). Invariants (S28):
- A log's files go oldest first, so the segments that a crash leaves have no gap. Recovery removes the rest.
- A deletion is finished before its log is truncated, closed or set aside. Otherwise a step could remove a new file that
  has an old name, or the old records could be read again under a lower start.
- During a log's deletion, no compaction begins and no segment is shortened. If a full disk has refused the checkpoint
  of the new start, a crash brings the remaining segments back, and the later segments must still fit them.
"""

import contextlib
from collections import deque
from collections.abc import Callable, Iterable
from functools import partial
from itertools import islice
from typing import Final

from logstore.storage import OUT_OF_SPACE, Storage

DELETED_SUFFIX: Final = ".deleted"
STEP_FILES: Final = 64
"""The files of one step, which belong to 16 segments. Renaming them takes about 2 ms."""


def hide_files(storage: Storage, paths: Iterable[str]) -> list[str]:
    """Rename the files to `.deleted` in the given order, and return their new paths. Raises OSError.

    A file is deleted at once if the rename lacks space, as it can on Btrfs (S19).
    """
    hidden = []
    for path in paths:
        try:
            storage.rename(path, path + DELETED_SUFFIX)
        except FileNotFoundError:
            continue  # an index that was never written, or a deleted topic
        except OSError as error:
            if error.errno not in OUT_OF_SPACE:
                raise
            with contextlib.suppress(FileNotFoundError):
                storage.unlink(path)
        else:
            hidden.append(path + DELETED_SUFFIX)
    return hidden


def unlink_all(storage: Storage, paths: list[str]) -> None:
    """Delete files, and ignore errors, because the next start removes leftover files. Any thread may call this."""
    for path in paths:
        with contextlib.suppress(OSError):
            storage.unlink(path)


class Deletions:
    """The unfinished deletions of old segments in one log directory. Only the node's loop may use it."""

    def __init__(
        self,
        storage: Storage,
        *,
        submit: Callable[[Callable[[], None]], object],
        post: Callable[[Callable[[], None]], object],
        on_failure: Callable[[OSError], None],
        unlink: Callable[[str], None],
    ) -> None:
        """`submit` runs a callable in another thread, and `post` runs a callable on the node's loop.

        `unlink` deletes the files of the steps, and may take its time.
        """
        self._unlink = unlink
        self._storage = storage
        self._submit = submit
        self._post = post
        self._on_failure = on_failure
        self._waiting: dict[str, deque[str]] = {}
        """The files that still have their names, by partition folder and oldest first."""
        self._is_unlinking = False
        self._is_stopped = False

    def is_running(self, folder: str) -> bool:
        """Return whether this partition folder still has files of segments that have left its log."""
        return folder in self._waiting

    def add(self, folder: str, paths: Iterable[str]) -> None:
        """Delete these closed files in the given order. The first step is taken at once, unless a step is running.

        An OSError goes to `on_failure`, and is not raised.
        """
        self._waiting.setdefault(folder, deque()).extend(paths)
        if not self._is_unlinking:
            self._step()

    def finish(self, folder: str) -> None:
        """Complete the deletion in this folder now, if there is one. Raises OSError."""
        if folder in self._waiting:
            self._submit(partial(unlink_all, self._storage, hide_files(self._storage, self._waiting[folder])))
            del self._waiting[folder]

    def forget(self, folder: str) -> None:
        """Leave this folder's files alone, because its log is closed and a new log may get the folder's name."""
        self._waiting.pop(folder, None)

    def stop(self) -> None:
        """Take no more steps, because the disk has failed (S19)."""
        self._is_stopped = True

    def _step(self) -> None:
        self._is_unlinking = False
        if self._is_stopped or not self._waiting:
            return
        try:
            hidden = self._hide_next_files()
        except OSError as error:
            self._on_failure(error)
            return
        self._is_unlinking = True
        self._submit(partial(self._unlink_in_thread, hidden))

    def _hide_next_files(self) -> list[str]:
        hidden: list[str] = []
        left_count = STEP_FILES
        while left_count and self._waiting:
            folder, waiting = next(iter(self._waiting.items()))
            paths = list(islice(waiting, left_count))
            hidden += hide_files(self._storage, paths)
            for _ in paths:
                waiting.popleft()
            if not waiting:
                del self._waiting[folder]
            left_count -= len(paths)
        return hidden

    def _unlink_in_thread(self, hidden: list[str]) -> None:
        for path in hidden:
            with contextlib.suppress(OSError):  # the next start removes leftover files
                self._unlink(path)
        self._post(self._step)
