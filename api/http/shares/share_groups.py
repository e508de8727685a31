"""The routes with which operators list, describe, reset and delete share groups."""

from functools import partial
from typing import Final
from urllib.parse import quote

from aiohttp import web
from msgspec import structs

from api.http.access.needs import READ_IN_GROUP, SEE_GROUPS, SEE_OFFSETS, on_group
from api.http.forwarding.coordinating import GroupRequest, at_coordinator
from api.http.forwarding.unanswered import partition_name
from api.http.groups.consumer_groups import delete_share_group, deletion_consequences
from api.http.groups.group_listing import GroupQuery, list_facts
from api.http.groups.group_resources import GroupFacts, StateName, facts_of
from api.http.groups.offset_resets import GroupOffsetReset, ResetOffsetDataList, reset_consequences, reset_offsets
from api.http.groups.queue_counts import QueueCounts, counts_of, visible_views
from api.http.protocol.answers import Answer, Listing, Relationship, Resource
from api.http.protocol.group_errors import IF_IN_USE, share_errors, share_group_not_found
from api.http.protocol.long_lists import ListReply, list_reply
from api.http.routing.context import context_of
from api.http.routing.declaration import route
from api.http.routing.path_templates import A_SHARE_GROUP, CLUSTER, SHARE_GROUP
from api.http.routing.resources import Links
from api.http.routing.route import SecondCopy
from broker.groups.group import GroupType
from broker.groups.share.settings import values_in_force
from broker.shares.admin.unread_topics import find_unread_topics
from broker.shares.http_workers import WORKERS_MAX
from broker.shares.partition_view import PartitionView
from broker.steps import Pace
from metadata.access.acls import Operation
from metadata.group_configs import is_ordered
from metadata.image import Image

PATH: Final = "/share-groups"


class ShareGroupEntry(Resource, tag="KraftShareGroup"):
    share_group_id: str
    state: StateName
    """The group's state. It is `EMPTY` if the group has no members of Kafka's protocol, even if HTTP workers run."""
    members_count: int
    workers_count: int | None
    """The number of its members and its HTTP workers, as of a few seconds ago."""
    dead_count: int | None
    """How many of its dead letters wait, in the topics that the client may describe."""
    is_paused: bool
    """Whether the group hands out no jobs, because it has `share.paused`."""
    is_ordered: bool
    """Whether the group has `share.order=key`."""
    coordinator_id: int
    consumers: Relationship
    """The link to the group's members."""
    configs: Relationship


class ShareGroupList(Listing, tag="KraftShareGroupList"):
    data: list[ShareGroupEntry]


class SharePartitionData(QueueCounts):
    topic_name: str
    partition_id: int
    start_offset: int | None
    """The first offset that is not finished, or null until the group has started to read this partition."""
    log_end_offset: int | None
    copy_failure: str | None
    """Why failed jobs can't be copied to the dead-letter queue at the moment, or null if there is no failure."""
    is_full: bool | None
    """Whether the partition is at a limit of unfinished jobs, so that it delivers no new job.

    Null if its leader does not respond.
    """
    full_reason: str | None
    """Which limit a full partition has reached, in words."""


class HttpWorkerData(Answer):
    """An HTTP worker of the group. Workers that have the same address and User-Agent count as one worker."""

    user_agent: str
    host: str
    acquired_count: int
    idle_ms: int
    """The time since the worker last asked for records or renewed a lock."""


class ShareGroupData(ShareGroupEntry, tag="KraftShareGroup"):
    """A share group in detail. Each count is the sum over its partitions, and is null if any partition's count is."""

    lag: int | None
    waiting_count: int | None
    blocked_count: int | None
    acquired_count: int | None
    delayed_count: int | None
    dying_count: int | None
    oldest_timestamp: int | None
    oldest_age_ms: int | None
    longest_run_ms: int | None
    finished_per_s: float | None
    failed_per_s: float | None
    dead_count: int
    dropped_count: int
    cancelled_count: int
    expired_count: int
    expired_count_min: int
    presets: dict[str, str]
    """The settings that the group got when its first worker started. The group's own settings override them."""
    settings: dict[str, str]
    """The settings that apply to the group."""
    http_workers: list[HttpWorkerData]
    """Up to 200 HTTP workers that hold locks or have asked for records in the last 30 s. They are not members."""
    unread_topics: list[str]
    """The topics with waiting jobs to which no member is subscribed, and for which no HTTP worker has asked lately."""
    unanswered: list[str]
    """The partitions whose leader has not responded, such as `orders-2`."""
    partitions: list[SharePartitionData]


def _entry(links: Links, image: Image, facts: GroupFacts) -> ShareGroupEntry:
    name = quote(facts.consumer_group_id, safe="")
    return ShareGroupEntry(
        metadata=links.metadata(f"{PATH}/{name}"),
        cluster_id=links.cluster_id,
        share_group_id=facts.consumer_group_id,
        state=facts.state.name,
        members_count=facts.members_count,
        workers_count=facts.workers_count,
        dead_count=facts.dead_count,
        is_paused=facts.is_paused,
        is_ordered=is_ordered(image.group_configs.get(facts.consumer_group_id, {})),
        coordinator_id=facts.coordinator_id,
        consumers=links.relationship(f"/consumer-groups/{name}/consumers"),
        configs=links.relationship(f"/groups/{name}/configs"),
    )


