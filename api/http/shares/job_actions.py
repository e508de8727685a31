"""`POST Q/jobs:run-now`, `POST Q/jobs:cancel` and `POST Q/jobs:cancel-key`: an operator's actions on jobs.

The group's coordinator passes them on to the leaders (`broker/shares/admin/job_actions.py`). A request names each job
with the delivery count that the operator saw, so a second copy of the request changes nothing (P4). A retried dead
letter counts from 0 again, so a copy that arrives even after that retry can act again.
"""

from typing import Annotated, Final

from msgspec import Meta, Struct

from api.http.access.needs import READ_IN_GROUP
from api.http.access.rights import client_rights
from api.http.forwarding.coordinating import GroupRequest
from api.http.protocol.answers import Answer
from api.http.protocol.errors import ApiError, bad_request
from api.http.protocol.fields import OffsetField, PartitionField
from api.http.protocol.group_errors import NO_DEAD_LETTERS, NOT_CANCELLABLE
from api.http.routing.consequences import (
    NO_CONSEQUENCES,
)
from api.http.routing.declaration import route
from api.http.routing.path_templates import A_SHARE_GROUP, SHARE_GROUP
from api.http.routing.route import SecondCopy
from api.http.shares.dead_letters import find_job_and_letter
from api.http.shares.partition_calls import at_queue_coordinator, call_leader, find_partitions
from broker.access.changes import LISTED_MAX, Fields, log_change
from broker.groups.share.state import SharedPartition
from broker.shares.admin import job_actions
from broker.shares.calls import CancelJob, CancelKey, FindJob, RunJobsNow
from broker.shares.dead_letters import CANCELLED_BY
from metadata.group_configs import SHARE_DELIVERIES_MAX

JOBS_MAX: Final = 1_000
KEY_LENGTH_MAX: Final = 10_000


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


class CancelKeyRequest(Struct, forbid_unknown_fields=True):
    topic_name: str
    partition_id: PartitionField
    key: Annotated[str, Meta(min_length=1, max_length=KEY_LENGTH_MAX)]
    end_offset: OffsetField
    """The partition's `log_end_offset`. Later jobs are left alone, so a repeated request cancels no newer job."""


class CancelKeyResponse(Answer):
    cancelled_count: int
    running_count: int
    """How many of the key's jobs were left alone because they are running."""
    unreached_count: int
    """How many offsets below `end_offset` the queue has not reached. More of the key's jobs may be among them."""


@route(
    "POST",
    SHARE_GROUP + "/jobs:run-now",
    "runKraftShareGroupJobsNow",
    needs=READ_IN_GROUP,
    second_copy=SecondCopy.FINDS_IT_DONE,
    consequences=NO_CONSEQUENCES,
    via=at_queue_coordinator,
    example={"jobs": []},
    path_values=A_SHARE_GROUP,
)
async def post_run_now(received: GroupRequest, body: RunNowRequest) -> RunNowResponse:
    """Make delayed jobs available now.

    Their next delivery counts as usual.
    """
    response = RunNowResponse(available_count=0, skipped=[])
    outcome = "unknown"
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
    consequences=NO_CONSEQUENCES,
    via=at_queue_coordinator,
    example={"topic_name": "orders", "partition_id": 0, "offset": 7, "delivery_count": 1},
    path_values=A_SHARE_GROUP,
    errors={409: "the job is running or has ended, a limit is reached, or the group has no dead-letter queue"},
)
async def post_cancel(received: GroupRequest, body: ChosenJob) -> None:
    """Cancel a delayed or waiting job, which becomes a dead letter.

    The dead letter names the client, and can be retried. It is written when the queue has reached the job.
    """
    (partition,) = _by_partition(received, [body])
    call = CancelJob(received.group_id, partition, body.offset, body.delivery_count, _operator())
    outcome = "unknown"
    count = 0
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


@route(
    "POST",
    SHARE_GROUP + "/jobs:cancel-key",
    "cancelKraftShareGroupKey",
    needs=READ_IN_GROUP,
    second_copy=SecondCopy.FINDS_IT_DONE,
    consequences=NO_CONSEQUENCES,
    via=at_queue_coordinator,
    example={"topic_name": "orders", "partition_id": 0, "key": "alice", "end_offset": 7},
    path_values=A_SHARE_GROUP,
    errors={409: "the queue is not ordered, or has no dead-letter queue"},
)
async def post_cancel_key(received: GroupRequest, body: CancelKeyRequest) -> CancelKeyResponse:
    """Cancel the delayed and waiting jobs of one key that an ordered queue has reached.

    They become dead letters that name the client.
    """
    (partition,) = find_partitions(received, [(body.topic_name, body.partition_id)])
    call = CancelKey(received.group_id, partition, body.key.encode(), body.end_offset, _operator())
    outcome = "unknown"
    count = 0
    try:
        result = await call_leader(received.context, partition, call, is_write=True)
        if isinstance(result, str):
            outcome = "refused"
            code = NO_DEAD_LETTERS if result == job_actions.NO_DEAD_LETTERS else NOT_CANCELLABLE
            raise ApiError(409, code, f"the key can't be cancelled: {result}")
        outcome = "done"
        count = result.cancelled_count
    finally:
        where = f"{body.topic_name}-{body.partition_id}"  # a key is the content of a record, which is never logged
        log_change({"change": "cancel key", "name": received.group_id, "jobs": [where], "count": count}, outcome)
    return CancelKeyResponse(**result._asdict())


def _operator() -> str:
    identity = client_rights().identity
    return f"{identity.principal.removeprefix('User:')} from {identity.host}"


async def _is_cancelled(received: GroupRequest, call: CancelJob) -> bool:
    """Return whether an earlier request, such as another copy of this one, has cancelled the job already."""
    job, letter, _ = await find_job_and_letter(received, FindJob(call.group_id, call.partition, call.offset))
    ended = job if job.state == "dying" else letter
    if ended is None or ended.delivery_count != call.delivery_count:
        return False
    # A client that may not read dead letters sees no reason. It gets a success for any dead letter of this delivery.
    return ended.reason.startswith(CANCELLED_BY) if ended.reason is not None else ended is letter


def _by_partition(received: GroupRequest, jobs: list[ChosenJob]) -> dict[SharedPartition, list[ChosenJob]]:
    """Group the jobs by partition. Raises as `find_partitions` does."""
    partitions = find_partitions(received, [(job.topic_name, job.partition_id) for job in jobs])
    if len(set(map(_name, jobs))) < len(jobs):
        raise bad_request("a job is named twice: name each job once")
    by_partition: dict[SharedPartition, list[ChosenJob]] = {}
    for job, partition in zip(jobs, partitions, strict=True):
        by_partition.setdefault(partition, []).append(job)
    return by_partition


def _name(job: ChosenJob) -> str:
    return f"{job.topic_name}-{job.partition_id}@{job.offset}"


def _audit_fields(change: str, received: GroupRequest, jobs: list[ChosenJob], changed_count: int) -> Fields:
    names = [_name(job) for job in jobs[:LISTED_MAX]]
    return {"change": change, "name": received.group_id, "jobs": names, "count": changed_count}
