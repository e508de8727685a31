"""Finds out whether the in-sync replicas of a partition give their readers the same records (S6, S25).

Any broker asks the replicas which offsets they have, and then for a digest of the offsets that all of them have.
Clients may write meanwhile, and each replica goes on compacting. That can make equal replicas look different for a
moment, so a difference counts only when two comparisons have found it.
"""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final, Literal, NamedTuple
from uuid import UUID

from msgspec import Struct

from broker.calls.broker_calls import BrokerCalls
from broker.calls.messages import BrokerCall
from broker.calls.polled_work import PolledWork
from broker.comparing.digests import Digest, OffsetRange, digest_of
from broker.errors import OutcomeUnknownError
from broker.node_context import NodeContext
from broker.replication.replica import REPAIR_WAIT_S, Replica
from broker.steps import gather
from logstore.log_answers import DamagedRangeError, LogSlice
from wire.errors import ErrorCode, RefusedError

ATTEMPTS_MAX: Final = 5
PAUSE_S: Final = 0.5

ComparisonResult = Literal["same", "different", "unknown"]


class LogExtent(Struct, frozen=True):
    """The offsets of a replica's log that readers of committed records may get."""

    start_offset: int
    end_offset: int
    compacted_end_offset: int
    """The offset below which compaction may have removed records, or have used records to replace others."""
    compacts: bool
    has_cleaned: bool
    """Whether this replica's own cleaner has worked on the log, even if the topic is no longer compacted."""


class DescribeExtent(BrokerCall[LogExtent], frozen=True):
    """Asks a broker for the extent of its replica."""

    topic_id: UUID
    partition: int


class DigestLog(BrokerCall[Digest | None], frozen=True):
    """Asks a broker for a digest of its replica. The answer is None while the broker works on it, so ask again."""

    topic_id: UUID
    partition: int
    offsets: OffsetRange


class LaterStart(NamedTuple):
    """A follower whose log starts after its leader's (S34)."""

    broker_id: int
    start_offset: int
    leader_start_offset: int


class Comparison(NamedTuple):
    """The result of a comparison. `problem` says why some or all of the replicas were not compared."""

    verdict: ComparisonResult
    offsets: OffsetRange | None = None
    digests: tuple[tuple[int, Digest], ...] = ()
    """(broker id, digest) of each replica that was compared."""
    problem: str = ""
    later_starts: tuple[LaterStart, ...] = ()


