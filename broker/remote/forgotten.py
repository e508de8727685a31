"""Finds uploaded records that the metadata has forgotten, because a recovery has brought back older metadata.

Such metadata may not know that a topic is tiered at all. The topic's log then begins after the records that were freed,
and on the disks that looks just like retention. So after a recovery, a leader asks the store whether it has the records
before the log's start.

Invariant (R4): the partition keeps its earlier start, and readers of the missing records wait, until the store is found
not to have those records or the metadata knows them again.
"""

import asyncio
import shlex
from dataclasses import dataclass
from typing import Final

from archive.partition_files import PartitionFiles
from archive.store import StoreError
from broker import steps
from broker.errors import StoreUnavailableError
from broker.remote.context import Key, RemoteContext
from broker.remote.ownership import Ownership
from broker.remote.uploads import later_manifest
from logstore.partition_log import PartitionLog
from runtime.background.backoff import wait_for_event
from wire.errors import RefusedError

CHECK_S: Final = 1.0
CHECKS_AT_ONCE: Final = 16


@dataclass(slots=True)
class _Doubt:
    """A partition that this broker leads, and whose records before the log's start may be forgotten in the store."""

    log: PartitionLog
    confirmed_start: int | None = None
    """The log's start offset when the store was found to have the records before it. None until that is found."""
    failure: str | None = None


