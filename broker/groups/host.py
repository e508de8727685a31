"""The consumer groups of this broker: a `GroupShard` for each partition of `__consumer_offsets` that it leads."""

import asyncio
from collections.abc import Callable, Collection, Hashable
from contextlib import suppress
from functools import partial
from typing import Any, Final

from broker.access.identity import Identity
from broker.configuration.part_settings import GroupSettings
from broker.coordination.effects import Call, Now
from broker.coordination.host import CoordinatorHost, HostContext, internal_topic
from broker.errors import OutcomeUnknownError
from broker.groups.coordinator import GroupCoordinator, OffsetsToCommit
from broker.groups.offset_audit import OffsetAudit, moves_back
from broker.groups.offsets import TopicPartition
from broker.groups.shard import GroupShard
from broker.replication.replica import Replica
from metadata.delta import Delta
from metadata.image import Image
from wire.errors import ErrorCode, RefusedError

OFFSETS_TOPIC: Final = "__consumer_offsets"
EXPIRING_AT_ONCE: Final = 20


class GroupHost(CoordinatorHost[GroupShard]):
    """Used on the node's loop."""

    def __init__(self, context: HostContext, settings: GroupSettings, *, has_transactions: Callable[[], bool]) -> None:
        topic = internal_topic(
            OFFSETS_TOPIC,
            partitions=settings.topic_partitions,
            replicas=settings.topic_replication_factor,
            configs={"segment.bytes": settings.topic_segment_bytes},
        )
        super().__init__(context, topic, GroupShard.events)
        self.settings = settings
        self._has_transactions = has_transactions
        self._topics_deleted = asyncio.Event()
        self._audit = OffsetAudit(context.shards.loop)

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

    def must_confirm(self, shard: GroupShard) -> bool:
        """Whether a consumer may start at offsets read from the shard only after its `confirm_leadership` (T5)."""
        state = self._image().partition(*shard.replica.key)
        has_followers = state is not None and len(state.replicas) > 1
        return shard.must_confirm(may_be_moved=has_followers and self._has_transactions())

    # ---- changes from outside of a group: they answer as `ask`, and are audited

    def set_offsets(
        self, commit: OffsetsToCommit, requester: Identity | None, *, connection: Hashable | None = None
    ) -> Any:
        """Commit offsets without a member. `connection`: that of a client which may be a consumer."""
        is_back = False

        def question(core: GroupCoordinator, call: Call, now: Now) -> None:
            nonlocal is_back
            is_back = moves_back(commit, core.offsets_of(commit.group_id))
            core.commit(call, commit, now)

        answer = self.ask(commit.group_id, question)
        self._audit.commit(answer, commit, requester, series=None if connection is None else (connection, is_back))
        return answer

    def delete_offsets(self, group_id: str, partitions: Collection[TopicPartition], requester: Identity | None) -> Any:
        answer = self.ask(group_id, lambda core, call, _: core.delete_offsets(call, group_id, partitions))
        self._audit.delete_offsets(answer, group_id, partitions, requester)
        return answer

    def delete_group(self, group_id: str, requester: Identity | None) -> Any:
        answer = self.ask(group_id, lambda core, call, _: core.delete_group(call, group_id))
        self._audit.delete_group(answer, group_id, requester)
        return answer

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
        try:
            await asyncio.gather(self._expire_regularly(), self._clean_after_deletions())
        finally:
            self._audit.end_period()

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
