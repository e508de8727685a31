"""`POST Q/jobs:run-now` and `POST Q/jobs:cancel`: an operator's actions on single jobs.

The group's coordinator passes them on to the leaders (`broker/shares/admin/job_actions.py`). A request names each job
with the delivery count that the operator saw, so a second copy of the request changes nothing (P4). A retried dead
letter counts from 0 again, so a copy that arrives even after that retry can act again.
"""

from typing import Annotated, Final

from aiohttp import web
from msgspec import Meta, Struct

from api.http.access.needs import READ_IN_GROUP
from api.http.access.rights import client_rights
from api.http.forwarding.coordinating import GroupRequest, at_coordinator
from api.http.protocol.answers import Answer
from api.http.protocol.errors import NOT_FOUND, ApiError, bad_request
from api.http.protocol.fields import OffsetField, PartitionField
from api.http.protocol.group_errors import (
    NO_DEAD_LETTERS,
    NOT_CANCELLABLE,
    SHOWN_MAX,
    share_errors,
    share_group_not_found,
)
from api.http.routing.context import context_of
from api.http.routing.declaration import Responder, route
from api.http.routing.path_templates import A_SHARE_GROUP, SHARE_GROUP
from api.http.routing.route import SecondCopy
from api.http.shares.dead_letters import find_job_and_letter
from api.http.shares.partition_calls import CALL_S, call_leader, started_partitions
from broker.access.changes import LISTED_MAX, Fields, log_change
from broker.groups.share.state import SharedPartition
from broker.shares.admin import job_actions
from broker.shares.calls import CancelJob, FindJob, RunJobsNow
from broker.shares.dead_letters import CANCELLED_BY
from metadata.access.acls import ResourceType
from metadata.group_configs import SHARE_DELIVERIES_MAX
from metadata.image import METADATA_V9
from metadata.versions import check_version

JOBS_MAX: Final = 1_000


class ChosenJob(Struct, forbid_unknown_fields=True):
    topic_name: str
    partition_id: PartitionField
    offset: OffsetField
    delivery_count: Annotated[int, Meta(ge=0, le=SHARE_DELIVERIES_MAX)]
    """The job's `delivery_count` in the list of jobs. A job that has another count by now is left alone."""


class RunNowRequest(Struct, forbid_unknown_fields=True):
    jobs: Annotated[list[ChosenJob], Meta(max_length=JOBS_MAX)]


class SkippedJob(Answer):
    topic_name: str
    partition_id: int
    offset: int
    problem: str
    """Why the job was left alone."""


class RunNowResponse(Answer):
    available_count: int
    """How many delayed jobs this request has made available."""
    skipped: list[SkippedJob]


async def _at_coordinator(request: web.Request, respond: Responder) -> web.StreamResponse:
    """Check the metadata version before the request is forwarded, because an older coordinator lacks the routes."""
    check_version(context_of(request).node.image, METADATA_V9, "an action on a job")
    return await at_coordinator(request, respond, wait_s=CALL_S, not_found=share_group_not_found)


@route(
    "POST",
    SHARE_GROUP + "/jobs:run-now",
    "runKraftShareGroupJobsNow",
    needs=READ_IN_GROUP,
    second_copy=SecondCopy.FINDS_IT_DONE,
    via=_at_coordinator,
    example={"jobs": []},
    path_values=A_SHARE_GROUP,
)
async def post_run_now(received: GroupRequest, body: RunNowRequest) -> RunNowResponse:
    """Make delayed jobs available now.

    Their next delivery counts as usual. The route needs metadata version 9.
    """
    response, outcome = RunNowResponse(available_count=0, skipped=[]), "unknown"
    by_partition = _by_partition(received, body.jobs)
    try:
        for partition, jobs in by_partition.items():
            call = RunJobsNow(received.group_id, partition, [(job.offset, job.delivery_count) for job in jobs])
            problems = await call_leader(received.context, partition, call, is_write=True)
            response.available_count += len(jobs) - len(problems)
            response.skipped += [
                SkippedJob(topic_name=jobs[0].topic_name, partition_id=partition.partition, offset=offset, problem=text)
                for offset, text in problems.items()
            ]
        outcome = "done"
    finally:
        log_change(_audit_fields("run jobs now", received, body.jobs, response.available_count), outcome)
    return response


