"""`GET Q/jobs:state` and `POST Q/jobs:cancel-ref`: follow and cancel the job that a reference names.

The group's coordinator follows the job's way: from its schedule, to its record at the leader of its partition
(`broker/shares/admin/job_refs.py`), to its dead letter. Each place is asked after the earlier one, so a job that moves
on meanwhile is not missed. Nothing is stored for a job that is not cancelled.
"""

import asyncio
from collections.abc import AsyncIterator
from typing import Final, Literal, NamedTuple

from msgspec import Struct, structs

from api.http.access.needs import READ_IN_GROUP, WRITE_TOPIC
from api.http.access.rights import client_rights
from api.http.forwarding.coordinating import GroupRequest
from api.http.protocol.answers import Answer
from api.http.protocol.errors import NOT_FOUND, TOPIC_NOT_FOUND, ApiError, bad_request
from api.http.protocol.group_errors import NOT_CANCELLABLE, share_errors
from api.http.protocol.query import Query
from api.http.routing.consequences import always, loss_now
from api.http.routing.declaration import route
from api.http.routing.path_templates import A_SHARE_GROUP, SHARE_GROUP
from api.http.routing.paths import topic_by_name_soon
from api.http.routing.route import SecondCopy
from api.http.shares.dead_letters import WORK_S, DeadLetter, find_job_and_letter, waiting_letter
from api.http.shares.partition_calls import at_queue_coordinator, call_leader
from broker.access.changes import log_change
from broker.groups.share.state import SharedPartition
from broker.schedules.records import DUE_HEADER, ID_HEADER
from broker.shares.calls import CancelRef, FindJob, FindRef, RefReport, SearchRecords
from broker.shares.dead_letters import HEADER_PREFIX, earliest_letter_ms
from kraft_log.core.queues.ref_texts import ScheduledJob, UnplacedJob, WrittenJob, parse_ref
from metadata.access.acls import Operation, ResourceType
from metadata.image import Topic

USUAL_DELAY_MS: Final = 5_000
"""How long after its time a schedule's record is looked for first, in all partitions, before the rest of their logs."""
SEARCHED_AT_ONCE: Final = 8
EXAMPLE_REF: Final = "orders:0:7:5f1c09a2be37d846"
_NO_RECORD: Final = "its schedule was cancelled or replaced, or its record has been deleted"
_TOO_LONG: Final = "too many records would have to be searched for it"
_LOST_LETTERS: Final = (
    "it is finished or dead: some dead letters have left their topic, or there are too many to search"
)
_MAY_BE_RESENT: Final = "its resent copy is cancelled, but its dead letter still waits: discard that, and cancel again"
_TELLING_STATES: Final = ("running", "waiting", "delayed", "unknown", "dead", "finished", "discarded", "gone")
"""Of several copies of a job, the one whose state comes first here stands for the job."""
_ERRORS: Final = {404: "the queue does not exist, or does not read the job's topic"}

Headers = list[tuple[str, bytes]]


class RefQuery(Query):
    ref: str
    """The job's reference, which `enqueue` has returned."""


class CancelRefRequest(Struct, forbid_unknown_fields=True):
    ref: str
    """The job's reference, which `enqueue` has returned."""


class JobStateData(Answer):
    state: Literal["scheduled", "waiting", "running", "delayed", "dead", "finished", "discarded", "gone", "unknown"]
    """A `scheduled` job is not due yet, and a `delayed` job waits for its retry. A `gone` job has left no record.

    A `finished` job has succeeded, unless it `is_cancelled`. A `discarded` job has ended without success, and has no
    dead letter that waits. A job is `unknown` if it is older than the failures and cancels that its partition
    remembers, or if its dead letter may have been resent.
    """
    topic_name: str
    partition_id: int | None
    """The job's partition. This and `offset` are null unless its record or its dead letter was found."""
    offset: int | None
    delivery_count: int | None
    """How often an unfinished or dead job has been delivered."""
    reason: str | None
    """The last error of an unfinished or dead job. Null if the client may not read the group's dead letters."""
    is_cancelled: bool
    """Whether the job was cancelled by its reference.

    A partition remembers that for its last 200 such jobs that the queue has passed. The cancel of a schedule is
    remembered for ten minutes, and that of a unique job usually until ten minutes after its time.
    """
    note: str | None
    """What the job waits for besides a free worker, or what its state means."""


