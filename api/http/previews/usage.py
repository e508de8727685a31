"""Asks the coordinators who uses some topics, and the leaders how many records there are (`Usage`).

The nodes ask each other as nodes, so the results include what the client may not describe. Each rule must check that
before it names or counts anything.
"""

import asyncio
from collections import defaultdict
from collections.abc import Iterable, Sequence
from contextlib import suppress
from itertools import islice
from typing import Final
from uuid import UUID

from api.http.access.rights import client_rights
from api.http.protocol.errors import TOO_LARGE, ApiError
from api.http.routing.consequences import Proposal
from broker.errors import OutcomeUnknownError
from broker.groups.host import OFFSETS_TOPIC
from broker.node import Node
from broker.record_counts import CountedLog, RecordCounts
from broker.retry_budget import RetryBudget
from broker.shares.usage.readers import PARTITIONS_MAX, ListReaders, Readers, ReadingGroup, ReadingQueue
from broker.steps import Pace, collect, gather
from metadata.access.acls import Operation, ResourceType
from metadata.image import Topic
from wire.errors import ErrorCode, RefusedError

COUNTING_S: Final = 3.0
"""How long the judge waits for other nodes. What they have not told by then is reported as unknown."""
NAMED_MAX: Final = 10
TOO_MANY: Final = f"the change concerns more than {PARTITIONS_MAX:,} partitions"


def may_describe_group(group_id: str) -> bool:
    return client_rights().may(Operation.DESCRIBE, ResourceType.GROUP, group_id)


def may_describe_topic(name: str) -> bool:
    return client_rights().may(Operation.DESCRIBE, ResourceType.TOPIC, name)


def names_text(names: Sequence[str]) -> str:
    return ", ".join(names[:NAMED_MAX]) + " and more" * (len(names) > NAMED_MAX)


def too_large(reason: str) -> ApiError:
    return ApiError(413, TOO_LARGE, f"{reason}: preview fewer changes at once")


def too_many_partitions() -> ApiError:
    return too_large(f"these changes concern more than {PARTITIONS_MAX:,} partitions")


