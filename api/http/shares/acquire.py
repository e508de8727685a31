"""`POST Q/records:acquire`: lock records of a share group for an HTTP worker, at any node.

The node asks all leaders whether they have records, and waits at all of them if none has. Only then it acquires, from
one leader after another, so that no record is locked that the answer has no place for. Records that the client can't
get any more, because it has disconnected, are given back and are no deliveries.
"""

import asyncio
import itertools
from bisect import bisect_right
from collections.abc import Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Annotated, Final

from aiohttp import web
from msgspec import Meta, Struct

from api.http.access.rights import client_rights
from api.http.protocol.errors import RETRIABLE, ApiError, from_refusal
from api.http.protocol.in_flight import request_bytes
from api.http.protocol.query import Query
from api.http.protocol.replies import json_reply
from api.http.reads.partition_records import PollTimeoutField
from api.http.reads.record_rendering import FORMATS, FormatName
from api.http.reads.schema_decoding import decode_fetched
from api.http.routing.context import context_of
from api.http.routing.coordinating import WAIT_FIRST_S, WAIT_MAX_S, group_of
from api.http.routing.declared_input import json_body_of, query_of
from api.http.routing.paths import check_cluster, topic_by_name_soon
from api.http.shares.acquired_records import AcquiredRecords, acquired_records
from api.http.shares.enlistment import enlist
from broker.errors import OutcomeUnknownError
from broker.groups.share.state import SharedPartition
from broker.shares.calls import OPEN_WAIT_S, SAVE_WAIT_S, AcquiredJobs, AcquireJobs, AwaitJobs, GiveBackJobs, WorkerName
from broker.steps import Pace
from kraft.background.backoff import Backoff
from metadata.access.acls import ResourceType
from metadata.group_configs import TIME_MS_MIN, WAIT_MS_MAX
from metadata.versions import check_groups
from wire.errors import ErrorCode, RefusedError

if TYPE_CHECKING:
    from broker.groups.share.settings import Presets
    from metadata.image import Topic

TOPICS_MAX: Final = 100
AGENT_LENGTH_MAX: Final = 100
RECORDS_MAX: Final = 10_000
ANSWER_BYTES_MAX: Final = 4 * 2**20
PROBE_S: Final = 0.1
"""How long leaders that have records wait for one that has not said yet whether it has any."""
WAIT_S: Final = 10.0
"""After so long the leaders are looked up again; sooner if one is missing."""
MISSING_WAIT_S: Final = 0.5
GRACE_S: Final = 1.0
ENLISTING_S: Final = 10.0
"""Time for the first acquire of a cluster, which creates the offsets topic."""
GOLDEN_RATIO: Final = (5**0.5 - 1) / 2
"""The fractions of its multiples cover 0 to 1 evenly, also for a worker that sends every second or third request."""
_turns: Final = itertools.count()

Failure = RefusedError | OutcomeUnknownError


class AcquireQuery(Query):
    format: FormatName = "auto"
    """How keys and values are written. `auto`, also for one that does not fit: text if it is UTF-8, else base64.

    With `schema` what names a schema is decoded to JSON."""


class AcquireRequest(Struct, forbid_unknown_fields=True, omit_defaults=True):
    topics: Annotated[list[str], Meta(min_length=1, max_length=TOPICS_MAX)]
    max_records: Annotated[int, Meta(ge=1, le=RECORDS_MAX)] = 1
    timeout: PollTimeoutField = 0
    """Wait for so many ms until there is a record."""
    lock_ms: Annotated[int, Meta(ge=TIME_MS_MIN, le=WAIT_MS_MAX)] | None = None
    """For how long the records are locked, from now and from each renewal; by default as the group's setting says."""
    is_busy: bool = False
    """The worker runs other jobs, and so takes no record at its last delivery."""


def worker_name(request: web.Request) -> WorkerName:
    """What operators see of a worker. A header may have bytes that are no UTF-8, which no call can carry."""
    agent = request.headers.get("User-Agent", "")[:AGENT_LENGTH_MAX]
    return client_rights().identity.host, agent if agent.isascii() else agent.encode(errors="replace").decode()


async def post_acquire(request: web.Request) -> web.StreamResponse:
    context = context_of(request)
    check_cluster(context, request)
    name = query_of(request, AcquireQuery).format
    form = FORMATS["binary" if name == "schema" else name]
    wanted = await json_body_of(request, AcquireRequest)
    client_rights().check(ResourceType.TOPIC, wanted.topics)
    check_groups(context.node.image, "a share group")
    acquisition = _Acquisition(request, wanted)
    try:
        await acquisition.run()
        jobs, records, pace = acquisition.jobs, [], Pace()
        request_bytes().set_answer(sum(len(one.batches) for one in jobs))
        names = {topic.topic_id: topic.name for topic in acquisition.topics}
        for locked in jobs:
            await pace.pause_if_due()
            records += acquired_records(acquisition.group_id, names[locked.partition.topic_id], locked, form)
        if name == "schema":
            await decode_fetched(context.node.schemas, records)
    except BaseException:
        acquisition.give_back()
        raise
    lock_ms = min((one.lock_ms for one in jobs), default=None)
    return json_reply(AcquiredRecords(records, lock_ms, acquisition.last_delivery_waits))


