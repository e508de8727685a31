"""Runs a node's coordinators of schedules, and passes the calls of other nodes on to them.

The first schedule creates the internal topic. All other code of schedules is imported only after that, so
that it takes no memory in a cluster without schedules.
"""

from __future__ import annotations

from collections import Counter
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, Final

from broker.calls.record_links import NoLinkError
from broker.coordination.copy_budget import CopyBudget
from broker.coordination.host import CoordinatorHost, internal_topic
from broker.schedules.log_events import EVENTS
from broker.state_limits import StateKind, StateUse
from metadata.bounds import MAX_MESSAGE_CHARACTERS
from metadata.broker_reports import OVERDUE_NAMED_MAX, OverdueSchedules
from metadata.topic_names import SCHEDULE_SHARDS, SCHEDULES_TOPIC, is_schedule_log

if TYPE_CHECKING:
    from collections.abc import Collection
    from uuid import UUID

    from broker.access.authorizer import Authorizer
    from broker.calls.broker_calls import BrokerCalls
    from broker.calls.messages import Answer, BrokerCall
    from broker.controller.producer_ids import ProducerIds
    from broker.health.conditions import Finding
    from broker.node_context import NodeContext
    from broker.replication.replica import Replica
    from broker.schedules.calls import TopicSchedules
    from broker.schedules.client import ScheduleClient
    from broker.schedules.shard import ScheduleShard
    from broker.schedules.target import Target
    from broker.schemas.client import SchemaClient
    from metadata.delta import Delta
    from metadata.image import Broker, Image, Topic

CONFIGS: Final = {"segment.bytes": 8 << 20, "delete.retention.ms": 600_000, "unclean.leader.election.enable": "false"}
"""Segments are small and tombstones go soon, because a new coordinator has to read all that is not compacted yet."""
CALL_S: Final = 6.0
"""How long a node waits for the answer to a call. It must be longer than `calls.ANSWER_S`."""


