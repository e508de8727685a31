"""The routes for a group's lag, which compares each partition's committed offset with its high watermark.

The lag is the number of offsets from the committed offset to the high watermark, and 0 if those offsets have no
readable record. Without a commit it is usually only a minimum. An unknown lag is null, and never 0. That minimum,
the lag in time and the list of a group's partitions come from `broker/groups/lag/`. The lag of a share group is
the number of its unfinished records.
"""

import asyncio
from collections.abc import Iterable
from itertools import starmap
from typing import TYPE_CHECKING, NamedTuple

from msgspec import UNSET, UnsetType

from api.http.access.needs import DESCRIBE_GROUP, DESCRIBE_TOPIC, SEE_OFFSETS
from api.http.access.rights import client_rights
from api.http.forwarding.coordinating import GroupRequest, at_coordinator
from api.http.forwarding.unanswered import partition_name
from api.http.groups.consumer_groups import find_group
from api.http.groups.group_resources import consumer_path, group_path
from api.http.groups.inbox_figures import InboxFigures, inbox_figures
from api.http.groups.queue_counts import QueueCounts, counts_of, visible_views
from api.http.protocol.answers import PartialListing, Relationship, Resource
from api.http.protocol.errors import PARTITION_NOT_FOUND, ApiError
from api.http.protocol.long_lists import ListReply
from api.http.protocol.query import SHOWN_MAX, parse_integer
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.path_templates import GROUP
from api.http.routing.resources import Links
from api.http.topics.partition_states import StateQuery, States, partition_states
from broker.groups.group import Group, GroupMember, GroupType
from broker.groups.lag.standstill import Standstill, TimeLag, offset_lag, total_lag
from broker.groups.lag.watched_group import committed_offset
from broker.groups.offsets import CommittedOffset, OffsetLag, TopicPartition
from broker.steps import Pace, gather, keep, sort
from metadata.access.acls import ResourceType

if TYPE_CHECKING:
    from broker.shares.partition_view import PartitionView


class ConsumerLagData(Resource, tag="KafkaConsumerLag"):
    consumer_group_id: str
    topic_name: str
    partition_id: int
    consumer_id: str | None
    """The member that reads the partition. If none does, this field, `instance_id`, `client_id` and `host` are null."""
    instance_id: str | None
    client_id: str | None
    host: str | None
    current_offset: int | None
    """The committed offset, which is the next offset to read.

    Null if the group has committed none in this partition.
    """
    metadata_text: str | None
    """The text that the consumer committed together with the offset."""
    log_start_offset: int | None
    log_end_offset: int | None
    """The offset after the last record that consumers can read. Null if the partition's leader does not respond."""
    lag: int | None
    """The number of offsets from `current_offset` to `log_end_offset`, or null if it is unknown.

    It is 0 if none of these offsets has a readable record, as when only the marker of a transaction is left. Without a
    commit, it counts from an HTTP consumer's start, or else from the assignment of the partition.
    """
    is_lower_bound: bool
    """Whether `lag`, `oldest_age_ms` and `stalled_ms` are only minimums.

    That is so if nothing is committed, and the consumer's start is unknown. Earlier records may then wait too, and the
    consumer may hang before `stuck_offset`.
    """
    oldest_age_ms: int | None
    """The age of the first unread record, by its timestamp. 0 if no record waits, and null if the age is unknown.

    This and the next fields count the records that a `read_committed` consumer can read. They are not for queues.
    """
    stalled_ms: int | None
    """How long the committed offset has stood still while records waited. 0 if none waits, and null if unknown."""
    stuck_offset: int | None
    """The offset of the first unread record if the partition is stuck (`consumer.stuck.timeout.ms`), or else null."""
    is_unattended: bool
    """Whether records have waited for that timeout in a group that usually has members, and has none."""
    inbox: InboxFigures | UnsetType = UNSET
    """The partition's parked records and its stop. Absent unless the commit is an inbox's."""
    unanswered: list[str] | UnsetType = UNSET
    """What has not responded, as in a list. It is absent if nothing is missing, and in the entries of a list."""


