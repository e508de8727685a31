"""The route `GET /consumer-lags`: which groups read which topics, and their lags now and in the last hour.

Each coordinator answers for its own groups. If a coordinator is down, the request does not fail, and the answer says
that it is incomplete.
"""

from collections.abc import Mapping
from functools import cache
from typing import Annotated, Final

import msgspec
from aiohttp import web
from msgspec import UNSET, Meta, Struct, UnsetType

from api.http.access.needs import SEE_LAGS
from api.http.access.rights import client_rights
from api.http.forwarding.other_brokers import ANSWER_S, ask, read_each
from api.http.forwarding.unanswered import broker_names
from api.http.groups.group_resources import StateName
from api.http.groups.lag_history import LAG_HISTORY, TOPICS_AT_ONCE, GroupProgress, GroupTopic, progress_of, read_lags
from api.http.protocol.answers import Answer, ListMetadata, PartialListing
from api.http.protocol.group_errors import coordinator_unavailable
from api.http.protocol.query import Query
from api.http.protocol.replies import json_reply
from api.http.routing.context import Context, context_of
from api.http.routing.declaration import route
from api.http.routing.path_templates import CLUSTER
from api.http.routing.paths import is_forwarded
from api.http.routing.resources import Links
from broker.groups.group import GroupType
from broker.groups.host import OFFSETS_TOPIC
from broker.groups.lag.standstill import TimeLag
from broker.groups.offsets import TopicPartition
from broker.shares.deliveries import JobRates
from broker.steps import collect, sort
from broker.traffic_history import HOUR_MS
from metadata.access.acls import ResourceType
from metadata.image import Broker
from wire.errors import RefusedError

PATH: Final = "/consumer-lags"
LAGS_MAX: Final = 200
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
    """The sum of the lags of the partitions that have a committed offset.

    It is null if no partition has a committed offset, or if a leader does not respond. If the request covers more than
    20 topics at one coordinator, it is the lag of the last sample.
    """
    samples: list[LagSample]
    """The earlier lags, the oldest first, one for each 30 s. They go back at most to the last change of coordinator."""
    oldest_age_ms: int | UnsetType = UNSET
    """The age of a consumer group's oldest unread record in the topic, as of some seconds ago. Absent if unknown."""
    stalled_ms: int | UnsetType = UNSET
    """The longest time for which one of its commits has stood still while records waited. Absent if unknown."""


class TopicLagList(PartialListing, tag="KraftTopicLagList"):
    data: list[TopicLag]
    """One entry for each group and topic, the largest lag first."""
    total_count: int
    """How many entries there would be without `limit`."""
    is_complete: bool
    """False if groups may be missing, because a coordinator is down or loading."""


class _Found(Struct):
    data: list[TopicLag]
    total_count: int
    unanswered: list[str] = []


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
    data = [lag for listing in found.values() for lag in listing.data]
    data.sort(key=lambda lag: (-(lag.lag or 0), lag.consumer_group_id, lag.topic_name))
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
    is_quick = len({key.topic for key in progress}) <= TOPICS_AT_ONCE
    lags = await read_lags(context, progress) if is_quick else await _sampled_lags(context, history.last_lags)
    largest = await sort(progress, key=lambda key: (-(lags.get(key) or 0), key))
    since_ms = context.node.clock.wall_ms() - 1000 * query.seconds
    data = await collect(
        _topic_lag(context, key, progress[key], lags.get(key), history.samples(key, since_ms=since_ms))
        for key in largest[: query.limit]
    )
    # A group without a commit has no lag either. A queue has no commits, but always has a lag if its leaders respond.
    unanswered = {
        f"topic {key.topic}"
        for key, made in progress.items()
        if lags.get(key) is None and (made.offsets or made.group.type is GroupType.SHARE)
    }
    return _Found(data, len(progress), sorted(unanswered))


async def _sampled_lags(context: Context, lags: Mapping[GroupTopic, int | None]) -> dict[GroupTopic, int | None]:
    """Return the lags of the last sample, without those of topics in which a partition has lost its leader."""
    image = context.node.image

    @cache
    def is_led(name: str) -> bool:
        topic = image.topic(name)
        return topic is not None and all(image.leader_of(topic, index) for index in range(len(topic.partitions)))

    return dict(await collect((key, lag if is_led(key.topic) else None) for key, lag in list(lags.items())))


def _greatest_time_lag(context: Context, key: GroupTopic, progress: GroupProgress) -> TimeLag:
    watch = context.node.coordinators.standstill_watch
    standstills = watch.standstills_of(key.group_id)
    topic = context.node.image.topic(key.topic)
    partitions = (TopicPartition(key.topic, index) for index in range(0 if topic is None else len(topic.partitions)))
    read = (
        partition for partition in partitions if partition in standstills or partition.partition in progress.offsets
    )
    return watch.greatest_lag(map(standstills.get, read))


def _topic_lag(
    context: Context,
    key: GroupTopic,
    progress: GroupProgress,
    lag: int | None,
    samples: list[tuple[int, int | None, JobRates | None]],
) -> TopicLag:
    time_lag = TimeLag() if lag is None else _greatest_time_lag(context, key, progress)
    return TopicLag(
        consumer_group_id=key.group_id,
        topic_name=key.topic,
        state=progress.group.state.name,
        members_count=len(progress.member_ids),
        lag=lag,
        # Both are unknown while the node that asks may be of the previous release, which refuses unknown fields.
        oldest_age_ms=UNSET if time_lag.oldest_age_ms is None else time_lag.oldest_age_ms,
        stalled_ms=UNSET if time_lag.stalled_ms is None else time_lag.stalled_ms,
        samples=[
            LagSample(timestamp=at_ms, lag=then, **(rates._asdict() if rates else {})) for at_ms, then, rates in samples
        ],
    )
