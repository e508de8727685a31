"""The consumer groups of this broker: a `GroupShard` for each partition of `__consumer_offsets` that it leads."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final

from broker.configuration.part_settings import GroupSettings
from broker.coordination.effects import Call, Now
from broker.coordination.host import CoordinatorHost, HostContext, internal_topic
from broker.errors import OutcomeUnknownError
from broker.groups.coordinator import GroupCoordinator
from broker.groups.offsets import GroupOffsets
from broker.groups.shard import GroupShard
from broker.replication.replica import Replica
from metadata.delta import Delta
from metadata.image import Image
from wire.errors import ErrorCode, RefusedError

OFFSETS_TOPIC: Final = "__consumer_offsets"
EXPIRING_AT_ONCE: Final = 20


class GroupHost(CoordinatorHost[GroupShard]):
    """Used on the node's loop."""

    def __init__(self, context: HostContext, settings: GroupSettings) -> None:
        topic = internal_topic(
            OFFSETS_TOPIC,
            partitions=settings.topic_partitions,
            replicas=settings.topic_replication_factor,
            configs={"segment.bytes": settings.topic_segment_bytes},
        )
        super().__init__(context, topic, GroupShard.events)
        self.settings = settings
        self._topics_deleted = asyncio.Event()

    # ---- for listeners

    def ask(self, group_id: str, question: Callable[[GroupCoordinator, Call, Now], None]) -> Any:
        """The core's answer or a future for it (see `Shard.ask`); an ErrorCode if this broker has no such shard."""
        try:
            return self.shard(group_id).ask(group_id, question)
        except RefusedError as refused:
            return refused.code

    def execute(self, group_id: str, event: Callable[[GroupCoordinator, Now], Any]) -> Any:
        """Call the group's core (see `Shard.execute`); raises as `shard`."""
        return self.shard(group_id).execute(event)

    def heartbeat(self, group_id: str, member_id: str, instance_id: str | None, generation_id: int) -> ErrorCode:
        """Handle a heartbeat; raises as `shard`."""
        shard = self.shard(group_id)
        return shard.core.heartbeat(group_id, member_id, instance_id, generation_id, shard.now())

    def offsets_of(self, group_id: str) -> GroupOffsets:
        """The group's committed offsets; raises as `shard`."""
        return self.shard(group_id).core.offsets_of(group_id)

    # ---- leadership

    def _new_shard(self, replica: Replica) -> GroupShard:
        return GroupShard(replica, self._context.shards, self.settings, lambda: self._image().topic_ids)

    def _on_loaded(self, shard: GroupShard, seconds: float) -> None:
        self._topics_deleted.set()  # perhaps before this broker led
        if shard.core.groups:
            self._log.info("groups loaded", log=shard.replica.name, groups=len(shard.core.groups), seconds=seconds)

    def _resign(self, partition: int) -> None:
        shard = self._shards[partition]
        if shard.is_loaded and shard.core.groups:
            self._log.info("groups handed over", log=shard.replica.name, groups=len(shard.core.groups))
        super()._resign(partition)

    # ---- deleting offsets

    def on_image_change(self, image: Image, delta: Delta) -> None:
        super().on_image_change(image, delta)
        names = {topic.name for topic in delta.deleted_topics.values()}
        if names:
            for shard in self._shards.values():
                if shard.leads:
                    shard.forget_topics(names)
            self._topics_deleted.set()

    async def expire_offsets(self) -> None:
        """Delete expired offsets, a few groups at a time so that the loop stays responsive."""
        for shard in list(self._shards.values()):
            group_ids = list(shard.core.groups) if shard.is_loaded else []
            for at in range(0, len(group_ids), EXPIRING_AT_ONCE):
                if shard.leads:
                    shard.execute(partial(_expire_offsets, group_ids[at : at + EXPIRING_AT_ONCE]))
                await asyncio.sleep(0)
                with suppress(RefusedError, OutcomeUnknownError):  # another broker leads: the next step notices
                    await shard.wait_until_written()

    async def run(self) -> None:
        """Delete expired offsets and those of deleted topics, until cancelled."""
        await asyncio.gather(self._expire_regularly(), self._clean_after_deletions())

    async def _expire_regularly(self) -> None:
        while True:
            await asyncio.sleep(self.settings.offsets_retention_check_interval_ms / 1000)
            await self.expire_offsets()

    async def _clean_after_deletions(self) -> None:
        while True:
            await self._topics_deleted.wait()
            self._topics_deleted.clear()
            for shard in list(self._shards.values()):
                with suppress(RefusedError, OutcomeUnknownError):  # the next leader does it
                    await shard.forget_deleted()


def _expire_offsets(group_ids: list[str], core: GroupCoordinator, now: Now) -> None:
    core.expire_offsets(group_ids, now)
