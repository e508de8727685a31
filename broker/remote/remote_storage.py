"""The node's entry to tiered storage. It imports and starts `StoreService` only when the store is first needed."""

from __future__ import annotations

from typing import TYPE_CHECKING

from metadata.image import EPOCH_STEP
from metadata.remote.remote_changes import NewStart, StorePartitions
from metadata.remote.topic_rules import has_remote_storage

if TYPE_CHECKING:
    from uuid import UUID

    from broker.remote.context import RemoteContext
    from broker.remote.service import StoreService
    from broker.replication.replica import Replica
    from broker.replication.tiered_records import TieredRead, TieredSlice
    from logstore.log_answers import TimestampOffset
    from logstore.partition_log import PartitionLog
    from metadata.broker_reports import StoreReport
    from metadata.delta import Delta
    from metadata.image import Image
    from metadata.remote.remote_state import UploadedPartition


class RemoteStorage:
    """Implements `TieredRecords`, through which replicas reach their records in the store. Used on the node's loop."""

    def __init__(self, context: RemoteContext) -> None:
        self.remote_topic_ids: set[UUID] = set()
        self._context = context
        self._service: StoreService | None = None

    @property
    def is_used(self) -> bool:
        """Whether any topic has remote storage, or the store still has files of a topic that had it earlier."""
        return bool(self.remote_topic_ids) or not self._context.image.remote.is_swept

    @property
    def service(self) -> StoreService:
        if self._service is None:
            from broker.remote.service import StoreService  # noqa: PLC0415 - see the module's docstring

            self._service = StoreService(self._context, is_used=lambda: self.is_used)
        return self._service

    def on_image_change(self, image: Image, delta: Delta) -> None:
        self.remote_topic_ids -= delta.deleted_topics.keys() | delta.changed_configs
        for topic_id in delta.created_topics | delta.changed_configs:
            if has_remote_storage(image.topics[topic_id].configs):
                self.remote_topic_ids.add(topic_id)
        if self._service is not None or self.is_used:
            self.service.on_image_change(image, delta)

    def report(self) -> StoreReport | None:
        has_forgotten = self._service is not None and self._service.forgotten.trouble is not None
        return self.service.report() if self.is_used or has_forgotten else None

    @property
    def is_unchecked(self) -> bool:
        """Whether the node has yet to find out if the store is this cluster's, and has records that it forgot (H4)."""
        service = self._service
        return service is not None and (
            service.forgotten.is_unchecked or (self.is_used and service.ownership.is_unchecked)
        )

    def waiting_bytes(self, replica: Replica) -> int:
        """Return how many bytes of a partition with remote storage are not uploaded yet. This broker must lead it."""
        return self.service.leaders.measure(replica)

    def held_bytes(self, log: PartitionLog) -> int:
        """Return the size of a led partition's oldest object if it stays only because a queue needs it, and else 0."""
        return 0 if self._service is None else self._service.leaders.held_bytes(log)

    def apply_retention(self) -> None:
        if self._service is not None:
            self._service.leaders.check_retention_soon()

    async def close(self) -> None:
        if self._service is not None:
            await self._service.close()

    # ---- for replicas

    def uploaded(self, log: PartitionLog) -> UploadedPartition:
        return self._context.node.image.remote.partition(log.topic_id, log.partition)

    def may_have_forgotten(self, log: PartitionLog, leader_epoch: int) -> bool:
        # A recovery from older metadata raises every leader epoch by at least EPOCH_STEP.
        may_be_recovered = leader_epoch >= EPOCH_STEP
        return may_be_recovered and bool(self._context.node.config.remote.url) and self.service.forgotten.watch(log)

    def read(self, wanted: TieredRead) -> TieredSlice:
        self.service.forgotten.check_readable(wanted.log)
        return self.service.reads.read(wanted)

    async def find_timestamp(self, log: PartitionLog, timestamp_ms: int) -> TimestampOffset | None:
        self.service.forgotten.check_readable(log)
        return await self.service.searches.find_timestamp(log, timestamp_ms)

    async def newest_ms(self, log: PartitionLog) -> int:
        return await self.service.searches.newest_ms(log)

    async def trim(self, log: PartitionLog, leader_epoch: int, offset: int, *, timeout_s: float) -> None:
        start = NewStart(topic_id=log.topic_id, partition=log.partition, leader_epoch=leader_epoch, start_offset=offset)
        await self._context.commit(StorePartitions(changes=(start,)), timeout_s=timeout_s)
