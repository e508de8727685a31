"""`GET Q/jobs`: lists a queue's running and delayed jobs, or says what state one record has in the group.

The group's coordinator asks the leaders (`broker/shares/admin/job_reports.py`). Nothing is stored for a success, so the
route can't say when a finished job has ended.
"""

import asyncio
from contextlib import suppress
from typing import Annotated, Final, Literal

from msgspec import UNSET, Meta, UnsetType, structs

from api.http.access.needs import SEE_OFFSETS
from api.http.access.rights import client_rights
from api.http.forwarding.coordinating import GroupRequest
from api.http.protocol.answers import Answer
from api.http.protocol.errors import NOT_FOUND, ApiError, bad_request
from api.http.protocol.fields import OffsetField, PartitionField, date_time
from api.http.protocol.group_errors import share_errors
from api.http.protocol.long_lists import ListReply, list_reply
from api.http.protocol.query import SHOWN_MAX, Query
from api.http.routing.declaration import route
from api.http.routing.path_templates import A_SHARE_GROUP, SHARE_GROUP
from api.http.shares.dead_letters import DeadLetter, find_job_and_letter
from api.http.shares.partition_calls import at_queue_coordinator
from api.http.shares.record_refs import ref_at
from broker.errors import OutcomeUnknownError
from broker.groups.share.state import NOT_STARTED, SharedPartition
from broker.shares.admin.job_reports import is_cancelled, position_in_list
from broker.shares.calls import OPEN_WAIT_S, FindJob, JobListing, JobReport, ListJobs
from broker.steps import sort
from metadata.access.acls import Operation, ResourceType
from metadata.group_configs import SHARE_UNFINISHED_MAX
from wire.errors import RefusedError

JOBS_MAX: Final = SHARE_UNFINISHED_MAX
"""The most jobs in a list, which is enough for all running and delayed jobs of one partition."""
LEADER_S: Final = OPEN_WAIT_S + 3.0
UNSEARCHED: Final = "it is finished or dead: some dead letters have left their topic, or there are too many to search"


class JobQuery(Query):
    topic: str | None = None
    """Only the jobs of this topic."""
    partition: PartitionField | None = None
    """Only the jobs of this partition."""
    offset: OffsetField | None = None
    """Only the record at this offset, whatever its state is. `topic` and `partition` must leave one partition."""
    state: Literal["running", "delayed", "waiting", "dying"] | None = None
    """Only the jobs in this state."""
    with_ref: bool = False
    """With `offset`, also return the job's `ref` and `due`."""
    limit: Annotated[int, Meta(ge=1, le=JOBS_MAX)] = 100


class JobData(Answer):
    topic_name: str
    partition_id: int
    offset: int
    state: Literal[
        "running", "delayed", "waiting", "dying", "dead", "finished", "discarded", "ended", "gone", "unwritten"
    ]
    """A `dying` job waits for its dead letter to be written.

    `dead` and the later states occur only for a given `offset`. A `finished` job has succeeded, unless it
    `is_cancelled`. A `discarded` job has ended without success. `ended` means that the queue does not know how the job
    has ended. `gone` means that the log has no job at this offset, and `unwritten` not yet.
    """
    is_cancelled: bool
    """Whether the job was cancelled by its reference."""
    delivery_count: int | None
    """How often the job has been delivered so far, or null if that is no longer known."""
    running_ms: int | None
    """For how long a running job has been with its worker, or with this leader if the leader has changed."""
    next_try_ms: int | None
    """In how many ms a delayed job is available again."""
    worker: str | None
    """The worker that runs the job or has given it up, if that is known."""
    reason: str | None
    """The last reason that a worker gave for a failure. Null if the client may not read the group's dead letters."""
    note: str | None
    """What the job waits for besides a free worker, or what its state means."""
    blocked_by_offset: int | None
    """For a job that waits for its key, the offset of the job with that key that must finish first."""
    dead_letter: DeadLetter | None
    ref: str | UnsetType | None = UNSET
    """With `with_ref`, the job's reference. Null if its record is gone, or if the client may not read its topic."""
    due: str | UnsetType | None = UNSET
    """With `with_ref`, the time for which a schedule has written the job, as RFC 3339 text in UTC, or null."""


class JobList(Answer):
    jobs: list[JobData]
    """The running jobs with the longest first, the dying, the waiting, and the delayed jobs with the earliest first.

    Jobs that wait for their key come last.
    """
    total_count: int
    """How many jobs there would be without `limit`."""
    deliveries_max: int
    """How many deliveries the group allows a job."""
    unanswered: list[str]
    """The partitions whose jobs are missing, because their leaders have not responded."""


