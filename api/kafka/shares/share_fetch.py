"""ShareFetch (versions 1-2) acknowledges earlier records, and acquires new ones from a share session's partitions.

A fetch stops waiting as soon as it has one record, whatever `MinBytes` says, because the record's lock would be running
during a longer wait. The answer is sent once the acknowledgements and the state of the acquired records are stored.

Version 2 can renew locks, and a request that does so acquires nothing (KIP-1222). It also adds the acquire mode
`record_limit` (KIP-1206), but in both modes a fetch gets no more than `MaxRecords`.
"""

import asyncio
from typing import TYPE_CHECKING, Final

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.leaders import NO_LEADER, NOT_LEADING, node_endpoints
from api.kafka.lists.list_rule import CHANGES_MAX, AtMost
from api.kafka.rights.needs import for_group
from api.kafka.shares.acknowledgements import (
    acknowledge,
    error_of,
    leader_for,
    lock_ms_of,
    queue_of,
    session_of,
    unsaved_queue,
)
from broker.access.quota_usage import quota_client
from broker.errors import IsolatedLeaderError
from broker.fetches.partition_fetches import ISOLATED_WAIT_S
from broker.groups.share.state import SharedPartition
from broker.now_or_later import NowOrLater
from broker.shares.budget import AcquireBudget
from broker.shares.queue import Queue, in_rotation
from broker.shares.sessions import CLOSE_EPOCH, ShareSession
from metadata.access.acls import Operation
from metadata.access.client_quotas import QuotaKey
from wire.errors import ErrorCode, RefusedError
from wire.messages.headers import RequestHeader
from wire.messages.share_fetch import (
    AcquiredRecords,
    PartitionData,
    ShareFetchableTopicResponse,
    ShareFetchRequest,
    ShareFetchResponse,
)

if TYPE_CHECKING:
    from uuid import UUID

    from broker.shares.job_finder import Acquired

SESSION_PARTITIONS_MAX: Final = 10_000
READS: Final = QuotaKey.CONSUMER_BYTE_RATE
_CODES: Final = {
    ErrorCode.GROUP_ID_NOT_FOUND: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode.LEADER_NOT_AVAILABLE: ErrorCode.NOT_LEADER_OR_FOLLOWER,
}
"""Replacements for the error codes of partitions, because Java's consumer fails at a code that it does not expect."""


@kafka_api(
    needs=for_group(Operation.READ),  # the handler checks the topic of each partition
    lists=AtMost(CHANGES_MAX, "topics.partitions.acknowledgement_batches", "forgotten_topics_data.partitions"),
    one_at_a_time=True,
)
def handle(caller: Caller, header: RequestHeader, request: ShareFetchRequest) -> NowOrLater[ShareFetchResponse]:
    try:
        session = session_of(caller, request)
        _update_partitions(caller, session, request)
    except RefusedError as refused:
        answer = ShareFetchResponse(error_code=refused.code, error_message=refused.message)
        if refused.code is not ErrorCode.SHARE_SESSION_LIMIT_REACHED:
            return answer
        wait_ms = min(request.max_wait_ms, caller.listener.context.settings.fetch_wait_ms_max)
        # The refusal is delayed, because the client would ask again at once.
        return asyncio.ensure_future(asyncio.sleep(wait_ms / 1000, answer))
    return _ShareFetch(caller, header, request, session).begin()


def _update_partitions(caller: Caller, session: ShareSession, request: ShareFetchRequest) -> None:
    for topic in request.topics:
        for requested in topic.partitions:
            session.partitions.setdefault(SharedPartition(topic.topic_id, requested.partition_index), None)
    for forgotten in request.forgotten_topics_data:
        for index in forgotten.partitions:
            session.partitions.pop(SharedPartition(forgotten.topic_id, index), None)
    if len(session.partitions) > SESSION_PARTITIONS_MAX:
        caller.listener.context.share_sessions.close(session)
        raise RefusedError(ErrorCode.INVALID_REQUEST, f"a share session may have {SESSION_PARTITIONS_MAX} partitions")