class CancelRefResponse(Answer):
    result: Literal["cancelled", "requested", "finished", "dead", "discarded", "gone", "unknown"]
    """After `cancelled` the job never begins. After `requested` it is running, and gets no further delivery.

    Any other value is the state of a job that was left alone, or of which a resent copy may still run or has run.
    """
    job: JobStateData


@route(
    "GET",
    SHARE_GROUP + "/jobs:state",
    "getKraftShareGroupJobState",
    needs=READ_IN_GROUP,
    via=at_queue_coordinator,
    path_values=A_SHARE_GROUP,
    errors=_ERRORS,
)
async def get_state(received: GroupRequest, query: RefQuery) -> JobStateData:
    """Show the state of the job that a reference names."""
    return await state_of(received, query.ref)


async def state_of(received: GroupRequest, ref: str) -> JobStateData:
    return await _Trail(received, ref, cancels=False).follow()


@route(
    "POST",
    SHARE_GROUP + "/jobs:cancel-ref",
    "cancelKraftShareGroupRef",
    needs=READ_IN_GROUP,
    second_copy=SecondCopy.HARMLESS,
    consequences=always(loss_now("The job will not run again, and leaves no dead letter that you could retry.")),
    via=at_queue_coordinator,
    example={"ref": EXAMPLE_REF},
    path_values=A_SHARE_GROUP,
    errors={**_ERRORS, 409: "the job's partition has too many cancelled jobs that the queue has not reached"},
)
async def post_cancel_ref(received: GroupRequest, body: CancelRefRequest) -> CancelRefResponse:
    """Cancel the job that a reference names, without a dead letter.

    A scheduled job also needs the permission to write to its topic.
    """
    job = await _Trail(received, body.ref, cancels=True).follow()
    if not job.is_cancelled:
        assert job.state in ("finished", "dead", "discarded", "gone", "unknown"), job.state
        return CancelRefResponse(result=job.state, job=job)
    log_change({"change": "cancel job", "name": received.group_id, "jobs": [body.ref], "count": 1}, "done")
    return CancelRefResponse(result="requested" if job.state == "running" else "cancelled", job=job)


class _OutOfTimeError(Exception):
    """A search has lasted for `WORK_S`."""


class _Match(NamedTuple):
    """A record that a search has found."""

    partition: int
    offset: int
    digest: str
    """The digest of the record's value."""
    may_be_copy: bool
    """Whether the record came later than is usual, or an earlier match in its partition may have been deleted."""


def _rank_among_copies(job: JobStateData) -> tuple[int, bool]:
    return _TELLING_STATES.index(job.state), job.is_cancelled


