"""The routes that show, list, count and preview schedules, and those by which a backup carries them."""

from typing import Annotated, Any, Final
from urllib.parse import quote

import msgspec
from aiohttp import web
from msgspec import Meta
from msgspec.structs import replace

from api.http.access.needs import ALTER_TOPIC, DESCRIBE_TOPIC, READ_TOPIC, SEE_TOPICS, WRITE_TOPIC, NamedIn, on_topic
from api.http.access.quotas import READS, WRITES
from api.http.access.rights import client_rights
from api.http.protocol.answers import Answer, Listing, Resource
from api.http.protocol.bodies import read_body
from api.http.protocol.errors import NOT_FOUND, ApiError, bad_request
from api.http.protocol.fields import OffsetField, date_time
from api.http.protocol.in_flight import request_bytes
from api.http.protocol.long_lists import ListReply
from api.http.protocol.media import OCTET_STREAM, STORE_FILE
from api.http.protocol.query import AnyText, Query
from api.http.protocol.replies import body_reply
from api.http.reads.record_rendering import FetchedData, FetchedHeader, as_auto
from api.http.routing.consequences import (
    NO_CONSEQUENCES,
)
from api.http.routing.context import Context, context_of
from api.http.routing.declaration import route
from api.http.routing.overload import limit_fan_out
from api.http.routing.path_templates import CLUSTER, SCHEDULES, TOPIC
from api.http.routing.paths import check_partition, path_text
from api.http.routing.resources import Links, next_path
from api.http.routing.route import SecondCopy
from api.http.shares.record_refs import ref_of_schedule
from archive.schedule_pages import encode_export, unpack_schedules
from archive.schedules import Timing
from broker.schedules.calls import Pending
from broker.schedules.client import ScheduleClient
from broker.schedules.cron_lines import standard_line, warnings_for
from broker.schedules.records import deduplicated_id, revision_of
from broker.schedules.timing import check_timing, first_time, next_times
from broker.steps import collect, in_thread_if
from metadata.access.acls import CLUSTER_NAME, Operation, ResourceType
from metadata.image import Topic
from metadata.topic_names import SCHEDULE_SHARDS, check_not_internal
from wire.errors import RefusedError

LONG_PAGE_BYTES: Final = 16 * 1024
MATCH_LENGTH_MAX: Final = 1024


class ScheduleData(Resource, tag="KraftSchedule"):
    """A pending schedule."""

    topic_name: str
    id: str
    due: str
    """The schedule's next time, as RFC 3339 text in UTC."""
    last_run: str | None
    """When a repeating schedule last wrote its record, as RFC 3339 text in UTC, or null if no run is known."""
    every_s: float | None
    cron: str | None
    timezone: str | None
    partition_id: int | None
    """The partition that the client has named, or null if the partition is chosen when the record is due."""
    owner: str
    """The principal that owns the schedule. Each delivery needs its permission to write."""
    size_bytes: int
    """The size of the record's key, value and headers."""
    missed_count: int
    """How many records a repeating schedule has skipped, because a later time was already due."""
    obstacle: str | None
    """Why the record is not written although it is due, or null. The coordinator keeps trying."""


class ScheduleWithRecord(ScheduleData, tag="KraftScheduleWithRecord"):
    """A pending schedule with its record."""

    next_times: list[str]
    """The next times, beginning with `due`. A repeating schedule has three."""
    revision: str
    """A text that changes when the schedule is replaced with another record or other times. `if_revision` takes it."""
    ref: str | None
    """The reference of its job. Null if the schedule repeats, or has an `id` that a reference can't have."""
    key: FetchedData | None
    value: FetchedData | None
    headers: list[FetchedHeader]


class ScheduleList(Listing, tag="KraftScheduleList"):
    data: list[ScheduleData]


class ScheduleQuery(Query):
    limit: Annotated[int, Meta(ge=1, le=1_000)] = 100
    """The most schedules on a page."""
    after: AnyText = ""
    """Where the page begins, from the link `metadata.next` of the previous page."""
    only_tasks: bool = False
    """Only the periodic tasks, whose ids begin with `task:`."""
    match: Annotated[str, Meta(max_length=MATCH_LENGTH_MAX)] | None = None
    """Only the schedules with this id, deduplication id, key, or id of a Celery task. It needs `READ` on the topic.

    `limit` then counts the schedules that are searched, so a page may be empty although more follow.
    """