class _ShareFetch:
    """One ShareFetch request, which acquires or waits for records, and answers when its changes are stored."""

    __slots__ = (
        "_acquired",
        "_caller",
        "_client_id",
        "_errors",
        "_future",
        "_held_bytes",
        "_is_waiting",
        "_lock_ms",
        "_outcomes",
        "_queues",
        "_request",
        "_session",
        "_timer",
    )

    def __init__(
        self, caller: Caller, header: RequestHeader, request: ShareFetchRequest, session: ShareSession
    ) -> None:
        self._caller = caller
        self._client_id = header.client_id
        self._request = request
        self._session = session
        self._outcomes = acknowledge(caller, session, request)
        self._lock_ms = lock_ms_of(caller, session.group_id)
        """The lock duration that this request has used. The answer names it, even if the setting changes meanwhile."""
        self._queues: list[Queue] = []
        self._errors: dict[SharedPartition, RefusedError] = {}
        self._acquired: dict[SharedPartition, tuple[Queue, Acquired, int]] = {}
        self._future: asyncio.Future[ShareFetchResponse] = asyncio.get_running_loop().create_future()
        self._timer: asyncio.TimerHandle | None = None
        self._is_waiting = True
        self._held_bytes = 0

    def begin(self) -> NowOrLater[ShareFetchResponse]:
        request = self._request
        session = self._session
        context = self._caller.listener.context
        if request.share_session_epoch == CLOSE_EPOCH:
            context.share_sessions.close(session)
        elif request.max_records > 0 and request.max_bytes > 0 and not request.is_renew_ack:
            self._find_queues()
        session.fetches[self] = None
        wait_ms = 0 if context.is_draining else min(request.max_wait_ms, context.settings.fetch_wait_ms_max)
        may_acquire = self._acquire()
        is_limited = bool(self._queues) and self._queues[0].settings.rate_per_s is not None
        if is_limited and (held_back := [queue for queue in self._queues if queue.needs_permits()]):
            if self._outcomes:
                wait_ms = 0  # the response to a verdict must not wait for a permit (Q7)
            if wait_ms <= 0 and may_acquire and not self._acquired:
                held_back[0].permits.request(held_back, request.max_records)  # for the client's next fetch
        has_moved = any(error.code in NOT_LEADING for error in self._errors.values())
        if (
            has_moved
            and not self._acquired
            and any(isinstance(error, IsolatedLeaderError) for error in self._errors.values())
        ):
            # The client may have no other node to go to, and would then ask again at once.
            wait_s = min(wait_ms / 1000, ISOLATED_WAIT_S)
            self._timer = self._future.get_loop().call_later(wait_s, self.stop_waiting)
        elif self._acquired or has_moved or wait_ms <= 0 or not self._queues:
            self.stop_waiting()
        else:
            self._timer = self._future.get_loop().call_later(wait_ms / 1000, self.stop_waiting)
            if may_acquire:
                for queue in self._queues:
                    queue.add_waiter(self)
        return self._future.result() if self._future.done() else self._future

    def _find_queues(self) -> None:
        caller = self._caller
        session = self._session
        is_checked = not caller.listener.context.node.authorizer.is_off
        for partition, known in session.partitions.items():
            if known is not None and known.is_open and known.leads and not (is_checked or known.replica.is_isolated):
                self._queues.append(known)
                continue
            try:
                queue = session.partitions[partition] = queue_of(caller, session, partition)
                self._queues.append(queue)
            except RefusedError as refused:
                self._errors[partition] = refused

    # ---- acquiring

    def _acquire(self) -> bool:
        """Acquire the records that the queues have available, as far as the request's limits allow.

        Return False if the client must not get records at the moment, because of its quota, its rights or the memory.
        """
        budget = None
        for queue in in_rotation(self._queues):
            if budget is None and (budget := self._budget()) is None:
                return False
            if budget.records <= 0:
                break
            if not self._may_read(queue):
                return False
            self._lock_ms = queue.settings.lock_ms
            with queue.guard:
                if (acquired := queue.acquire(self._session.member_id, self._lock_ms, budget)) is not None:
                    self._acquired[queue.partition] = queue, acquired, queue.sequence
                    self._session.locked[queue.partition] = queue
        turn = self._caller.turn
        if budget is not None and budget.withheld_bytes and not self._acquired:
            turn.ask(budget.withheld_bytes, self._session).add_done_callback(self._on_turn)
            return False
        turn.withdraw(self._session)  # another worker has got the large job, or it no longer needs a turn
        return True

    def _reserve(self, size_bytes: int) -> bool:
        """Count the answer's records while their locks are stored, or return False if they must wait for a turn."""
        memory = self._caller.listener.context.bytes_in_flight
        if size_bytes > self._held_bytes + memory.answer_bytes_max:
            return self._caller.turn.take(size_bytes)
        memory.answers.change(size_bytes - self._held_bytes)
        self._held_bytes = size_bytes
        return True

    def _on_turn(self, _: object) -> None:
        if self._is_waiting:
            self.on_work()
            self.stop_waiting()  # it has left its queues, so it would miss the next job

    def _may_read(self, queue: Queue) -> bool:
        """Return whether the client may still read the queue's topic. It may have lost that right while it waited."""
        try:
            self._caller.listener.context.read_rights.check(self._caller.identity, queue.partition.topic_id)
        except RefusedError as refused:
            self._errors[queue.partition] = refused
            return False
        except Exception as bug:  # noqa: BLE001 - the caller may be the queue's own work, which a bug would make fatal
            self._caller.listener.context.node.tasks.on_client_bug(bug)
            self._errors[queue.partition] = RefusedError(ErrorCode.UNKNOWN_SERVER_ERROR, "see the node's log")
            return False
        return True

    def _budget(self) -> AcquireBudget | None:
        """Return how many records and bytes this fetch may acquire.

        Return None if the client is above its quota, or if the unread answers of other clients take all the memory.
        """
        request = self._request
        context = self._caller.listener.context
        if context.bytes_in_flight.answers.must_wait:
            return None
        max_bytes = min(request.max_bytes, context.settings.fetch_bytes_max, context.bytes_in_flight.answer_bytes_max)
        if (usage := context.node.quota_usage).is_active:
            client = quota_client(self._caller.identity, self._client_id)
            if excess_ms := usage.excess_ms(READS, client):
                self._caller.throttle.wait(excess_ms)
                return None
            max_bytes = min(max_bytes, usage.burst(READS, client))
        budget = AcquireBudget(request.max_records, max_bytes)
        budget.reserve = self._reserve
        return budget

    @property
    def max_records(self) -> int:
        return self._request.max_records

    def on_work(self) -> int:
        """Try again to acquire records, because a queue has some, is closed or is isolated (`permits.Waiter`)."""
        if self._future.cancelled():
            self.give_back()
            return 0
        errors_count = len(self._errors)
        if not self._acquire():
            self._leave_queues()
        for queue in self._queues:
            if queue.replica.is_isolated and queue.partition not in self._acquired:
                self._errors[queue.partition] = queue.replica.isolated_error()
        has_moved = any(queue.error and queue.error.code is not ErrorCode.GROUP_ID_NOT_FOUND for queue in self._queues)
        if self._acquired or has_moved or len(self._errors) > errors_count:
            self.stop_waiting()
        return 0

    def _leave_queues(self) -> None:
        for queue in self._queues:
            queue.waiters.pop(self, None)

    # ---- answering

    def stop_waiting(self) -> None:
        if not self._is_waiting:
            return
        self._is_waiting = False
        if self._timer is not None:
            self._timer.cancel()
            self._leave_queues()
        unsaved = next((acquired[0] for acquired in self._acquired.values()), None) or unsaved_queue(self._outcomes)
        if unsaved is None:
            self._answer()
        else:
            unsaved.writer.call_when_saved(self._answer)

    def give_back(self) -> None:
        for queue, acquired, _ in self._acquired.values():
            queue.give_back(acquired)
        self._acquired.clear()
        self.stop_waiting()

    def _answer(self) -> None:
        """Give the future its response. A bug fails only this fetch, and the locks of its jobs then run out."""
        try:
            self._set_answer()
        except Exception as bug:
            if self._future.done():
                raise
            self._future.set_exception(bug)

    def _set_answer(self) -> None:
        del self._session.fetches[self]
        if self._held_bytes:  # the connection counts the answer in the next iteration
            answers = self._caller.listener.context.bytes_in_flight.answers
            self._future.get_loop().call_soon(answers.change, -self._held_bytes)
        if self._future.cancelled():
            self.give_back()
            return
        errors = self._errors
        caller = self._caller
        errors.update((queue.partition, queue.error) for queue in self._queues if queue.error is not None)
        named = (
            SharedPartition(t.topic_id, requested.partition_index)
            for t in self._request.topics
            for requested in t.partitions
        )
        by_topic: dict[UUID, list[PartitionData]] = {}
        for partition in dict.fromkeys((*named, *self._acquired, *errors)):
            by_topic.setdefault(partition.topic_id, []).append(self._partition_data(partition))
        leaders = [
            data.current_leader for found in by_topic.values() for data in found if data.current_leader != NO_LEADER
        ]
        self._future.set_result(
            ShareFetchResponse(
                acquisition_lock_timeout_ms=self._lock_ms,
                responses=[ShareFetchableTopicResponse(topic_id, found) for topic_id, found in by_topic.items()],
                node_endpoints=node_endpoints(caller.listener, leaders) if leaders else [],
            )
        )

    def _partition_data(self, partition: SharedPartition) -> PartitionData:
        error = self._errors.get(partition)
        failure = error_of(self._outcomes.get(partition))
        acquired = self._deliver(partition)
        return PartitionData(
            partition.partition,
            ErrorCode.NONE if error is None else _CODES.get(error.code, error.code),
            None if error is None else error.message,
            ErrorCode.NONE if failure is None else failure.code,
            None if failure is None else failure.message,
            NO_LEADER if error is None and failure is None else leader_for(self._caller, partition, error, failure),
            b"" if acquired is None else acquired.batches,
            []
            if acquired is None
            else [AcquiredRecords(first, end - 1, count) for first, end, count in acquired.spans],
        )

    def _deliver(self, partition: SharedPartition) -> "Acquired | None":
        """Return the records that were acquired from the partition, and mark them as delivered.

        Return None if there are none. If their state could not be stored, give them back to the queue and return None.
        """
        if (taken := self._acquired.get(partition)) is None:
            return None
        queue, acquired, sequence = taken
        if not (queue.is_open and queue.is_saved(sequence)):
            queue.give_back(acquired)
            return None
        with queue.guard:
            queue.deliver(acquired)
        if queue.is_dropped:
            return None
        if (usage := self._caller.listener.context.node.quota_usage).is_active:
            client = quota_client(self._caller.identity, self._client_id)
            self._caller.throttle.wait(usage.charge(READS, client, sum(map(len, acquired.batches))))
        return acquired