class ReplicaComparison:
    """Compares the replicas of partitions, and answers the calls of other brokers that do so."""

    def __init__(self, node: NodeContext, calls: BrokerCalls) -> None:
        self._node = node
        self._calls = calls
        self._comparisons = PolledWork[Comparison](node.tasks, "comparison of replicas", is_for_client=True)
        self._digests = PolledWork[Digest | RefusedError](node.tasks, "digest of a log", is_for_client=True)
        self._lock = asyncio.Lock()
        """Lets one log be read at a time, which limits the memory for keys and the delay for clients."""
        calls.incoming.serve(DescribeExtent, self._describe_extent, is_for_client=True)
        calls.incoming.serve(DigestLog, self._digest_log, is_for_client=True)

    async def compare(self, topic_id: UUID, partition: int) -> Comparison | None:
        """Begin or continue a comparison, and return its result. Return None if it needs more time."""
        return await self._comparisons.poll((topic_id, partition), partial(self._compare, topic_id, partition))

    async def _compare(self, topic_id: UUID, partition: int) -> Comparison:
        has_differed = False
        for attempt in range(ATTEMPTS_MAX):
            if attempt:
                await asyncio.sleep(PAUSE_S)
            state = self._node.image.partition(topic_id, partition)
            if state is None or len(state.in_sync_replicas) < min(2, len(state.replicas)):
                return Comparison("unknown", problem="fewer than two replicas are in sync")
            try:
                found = await self._compare_once(topic_id, partition, sorted(state.in_sync_replicas))
            except (RefusedError, OutcomeUnknownError) as error:
                found = Comparison("unknown", problem=error.message)
                if error.code is not ErrorCode.OFFSET_OUT_OF_RANGE:  # else retention has just moved a log's start
                    return found
            if found.verdict == "same" or (found.verdict == "different" and has_differed):
                left_out = [str(broker_id) for broker_id in state.replicas if broker_id not in state.in_sync_replicas]
                return found._replace(problem=f"not in sync: broker {', '.join(left_out)}" if left_out else "")
            has_differed = has_differed or found.verdict == "different"
        return Comparison("unknown", problem="compaction or retention has changed the logs too much to compare them")

    async def _compare_once(self, topic_id: UUID, partition: int, broker_ids: list[int]) -> Comparison:
        question = DescribeExtent(topic_id, partition)
        extents = await gather(self._calls.call(broker_id, question) for broker_id in broker_ids)
        later_starts = await self._later_starts(question, dict(zip(broker_ids, extents, strict=True)))
        offsets = _common_range(extents)
        call = DigestLog(topic_id, partition, offsets)
        digests = await gather(self._await_digest(broker_id, call) for broker_id in broker_ids)
        verdict: ComparisonResult = "same"
        if len(set(digests)) > 1:
            extents = await gather(self._calls.call(broker_id, question) for broker_id in broker_ids)
            # A replica that has compacted beyond the range lacks values that the others still count as the last ones.
            is_outdated = any(extent.compacted_end_offset > offsets.compacted_end_offset for extent in extents)
            verdict = "unknown" if is_outdated else "different"
        return Comparison(verdict, offsets, tuple(zip(broker_ids, digests, strict=True)), later_starts=later_starts)

    async def _later_starts(self, question: DescribeExtent, extents: dict[int, LogExtent]) -> tuple[LaterStart, ...]:
        image = self._node.image
        state = image.partition(question.topic_id, question.partition)
        if state is None or state.leader not in extents:
            return ()
        if image.remote.partition(question.topic_id, question.partition).next_offset:
            return ()  # remote storage has the records before the logs
        # Ask the leader last, because a follower may have adopted a start that is newer than its first response.
        leader = await self._calls.call(state.leader, question)
        return tuple(
            LaterStart(broker_id, extent.start_offset, leader.start_offset)
            for broker_id, extent in extents.items()
            if extent.start_offset > leader.start_offset
        )

    async def _await_digest(self, broker_id: int, call: DigestLog) -> Digest:
        while (digest := await self._calls.call(broker_id, call)) is None:
            pass  # each call waits for some time
        return digest

    # ---- this broker's replicas

    async def _describe_extent(self, call: DescribeExtent) -> LogExtent:
        log = self._node.replica(call.topic_id, call.partition).log
        end_offset = log.readable_end_offset(committed_only=True)
        return LogExtent(
            start_offset=log.log_start_offset,
            end_offset=end_offset,
            compacted_end_offset=min(log.basis.end_offset, end_offset),
            compacts=log.config.compacts,
            has_cleaned=log.compaction.clean_end_offset > 0,
        )

    async def _digest_log(self, call: DigestLog) -> Digest | None:
        found = await self._digests.poll(call, partial(self._digest, call))
        if isinstance(found, RefusedError):
            raise RefusedError(found.code, f"broker {self._node.broker_id}: {found.message}")
        return found

    async def _digest(self, call: DigestLog) -> Digest | RefusedError:
        async with self._lock:
            try:
                replica = self._node.replica(call.topic_id, call.partition)
                return await digest_of(replica.log, call.offsets, partial(_read_repaired, replica))
            except RefusedError as refused:
                return refused
            except OSError as error:
                return RefusedError(ErrorCode.KAFKA_STORAGE_ERROR, f"the log can't be read: {error}")


async def _read_repaired(replica: Replica, read: Callable[..., LogSlice]) -> LogSlice:
    """Run a read of the log. If it finds damage, give the repair a chance before the comparison fails."""
    try:
        return await replica.read_when_cached(read)
    except DamagedRangeError:
        if replica.repair is not None:
            await asyncio.wait([replica.repair], timeout=REPAIR_WAIT_S)
        return await replica.read_when_cached(read)


def _common_range(extents: list[LogExtent]) -> OffsetRange:
    """Return the offsets that all replicas have. A follower adopts its leader's start a moment later."""
    end_offset = min(extent.end_offset for extent in extents)
    start_offset = min(end_offset, max(extent.start_offset for extent in extents))
    if not any(extent.compacts or extent.has_cleaned for extent in extents):
        # A mirror or a restore leaves holes too. Such a topic may have no keys, so its batches must be compared.
        return OffsetRange(start_offset, start_offset, end_offset)
    compacted_end_offset = max(end_offset if extent.compacts else extent.compacted_end_offset for extent in extents)
    return OffsetRange(start_offset, max(start_offset, min(compacted_end_offset, end_offset)), end_offset)
