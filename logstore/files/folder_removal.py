"""Deletes the folders of closed logs: first by a rename, which is atomic, and then file by file in a thread.

A Windows drive refuses to rename a folder while any program has one of its files open, as a running sync does. That
refusal has changed nothing and says nothing about the disk, so this rename is retried. If the rename lacks space, the
folder's segments are deleted until it has enough. Any other error takes the log directory offline (S19), and the next
start deletes the folder.
"""

import contextlib
from collections.abc import Callable
from functools import partial
from itertools import islice
from typing import Final

from logstore.files.checkpoints import PartitionKey
from logstore.files.deletion import DELETED_SUFFIX
from logstore.files.disk import Disk
from logstore.storage import OUT_OF_SPACE
from wire.identifiers import uuid_to_text

RETRIES_AT_ONCE: Final = 100


class FolderRemoval:
    """Renames the folders of one log directory to `.deleted`, and passes each new path to `on_hidden`."""

    def __init__(self, disk: Disk, on_hidden: Callable[[str], None]) -> None:
        self.refused: dict[PartitionKey, str] = {}
        """The folders that wait for a retry. Their partitions must get no new log, which would find the old records."""
        self._disk = disk
        self._on_hidden = on_hidden
        self._count = 0

    def begin(self, key: PartitionKey, folder: str) -> None:
        with contextlib.suppress(OSError):
            self._disk.attempt(partial(self._hide, key, folder))

    def retry(self) -> None:
        """Retry the renames that have waited longest."""
        for key in list(islice(self.refused, RETRIES_AT_ONCE)):
            if self._disk.failure is None:
                self.begin(key, self.refused.pop(key))

    def _hide(self, key: PartitionKey, folder: str) -> None:
        storage = self._disk.storage
        topic_id, partition = key
        while True:
            self._count += 1
            hidden = f"{self._disk.path}/{uuid_to_text(topic_id)}-{partition}.{self._count}{DELETED_SUFFIX}"
            if storage.status(hidden) is None:
                break
        if self._rename(folder, hidden):
            self._on_hidden(hidden)
        else:
            self.refused[key] = folder

    def _rename(self, folder: str, hidden: str) -> bool:
        """Rename the folder, and return False if that must be retried later. Raises OSError."""
        storage = self._disk.storage
        while True:
            try:
                storage.rename(folder, hidden)
            except PermissionError:
                return False
            except OSError as error:
                if error.errno not in OUT_OF_SPACE:
                    raise
            else:
                return True
            # The newest goes first. After a crash the log then lacks its end, and does not seem to start later (S18).
            newest = max((name for name in storage.list_directory(folder) if name.endswith(".log")), default=None)
            if newest is None:
                return False
            storage.unlink(f"{folder}/{newest}")