@route(
    "POST",
    SHARE_GROUP + "/jobs:cancel",
    "cancelKraftShareGroupJob",
    needs=READ_IN_GROUP,
    second_copy=SecondCopy.HARMLESS,
    via=_at_coordinator,
    example={"topic_name": "orders", "partition_id": 0, "offset": 7, "delivery_count": 1},
    path_values=A_SHARE_GROUP,
    errors={409: "the job is running, has ended or has not been reached, or the group has no dead-letter queue"},
)
async def post_cancel(received: GroupRequest, body: ChosenJob) -> None:
    """Cancel a delayed or waiting job, which becomes a dead letter.

    The dead letter names the client, and can be retried. The route needs metadata version 9.
    """
    (partition,), identity = _by_partition(received, [body]), client_rights().identity
    operator = f"{identity.principal.removeprefix('User:')} from {identity.host}"
    call = CancelJob(received.group_id, partition, body.offset, body.delivery_count, operator)
    outcome, count = "unknown", 0
    try:
        problem = await call_leader(received.context, partition, call, is_write=True)
        count = int(problem is None)
        if problem is not None and not await _is_cancelled(received, call):
            outcome = "refused"
            code = NO_DEAD_LETTERS if problem == job_actions.NO_DEAD_LETTERS else NOT_CANCELLABLE
            raise ApiError(409, code, f"the job {_name(body)} can't be cancelled: {problem}")
        outcome = "done"
    finally:
        log_change(_audit_fields("cancel job", received, [body], count), outcome)


async def _is_cancelled(received: GroupRequest, call: CancelJob) -> bool:
    """Return whether an earlier request, such as another copy of this one, has cancelled the job already."""
    job, letter, _ = await find_job_and_letter(received, FindJob(call.group_id, call.partition, call.offset))
    ended = job if job.state == "dying" else letter
    if ended is None or ended.delivery_count != call.delivery_count:
        return False
    # A client that may not read dead letters sees no reason. It gets a success for any dead letter of this delivery.
    return ended.reason.startswith(CANCELLED_BY) if ended.reason is not None else ended is letter


def _by_partition(received: GroupRequest, jobs: list[ChosenJob]) -> dict[SharedPartition, list[ChosenJob]]:
    """Group the jobs by partition. Raise ApiError unless the client may read them all, and the queue reads them all."""
    node = received.context.node
    client_rights().check(ResourceType.TOPIC, list(dict.fromkeys(job.topic_name for job in jobs)))
    with share_errors(received.group_id):
        partitions = started_partitions(node.shares.coordinator.group(received.group_id), node.image)
    if len(set(map(_name, jobs))) < len(jobs):
        raise bad_request("a job is named twice: name each job once")
    by_partition: dict[SharedPartition, list[ChosenJob]] = {}
    for job in jobs:
        if (partition := partitions.get((job.topic_name, job.partition_id))) is None:
            name = f"partition {job.partition_id} of topic {job.topic_name[:SHOWN_MAX]!r}"
            raise ApiError(404, NOT_FOUND, f"no worker of this group has asked for the jobs of {name}")
        by_partition.setdefault(partition, []).append(job)
    return by_partition


def _name(job: ChosenJob) -> str:
    return f"{job.topic_name}-{job.partition_id}@{job.offset}"


def _audit_fields(change: str, received: GroupRequest, jobs: list[ChosenJob], changed_count: int) -> Fields:
    names = [_name(job) for job in jobs[:LISTED_MAX]]
    return {"change": change, "name": received.group_id, "jobs": names, "count": changed_count}
