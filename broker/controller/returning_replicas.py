"""Lets a partition's last complete replica lead again after an error of its disk (S30).

When a disk fails a write or a read, its broker reports how far each affected log was synced. The metadata keeps that
end for a partition which has no other complete replica, until any replica leads. After a restart the broker compares
its log with that end. Valid CRCs and a current proof would not be enough, because a snapshot from an hour before the
error has both.

The start has read the end of the log from the disk and not from the page cache, which may still show what a failed sync
has lost (`Segment.begin_scan`, S19).
"""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Final

from broker.controller.heartbeats import Heartbeats
from broker.disks.log_directories import LogDirectories
from broker.errors import OutcomeUnknownError
from broker.node_context import NodeContext
from broker.replication.log_comparison import Key
from broker.steps import runs
from logstore.partition_log import PartitionLog
from metadata.delta import Delta
from metadata.directory_trust import DirectoryTrust
from metadata.image import Image, SyncedEnd
from metadata.requests import ReturnedReplicasRequest
from runtime.background.backoff import wait_for_event
from wire.errors import RefusedError
from wire.identifiers import NO_EPOCH

RETRY_S: Final = 1.0
TIMEOUT_S: Final = 5.0
CHECKED_AT_ONCE: Final = 200


class ReturningReplicas:
    """Says how far a failed replica was synced, and asks for its election when it is whole again."""

    def __init__(
        self, node: NodeContext, directories: LogDirectories, heartbeats: Callable[[], Heartbeats | None]
    ) -> None:
        self._node = node
        self._directories = directories
        self._heartbeats = heartbeats
        self._has_changed = asyncio.Event()

    def synced_end(self, key: Key) -> SyncedEnd | None:
        """Return how far a replica on a failed disk has acknowledged records, or None if it has real damage.

        A replica whose reads have failed counts as intact, because an outage of the storage fails reads too. So does
        one with inner gaps, because it knows what it lacks (S3).
        """
        log = self._directories.existing_log(key)
        end_offset = 0
        last_epoch = NO_EPOCH
        if log is not None:
            has_real_damage = log.stopped_from is not None and not log.is_only_unreadable
            if has_real_damage:
                return None
            end_offset = log.durable_end_offset
            with suppress(RefusedError):  # only a log that this process has not changed must read its epochs
                last_epoch = _epoch_before(log, end_offset)
        return SyncedEnd(broker_id=self._node.broker_id, end_offset=end_offset, last_epoch=last_epoch)

    def on_image_change(self, image: Image, delta: Delta) -> None:
        topics = (image.topics.get(topic_id) for topic_id in delta.changed_partitions)
        if self._node.broker_id in delta.changed_brokers or any(topic and topic.offline_ends for topic in topics):
            self._has_changed.set()

    async def run(self) -> None:
        """Report the replicas that have returned, until cancelled."""
        while True:
            awaited = list(self._awaited())
            for keys in runs(awaited, CHECKED_AT_ONCE):
                await self._node.wait_for_roles()
                with suppress(RefusedError, OutcomeUnknownError):
                    await self._report(list(keys))
                await asyncio.sleep(0)
            await wait_for_event(self._has_changed, RETRY_S if awaited else None)

    def _awaited(self) -> Iterator[Key]:
        for topic in self._node.image.topics.values():
            if not topic.offline_ends:
                continue
            for index, end in topic.offline_ends.items():
                is_own = end.broker_id == self._node.broker_id
                if is_own and not self._directories.is_offline(topic.topic_id, index):
                    yield topic.topic_id, index

    async def _report(self, keys: list[Key]) -> None:
        node = self._node
        image = self._node.image
        mine = image.brokers.get(node.broker_id)
        if mine is None or mine.epoch != node.broker_epoch or not mine.in_service:
            return
        replicas = []
        for topic_id, index in keys:
            topic = image.topics.get(topic_id)
            if topic is None:
                continue
            end = topic.offline_end(index)
            if end is None:
                continue
            with suppress(RefusedError, OSError):
                may_lead = self._prepare((topic_id, index), end)
                if may_lead:
                    replicas.append((topic_id, index, topic.partitions[index].partition_epoch))
        if not replicas:
            return
        request = ReturnedReplicasRequest(broker_id=node.broker_id, broker_epoch=mine.epoch, replicas=tuple(replicas))
        await node.admin(request, timeout_s=TIMEOUT_S)

    def _prepare(self, key: Key, end: SyncedEnd) -> bool:
        """Return whether a replica may lead again. Truncate what a failed sync has broken beyond its synced end."""
        replica = self._node.replica(*key)
        log = replica.log
        # A report of a loss that is still under way would take the partition from its new leader.
        if not self._has_reported_losses(key):
            return False
        is_current = self._directories.proofs.verdict_on(key) is DirectoryTrust.FITS
        is_own_end = end.broker_id == self._node.broker_id
        if not is_current or not is_own_end:
            return False
        if not reaches(log, end):
            return False
        broken_offset = log.stopped_from
        if broken_offset is None:
            return True
        if broken_offset < log.log_end_offset:
            replica.truncate_to(broken_offset)
            log.sync_again()
        return log.stopped_from is None

    def _has_reported_losses(self, key: Key) -> bool:
        """Return whether no report of this replica's loss still waits for the controller."""
        heartbeats = self._heartbeats()
        if heartbeats is None:
            return False
        return heartbeats.has_reported("DAMAGED", key) and heartbeats.has_reported("MISSING", key)


def reaches(log: PartitionLog, end: SyncedEnd) -> bool:
    """Return whether the log is intact up to this end, and has the same record there. Raises KAFKA_STORAGE_ERROR."""
    intact_until = log.log_end_offset if log.stopped_from is None else log.stopped_from
    if intact_until < end.end_offset:
        return False
    if end.end_offset <= log.log_start_offset:
        return True  # no record is left to compare
    own_epoch = _epoch_before(log, end.end_offset)
    return end.last_epoch in (NO_EPOCH, own_epoch)


def _epoch_before(log: PartitionLog, offset: int) -> int:
    if offset <= log.log_start_offset:
        return NO_EPOCH
    epoch = log.leader_epochs.epoch_for(offset - 1)
    return NO_EPOCH if epoch is None else epoch