class ConsumerLagDataList(PartialListing, tag="KafkaConsumerLagList"):
    data: list[ConsumerLagData]


class ConsumerGroupLagSummaryData(Resource, tag="KafkaConsumerGroupLagSummary"):
    """A group's total lag, and the partition with the largest lag. All `max_lag` fields are null if no lag is known."""

    consumer_group_id: str
    max_lag_consumer_id: str | None
    max_lag_instance_id: str | None
    max_lag_client_id: str | None
    max_lag_topic_name: str | None
    max_lag_partition_id: int | None
    max_lag: int | None
    max_lag_consumer: Relationship | None
    max_lag_partition: Relationship | None
    total_lag: int | None
    """The sum of the partitions' lags. Null unless `unanswered` is empty, and null instead of a 0 that may be false."""
    is_lower_bound: bool
    """Whether `total_lag`, `max_lag`, `oldest_age_ms` and `stalled_ms` are only minimums."""
    oldest_age_ms: int | None
    """The greatest `oldest_age_ms` of the partitions. Null if it is unknown for one in which records may wait."""
    stalled_ms: int | None
    """The greatest `stalled_ms` of the partitions, and null under the same conditions."""
    stuck_count: int | None
    """How many partitions are known to be stuck. Null if the group is not checked."""
    unattended_count: int
    """How many partitions have `is_unattended`."""
    partitions_count: int
    unknown_count: int
    """How many partitions have an unknown lag, or only a lower bound."""
    unanswered: list[str]
    """The partitions whose leader has not responded, such as `orders-2`. One of them may have a larger lag."""
    queue: QueueCounts | UnsetType = UNSET
    """The numbers of jobs by state. Only a share group has this field."""
    inbox: InboxFigures | UnsetType = UNSET
    """The parked records and stopped partitions. Absent unless a commit is an inbox's."""


class Lag(NamedTuple):
    """How far a group has read one partition, and the member that reads it."""

    partition: TopicPartition
    member: GroupMember | None
    committed: CommittedOffset | None
    log_start_offset: int | None
    high_watermark: int | None
    view: "PartitionView | None" = None
    """The state of the partition's queue, only for a share group. `committed` is then the first unfinished offset."""
    standstill: Standstill | None = None
    time_lag: TimeLag = TimeLag()
    stuck_offset: int | None = None
    is_unattended: bool = False
    records: OffsetLag | None = None
    """None if the leader has not responded."""
    inbox: InboxFigures | UnsetType = UNSET

    @property
    def lag(self) -> int | None:
        return None if self.records is None else self.records.lag

    @property
    def is_lower_bound(self) -> bool:
        return self.records is not None and self.records.is_lower_bound


def _unanswered(lags: Iterable[Lag]) -> list[str]:
    return [partition_name(*lag.partition) for lag in lags if lag.records is None]