class _Trail:
    """The work of one request that finds a job, and cancels it if it `cancels`."""

    def __init__(self, received: GroupRequest, ref: str, *, cancels: bool) -> None:
        node = received.context.node
        try:
            self._job = parse_ref(ref)
        except ValueError as error:
            raise bad_request(str(error)) from None
        client_rights().check(ResourceType.TOPIC, [self._job.topic])
        with share_errors(received.group_id):
            self._group = node.shares.coordinator.group(received.group_id)
        self._received = received
        self._cancels = cancels
        self._letters_name = node.shares.context.settings_of_group(
            received.group_id, self._group.presets
        ).dead_letter_topic
        self._may_have_lost = False
        """Whether the last search may have missed a record because it was deleted."""
        self._unplaced = JobStateData(
            state="unknown",
            topic_name=self._job.topic,
            partition_id=None,
            offset=None,
            delivery_count=None,
            reason=None,
            is_cancelled=False,
            note=None,
        )

    async def follow(self) -> JobStateData:
        job = self._job
        if isinstance(job, UnplacedJob):
            return self._without_place("unknown", "its producer has not learned its offset")
        try:
            topic = await topic_by_name_soon(self._received.context, job.topic)
        except ApiError as error:
            if error.error_code != TOPIC_NOT_FOUND:
                raise
            return self._without_place("gone", "its topic has been deleted")
        if topic.topic_id not in self._group.states:
            # Another queue may run the job, so a cancel in this one must not look like a success.
            if self._cancels:
                raise ApiError(404, NOT_FOUND, f"this queue does not read topic {topic.name!r}: name the job's queue")
            return self._without_place("unknown", "this queue does not read its topic")
        try:
            return await (self._written(topic, job) if isinstance(job, WrittenJob) else self._scheduled(topic, job))
        except _OutOfTimeError:
            return self._without_place("unknown", _TOO_LONG)

    def _without_place(self, state: str, note: str | None) -> JobStateData:
        return structs.replace(self._unplaced, state=state, note=note)

    async def _scheduled(self, topic: Topic, job: ScheduledJob) -> JobStateData:
        if self._cancels:  # all readers of the topic lose the record
            client_rights().require(WRITE_TOPIC[0], topic.name)
        schedules = self._received.context.node.coordinators.schedules.client
        fate, due_ms = await schedules.follow_job(topic, job, cancels=self._cancels)
        cancelled = structs.replace(self._without_place("finished", "it was cancelled"), is_cancelled=True)
        if fate == "pending":
            return cancelled if self._cancels else structs.replace(self._unplaced, state="scheduled", delivery_count=0)
        # A cancel frees a deduplication id, so even a cancelled job may have been enqueued again, and written.
        headers = [(ID_HEADER, job.schedule_id.encode()), (DUE_HEADER, b"%d" % due_ms)]
        async for match in self._search(topic, headers, due_ms, due_ms + USUAL_DELAY_MS):
            if job.digest not in (None, match.digest):
                continue
            found = await self._matched(topic, match)
            is_settled = found.state in ("running", "waiting", "delayed", "finished") and not found.is_cancelled
            if match.may_be_copy and (self._cancels or not is_settled):
                found = await self._with_other_copies(topic, headers, due_ms, match, found)
            # A repeated cancel does this too, because the first one may have failed between its two steps.
            if self._cancels and found.is_cancelled and found.state != "running":
                await schedules.free_deduplication_id(topic, job.schedule_id, due_ms, match.digest)
            return found
        if fate == "cancelled":
            return cancelled
        if (letter := await self._find_letter(topic, headers, due_ms, job.digest)) is not None:
            return self._dead(letter)
        return self._without_place("gone", _NO_RECORD)

    async def _with_other_copies(
        self, topic: Topic, headers: Headers, due_ms: int, first: _Match, found: JobStateData
    ) -> JobStateData:
        """Follow the copies behind `first`, whose state is `found`. A resend writes to the job's own partition (Q2)."""
        # The letter is looked for first, because a resend discards it only after it has written the copy.
        letter = await self._find_letter(topic, headers, due_ms, first.digest)
        async for match in self._search(topic, headers, due_ms, behind=first):
            if match.digest == first.digest and match.offset > first.offset:
                found = min(found, await self._matched(topic, match), key=_rank_among_copies)
        if found.is_cancelled and letter is not None:
            return self._without_place("unknown", _MAY_BE_RESENT)
        return found

    async def _matched(self, topic: Topic, match: _Match) -> JobStateData:
        return await self._written(topic, WrittenJob(topic.name, match.partition, match.offset, match.digest))

    async def _written(self, topic: Topic, job: WrittenJob) -> JobStateData:
        if job.partition >= len(topic.partitions):
            return self._without_place("gone", "its topic was recreated with fewer partitions")
        partition = SharedPartition(topic.topic_id, job.partition)
        call = (CancelRef if self._cancels else FindRef)(self._received.group_id, partition, job.offset, job.digest)
        report = await self._ask_leader(call)
        if not report.may_be_dead:
            return self._reported(job, report)
        position = {"partition": job.partition, "offset": job.offset}
        headers = [(HEADER_PREFIX + name, b"%d" % number) for name, number in position.items()]
        # Without the record, only the copy in a dead letter shows that it is this job's.
        digest = job.digest if report.timestamp_ms is None else None
        letter = await self._find_letter(topic, headers, report.timestamp_ms or 0, digest)
        if letter is None and self._may_have_lost and digest is None and report.job.state == "finished":
            _, letter, is_certain = await find_job_and_letter(
                self._received, FindJob(call.group_id, partition, job.offset)
            )
            if not is_certain:
                return self._without_place("unknown", _LOST_LETTERS)
        if letter is not None:
            return self._dead(letter)
        return self._reported(job, await self._ask_leader(call))  # the letter may have been cleared during the search

    async def _ask_leader(self, call: FindRef) -> RefReport:
        report = await call_leader(self._received.context, call.partition, call, is_write=self._cancels)
        if report.refusal is not None:
            raise ApiError(409, NOT_CANCELLABLE, f"the job can't be cancelled: {report.refusal}")
        return report

    def _reported(self, job: WrittenJob, report: RefReport) -> JobStateData:
        found = report.job
        if report.timestamp_ms is None:
            return self._without_place(found.state, found.note)
        # A reason may quote the record, so it needs the same permission as in a dead letter.
        shows_reason = client_rights().may(Operation.READ, ResourceType.TOPIC, self._letters_name or job.topic)
        return structs.replace(
            self._unplaced,
            state="dead" if found.state == "dying" else found.state,
            partition_id=job.partition,
            offset=job.offset,
            delivery_count=found.delivery_count,
            reason=found.reason if shows_reason else None,
            is_cancelled=report.is_cancelled,
            note=found.note,
        )

    def _dead(self, letter: DeadLetter) -> JobStateData:
        return structs.replace(
            self._without_place("dead", letter.problem),
            partition_id=letter.job_partition_id,
            offset=letter.job_offset,
            delivery_count=letter.delivery_count,
            reason=letter.reason,
        )

    async def _find_letter(
        self, topic: Topic, headers: Headers, job_ms: int, digest: str | None = None
    ) -> DeadLetter | None:
        """Return the waiting dead letter with these headers. `job_ms` is at most the timestamp of its job."""
        node = self._received.context.node
        letters_topic = node.image.topic(self._letters_name)
        if letters_topic is None:
            self._may_have_lost = True
            return None
        origin = {"group": self._received.group_id, "topic": topic.name}
        headers = headers + [(HEADER_PREFIX + name, text.encode()) for name, text in origin.items()]
        since_ms = earliest_letter_ms(node, topic, letters_topic, job_ms)
        async for partition, offset, found_digest, _ in self._search(letters_topic, headers, since_ms):
            if digest in (None, found_digest) and (letter := await waiting_letter(self._received, partition, offset)):
                return letter
        return None

    async def _search(
        self,
        topic: Topic,
        headers: Headers,
        since_ms: int,
        likely_until_ms: int | None = None,
        *,
        behind: _Match | None = None,
    ) -> AsyncIterator[_Match]:
        """Yield the records from `since_ms` on that have these headers.

        The partitions take turns, with one page each. With `behind`, only the rest of that record's partition is
        searched. Raises _OutOfTimeError.
        """
        context = self._received.context
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + WORK_S
        self._may_have_lost = False
        shortened = set[int]()
        indexes = range(len(topic.partitions)) if behind is None else [behind.partition]
        start = 0 if behind is None else behind.offset + 1
        calls = [
            SearchRecords(SharedPartition(topic.topic_id, index), headers, start, None, since_ms, likely_until_ms)
            for index in indexes
        ]
        while calls:
            if loop.time() > deadline_s:
                raise _OutOfTimeError
            sent, calls = calls[:SEARCHED_AT_ONCE], calls[SEARCHED_AT_ONCE:]
            pages = await asyncio.gather(*(call_leader(context, call.partition, call, is_write=False) for call in sent))
            for call, page in zip(sent, pages, strict=True):
                self._may_have_lost |= page.may_have_lost
                index = call.partition.partition
                if page.may_have_lost:
                    shortened.add(index)
                for offset, digest in page.matches:
                    yield _Match(index, offset, digest, may_be_copy=index in shortened or call.until_ms is None)
                if page.next_offset < page.end_offset:
                    calls.append(structs.replace(call, offset=page.next_offset, end_offset=page.end_offset))
                elif call.until_ms is not None:
                    calls.append(structs.replace(call, offset=page.next_offset, end_offset=None, until_ms=None))
