"""The route `GET /consumer-lags`: which groups read which topics, and their lags now and in the last hour.

Each coordinator answers for its own groups. If a coordinator is down, the request does not fail, and the answer says
that it is incomplete.
"""

import math
from collections.abc import Mapping
from functools import cache
from typing import Annotated, Final, NamedTuple

import msgspec
from aiohttp import web
from msgspec import UNSET, Meta, Struct, UnsetType

from api.http.access.needs import SEE_LAGS
from api.http.access.rights import client_rights
from api.http.forwarding.other_brokers import ANSWER_S, ask, read_each
from api.http.forwarding.unanswered import broker_names
from api.http.groups.group_resources import StateName
from api.http.groups.inbox_figures import InboxFigures, inbox_figures
from api.http.groups.lag_history import LAG_HISTORY, GroupProgress, GroupTopic, progress_of
from api.http.protocol.answers import Answer, ListMetadata, PartialListing
from api.http.protocol.group_errors import coordinator_unavailable
from api.http.protocol.query import Query
from api.http.protocol.replies import json_reply
from api.http.routing.context import Context, context_of
from api.http.routing.declaration import route
from api.http.routing.path_templates import CLUSTER
from api.http.routing.paths import is_forwarded
from api.http.routing.resources import Links
from broker.groups.group import Group, GroupType
from broker.groups.host import OFFSETS_TOPIC
from broker.groups.lag.standstill import Standstill, TimeLag
from broker.groups.offsets import OffsetLag, TopicPartition
from broker.shares.deliveries import JobRates
from broker.steps import Pace, collect, sort
from broker.traffic_history import HOUR_MS
from metadata.access.acls import ResourceType
from metadata.image import Broker
from wire.errors import RefusedError

PATH: Final = "/consumer-lags"
LAGS_MAX: Final = 200
REFRESHED_MAX: Final = 2_000
"""Up to how many partitions a coordinator asks their leaders again, instead of showing its last round."""
COORDINATOR_ANSWER_S: Final = 3 * ANSWER_S
"""How long to wait for a coordinator. It is longer than usual, because the coordinator may wait for a dead leader."""