async def lags_of(context: Context, group: Group, *, only: TopicPartition | None = None) -> list[Lag]:
    """Return the group's lag in each of its partitions that the client may see, or just in the partition `only`."""
    if group.type is GroupType.SHARE:
        views = await visible_views(context, group.group_id)
        return [
            Lag(
                view.named,
                None,
                CommittedOffset(view.start_offset),
                None,
                view.end_offset,
                records=None if view.progress is None else OffsetLag(view.progress.lag),
                view=view,
            )
            for view in views
            if view.is_started and only in (None, view.named)
        ]
    readers: dict[TopicPartition, GroupMember] = {}
    pace = Pace()
    for member in list(group.members):
        readers.update(dict.fromkeys(group.assignment_of(member.member_id), member))
        await pace.pause_if_due()
    image = context.node.image
    rights = client_rights()

    def is_listed(partition: TopicPartition) -> bool:
        topic = image.topic(partition.topic)
        exists = topic is not None and 0 <= partition.partition < len(topic.partitions)
        return exists and rights.may_see(ResourceType.TOPIC, partition.topic)

    watch = context.node.coordinators.lag_watch
    known = set(await pace.collect(watch.partitions_of(group)))
    partitions = await sort(await keep(is_listed, known if only is None else {only} & known))
    # These are read before the leaders are asked, so that no commit is newer than its high watermark.
    committed = dict(group.offsets)
    offsets = dict(await pace.collect((partition, committed_offset(group, partition)) for partition in partitions))
    states, refreshed = await asyncio.gather(_states_of(context, partitions), watch.refresh([(group, partitions)]))
    standstills = refreshed[group.group_id]
    unattended = watch.unattended_partitions(group)
    found = []
    for partition in partitions:
        await pace.pause_if_due()
        state = states.get((partition.topic, partition.partition))
        start, end = (None, None) if state is None else (state.log_start_offset, state.high_watermark)
        lag = Lag(partition, readers.get(partition), committed.get(partition), start, end)
        standstill = standstills.get(partition)
        if lag.committed is not None and lag.committed.metadata:
            lag = lag._replace(inbox=await inbox_figures(context.node, group, [partition], pace))
        if end is not None:
            lag = lag._replace(records=offset_lag(offsets[partition], end, standstill))
        if end is not None and standstill is not None:
            lag = lag._replace(
                standstill=standstill,
                time_lag=watch.time_lag(standstill),
                stuck_offset=standstill.unread_offset if watch.is_stuck(group.group_id, standstill) else None,
                is_unattended=partition in unattended,
            )
        found.append(lag)
    return found


async def _states_of(context: Context, partitions: Iterable[TopicPartition]) -> States:
    """Ask the leaders for the offsets and states of these partitions, with one request for each leader and topic."""
    image = context.node.image
    by_topic: dict[str, list[int]] = {}
    for name, partition in partitions:
        by_topic.setdefault(name, []).append(partition)

    async def ask(name: str, indexes: list[int]) -> States:
        if (topic := image.topic(name)) is None:
            return {}
        state_query = StateQuery(f"/topics/{name}/partitions", topic_id=topic.topic_id)
        existing = [(topic, index) for index in indexes if 0 <= index < len(topic.partitions)]
        return await partition_states(context, existing, state_query, may_forward=True)

    states: States = {}
    for found in await gather(starmap(ask, by_topic.items())):
        states |= found
    return states


def _resource(links: Links, group_id: str, lag: Lag) -> ConsumerLagData:
    topic, partition = lag.partition
    member = lag.member
    committed = lag.committed
    return ConsumerLagData(
        metadata=links.metadata(f"{group_path(group_id)}/lags/{topic}/partitions/{partition}"),
        cluster_id=links.cluster_id,
        consumer_group_id=group_id,
        topic_name=topic,
        partition_id=partition,
        consumer_id=None if member is None else member.member_id,
        instance_id=None if member is None else member.instance_id,
        client_id=None if member is None else member.client_id,
        host=None if member is None else member.client_host,
        current_offset=None if committed is None else committed.offset,
        metadata_text=None if committed is None else committed.metadata,
        log_start_offset=lag.log_start_offset,
        log_end_offset=lag.high_watermark,
        lag=lag.lag,
        is_lower_bound=lag.is_lower_bound,
        oldest_age_ms=lag.time_lag.oldest_age_ms,
        stalled_ms=lag.time_lag.stalled_ms,
        stuck_offset=lag.stuck_offset,
        is_unattended=lag.is_unattended,
        inbox=lag.inbox,
    )