class ScheduleHost(CoordinatorHost["ScheduleShard"]):
    """A node's part in schedules: its coordinators, its part as the leader of their topics, and its client."""

    def __init__(
        self,
        node: NodeContext,
        broker_calls: BrokerCalls,
        *,
        authorizer: Authorizer,
        producer_ids: ProducerIds,
        schemas: SchemaClient,
    ) -> None:
        replicas = node.config.groups.topic_replication_factor
        topic = internal_topic(SCHEDULES_TOPIC, partitions=SCHEDULE_SHARDS, replicas=replicas, configs=CONFIGS)
        super().__init__(node, topic, EVENTS)
        self.counts = Counter[str]()
        """How many records this node's coordinators have `delivered`, and how many times they have `missed`."""
        self.budget = CopyBudget(node.config)
        self._calls = broker_calls
        self._authorizer = authorizer
        self._producer_ids = producer_ids
        self._schemas = schemas
        self._log_id: UUID | None = None

    @cached_property
    def client(self) -> ScheduleClient:
        """Sends the requests of this node's clients to the coordinators."""
        from broker.schedules.client import ScheduleClient  # noqa: PLC0415 - see the module's docstring

        return ScheduleClient(self._node, self, self._schemas)

    @cached_property
    def _target(self) -> Target:
        from broker.schedules.target import Target  # noqa: PLC0415 - see the module's docstring

        return Target(self._node, self._schemas)

    @property
    def topic(self) -> Topic | None:
        """The internal topic, or None if the cluster has never had a schedule."""
        return self._topic_in(self._node.image)

    def _topic_in(self, image: Image) -> Topic | None:
        """Return the internal topic. It is recognised by its id, because a user's topic may have the usual name."""
        return None if self._log_id is None else image.topics.get(self._log_id)

    def on_image_change(self, image: Image, delta: Delta) -> None:
        if (log_id := next(filter(is_schedule_log, delta.created_topics), None)) is not None:
            self._log_id = log_id
            self._serve_calls()
        topic = self._topic_in(image)
        self._authorizer.guard_topic(None if topic is None else topic.name)
        super().on_image_change(image, delta)
        for shard in self.loaded_shards():
            shard.on_image_change(delta)

    def _serve_calls(self) -> None:
        """Begin to answer calls. A call that comes before this node knows the topic is refused, and repeated."""
        from broker.schedules.calls import COORDINATOR_CALLS, TARGET_CALLS  # noqa: PLC0415 - see the module's docstring

        for incoming in (self._calls.incoming, self._calls.records.incoming):
            for call_type in COORDINATOR_CALLS:
                incoming.serve(call_type, self._answer, is_for_client=True)  # each change has a task of its own
            for target_type in TARGET_CALLS:
                incoming.serve(target_type, lambda call: self._target.answer(call))  # noqa: PLW0108 - it is made late

    def _new_shard(self, replica: Replica) -> ScheduleShard:
        from broker.schedules.deliveries import Deliveries, Surroundings  # noqa: PLC0415 - see the module's docstring
        from broker.schedules.shard import ScheduleShard  # noqa: PLC0415 - as above

        surroundings = Surroundings(self.send, self._authorizer, self._producer_ids, self.counts, self.budget)
        return ScheduleShard(replica, self._node, lambda shard: Deliveries(shard, surroundings).start())

    def _on_loaded(self, shard: ScheduleShard, seconds: float) -> None:
        if count := shard.core.count:
            self._log.info("schedules loaded", log=shard.replica.name, schedules=count, seconds=seconds)

    async def close(self) -> None:
        shards = list(self._shards.values())
        await super().close()
        for shard in shards:
            await shard.tasks.close()

    async def send(self, broker: Broker, call: BrokerCall[Answer]) -> Answer:
        """Send a call over the record link. If that link is down, use the link for calls, which can take a detour."""
        try:
            return await self._calls.records.call(broker, call, timeout_s=CALL_S)
        except NoLinkError:
            return await self._calls.call(broker.broker_id, call, timeout_s=CALL_S)

    async def _answer(self, call: Any) -> Any:
        """Answer a call as the coordinator of its shard."""
        from broker.schedules import calls, changes, views  # noqa: PLC0415 - see the module's docstring

        shard = self.shard_at(call.shard)
        if isinstance(call, calls.CountSchedules):
            await shard.confirm()
            return list(views.summaries(shard))
        handlers: dict[type, Any] = {
            calls.StoreSchedules: changes.store,
            calls.CancelSchedule: changes.cancel,
            calls.FollowScheduledJob: changes.follow_job,
            calls.FollowUniqueJob: changes.follow_job,
            calls.FreeDeduplicationId: changes.free_deduplication_id,
            calls.RestoreSchedules: changes.restore,
            calls.TransferSchedules: changes.transfer,
            calls.GetSchedule: views.get,
            calls.ListSchedules: views.list_page,
            calls.ListTaskSchedules: views.list_page,
            calls.ListSchedulesWithKey: views.list_page,
            calls.ExportSchedules: views.export,
            calls.ExportStretch: views.export,
            calls.ListStretches: views.stretches,
        }
        return await handlers[type(call)](shard, call)

    def summaries(self, *, only_overdue: bool = False) -> list[TopicSchedules]:
        """Return a summary of each topic's schedules at this node's coordinators."""
        if not self._shards:
            return []
        from broker.schedules.views import merge_summaries, summaries  # noqa: PLC0415 - see the module's docstring

        shards = self.loaded_shards()
        return merge_summaries(summary for shard in shards for summary in summaries(shard, only_overdue=only_overdue))

    def state_uses(self) -> list[StateUse]:
        """Return the use of the fullest partition for each kind, because these limits hold for each partition."""
        shards = self.loaded_shards()
        kinds = (StateKind.SCHEDULES, StateKind.DEDUPLICATION_IDS) if shards else ()
        return [max(shard.state_use(kind) for shard in shards) for kind in kinds]

    def findings(self) -> list[Finding]:
        """Return what health says about the schedules at this node's coordinators whose last run is in the future."""
        if not self._shards:
            return []
        from broker.schedules.views import future_run_findings  # noqa: PLC0415 - see the module's docstring

        return list(future_run_findings(self.loaded_shards()))

    def hurry(self, until_ms: int, running: Collection[int]) -> bool:
        """Wake the deliveries after a test has moved the clock. Return whether they have caught up with `until_ms`.

        They have not while a coordinator is loading, or still has to move to one of the `running` brokers.
        """
        image = self._node.image
        shards = list(self.loaded_shards())
        for shard in shards:
            shard.has_work.set()
        if (topic := self.topic) is None:
            return True
        leaders = [
            leader and leader.broker_id for leader in map(partial(image.leader_of, topic), range(SCHEDULE_SHARDS))
        ]
        if not set(leaders) <= set(running) or leaders.count(self._node.broker_id) != len(shards):
            return False
        return not any(
            topic_id in image.topics and timetable.has_deliverable(until_ms)
            for shard in shards
            for topic_id, timetable in shard.core.timetables.items()
        )

    def overdue(self) -> tuple[OverdueSchedules, ...]:
        """Return the topics whose schedules are latest at this node's coordinators, for its heartbeats."""
        return tuple(
            OverdueSchedules(
                topic=self._node.image.topics[summary.topic_id].name,
                count=summary.overdue_count,
                late_ms=max(0, self._node.clock.wall_ms() - summary.next_ms),
                reason=(summary.obstacle or "")[:MAX_MESSAGE_CHARACTERS],
            )
            for summary in self.summaries(only_overdue=True)[:OVERDUE_NAMED_MAX]
        )