class TopicScheduleCounts(Answer):
    topic_name: str
    pending_count: int
    next_due: str
    """The time of the topic's next schedule, or of its oldest overdue schedule, as RFC 3339 text in UTC."""
    overdue_count: int
    """How many schedules were due more than ten seconds ago."""
    obstacle: str | None
    """Why the oldest overdue schedule is not delivered, or null if none is overdue or the cluster is catching up."""


class ScheduleCountList(Listing, tag="KraftScheduleCountList"):
    data: list[TopicScheduleCounts]


class CronQuery(Query):
    cron: str
    """The cron line, as a new schedule takes it."""
    timezone: str | None = None
    """The time zone of `cron`, such as `Europe/Berlin`. It may be left out if the line names only minutes."""


class SchedulePreview(Answer):
    next_times: list[str]
    """The next three times, as RFC 3339 text in UTC."""
    warnings: list[str]
    """Says where the cron line probably does not mean what you want, and what to write instead."""


class ExportQuery(Query):
    shard: Annotated[int, Meta(ge=0, le=SCHEDULE_SHARDS - 1)] = 0
    """With `offset`, where the part begins. Each part names the values for the next part."""
    offset: OffsetField = 0
    """See `shard`."""


class RestoredSchedules(Answer):
    restored_count: int
    """How many schedules were added. The others have ids that the topic already uses."""


def client_of(request: web.Request) -> ScheduleClient:
    return context_of(request).node.coordinators.schedules.client


@route("GET", SCHEDULES + "/{schedule_id}", "getKraftSchedule", needs=READ_TOPIC, quota=READS)
async def get_schedule(request: web.Request, topic: Topic) -> ScheduleWithRecord:
    """Show a pending schedule with its record."""
    schedule_id = path_text(request, "schedule_id")
    if (pending := await client_of(request).get(topic, schedule_id)) is None:
        message = f"topic {topic.name!r} has no pending schedule {schedule_id!r}: it may be delivered or cancelled"
        raise ApiError(404, NOT_FOUND, message)
    schedule = pending.schedule
    request_bytes().reserve_answer(2 * pending.size_bytes)
    ref = ref_of_schedule(topic.name, schedule_id, schedule.due_ms, schedule.value)
    return ScheduleWithRecord(
        **_fields_of(Links(request), topic, pending),
        next_times=[date_time(time_ms) or "" for time_ms in next_times(schedule.timing, schedule.due_ms)],
        revision=revision_of(schedule),
        ref=None if schedule.timing.repeats else ref,
        key=None if schedule.key is None else as_auto(schedule.key, 0),
        value=None if schedule.value is None else as_auto(schedule.value, 0),
        headers=[FetchedHeader(*header) for header in schedule.headers],
    )


@route("GET", SCHEDULES, "listKraftSchedules", wrapper=limit_fan_out, needs=DESCRIBE_TOPIC)
async def list_schedules(request: web.Request, topic: Topic, query: ScheduleQuery) -> ListReply[ScheduleList]:
    """List a topic's pending schedules in pages, the next one first, without their records.

    A schedule whose time changes between two pages may be listed twice, or not at all.
    """
    try:
        after = bytes.fromhex(query.after)
    except ValueError:
        raise bad_request("after is not a position in a list of schedules: follow the link `metadata.next`") from None
    key = None
    if query.match is not None:
        if query.only_tasks:
            raise bad_request("match and only_tasks are both given: leave one out")
        client_rights().require(on_topic(Operation.READ), topic.name)
        key = query.match.encode()
    found = await client_of(request).list_page(topic, after, query.limit + 1, only_tasks=query.only_tasks, key=key)
    links = Links(request)
    path = f"/topics/{topic.name}/schedules"
    page = found[: query.limit]
    following = next_path(path, request, page[-1].position.hex()) if len(found) > query.limit else None
    if query.match is not None:
        page = _matching(page, query.match)
    data = (ScheduleData(**_fields_of(links, topic, pending)) for pending in page)
    return await links.reply(ScheduleList, path, data, following=following)


def _matching(page: list[Pending], text: str) -> list[Pending]:
    """Return the schedules that have this id or key. Their coordinators have removed all other keys."""
    ids = {text, deduplicated_id(text)}
    return [
        pending
        for pending in page
        if pending.schedule.key is not None
        or pending.schedule.schedule_id in ids
        or pending.schedule.schedule_id.startswith(f"{text}.eta-")
    ]