@route(
    "GET",
    CLUSTER + "/share-groups",
    "listKraftShareGroups",
    needs=SEE_GROUPS,
    errors={503: "a coordinator does not respond, and the list would be incomplete: retry"},
)
async def list_share_groups(request: web.Request, query: GroupQuery) -> ListReply[ShareGroupList]:
    """List the share groups, in pages if you give a `limit`."""
    page, following = await list_facts(request, query, PATH, GroupType.SHARE)
    links = Links(request)
    image = context_of(request).node.image
    return await links.reply(ShareGroupList, PATH, (_entry(links, image, group) for group in page), following=following)


@route(
    "GET",
    SHARE_GROUP,
    "getKraftShareGroup",
    needs=SEE_OFFSETS,
    via=partial(at_coordinator, not_found=share_group_not_found),
    path_values=A_SHARE_GROUP,
)
async def get_share_group(received: GroupRequest) -> ListReply[ShareGroupData]:
    """Show a share group's jobs by state, and its settings."""
    node = received.context.node
    group_id = received.group_id
    with share_errors(group_id):
        group = node.shares.coordinator.group(group_id)
    views = await visible_views(received.context, group_id)
    now_ms = node.clock.wall_ms()
    partitions = (_partition_data(view, now_ms) for view in views)
    entry = _entry(Links(received.request), node.image, facts_of(group, node.broker_id))
    described = ShareGroupData(
        **structs.asdict(entry) | structs.asdict(counts_of(views, now_ms)),
        presets=group.presets or {},
        settings=values_in_force(
            node.image.group_configs.get(group_id, {}), group.presets, node.groups.settings, node.image
        ),
        http_workers=_http_workers(views),
        unread_topics=await find_unread_topics(group.members.topics, views, Pace()),
        unanswered=[partition_name(*view.named) for view in views if view.is_started and view.progress is None],
        partitions=[],
    )
    return await list_reply(received.request, described, partitions, field="partitions")


def _partition_data(view: PartitionView, now_ms: int) -> SharePartitionData:
    limit = None if view.progress is None else view.progress.reached_limit
    return SharePartitionData(
        **structs.asdict(counts_of([view], now_ms)),
        topic_name=view.state.topic_name,
        partition_id=view.partition.partition,
        start_offset=view.start_offset if view.is_started else None,
        log_end_offset=view.end_offset,
        copy_failure=None if view.progress is None else view.progress.copy_failure,
        is_full=None if limit is None else bool(limit),
        full_reason=f"{view.state.topic_name}-{view.partition.partition} has {limit}" if limit else None,
    )


def _http_workers(views: list[PartitionView]) -> list[HttpWorkerData]:
    """Merge the HTTP workers that the leaders of all partitions report, into one entry for each worker."""
    totals: dict[tuple[str, str], tuple[int, int]] = {}
    for view in views:
        if view.progress is None:
            continue
        for name, acquired_count, idle_ms in view.progress.http_workers:
            other_count, other_idle_ms = totals.get(name, (0, idle_ms))
            totals[name] = other_count + acquired_count, min(other_idle_ms, idle_ms)
    return [
        HttpWorkerData(user_agent=agent, host=host, acquired_count=acquired_count, idle_ms=idle_ms)
        for (host, agent), (acquired_count, idle_ms) in sorted(totals.items())[:WORKERS_MAX]
    ]


@route(
    "POST",
    SHARE_GROUP + "/offsets:reset",
    "resetKraftShareGroupOffsets",
    needs=READ_IN_GROUP,
    second_copy=SecondCopy.RESOLVES_AGAIN,
    consequences=partial(reset_consequences, is_share=True),
    via=partial(at_coordinator, makes_topic=True),
    example={"topics": ["orders"], "to": "earliest", "dry_run": True},
    path_values=A_SHARE_GROUP,
    errors=IF_IN_USE,
)
async def post_reset(received: GroupRequest, body: GroupOffsetReset) -> ListReply[ResetOffsetDataList]:
    """Reset the offsets of a share group that has no workers.

    The body is the same as for consumer groups. A reset forwards only finishes the jobs that it passes. A reset
    backwards or to `earliest` is a replay: every record from the new offset on becomes a job again. A group that does
    not exist is created.
    """
    return await reset_offsets(received, body, is_share=True)


@route(
    "DELETE",
    SHARE_GROUP,
    "deleteKraftShareGroup",
    needs=(on_group(Operation.DELETE),),
    second_copy=SecondCopy.FINDS_IT_DONE,
    consequences=deletion_consequences,
    via=partial(at_coordinator, not_found=share_group_not_found),
    path_values=A_SHARE_GROUP,
    errors=IF_IN_USE,
)
async def delete(received: GroupRequest) -> None:
    """Delete a share group; its dead-letter queue stays."""
    await delete_share_group(received)