class ForgottenRecords:
    def __init__(self, context: RemoteContext, ownership: Ownership) -> None:
        self._context = context
        self._ownership = ownership
        self._doubts: dict[Key, _Doubt] = {}
        self._cleared: set[Key] = set()
        """The partitions that were found to have no forgotten records. Only another recovery can change that."""
        self._quorum_id = context.image.quorum_id
        self._has_forgotten_store: bool | None = False
        """Whether the store has checkpoints of this cluster although the metadata knows none.

        It is None while this node still has to look into the store to find that out.
        """
        self._check_failure: str | None = None
        """Why the store could not be asked. It counts only while `_has_forgotten_store` is None."""
        self._has_checked = False
        self._is_due = asyncio.Event()

    def watch(self, log: PartitionLog) -> bool:
        """Begin to check a log that this broker starts to lead. Return whether its readers must wait for the result."""
        image = self._context.image
        if image.quorum_id != self._quorum_id:
            self._quorum_id = image.quorum_id
            self._cleared = set()
            self._has_checked = False
        if not self._has_checked and image.remote.checkpoint is None:
            self._has_forgotten_store = None
            self._check_failure = None
            self._has_checked = True
            self._is_due.set()
        if log.key in self._cleared or self._is_start_explained(log):
            self._doubts.pop(log.key, None)
            return False
        self._doubts[log.key] = _Doubt(log)
        self._is_due.set()
        return True

    def _is_start_explained(self, log: PartitionLog) -> bool:
        """Whether the metadata accounts for all offsets before the log: they are uploaded, or they were deleted."""
        uploaded = self._context.uploaded(log.key)
        if log.log_start_offset <= uploaded.start_offset:
            return True
        if log.config.is_tiered:
            return uploaded.has_records
        # The copy of a compacted log follows the log's own retention a little later, which is no sign of a loss.
        return log.config.remote_storage_enable and self._ownership.has_token

    def check_readable(self, log: PartitionLog) -> None:
        """Raise StoreUnavailableError if records before the log's start may exist that the metadata does not name."""
        if (doubt := self._doubts.get(log.key)) is not None and not self._is_start_explained(log):
            raise StoreUnavailableError(
                log.name, self._reason(doubt) or "the leader is looking for them in remote storage"
            )

    def on_image_change(self) -> None:
        if self._doubts or self._has_forgotten_store:
            self._is_due.set()

    async def run(self) -> None:
        while True:
            is_resting = not self._doubts and self._has_forgotten_store is False
            await wait_for_event(self._is_due, None if is_resting else CHECK_S)
            if self._context.image.remote.checkpoint is not None:
                self._has_forgotten_store = False
            if self._doubts or self._has_forgotten_store is not False:
                await self._check_store()

    async def _check_store(self) -> None:
        ownership = self._ownership
        image = self._context.image
        try:
            # The folder of `kraft up` is made when a topic first needs it, so its absence is no failure here.
            may_be_absent = image.remote.checkpoint is None
            if may_be_absent and await ownership.store.is_missing():
                self._has_forgotten_store = False
                for doubt in list(self._doubts.values()):
                    self._release(doubt)
                return
            await ownership.find_newest_checkpoint()
        except StoreError as error:
            self._check_failure = str(error)
            for doubt in self._doubts.values():
                doubt.failure = str(error)
            return
        is_own = ownership.newest is not None and ownership.newest.cluster_id == image.cluster_id
        self._has_forgotten_store = is_own and ownership.token is not None and not ownership.has_token
        for doubts in steps.runs(list(self._doubts.values()), CHECKS_AT_ONCE):
            await steps.gather(self._check(doubt) for doubt in doubts)

    async def _check(self, doubt: _Doubt) -> None:
        """Search the store for the records before the log's start, and end the doubt if none are forgotten."""
        log = doubt.log
        start_offset = doubt.log.log_start_offset
        replica = self._context.reconciler.replicas.get(log.key)
        if replica is None or not replica.is_leader:
            if self._doubts.get(log.key) is doubt:
                del self._doubts[log.key]
        elif self._is_start_explained(log):
            self._release(doubt)
        elif doubt.confirmed_start != start_offset:
            files = PartitionFiles(self._ownership.store, *log.key)
            try:
                later = await later_manifest(files, log, self._context.uploaded(log.key).number)
            except (StoreError, RefusedError) as error:
                doubt.failure = str(error)
                return
            if later is not None and later.start_offset < start_offset:
                doubt.confirmed_start = start_offset
            else:
                self._release(doubt)

    def _release(self, doubt: _Doubt) -> None:
        """End the doubt about a partition, and wake the readers that wait for it."""
        key = doubt.log.key
        if self._doubts.get(key) is doubt:
            del self._doubts[key]
            self._cleared.add(key)
            if (replica := self._context.reconciler.replicas.get(key)) is not None:
                replica.awaits_store = False
                replica.announce_change()

    # ---- for operators

    def _reason(self, doubt: _Doubt) -> str | None:
        """Return why the partition's readers wait and what an operator can do, or None if they need no help."""
        log = doubt.log
        if doubt.confirmed_start is None:
            return doubt.failure and f"after a recovery they may be in remote storage, but {doubt.failure}"
        if not self._ownership.is_owner:
            return f"they are only in remote storage, and {self._ownership.obstacle}"
        if log.config.is_tiered:
            return None  # the next upload finds the forgotten manifest
        policy = " -c cleanup.policy=delete" if log.config.compacts else ""
        consequence = ", after which retention deletes its old records" if log.config.compacts else ""
        return (
            "they are only in remote storage, and the recovered metadata does not know that the topic is tiered: run "
            f"`kraft topic config {shlex.quote(log.topic_name)} -c remote.storage.enable=true{policy}`{consequence}"
        )

    @property
    def is_unchecked(self) -> bool:
        """Whether a check of the store is still due, after which `trouble` may have something to say."""
        if self._has_forgotten_store is None and self._check_failure is None:
            return True
        return any(doubt.confirmed_start is None and doubt.failure is None for doubt in self._doubts.values())

    @property
    def trouble(self) -> str | None:
        waiting = [(doubt.log, reason) for doubt in self._doubts.values() if (reason := self._reason(doubt))]
        if waiting:
            log, reason = waiting[0]
            others = f" and of {len(waiting) - 1} more partitions" if len(waiting) > 1 else ""
            return f"readers wait for the first records of {log.name}{others}: {reason}"
        if self._has_forgotten_store is None and self._check_failure is not None:
            return f"after a recovery remote storage may have topics that the metadata lacks, but {self._check_failure}"
        return self._ownership.obstacle if self._has_forgotten_store else None