def _fields_of(links: Links, topic: Topic, pending: Pending) -> dict[str, Any]:
    schedule = pending.schedule
    timing = pending.schedule.timing
    return {
        "metadata": links.metadata(f"/topics/{topic.name}/schedules/{quote(schedule.schedule_id, safe='')}"),
        "cluster_id": links.cluster_id,
        "topic_name": topic.name,
        "id": schedule.schedule_id,
        "due": date_time(schedule.due_ms),
        "last_run": None if schedule.last_run_ms is None else date_time(schedule.last_run_ms),
        "every_s": None if timing.every_ms is None else timing.every_ms / 1000,
        "cron": timing.cron,
        "timezone": timing.timezone,
        "partition_id": schedule.partition,
        "owner": schedule.owner[0],
        "size_bytes": pending.size_bytes,
        "missed_count": schedule.missed_count,
        "obstacle": pending.obstacle,
    }


@route(
    "GET",
    TOPIC + "/schedule-preview",
    "previewKraftSchedule",
    needs=DESCRIBE_TOPIC,
    example={"cron": "0 3 * * *", "timezone": "Europe/Berlin"},
)
async def preview_schedule(context: Context, topic: Topic, query: CronQuery) -> SchedulePreview:
    """Show the next times of a cron line, without storing a schedule."""
    check_not_internal(topic.name, "write to", topic.topic_id)
    line = standard_line(query.cron)
    timing = Timing(cron=line, timezone=query.timezone)
    now_ms = context.node.clock.wall_ms()
    check_timing(timing, now_ms)
    times = [date_time(time_ms) or "" for time_ms in next_times(timing, first_time(timing, now_ms))]
    return SchedulePreview(next_times=times, warnings=warnings_for(line, names_options=False))


@route("GET", CLUSTER + "/schedules", "countKraftSchedules", wrapper=limit_fan_out, needs=SEE_TOPICS)
async def count_schedules(request: web.Request, context: Context) -> ListReply[ScheduleCountList]:
    """Count the pending and the overdue schedules of each topic that has any."""
    summaries = await client_of(request).summaries()
    topics = context.node.image.topics
    rights = client_rights()
    rows = await collect(
        TopicScheduleCounts(
            topic_name=topic.name,
            pending_count=summary.count,
            next_due=date_time(summary.next_ms) or "",
            overdue_count=summary.overdue_count,
            obstacle=summary.obstacle,
        )
        for summary in summaries
        if (topic := topics.get(summary.topic_id)) is not None and rights.may_see(ResourceType.TOPIC, topic.name)
    )
    return await Links(request).reply(ScheduleCountList, "/schedules", sorted(rows, key=lambda row: row.topic_name))


@route(
    "GET",
    CLUSTER + "/schedules:export",
    "exportKraftSchedules",
    needs=(on_topic(Operation.READ, NamedIn.ANSWER),),
    answers={200: {STORE_FILE: bytes}},
    quota=READS,
)
async def export_schedules(request: web.Request, context: Context, query: ExportQuery) -> web.Response:
    """Read the next part of all pending schedules, for a backup."""
    part = await client_of(request).export(query.shard, query.offset)
    topics = context.node.image.topics
    rights = client_rights()
    pages = [
        page
        for page in part.pages
        if page.topic_id in topics and rights.may_see(ResourceType.TOPIC, topics[page.topic_id].name)
    ]
    data = encode_export(replace(part, pages=pages))
    request_bytes().reserve_answer(len(data))
    return body_reply(data, content_type=STORE_FILE)


@route(
    "POST",
    SCHEDULES + ":restore",
    "restoreKraftSchedules",
    needs=(*WRITE_TOPIC, *ALTER_TOPIC),
    second_copy=SecondCopy.HARMLESS,
    consequences=NO_CONSEQUENCES,
    body={OCTET_STREAM: bytes},
    example={},
    quota=WRITES,
)
async def restore_schedules(request: web.Request, context: Context, topic: Topic) -> RestoredSchedules:
    """Add a page of schedules from a backup, except those whose ids are in use.

    The client becomes the owner of the schedules, unless it has Alter on the cluster.
    """
    rights = client_rights()
    body = await read_body(request, context.settings)
    try:
        schedules = await in_thread_if(len(body) > LONG_PAGE_BYTES, lambda: unpack_schedules(body))
    except (msgspec.DecodeError, UnicodeError, RefusedError) as error:
        raise bad_request(f"the body is not a page of schedules from a checkpoint: {error}") from None
    for schedule in schedules:
        check_partition(topic, schedule.partition or 0)
    # A schedule writes with its owner's rights, so only an administrator may name another owner.
    if not rights.may(Operation.ALTER, ResourceType.CLUSTER, CLUSTER_NAME):
        schedules = [
            replace(schedule, owner=(rights.identity.principal, rights.identity.host)) for schedule in schedules
        ]
    return RestoredSchedules(restored_count=await client_of(request).restore(topic, schedules))