@route("GET", GROUP + "/lags", "listKafkaConsumerLags", needs=SEE_OFFSETS, via=at_coordinator)
async def list_lags(received: GroupRequest) -> ListReply[ConsumerLagDataList]:
    """List a group's lag on each partition.

    The list has every partition that has a committed offset, and all partitions of the members' topics.
    """
    links = Links(received.request)
    group = find_group(received)
    found = await lags_of(received.context, group)
    data = (_resource(links, group.group_id, lag) for lag in found)
    return await links.reply(
        ConsumerLagDataList, f"{group_path(group.group_id)}/lags", data, unanswered=_unanswered(found)
    )


@route(
    "GET",
    GROUP + "/lags/{topic}/partitions/{partition}",
    "getKafkaConsumerLag",
    needs=(*DESCRIBE_GROUP, *DESCRIBE_TOPIC),
    via=at_coordinator,
)
async def get_lag(received: GroupRequest) -> ConsumerLagData:
    """Get a group's lag on one partition."""
    group = find_group(received)
    names = received.request.match_info
    partition = parse_integer(names["partition"])
    only = TopicPartition(names["topic"], -1 if partition is None else partition)
    for lag in await lags_of(received.context, group, only=only):
        described = _resource(Links(received.request), group.group_id, lag)
        described.unanswered = _unanswered([lag]) or UNSET
        return described
    where = f"partition {names['partition'][:SHOWN_MAX]} of topic {only.topic[:SHOWN_MAX]!r}"
    message = f"the group neither reads nor has committed {where}: see {group_path(group.group_id)}/lags"
    raise ApiError(404, PARTITION_NOT_FOUND, message)


@route("GET", GROUP + "/lag-summary", "getKafkaConsumerGroupLagSummary", needs=SEE_OFFSETS, via=at_coordinator)
async def get_lag_summary(received: GroupRequest) -> ConsumerGroupLagSummaryData:
    """Get a group's largest and total lag."""
    links = Links(received.request)
    group = find_group(received)
    path = group_path(group.group_id)
    found = await lags_of(received.context, group)
    known = [lag for lag in found if lag.lag is not None]
    total = total_lag(lag.records for lag in found)
    worst = max(known, key=lambda lag: lag.lag or 0, default=None)
    member = None if worst is None else worst.member
    watch = received.context.node.coordinators.lag_watch
    time_lag = watch.greatest_lag(lag.standstill for lag in found)
    summary = ConsumerGroupLagSummaryData(
        metadata=links.metadata(f"{path}/lag-summary"),
        cluster_id=links.cluster_id,
        consumer_group_id=group.group_id,
        max_lag_consumer_id=None if member is None else member.member_id,
        max_lag_instance_id=None if member is None else member.instance_id,
        max_lag_client_id=None if member is None else member.client_id,
        max_lag_topic_name=None if worst is None else worst.partition.topic,
        max_lag_partition_id=None if worst is None else worst.partition.partition,
        max_lag=None if worst is None else worst.lag,
        max_lag_consumer=None
        if member is None
        else links.relationship(consumer_path(group.group_id, member.member_id)),
        max_lag_partition=None
        if worst is None
        else links.relationship("/topics/{}/partitions/{}".format(*worst.partition)),
        total_lag=None if total is None else total.lag,
        is_lower_bound=total is not None and total.is_lower_bound,
        oldest_age_ms=time_lag.oldest_age_ms,
        stalled_ms=time_lag.stalled_ms,
        stuck_count=sum(lag.stuck_offset is not None for lag in found)
        if watch.standstills_of(group.group_id)
        else None,
        unattended_count=sum(lag.is_unattended for lag in found),
        partitions_count=len(found),
        unknown_count=sum(lag.records is None or lag.is_lower_bound for lag in found),
        unanswered=_unanswered(found),
        inbox=await inbox_figures(received.context.node, group, (lag.partition for lag in found), Pace()),
    )
    if group.type is GroupType.SHARE:
        summary.queue = counts_of([lag.view for lag in found if lag.view], received.context.node.clock.wall_ms())
    return summary