@route(
    "GET",
    SHARE_GROUP + "/jobs",
    "listKraftShareGroupJobs",
    needs=SEE_OFFSETS,
    via=at_queue_coordinator,
    path_values=A_SHARE_GROUP,
)
async def get_jobs(received: GroupRequest, query: JobQuery) -> ListReply[JobList]:
    """List the running and delayed jobs, or show the state of one record.

    The list leaves out the jobs that the queue has not reached.
    """
    node = received.context.node
    rights = client_rights()
    with share_errors(received.group_id):
        group = node.shares.coordinator.group(received.group_id)
    settings = node.shares.context.settings_of_group(received.group_id, group.presets)
    topics = {
        partition: state.topic_name
        for partition, state in group.partitions()
        if partition.topic_id in node.image.topics
        and state.next_offset != NOT_STARTED
        and query.topic in (None, state.topic_name)
        and query.partition in (None, partition.partition)
        and rights.may_see(ResourceType.TOPIC, state.topic_name)
    }
    _check_choice(query, len(topics))

    def data_of(job: JobReport) -> JobData:
        topic = topics[job.partition]
        # A reason may quote the record, so it needs the same right as in a dead letter.
        shows_reason = rights.may(Operation.READ, ResourceType.TOPIC, settings.dead_letter_topic or topic)
        return JobData(
            topic_name=topic,
            partition_id=job.partition.partition,
            offset=job.offset,
            state="ended" if job.state == "unknown" else job.state,
            is_cancelled=is_cancelled(job),
            delivery_count=job.delivery_count,
            running_ms=job.running_ms,
            next_try_ms=job.next_try_ms,
            worker=job.worker,
            reason=job.reason if shows_reason else None,
            note=job.note,
            blocked_by_offset=job.blocked_by_offset,
            dead_letter=None,
        )

    answer = JobList(jobs=[], total_count=1, deliveries_max=settings.deliveries_max, unanswered=[])
    if query.offset is not None:
        call = FindJob(received.group_id, next(iter(topics)), query.offset)
        job, letter, is_certain = await find_job_and_letter(received, call)
        found = _with_letter(data_of(job), letter, is_certain=is_certain)
        if query.with_ref:
            found = await _with_ref(received, found, call.partition)
        return await list_reply(received.request, answer, [found], field="jobs")
    listings = await _ask_leaders(received, ListJobs(received.group_id, list(topics), query.state, query.limit))
    jobs = await sort((job for listing in listings for job in listing.jobs), key=position_in_list)
    answer.total_count = sum(listing.total_count for listing in listings)
    answer.unanswered = sorted(
        f"{topics[partition]}-{partition.partition}" for listing in listings for partition in listing.unanswered
    )
    return await list_reply(received.request, answer, map(data_of, jobs[: query.limit]), field="jobs")


def _check_choice(query: JobQuery, partitions_count: int) -> None:
    """Refuse a query that names no partition of the group, or that asks for one offset in several partitions."""
    if not partitions_count and (query.topic, query.partition, query.offset) != (None, None, None):
        partition = "" if query.partition is None else f"partition {query.partition} of "
        topic = "any topic" if query.topic is None else f"topic {query.topic[:SHOWN_MAX]!r}"
        raise ApiError(404, NOT_FOUND, f"no worker of this group has asked for the jobs of {partition}{topic}")
    if query.offset is not None and partitions_count > 1:
        raise bad_request(f"the offset may be in {partitions_count} partitions: name the record's topic and partition")
    if query.offset is not None and query.state is not None:
        raise bad_request("give either an offset or a state")
    if query.offset is None and query.with_ref:
        raise bad_request("with_ref needs an offset")


async def _with_ref(received: GroupRequest, job: JobData, partition: SharedPartition) -> JobData:
    topic = received.context.node.image.topics.get(partition.topic_id)
    if topic is None or job.state in ("gone", "unwritten"):
        return structs.replace(job, ref=None, due=None)
    ref, due_ms = await ref_at(received, topic, job.partition_id, job.offset)
    return structs.replace(job, ref=ref, due=None if due_ms is None else date_time(due_ms))


def _with_letter(job: JobData, letter: DeadLetter | None, *, is_certain: bool) -> JobData:
    if letter is None:
        return job if is_certain or job.state != "finished" else structs.replace(job, state="ended", note=UNSEARCHED)
    return structs.replace(
        job,
        state="dead",
        delivery_count=letter.delivery_count,
        worker=letter.worker,
        reason=letter.reason,
        note=letter.problem,
        dead_letter=letter,
    )


async def _ask_leaders(received: GroupRequest, call: ListJobs) -> list[JobListing]:
    """Send each leader its part of the call once. A list without one leader's jobs helps more than none."""
    node = received.context.node
    by_leader = dict[int | None, list[SharedPartition]]()
    for partition in call.partitions:
        leader = node.presumed_leader(node.image, node.image.topics[partition.topic_id], partition.partition)
        by_leader.setdefault(None if leader is None else leader.broker_id, []).append(partition)

    async def ask(broker_id: int | None, partitions: list[SharedPartition]) -> JobListing:
        if broker_id is not None:
            with suppress(RefusedError, OutcomeUnknownError):
                own = structs.replace(call, partitions=partitions)
                return await node.shares.context.ask_leader(broker_id, own, LEADER_S)
        return JobListing([], 0, partitions)

    return await asyncio.gather(*map(ask, by_leader, by_leader.values()))
