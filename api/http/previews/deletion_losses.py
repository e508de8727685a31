"""Words all that a trim or a deletion would destroy, and serves `POST /trim-preview`.

The command line and the console show these sentences before their questions. The route changes nothing, and names no
topic or queue that the client may not describe.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Annotated, Final, TypeVar

from aiohttp import web
from msgspec import Meta, Struct, structs

from api.http.access.needs import NamedIn, on_group, on_topic
from api.http.access.rights import client_rights
from api.http.previews import job_losses
from api.http.previews.job_losses import JobLosses, NewStart, count_lost_jobs, read_progress
from api.http.protocol.errors import ApiError, bad_request
from api.http.protocol.group_errors import share_errors
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.path_templates import CLUSTER
from api.http.routing.paths import topic_by_name_soon
from api.http.routing.route import SecondCopy
from api.http.schedules.views import client_of
from api.http.topics.partition_states import StateQuery, States, partition_states
from broker.errors import OutcomeUnknownError
from broker.steps import Pace, gather
from metadata.access.acls import Operation, ResourceType
from metadata.image import Topic
from metadata.integers import MAX_INT32, MAX_INT64
from metadata.retention_changes import counted
from wire.errors import RefusedError

NAMED_MAX: Final = 10_000
ASKED_AT_ONCE: Final = 8

T = TypeVar("T")


class PlannedTrim(Struct, forbid_unknown_fields=True):
    topic_name: str
    partition_id: Annotated[int, Meta(ge=0, le=MAX_INT32)]
    before_offset: Annotated[int, Meta(ge=0, le=MAX_INT64)]
    """The first offset to keep."""


class PlannedTrims(Struct, forbid_unknown_fields=True):
    topics: Annotated[list[str], Meta(max_length=NAMED_MAX)] = []
    """The topics that would lose all their records."""
    partitions: Annotated[list[PlannedTrim], Meta(max_length=NAMED_MAX)] = []
    """The partitions that would lose their oldest records."""
    deletes_topics: bool = False
    """Whether the `topics` themselves would be deleted, with their schedules."""
    queues: Annotated[list[str], Meta(max_length=NAMED_MAX)] = []
    """The groups that would be deleted. Those that are no queues are ignored."""


@route(
    "POST",
    CLUSTER + "/trim-preview",
    "previewKraftTrim",
    needs=(on_topic(Operation.DESCRIBE, NamedIn.BODY), on_group(Operation.DESCRIBE, NamedIn.ANSWER)),
    second_copy=SecondCopy.HARMLESS,
    example={"topics": ["orders"]},
)
async def preview_trim(request: web.Request, context: Context, body: PlannedTrims) -> JobLosses:
    """Say what a trim, or the deletion of topics or queues, would destroy."""
    pace = Pace()
    topics: dict[str, Topic] = {}
    for name in dict.fromkeys([*body.topics, *(trim.topic_name for trim in body.partitions)]):
        client_rights().check(ResourceType.TOPIC, [name])
        topics[name] = await topic_by_name_soon(context, name)
        await pace.pause_if_due()
    starts: dict[tuple[str, int], NewStart] = {}
    for trim in body.partitions:
        if trim.partition_id >= len(topics[trim.topic_name].partitions):
            raise bad_request(f"topic {trim.topic_name} has no partition {trim.partition_id}: leave it out")
        starts[trim.topic_name, trim.partition_id] = NewStart(trim.before_offset)
        await pace.pause_if_due()
    emptied = [topics[name] for name in dict.fromkeys(body.topics)]
    for topic in emptied:
        starts.update(await pace.collect(((topic.name, index), NewStart()) for index in range(len(topic.partitions))))
    jobs, of_records, of_schedules, of_queues = await asyncio.gather(
        count_lost_jobs(request, starts),
        _in_time("records", _record_losses(context, emptied)),
        _in_time("scheduled records", _schedule_losses(request, emptied if body.deletes_topics else [])),
        _in_time("queues' jobs", _queue_losses(context, set(body.queues))),
    )
    return structs.replace(jobs, sentences=[*of_records, *of_schedules, *filter(None, [jobs.warning]), *of_queues])


async def _in_time(subject: str, counting: Awaitable[list[str]]) -> list[str]:
    """Return the sentences of `counting`, or else one that says that they are missing."""
    try:
        async with asyncio.timeout(job_losses.COUNTING_S):
            return await counting
    except (ApiError, RefusedError, OutcomeUnknownError, TimeoutError):
        return [f"Could not count the {subject}, because a node did not respond in time."]


async def _for_each(items: Iterable[T], action: Callable[[T], Awaitable[None]]) -> None:
    waiting = iter(items)

    async def take_turns() -> None:
        pace = Pace()
        for item in waiting:
            await action(item)
            await pace.pause_if_due()

    await gather(take_turns() for _ in range(ASKED_AT_ONCE))


async def _read_states(context: Context, topics: Iterable[Topic]) -> States:
    states: States = {}

    async def read(topic: Topic) -> None:
        query = StateQuery(f"/topics/{topic.name}/partitions", topic_id=topic.topic_id)
        partitions = [(topic, index) for index in range(len(topic.partitions))]
        states.update(await partition_states(context, partitions, query, may_forward=True))

    await _for_each(topics, read)
    return states


async def _record_losses(context: Context, topics: Sequence[Topic]) -> list[str]:
    if not topics:
        return []
    states = (await _read_states(context, topics)).values()
    known = [state.high_watermark - state.log_start_offset for state in states if state.high_watermark is not None]
    subject = f"Topic {topics[0].name} has" if len(topics) == 1 else f"These {len(topics)} topics have"
    # The markers of transactions and the holes of compaction take offsets too.
    records = f"up to {counted(sum(known), 'record')}" if any(known) else "no records"
    if silent_count := sum(len(topic.partitions) for topic in topics) - len(known):
        return [f"{subject} {records}, and {counted(silent_count, 'partition')} whose leader does not respond."]
    return [f"{subject} {records}."]


async def _schedule_losses(request: web.Request, topics: Sequence[Topic]) -> list[str]:
    if not topics:
        return []
    ids = {topic.topic_id for topic in topics}
    pending_count = sum(summary.count for summary in await client_of(request).summaries() if summary.topic_id in ids)
    return [f"{counted(pending_count, 'scheduled record')} will never be delivered."] if pending_count else []


async def _queue_losses(context: Context, names: set[str]) -> list[str]:
    """Return sentences about each of these groups that is a queue with jobs or dead letters."""
    if not context.node.groups.has_topic:
        return []
    found: dict[str, list[str]] = {}

    async def describe(name: str) -> None:
        if client_rights().may(Operation.DESCRIBE, ResourceType.GROUP, name):
            try:
                found[name] = await _losses_of_queue(context, name)
            except ApiError as error:
                if error.status != 404:  # a group that is missing, or is no queue, loses no jobs
                    found[name] = [f"Could not count the jobs of queue {name}: {error.message}."]

    await _for_each(names, describe)
    return [sentence for name in sorted(found) for sentence in found[name]]


async def _losses_of_queue(context: Context, name: str) -> list[str]:
    with share_errors(name):
        coordinator = context.node.groups.coordinator_of(name)
    partitions = await read_progress(context, name, coordinator.broker_id, Pace())
    topics = map(context.node.image.topic, {progress.topic_name for progress in partitions})
    states = await _read_states(context, filter(None, topics))
    started = [progress for progress in partitions if progress.start_offset is not None]
    finished_count = sum(
        max(0, (progress.start_offset or 0) - state.log_start_offset)
        for progress in started
        if (state := states.get((progress.topic_name, progress.partition_id))) is not None
    )
    lags = [progress.lag for progress in started]
    sentences = []
    if dead_count := sum(progress.dead_count or 0 for progress in partitions):
        letters = counted(dead_count, "dead letter")
        sentences.append(f"Queue {name} has {letters}, which can't be retried or resent afterwards.")
    if not partitions and not client_rights().may(Operation.DESCRIBE, ResourceType.TOPIC, "*"):
        jobs = "may have jobs in topics that you may not describe"
    elif finished_count or None in lags or any(lags):
        unfinished = counted(sum(filter(None, lags)), "unfinished job")
        unfinished = "an unknown number of unfinished jobs" if None in lags else unfinished
        jobs = f"has {unfinished}, and its topics still hold about {counted(finished_count, 'finished job')}"
    else:
        return sentences
    outlook = "will run the finished jobs again, or skip the unfinished jobs if it starts at the end of a topic"
    return [*sentences, f"Queue {name} {jobs}. Its next worker {outlook}."]