class Usage:
    """The queues, consumer groups, schedules and records that the other nodes have reported."""

    def __init__(self, node: Node) -> None:
        self.is_complete = False
        """Whether all coordinators have responded."""
        self.gap_reason = "some did not respond in time"
        """Why some queues are unknown, unless `is_complete`."""
        self.is_too_large = False
        """Whether no group is known, because of `PARTITIONS_MAX`."""
        self.bounds: dict[tuple[UUID, int], RecordCounts] = {}
        """The first and the end offset by topic and partition. A partition is missing if it could not be counted."""
        self._schedule_counts: dict[UUID, int] | None = None
        self.queues: dict[str, ReadingQueue] = {}
        self.groups: dict[str, ReadingGroup] = {}
        self._node = node
        self._answered_ids: set[int] = set()
        self._job_queues = defaultdict[UUID, list[ReadingQueue]](list)
        self._letter_queues = defaultdict[str, list[ReadingQueue]](list)
        self._consumer_groups = defaultdict[str, list[ReadingGroup]](list)

    def job_queues(self, topic: Topic) -> list[ReadingQueue]:
        return self._job_queues.get(topic.topic_id, [])

    def letter_queues(self, topic: Topic) -> list[ReadingQueue]:
        """Return the queues whose dead letters go to the topic."""
        return self._letter_queues.get(topic.name, [])

    def consumer_groups(self, topic: Topic) -> list[ReadingGroup]:
        return self._consumer_groups.get(topic.name, [])

    def topics_of(self, queue: ReadingQueue | None) -> list[Topic]:
        return [] if queue is None else list(filter(None, map(self._node.image.topics.get, queue.topic_ids)))

    def schedules_count(self, topics: Sequence[Topic]) -> int | None:
        """Return how many schedules of these topics are pending, or None if that is unknown."""
        if self._schedule_counts is None:
            return None if topics else 0
        return sum(self._schedule_counts.get(topic.topic_id, 0) for topic in topics)

    def knows(self, group_id: str) -> bool:
        """Whether the group's coordinator has responded, so that a group that is not reported does not exist."""
        if self.is_complete or group_id in self.queues or group_id in self.groups:
            return True
        with suppress(RefusedError):
            return self._node.groups.coordinator_of(group_id).broker_id in self._answered_ids
        return False

    def give_up(self) -> None:
        """Forget all groups, because they have too many partitions."""
        self.is_too_large = True
        self.is_complete = False
        self.gap_reason = TOO_MANY
        self.queues = {}
        self.groups = {}
        self._answered_ids = set()

    def check_size(self, proposals: Sequence[Proposal]) -> None:
        """Raise ApiError (413) if these proposals concern too many partitions, and the client can split them."""
        if self.is_too_large and len({proposal.change_index for proposal in proposals}) > 1:
            raise too_many_partitions()

    async def read_work_of_queues(self) -> None:
        """Read the bounds and the schedules of the topics of the queues that were reported."""
        if topics := {topic.topic_id: topic for queue in self.queues.values() for topic in self.topics_of(queue)}:
            await asyncio.gather(self.read_bounds(partitions_of(topics.values())), self.read_schedules())

    async def read_schedules(self) -> None:
        with suppress(RefusedError, OutcomeUnknownError, TimeoutError):
            async with asyncio.timeout(COUNTING_S):
                summaries = await self._node.coordinators.schedules.client.summaries()
            self._schedule_counts = {summary.topic_id: summary.count for summary in summaries}

    async def read_bounds(self, partitions: Iterable[tuple[UUID, int]]) -> None:
        logs = await collect(CountedLog(*partition) for partition in islice(partitions, PARTITIONS_MAX + 1))
        if len(logs) <= PARTITIONS_MAX:
            found = await count_logs(self._node, logs)
            self.bounds = dict(await collect(((log.topic_id, log.partition), counts) for log, counts in found.items()))

    async def read_groups(self, call: ListReaders) -> None:
        """Ask all coordinators, again and again while some are missing, for at most `COUNTING_S`."""
        if not call.topic_ids and not call.group_ids:
            return
        responses: dict[int, Readers] = {}
        budget = RetryBudget(self._node, COUNTING_S)
        with suppress(TimeoutError):
            async with asyncio.timeout(COUNTING_S):
                while not await self._ask_all(call, responses) and not budget.is_spent:
                    await budget.pause()
        if self.is_too_large:
            self.give_up()
            return
        pace = Pace()
        self._answered_ids = set(responses)
        for response in responses.values():
            self.groups.update((group.group_id, group) for group in response.groups)
            self.queues.update((queue.group_id, queue) for queue in response.queues)
        for _, queue in sorted(self.queues.items()):
            self._letter_queues[queue.letter_topic].append(queue)
            for topic_id in queue.topic_ids:
                self._job_queues[topic_id].append(queue)
            await pace.pause_if_due()
        for _, group in sorted(self.groups.items()):
            for name in group.offsets:
                self._consumer_groups[name].append(group)
            await pace.pause_if_due()

    async def _ask_all(self, call: ListReaders, responses: dict[int, Readers]) -> bool:
        """Ask each coordinator once. Return whether all have responded, or the groups are too large."""
        node = self._node
        image = node.image
        if (topic := image.topic(OFFSETS_TOPIC)) is None:
            self.is_complete = node.is_image_current()  # else the cluster may have got its first queue since
            return self.is_complete

        async def ask(broker_id: int) -> None:
            try:
                responses[broker_id] = await node.calls.call(broker_id, call)
            except (RefusedError, OutcomeUnknownError) as failure:
                self.is_too_large |= failure.code is ErrorCode.MESSAGE_TOO_LARGE
            self.is_too_large |= sum(_named_size(call, response) for response in responses.values()) > PARTITIONS_MAX
            if self.is_too_large:
                responses.clear()

        indexes = range(len(topic.partitions))
        leader_ids = {leader.broker_id for index in indexes if (leader := image.leader_of(topic, index)) is not None}
        await gather(map(ask, sorted(leader_ids)))
        answered = {index for response in responses.values() for index in response.coordinated}
        self.is_complete = answered.issuperset(indexes)
        return self.is_complete or self.is_too_large


def _named_size(call: ListReaders, response: Readers) -> int:
    """Return how many partitions a response has of the groups that were asked for."""
    of_queues = sum(len(queue.partitions) for queue in response.queues if queue.group_id in call.group_ids)
    return of_queues + sum(len(group.lags) for group in response.groups)


async def read_usage(
    node: Node,
    topics: Iterable[Topic] = (),
    group_ids: Iterable[str] = (),
    *,
    counted: Sequence[tuple[UUID, int]] | None = None,
    with_schedules: bool = False,
) -> Usage:
    """Return these groups, those that use these topics, and the bounds of the `counted` partitions, by default all."""
    usage = Usage(node)
    distinct = {topic.topic_id: topic for topic in topics}
    if partitions_count(distinct.values()) > PARTITIONS_MAX:
        usage.give_up()
        return usage
    reads = [
        usage.read_groups(ListReaders(frozenset(distinct), frozenset(group_ids))),
        usage.read_bounds(partitions_of(distinct.values()) if counted is None else counted),
    ]
    if with_schedules:
        reads.append(usage.read_schedules())
    await asyncio.gather(*reads)
    return usage


async def count_logs(
    node: Node, logs: Sequence[CountedLog], waiting_ids: frozenset[UUID] = frozenset()
) -> dict[CountedLog, RecordCounts]:
    """Count as `RecordCounter.count` does. If a leader hangs, nothing is known after `COUNTING_S`."""
    with suppress(TimeoutError):
        async with asyncio.timeout(COUNTING_S):
            return await node.coordinators.record_counter.count(logs, waiting_ids)
    return {}


def partitions_count(topics: Iterable[Topic]) -> int:
    return sum(len(topic.partitions) for topic in topics)


def partitions_of(topics: Iterable[Topic]) -> Iterable[tuple[UUID, int]]:
    return ((topic.topic_id, index) for topic in topics for index in range(len(topic.partitions)))