class LagsQuery(Query):
    topic: str | None = None
    """Only lags on this topic."""
    group: str | None = None
    """Only lags of this group."""
    seconds: Annotated[int, Meta(ge=0, le=HOUR_MS // 1000)] = 0
    """How many seconds of history `samples` covers. A coordinator remembers at most 3600."""
    limit: Annotated[int, Meta(ge=1, le=LAGS_MAX)] = 100


class LagSample(Answer, gc=False):
    timestamp: int
    """When the sample was taken, in milliseconds since 1970."""
    lag: int | None
    finished_per_s: float | UnsetType = UNSET
    """This and `failed_per_s` are a queue's rates, if its leaders have responded."""
    failed_per_s: float | UnsetType = UNSET


class TopicLag(Answer):
    """The lag of one group on one topic."""

    consumer_group_id: str
    topic_name: str
    state: StateName
    members_count: int
    """How many members of the group read this topic now."""
    lag: int | None
    """The sum of the partitions' lags. Null if a leader does not respond, and instead of a 0 that may be false.

    If the request covers more than 2,000 partitions at one coordinator, the lag is some seconds old, and null for a
    group that has been idle for seven days.
    """
    samples: list[LagSample]
    """The earlier lags, the oldest first, one for each 30 s. They go back at most to the last change of coordinator.

    A lag that was only a minimum is null unless `is_lower_bound` is set, so that it never passes for an exact one.
    """
    oldest_age_ms: int | UnsetType = UNSET
    """The age of a consumer group's oldest unread record in the topic, as of some seconds ago. Absent if unknown."""
    stalled_ms: int | UnsetType = UNSET
    """The longest time for which one of its commits has stood still while records waited. Absent if unknown."""
    is_lower_bound: bool | UnsetType = UNSET
    """True if `lag`, the lags of `samples`, `oldest_age_ms` and `stalled_ms` are only minimums.

    This and the next fields are absent instead of false.
    """
    is_stuck: bool | UnsetType = UNSET
    """True if one of the partitions is stuck (`consumer.stuck.timeout.ms`)."""
    is_unattended: bool | UnsetType = UNSET
    """True if records have waited for that timeout in a group that usually has members, and has none."""
    inbox: InboxFigures | UnsetType = UNSET
    """The parked records and stopped partitions in the topic. Absent unless a commit is an inbox's."""


class TopicLagList(PartialListing, tag="KraftTopicLagList"):
    data: list[TopicLag]
    """One entry for each group and topic, by the largest lag.

    Stuck and unattended groups and overdue inboxes come first, and then the other inboxes with parked records or stops.
    """
    total_count: int
    """How many entries there would be without `limit`."""
    is_complete: bool
    """False if groups may be missing, because a coordinator is down or loading."""


class _Found(Struct):
    data: list[TopicLag]
    total_count: int
    unanswered: list[str] = []
    inboxes: dict[int, InboxFigures] = {}
    """The `inbox` of each entry, by its index. An older node ignores this field, but refuses a new one in an entry."""


_decoder: Final = msgspec.json.Decoder(_Found)


@route("GET", CLUSTER + PATH, "listKraftConsumerLags", needs=SEE_LAGS, answers={200: TopicLagList})
async def list_lags(request: web.Request, context: Context, query: LagsQuery) -> web.Response:
    """List the consumer lag of each group on each topic, now and in the last hour."""
    if is_forwarded(request):
        return json_reply(await _local_lags(request, query))
    coordinator_ids = _coordinator_ids(context)

    async def read(broker: Broker) -> _Found | None:
        if broker.broker_id not in coordinator_ids:
            return None
        if broker.broker_id == context.node.broker_id:
            return await _local_lags(request, query)
        return await ask(context, broker, PATH, _decoder, dict(request.query), timeout_s=COORDINATOR_ANSWER_S)

    found = {broker.broker_id: listing for broker, listing in await read_each(context, read) if listing is not None}
    for listing in found.values():
        for index, inbox in listing.inboxes.items():
            listing.data[index].inbox = inbox
    data = [lag for listing in found.values() for lag in listing.data]
    data.sort(
        key=lambda lag: (
            -_urgency(lag.inbox, is_overdue=bool(lag.is_stuck or lag.is_unattended)),
            -(lag.lag or 0),
            lag.consumer_group_id,
            lag.topic_name,
        )
    )
    silent_ids = coordinator_ids - found.keys()
    unanswered = broker_names(broker_id for broker_id in silent_ids if broker_id is not None)
    if None in silent_ids:
        unanswered.append(f"topic {OFFSETS_TOPIC}")
    unanswered += sorted({name for listing in found.values() for name in listing.unanswered})
    answer = TopicLagList(
        metadata=ListMetadata(self=Links(request).url(PATH), next=None),
        data=data[: query.limit],
        total_count=sum(listing.total_count for listing in found.values()),
        is_complete=not silent_ids,
        unanswered=unanswered,
    )
    return json_reply(answer)


def _urgency(inbox: InboxFigures | UnsetType, *, is_overdue: bool) -> int:
    """Return 2 if something has waited too long, 1 for an inbox that has parked records or has stopped, or else 0."""
    if is_overdue or (inbox is not UNSET and inbox.is_overdue):
        return 2
    return int(inbox is not UNSET and inbox.parked_count + inbox.stopped_count > 0)


def _coordinator_ids(context: Context) -> set[int | None]:
    """Return the ids of the brokers that lead the offsets topic's partitions, and None if a partition has no leader.

    No broker answers for None, so the answer then counts as incomplete.
    """
    image = context.node.image
    if (topic := image.topic(OFFSETS_TOPIC)) is None:
        return set()
    leaders = (image.leader_of(topic, index) for index in range(len(topic.partitions)))
    return {None if leader is None else leader.broker_id for leader in leaders}


async def _local_lags(request: web.Request, query: LagsQuery) -> _Found:
    context = context_of(request)
    history = request.app[LAG_HISTORY]
    rights = client_rights()
    try:
        groups = await context.node.groups.groups(
            lambda group: query.group in (None, group.group_id) and rights.may_see(ResourceType.GROUP, group.group_id)
        )
    except RefusedError as refused:
        raise coordinator_unavailable(refused.message) from None
    progress = await progress_of(
        context, groups, lambda topic: query.topic in (None, topic) and rights.may_see(ResourceType.TOPIC, topic)
    )
    standstills = await _standstills(context, progress)
    watch = context.node.coordinators.lag_watch
    unattended = cache(lambda group: {partition.topic for partition in watch.unattended_partitions(group)})
    figures = {}
    pace = Pace()
    for key, made in progress.items():
        inbox = await inbox_figures(context.node, made.group, made.partitions, pace)
        is_unattended = key.topic in unattended(made.group)
        figures[key] = _figures(context, made, standstills.get(key.group_id, {}), inbox, is_unattended=is_unattended)
        await pace.pause_if_due()
    first = (await sort(progress, key=lambda key: (figures[key].rank, key)))[: query.limit]
    since_ms = context.node.clock.wall_ms() - 1000 * query.seconds
    data = await collect(
        _topic_lag(key, progress[key], figures[key], history.samples(key, since_ms=since_ms)) for key in first
    )
    unanswered = {
        f"topic {key.topic}"
        for key, made in progress.items()
        if figures[key].records is None and (key.group_id in standstills or made.group.type is GroupType.SHARE)
    }
    inboxes = {index: inbox for index, key in enumerate(first) if (inbox := figures[key].inbox) is not UNSET}
    return _Found(data, len(progress), sorted(unanswered), inboxes)


async def _standstills(
    context: Context, progress: Mapping[GroupTopic, GroupProgress]
) -> Mapping[str, Mapping[TopicPartition, Standstill]]:
    """Return the standstills by group, without those whose leader is known to be silent or gone."""
    node = context.node
    watch = node.coordinators.lag_watch
    wanted: dict[Group, list[TopicPartition]] = {}
    for made in progress.values():
        if made.partitions:
            wanted.setdefault(made.group, []).extend(made.partitions)
    since_ms = -math.inf
    if sum(map(len, wanted.values())) <= REFRESHED_MAX:
        since_ms = node.clock.monotonic_ms()
        found = await watch.refresh(wanted.items())
    else:
        found = {group_id: watched.standstills for group_id, watched in watch.observed_groups()}

    def is_current(partition: TopicPartition, standstill: Standstill) -> bool:
        topic = node.image.topics.get(standstill.topic_id)
        is_led = topic is not None and node.image.leader_of(topic, partition.partition) is not None
        return is_led and standstill.observed_ms >= since_ms

    pace = Pace()
    return {
        group_id: dict(await pace.collect(row for row in list(standstills.items()) if is_current(*row)))
        for group_id, standstills in found.items()
    }


class _Figures(NamedTuple):
    records: OffsetLag | None
    times: TimeLag
    is_stuck: bool
    is_unattended: bool
    inbox: InboxFigures | UnsetType

    @property
    def rank(self) -> tuple[int, int]:
        urgency = _urgency(self.inbox, is_overdue=self.is_stuck or self.is_unattended)
        return -urgency, 0 if self.records is None else -self.records.known_count


def _figures(
    context: Context,
    progress: GroupProgress,
    standstills: Mapping[TopicPartition, Standstill],
    inbox: InboxFigures | UnsetType,
    *,
    is_unattended: bool,
) -> _Figures:
    watch = context.node.coordinators.lag_watch
    records = progress.lag(standstills)
    own = list(map(standstills.get, progress.partitions))
    is_stuck = any(watch.is_stuck(progress.group.group_id, standstill) for standstill in filter(None, own))
    times = TimeLag() if records is None else watch.greatest_lag(own)
    return _Figures(records, times, is_stuck, is_unattended, inbox)


def _topic_lag(
    key: GroupTopic,
    progress: GroupProgress,
    figures: _Figures,
    samples: list[tuple[int, OffsetLag | None, JobRates | None]],
) -> TopicLag:
    records, times, is_stuck, is_unattended, _ = figures
    is_lower_bound = records is not None and records.is_lower_bound

    def shown(then: OffsetLag | None) -> int | None:
        return None if then is None or (then.is_lower_bound and not is_lower_bound) else then.lag

    return TopicLag(
        consumer_group_id=key.group_id,
        topic_name=key.topic,
        state=progress.group.state.name,
        members_count=len(progress.member_ids),
        lag=None if records is None else records.lag,
        oldest_age_ms=UNSET if times.oldest_age_ms is None else times.oldest_age_ms,
        stalled_ms=UNSET if times.stalled_ms is None else times.stalled_ms,
        samples=[
            LagSample(timestamp=at_ms, lag=shown(then), **(rates._asdict() if rates else {}))
            for at_ms, then, rates in samples
        ],
        is_lower_bound=is_lower_bound or UNSET,
        is_stuck=is_stuck or UNSET,
        is_unattended=is_unattended or UNSET,
    )