def _leaders_in_turn(ready_counts: Mapping[int, int], turn: float) -> list[int]:
    """Order the leaders so that each comes first in proportion to its partitions with records."""
    leaders = sorted(ready_counts)
    ends = list(itertools.accumulate(ready_counts[broker_id] for broker_id in leaders))
    first = bisect_right(ends, turn * sum(ready_counts.values()))
    return leaders[first:] + leaders[:first]


class _Acquisition:
    """One request."""

    def __init__(self, request: web.Request, wanted: AcquireRequest) -> None:
        self.group_id = group_of(request)
        self.topics: list[Topic] = []
        self.jobs: list[AcquiredJobs] = []
        self.last_delivery_waits = False
        self._request = request
        self._worker = worker_name(request)
        self._context = context_of(request)
        self._node = self._context.node
        self._wanted = wanted
        self._loop = asyncio.get_running_loop()
        self._deadline_s = self._loop.time() + wanted.timeout / 1000
        self._give_up_s = max(self._deadline_s, self._loop.time() + self._context.settings.leader_wait_s)
        self._presets: Presets | None = None
        self._probe_s = PROBE_S
        self._turn = 0.0
        """From 0 to 1: which of the partitions comes first in this round."""
        self._holders: list[int] = []
        """The leader of each of `jobs`."""
        self._failures: dict[int, Failure] = {}
        """Of this round, by leader."""

    async def run(self) -> None:
        """Acquire, or wait until the timeout; raises ApiError if no leader has answered by then."""
        backoff = Backoff(WAIT_FIRST_S, WAIT_MAX_S, alarm=self._node.leader_changes)
        must_enlist = not self._node.groups.has_topic
        while True:
            names = dict.fromkeys(self._wanted.topics)
            self.topics = [await topic_by_name_soon(self._context, name) for name in names]
            failure = await self._enlist() if must_enlist else None
            if failure is None:
                failure = await self._round()
                if self.jobs or self.last_delivery_waits:
                    return
                must_enlist = any(one.code is ErrorCode.GROUP_ID_NOT_FOUND for one in self._failures.values())
                if must_enlist and self._presets is None:
                    continue
            if failure is None and (self._context.is_draining or self._loop.time() >= self._deadline_s):
                return
            if failure is not None:
                if self._context.is_draining or self._loop.time() + backoff.next_s > self._give_up_s:
                    raise ApiError(503, RETRIABLE, failure.message)
                await backoff.pause()

    async def _enlist(self) -> Failure | None:
        """Returns the failure, if a repetition may help."""
        if self._probe_s == PROBE_S:
            self._probe_s = OPEN_WAIT_S  # all leaders open their states now
            self._give_up_s = max(self._give_up_s, self._loop.time() + ENLISTING_S)
        try:
            self._presets = await enlist(self._context, self.group_id, self.topics)
        except OutcomeUnknownError as unknown:
            return unknown
        except RefusedError as refused:
            if refused.code is not ErrorCode.UNKNOWN_TOPIC_ID and from_refusal(refused).status != 503:
                raise
            return refused
        return None

    async def _round(self) -> Failure | None:
        """Take what there is, or else what comes in a while; returns a failure if no leader has answered."""
        self._failures = {}
        leaders, is_complete = self._leaders()
        if not leaders:
            return RefusedError(ErrorCode.LEADER_NOT_AVAILABLE, "no partition of these topics has a leader now")
        ready, silent = (list(leaders), []) if len(leaders) == 1 else await self._ask(leaders, 0, self._probe_s)
        await self._take({broker_id: leaders[broker_id] for broker_id in ready})
        must_enlist = any(one.code is ErrorCode.GROUP_ID_NOT_FOUND for one in self._failures.values())
        usable = {key: own for key, own in leaders.items() if key not in self._failures}
        wait_s = min(
            self._deadline_s - self._loop.time(), WAIT_S if is_complete and not self._failures else MISSING_WAIT_S
        )
        if usable and (wait_s > 0 or silent) and not (self.jobs or self.last_delivery_waits or must_enlist):
            with self._context.interruptions.interruptible(client_rights()):
                found = await self._context.poll(self._ask(usable, max(0, int(wait_s * 1000) + 1), None))
            await self._take({broker_id: leaders[broker_id] for broker_id in (found[0] if found else ())})
        if must_enlist or len(self._failures) == len(leaders):
            return next(iter(self._failures.values()))
        return None

    def _leaders(self) -> tuple[dict[int, list[SharedPartition]], bool]:
        """The partitions by leader, beginning with another one each time, and whether all have a leader."""
        image, by_leader, is_complete = self._node.image, dict[int, list[SharedPartition]](), True
        partitions = [(topic, index) for topic in self.topics for index in range(len(topic.partitions))]
        self._turn = next(_turns) * GOLDEN_RATIO % 1
        turn = int(self._turn * len(partitions))  # a leader of release 0.2.0 takes the partitions in this order
        for topic, index in partitions[turn:] + partitions[:turn]:
            if (leader := self._node.presumed_leader(image, topic, index)) is None:
                is_complete = False
            else:
                by_leader.setdefault(leader.broker_id, []).append(SharedPartition(topic.topic_id, index))
        return by_leader, is_complete

    async def _ask(
        self, leaders: Mapping[int, list[SharedPartition]], timeout_ms: int, all_within_s: float | None
    ) -> tuple[list[int], list[int]]:
        """Return the leaders that have records, in the order of their turns, and those that have not answered.

        It waits for all of them for `all_within_s`, or else for the first that has records or fails.
        """
        tasks = {key: asyncio.ensure_future(self._await_jobs(key, own, timeout_ms)) for key, own in leaders.items()}
        try:
            pending = set(tasks.values())
            if all_within_s is not None:
                await asyncio.wait(pending, timeout=all_within_s)
            while all_within_s is None and pending:
                done, pending = await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
                if any(task.result() for task in done) or self._loop.time() < self._deadline_s:
                    break
            counts = {key: task.result() for key, task in tasks.items() if task.done() and task.result()}
            return _leaders_in_turn(counts, self._turn), [key for key, task in tasks.items() if not task.done()]
        finally:
            for task in tasks.values():
                task.cancel()

    async def _await_jobs(self, broker_id: int, partitions: list[SharedPartition], timeout_ms: int) -> int:
        """How many of the leader's partitions have records, as far as it says."""
        call = AwaitJobs(self.group_id, partitions, self._presets, self._wanted.max_records, timeout_ms, self._worker)
        try:
            return await self._node.shares.context.ask_leader(
                broker_id, call, timeout_ms / 1000 + OPEN_WAIT_S + GRACE_S
            )
        except (RefusedError, OutcomeUnknownError) as failure:
            self._failures[broker_id] = failure
            return False

    async def _take(self, leaders: Mapping[int, list[SharedPartition]]) -> None:
        wanted, context = self._wanted, self._context
        records = wanted.max_records
        size_bytes = min(ANSWER_BYTES_MAX, context.settings.fetch_bytes_max, context.in_flight.fetch_bytes_max)
        for broker_id, partitions in leaders.items():
            self._check_client()
            limits = records, size_bytes, wanted.lock_ms
            call = AcquireJobs(
                self.group_id, partitions, self._presets, *limits, bool(self.jobs), wanted.is_busy, self._worker
            )
            try:
                taken = await self._node.shares.context.ask_leader(broker_id, call, OPEN_WAIT_S + SAVE_WAIT_S + GRACE_S)
            except (RefusedError, OutcomeUnknownError) as failure:
                self._failures[broker_id] = failure
                continue
            self.jobs += taken.jobs
            self._holders += [broker_id] * len(taken.jobs)
            self.last_delivery_waits |= taken.last_delivery_waits
            records -= sum(end - first for one in taken.jobs for first, end, _ in one.spans)
            size_bytes -= sum(len(one.batches) for one in taken.jobs)
            if records <= 0 or size_bytes <= 0 or any(one.spans[0][2] >= one.deliveries_max for one in taken.jobs):
                break
        self._check_client()

    def _check_client(self) -> None:
        if self._request.transport is None or self._request.transport.is_closing():
            raise ConnectionResetError("the client has disconnected: its records are left for another")
        client_rights().recheck()
        if not self.jobs:
            request_bytes().reserve_answer(0)

    def give_back(self) -> None:
        shares = self._node.shares.context

        async def give_back(broker_id: int, jobs: AcquiredJobs) -> None:
            with suppress(RefusedError, OutcomeUnknownError):  # the lock ends by its time, or with its leader
                await shares.ask_leader(broker_id, GiveBackJobs(self.group_id, jobs.partition, jobs.lock_id), GRACE_S)

        for broker_id, jobs in zip(self._holders, self.jobs, strict=True):
            shares.tasks.start(give_back(broker_id, jobs), "return of jobs")
