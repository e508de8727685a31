"""A sync without records, which shows how fast a log directory is while nothing is written to it.

The probe writes the directory's proof once more and syncs it, so it needs no file and no space of its own. The flusher
treats the probe as a log. So it times the probe like any other sync, and waits for it when the directory is closed.
"""

import contextlib

from logstore.files.checkpoints import RecoveryPoint
from logstore.files.disk import Disk
from logstore.log.log_sync import LogSync
from logstore.log_config import LogConfig
from wire.errors import RefusedError


class SyncProbe:
    """A stand-in for a log (`SyncedLog`), whose syncs only measure the disk's speed. Only the node's loop uses it."""

    def __init__(self, disk: Disk, config: LogConfig) -> None:
        self.config = config
        self._disk = disk

    def is_sync_small(self) -> bool:
        return False  # a small sync needs an open file, and the probe syncs by path

    def begin_sync(self) -> LogSync | None:
        proof = self._disk.proof
        if proof.content is None:
            return None
        try:
            proof.write(proof.content)  # the sync of a file that has not changed would not reach the disk
        except OSError as error:
            with contextlib.suppress(OSError, RefusedError):
                self._disk.refuse_or_fail(error, f"no space to write {proof.path}")
            return None
        sync = LogSync(
            self,
            storage=self._disk.storage,
            generation=0,
            point=RecoveryPoint(0, 0, 0),
            segments=[],
            handles=[],
            paths=[proof.path],
            directories=[],
        )
        sync.proof_sequence = proof.unsynced_sequence
        return sync

    def finish_sync(self, sync: LogSync) -> None:
        """Apply the result of the probe. A failed probe takes the directory offline, as any failed sync does (S19)."""
        if sync.is_done:
            self._disk.proof.on_synced(sync.proof_sequence)
        elif sync.error is not None and not sync.lacked_descriptors:
            self._disk.fail(sync.error)
