"""Fetch (versions 4-18) gives consumers and followers record batches from the partitions of this broker.

Consumers read up to the high watermark. With read_committed they read up to the last stable offset, and they drop the
batches of the aborted transactions that the answer lists (T1).

Followers read up to the end of the log. A follower must be a registered broker, send its current broker epoch (S9), and
use the replication listener and version 15 or later. If the listener demands certificates, the follower must present
its own, unless it has logged in as a broker. A follower's request that fails these checks is refused as a whole, has no
effect, and is logged once. Each partition also checks that the follower is one of its replicas.

What the versions add:
- 4: the isolation level (KIP-98). 5: log start offsets. 7: fetch sessions (KIP-227).
- 9: the client's leader epoch (KIP-320). 11: the client's rack, with which it may read from a follower (KIP-392).
- 12: the flexible encoding, and diverging epochs (KIP-595). 13: topic ids instead of names (KIP-516).
- 15: the follower's id and broker epoch (KIP-903). 16: the current leader (KIP-951). 17: directory ids, which are
  ignored.
- 18: the follower's high watermark (KIP-1166). A follower that sends it gets a newer one at once.
"""

import asyncio
from collections.abc import Iterable
from functools import partial
from typing import Final
from uuid import UUID

from api.kafka.context import Caller, KafkaContext
from api.kafka.declaration import kafka_api
from api.kafka.flow.throttle import ClientLimits
from api.kafka.leaders import NO_LEADER, NOT_LEADING, code_by_name, current_leader, node_endpoints
from api.kafka.lists.list_rule import ListRule
from api.kafka.order.request_scope import Scope, State
from api.kafka.records.plain_fetch_answer import PLAIN_SINCE, encode_plain, is_plain
from api.kafka.rights.rights import Rights
from broker.access.identity import Identity, node_principal
from broker.fetches.fetch_sessions import (
    FINAL_EPOCH,
    FULL_EPOCH,
    NO_SESSION,
    FetchMetadata,
    FetchSession,
    has_changed,
    note_sent,
)
from broker.fetches.fetch_set import FetchedPartition, FetchSet, TopicKey
from broker.fetches.fetch_values import FetchBounds, FetchResult, Follower, ReadPosition
from broker.fetches.partition_fetches import Answers
from broker.fetches.rack_reader import RackReader
from broker.replication.replica import Fetched
from broker.steps import Pace, runs
from logstore.log_answers import OffsetOutOfRangeError
from metadata.access.access_state import AccessControl
from metadata.access.acls import Operation, ResourceType
from metadata.access.client_quotas import QuotaKey
from wire.connection import EncodedAnswer
from wire.errors import ErrorCode, RefusedError
from wire.identifiers import NO_OFFSET
from wire.messages.fetch import (
    UNKNOWN_HIGH_WATERMARK,
    AbortedTransaction,
    EpochEndOffset,
    FetchableTopicResponse,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    PartitionData,
)
from wire.messages.headers import RequestHeader
from wire.schema import Message

IDS_SINCE: Final = 13
REPLICA_EPOCH_SINCE: Final = 15
READ_COMMITTED: Final = 1
AT_ONCE: Final = 2_000
"""A request or an answer with more partitions than this is handled in steps."""
SESSION_PARTITIONS_MAX: Final = 50_000
"""A fetch session with more partitions than this is closed at its next request.

One request can't name more either. Without this limit, each request could make the session grow further.
"""
NO_DIVERGENCE: Final = EpochEndOffset()


def _needs(rights: Rights, _: int, request: FetchRequest) -> FetchResponse | None:
    """Require CLUSTER_ACTION of a follower. A consumer's READ on a topic is checked at each read (`ReadRights`)."""
    if max(request.replica_id, request.replica_state.replica_id) < 0:
        return None
    refused = rights.refusal(Operation.CLUSTER_ACTION, ResourceType.CLUSTER)
    if refused is None:
        return None
    topics = [
        FetchableTopicResponse(
            topic.topic,
            topic.topic_id,
            [
                PartitionData(partition.partition, refused.code, high_watermark=NO_OFFSET)
                for partition in topic.partitions
            ],
        )
        for topic in request.topics
    ]
    return FetchResponse(error_code=refused.code, responses=topics)  # old versions have no top-level error code


def _scope(caller: Caller, request: FetchRequest) -> Scope:
    """Return the scope of a Fetch: the partitions that it names, and the partitions of its fetch session."""
    context = caller.listener.context
    topics = context.node.image.topics
    asked = [
        (topic.topic or topic.topic_id, partition.partition)
        for topic in request.topics
        for partition in topic.partitions
    ]
    asked += [(cached.topic, cached.index) for cached in context.sessions.partitions(request.session_id)]
    names = (
        (topic if isinstance(topic, str) else topics[topic].name, index)
        for topic, index in asked
        if isinstance(topic, str) or topic in topics
    )
    return Scope(State.RECORDS, frozenset(names))


@kafka_api(needs=_needs, reads=_scope, lists=ListRule(at_once=4_000), one_at_a_time=True)
def handle(caller: Caller, header: RequestHeader, request: FetchRequest) -> Message | asyncio.Future[Message]:
    context = caller.listener.context
    count = _partitions_count(request)
    is_long = count > AT_ONCE
    try:
        fetch = _Fetch(caller, context, header, request, count)
        if not is_long:
            fetch.add_partitions(request.topics)
            fetch.open_session()
    except RefusedError as refused:
        return FetchResponse(error_code=refused.code)
    if fetch.fetched.follower is not None:
        caller.serve_follower()
    if is_long:
        return asyncio.ensure_future(fetch.begin_in_steps())
    if fetch.fetched.follower is None and context.bytes_in_flight.answers.must_wait:
        return asyncio.ensure_future(fetch.begin_in_turn())
    return fetch.begin()


class _Fetch:
    """The state of one Fetch request: its fetch session if it has one, its partitions, and the making of its answer."""

    __slots__ = (
        "_caller", "_context", "_header", "_is_incremental", "_is_kept", "_request", "_session", "_version", "fetched",
    )  # fmt: skip

    def __init__(
        self, caller: Caller, context: KafkaContext, header: RequestHeader, request: FetchRequest, count: int
    ) -> None:
        """`count` is the number of partitions and topics in the request."""
        self._caller = caller
        self._context = context
        self._header = header
        self._is_kept = False
        self._version = version = header.api_version
        self._request = request
        self._session: FetchSession | None = None
        uses_ids = version >= IDS_SINCE
        _check_cluster(caller, context, request)
        follower = _follower(caller, version, request)
        identity = None if follower is not None else caller.identity
        named = FetchMetadata(request.session_id, request.session_epoch)
        self._is_incremental = not named.is_full
        if self._is_incremental:
            self._session = context.sessions.resume(
                named, follower=follower, uses_topic_ids=uses_ids, connection=caller, identity=identity
            )
            self.fetched: FetchSet = self._session.fetched
            for forgotten in request.forgotten_topics_data:
                self.fetched.drop(forgotten.topic_id if uses_ids else forgotten.topic, forgotten.partitions)
            if len(self.fetched) > SESSION_PARTITIONS_MAX:
                context.sessions.close(named.session_id, follower=follower)
                reason = f"a fetch session may have {SESSION_PARTITIONS_MAX} partitions"
                raise _refusal_error(caller, request, ErrorCode.FETCH_SESSION_ID_NOT_FOUND, reason)
            return
        if named.session_id != NO_SESSION:
            context.sessions.close(named.session_id, follower=follower)
        kept = self._kept_set(identity, count) if identity is not None and named.epoch == FINAL_EPOCH else None
        self._is_kept = kept is not None
        self.fetched = context.fetch_set(follower, identity) if kept is None else kept

    def _kept_set(self, identity: Identity, count: int) -> FetchSet | None:
        """Return the connection's kept set for a consumer without a session, or None if this fetch needs its own set.

        Any change of the metadata or of the ACLs replaces the set, so it never outlives a leader (S7), a topic id (S17)
        or a permission. A fetch that begins later, in steps or in its turn, could miss such a change. And while ACLs
        only report, every fetch must be checked, so that the report is complete.
        """
        context = self._context
        request = self._request
        authorizer = context.node.authorizer
        if (
            count > AT_ONCE
            or context.bytes_in_flight.answers.must_wait
            or not (authorizer.is_off or authorizer.control is AccessControl.ON)
        ):
            return None
        conditions = (context.node.image.applied_index, authorizer.changes, request.isolation_level, request.rack_id)
        return self._caller.kept_fetch_set.take(identity, conditions, count)

    def add_partitions(self, topics: Iterable[FetchTopic]) -> None:
        _add_partitions(self.fetched, topics, uses_ids=self._version >= IDS_SINCE)
        if self._is_kept:
            self.fetched.drop_all_but_unread()

    def open_session(self) -> None:
        """Open a fetch session if the client has asked for a new session. Call this after adding the partitions."""
        if self._request.session_epoch == FULL_EPOCH:
            sessions = self._context.sessions
            uses_ids = self._version >= IDS_SINCE
            self._session = sessions.open(self.fetched, uses_topic_ids=uses_ids, connection=self._caller)

    def begin(self) -> Message | asyncio.Future[Message]:
        """Read the partitions within the limits of the request, the memory and the quota, and return the answer.

        Return a future if the fetch waits for records, or if it has so many partitions that it is answered in steps.
        """
        request = self._request
        context = self._context
        max_bytes = min(request.max_bytes, context.settings.fetch_bytes_max)
        if self.fetched.follower is None:
            self.fetched.set_isolation(committed_only=request.isolation_level == READ_COMMITTED)
            self.fetched.rack_reader = self._rack_reader() if request.rack_id else None
            max_bytes = min(max_bytes, context.bytes_in_flight.answer_bytes_max)
            if context.node.quota_usage.is_active and (limits := self._limits()).limits_reads:
                max_bytes = min(max_bytes, context.node.quota_usage.burst(QuotaKey.CONSUMER_BYTE_RATE, limits.client))
        bounds = FetchBounds(
            max_bytes=max(0, max_bytes),
            min_bytes=min(request.min_bytes, max_bytes),
            max_wait_ms=0 if context.is_draining else min(request.max_wait_ms, context.settings.fetch_wait_ms_max),
            turn=self._caller.turn if self.fetched.follower is None else None,
        )
        if self._caller.skips_long_poll:
            self._caller.skips_long_poll = False
            bounds.max_wait_ms = 0
        answer: Message | asyncio.Future[Message]
        if len(self.fetched) > AT_ONCE:
            read: Answers | asyncio.Future[Answers] = context.fetches.fetch(self.fetched, bounds, _as_read)
            answer = asyncio.ensure_future(self._answer_in_steps(read))
            if not isinstance(read, dict):
                answer.add_done_callback(partial(_cancel, read))  # also if the task never starts
        else:
            answer = context.fetches.fetch(self.fetched, bounds, self.answer)
        if not isinstance(answer, Message):
            self._caller.last_long_poll = self.fetched
            if self._session is None and not self._is_kept:
                answer.add_done_callback(self._on_done)  # also if it is cancelled
        return answer

    def _rack_reader(self) -> RackReader:
        """Return the connection's `RackReader`, which is created for its first fetch with this rack."""
        reader = self._caller.rack_reader
        node = self._context.node
        if reader is None or reader.rack != self._request.rack_id:
            reader = self._caller.rack_reader = RackReader(node, node.dynamic_config, self._request.rack_id)
        return reader

    def _on_done(self, _: object) -> None:
        self._forget()

    async def begin_in_steps(self) -> Message:
        """Add the partitions of a long request with pauses for other work, then fetch them and return the answer."""
        pace = Pace()
        for topic in self._request.topics:
            for some in runs(topic.partitions, AT_ONCE):
                self.add_partitions([FetchTopic(topic.topic, topic.topic_id, some)])
                await pace.pause_if_due()
            await pace.pause_if_due()
        self.open_session()
        await pace.pause_if_due()
        if self.fetched.follower is None and self._context.bytes_in_flight.answers.must_wait:
            return await self.begin_in_turn()
        answer = self.begin()
        return answer if isinstance(answer, Message) else await answer

    async def begin_in_turn(self) -> Message:
        """Wait until the unread answers of other consumers leave enough memory, then fetch and return the answer."""
        memory = self._context.bytes_in_flight
        await memory.answers.turn()
        size_bytes = memory.answer_bytes_max
        answer = self.begin()
        if not isinstance(answer, Message):
            return await answer
        # Many fetches get their turn together, and all of them read before a connection counts the first answer.
        memory.answers.change(size_bytes)
        asyncio.get_running_loop().call_soon(memory.answers.change, -size_bytes)
        return answer

    def _limits(self) -> ClientLimits:
        return self._caller.throttle.limits_of(self._caller.identity, self._header.client_id)

    def _is_above_quota(self, limits: ClientLimits, answers: Answers) -> bool:
        """Return whether the client's quota forbids sending these records. If it does not, charge them to the quota."""
        if not limits.limits_reads:
            return False
        size_bytes = sum(len(answer.fetched.slice.data) for answer in answers.values() if answer.fetched is not None)
        return size_bytes > 0 and not self._caller.throttle.may_fetch(limits.client, size_bytes)

    def _answer_without_records(self) -> FetchResponse:
        """Return the empty answer for a client above its quota.

        As in Kafka, a full fetch then gets no session, and an incremental fetch keeps its session.
        """
        if self._session is None or self._is_incremental:
            self._forget(may_have_refusals=True)
            return FetchResponse(session_id=NO_SESSION if self._session is None else self._session.session_id)
        self._context.sessions.close(self._session.session_id, follower=None)
        return FetchResponse()

    def answer(self, answers: Answers) -> Message:
        may_announce_wait = False  # the connection can't put a throttle time into an encoded response
        if self._context.node.quota_usage.is_active and self.fetched.follower is None:
            limits = self._limits()
            if self._is_above_quota(limits, answers):
                return self._answer_without_records()
            may_announce_wait = limits.limits_time or self._caller.throttle.is_on
        if not may_announce_wait and self._version >= PLAIN_SINCE and is_plain(answers):
            return self._plain_answer(answers)
        by_topic: dict[TopicKey, list[PartitionData]] = {}
        return self._response(by_topic, has_refusals=self._add_answers(by_topic, answers))

    def _plain_answer(self, answers: Answers) -> EncodedAnswer:
        by_topic: dict[TopicKey, list[FetchedPartition]] = {}
        topic: object = None
        found: list[FetchedPartition] = []
        for partition, answered in answers.items():
            if self._include(partition, answered):
                if partition.topic is not topic:
                    topic = partition.topic
                    found = by_topic.setdefault(partition.topic, [])
                found.append(partition)
        self._forget()
        return encode_plain(
            by_topic,
            answers,
            version=self._version,
            correlation_id=self._header.correlation_id,
            session_id=NO_SESSION if self._session is None else self._session.session_id,
            lists_aborted=self._request.isolation_level == READ_COMMITTED,
        )

    def _include(self, partition: FetchedPartition, answered: FetchResult) -> bool:
        """Return whether the answer includes this result. If it does, note that in the session and in the metrics.

        An incremental fetch leaves out the partitions in which nothing has changed since the session's last answer.
        """
        if self._session is not None:
            if self._is_incremental and not has_changed(partition, answered):
                return False
            note_sent(partition, answered)
        replica = partition.replica
        found = answered.fetched
        if self.fetched.follower is None and replica is not None and found is not None:
            read_bytes = len(found.slice.data)
            if read_bytes:
                replica.counts.bytes_out += read_bytes
                replica.bytes_out += read_bytes
            if self.fetched.rack_reader is not None:
                self.fetched.rack_reader.on_sent(replica, found)
        return True

    async def _answer_in_steps(self, read: Answers | asyncio.Future[Answers]) -> Message:
        answers = read if isinstance(read, dict) else await read
        if self._is_above_quota(self._limits(), answers):
            return self._answer_without_records()
        by_topic: dict[TopicKey, list[PartitionData]] = {}
        has_refusals = False
        pace = Pace()
        for some in runs(answers.items(), AT_ONCE):
            has_refusals = self._add_answers(by_topic, dict(some)) or has_refusals
            await pace.pause_if_due()
        return self._response(by_topic, has_refusals=has_refusals)

    def _add_answers(self, by_topic: dict[TopicKey, list[PartitionData]], answers: Answers) -> bool:
        """Add the results of these partitions to `by_topic`, and return whether any added partition has an error."""
        topic: TopicKey | None = None
        found: list[PartitionData] = []
        refused = False
        for partition, answered in answers.items():
            if not self._include(partition, answered):
                continue
            if partition.topic is not topic:
                topic = partition.topic
                found = by_topic.setdefault(topic, [])
            if answered.refused is not None:
                refused = True
                found.append(self._refusal(partition, answered.refused))
            else:
                assert answered.fetched is not None
                found.append(self._partition(partition.index, answered.fetched))
        return refused

    def _response(self, by_topic: dict[TopicKey, list[PartitionData]], *, has_refusals: bool) -> FetchResponse:
        self._forget(may_have_refusals=has_refusals)
        session_id = NO_SESSION if self._session is None else self._session.session_id
        if not has_refusals:
            return FetchResponse(0, 0, session_id, self._topics(by_topic))
        leaders = [data.current_leader for found in by_topic.values() for data in found]
        endpoints = node_endpoints(self._caller.listener, leaders)
        return FetchResponse(0, 0, session_id, self._topics(by_topic), endpoints)

    def _forget(self, *, may_have_refusals: bool = False) -> None:
        """Release the partitions of this fetch, unless a session or the connection keeps them for the next request.

        The connection keeps no refused partition, because the name of an unknown topic can take much memory.
        """
        if self._is_kept:
            if may_have_refusals:
                self._caller.kept_fetch_set.drop()
        elif self._session is None:
            self.fetched.close()

    def _topics(self, by_topic: dict[TopicKey, list[PartitionData]]) -> list[FetchableTopicResponse]:
        return [
            FetchableTopicResponse(topic, partitions=found)
            if isinstance(topic, str)
            else FetchableTopicResponse(topic_id=topic, partitions=found)
            for topic, found in by_topic.items()
        ]

    def _aborted_transactions(self, aborted: tuple[tuple[int, int], ...]) -> list[AbortedTransaction] | None:
        """Return the answer's list of aborted transactions, or None unless the client reads with read_committed."""
        if self._request.isolation_level != READ_COMMITTED:
            return None
        return [AbortedTransaction(producer_id, first_offset) for producer_id, first_offset in aborted]

    def _partition(self, index: int, fetched: Fetched) -> PartitionData:
        diverging = fetched.diverging
        return PartitionData(
            index,
            0,
            fetched.high_watermark,
            fetched.last_stable_offset,
            fetched.log_start_offset,
            NO_DIVERGENCE if diverging is None else EpochEndOffset(diverging.epoch, diverging.end_offset),
            aborted_transactions=self._aborted_transactions(fetched.aborted),
            preferred_read_replica=fetched.preferred_id,
            records=fetched.slice.data,
            stored_ms=fetched.stored_ms,
        )

    def _refusal(self, partition: FetchedPartition, refused: RefusedError) -> PartitionData:
        code = refused.code if self._version >= IDS_SINCE else code_by_name(refused.code)
        leader = NO_LEADER
        if code in NOT_LEADING:
            node = self._context.node
            topic = partition.topic
            topic_id = topic if isinstance(topic, UUID) else node.image.topic_ids.get(topic)
            leader = current_leader(node, topic_id, partition.index)
        return PartitionData(
            partition.index,
            code,
            high_watermark=-1,
            log_start_offset=refused.earliest if isinstance(refused, OffsetOutOfRangeError) else -1,
            current_leader=leader,
            aborted_transactions=self._aborted_transactions(()),
            records=b"",
        )


def _cancel(future: asyncio.Future[Answers], _: object) -> None:
    future.cancel()


def _as_read(answers: Answers) -> Answers:
    return answers


def _partitions_count(request: FetchRequest) -> int:
    """Return the number of partitions in the request, plus one for each topic."""
    count = 0
    for topic in request.topics:
        count += 1 + len(topic.partitions)
    return count


def _add_partitions(fetched: FetchSet, topics: Iterable[FetchTopic], *, uses_ids: bool) -> None:
    for topic in topics:
        wanted = [
            (
                query.partition,
                ReadPosition(
                    query.fetch_offset,
                    max(0, query.partition_max_bytes),
                    query.current_leader_epoch,
                    query.last_fetched_epoch,
                    query.log_start_offset,
                    None if query.high_watermark == UNKNOWN_HIGH_WATERMARK else query.high_watermark,
                ),
            )
            for query in topic.partitions
        ]
        fetched.add(topic.topic_id if uses_ids else topic.topic, wanted)


def _check_cluster(caller: Caller, context: KafkaContext, request: FetchRequest) -> None:
    if request.cluster_id is not None and request.cluster_id != (cluster_id := context.node.cluster_id):
        raise _refusal_error(
            caller,
            request,
            ErrorCode.INCONSISTENT_CLUSTER_ID,
            f"this is cluster {cluster_id}, not {request.cluster_id}",
        )


def _follower(caller: Caller, version: int, request: FetchRequest) -> Follower | None:
    """Return the follower that has sent the request, or None if a consumer has sent it.

    Raise RefusedError if the sender may not fetch as that broker, or if its broker epoch is not the current one (S9).
    """
    state = request.replica_state
    broker_id = state.replica_id if version >= REPLICA_EPOCH_SINCE else request.replica_id
    if broker_id < 0:
        return None
    if not caller.listener.is_replication:
        raise _refusal_error(
            caller,
            request,
            ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
            f"listener {caller.listener.name} is for clients: followers fetch over inter.broker.listener.name",
        )
    if not caller.identity.is_node and not caller.speaks_for(broker_id):
        raise _refusal_error(
            caller,
            request,
            ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
            f"the certificate does not carry the name node-{broker_id}",
        )
    if caller.identity.is_node and caller.identity.principal != node_principal(broker_id):
        raise _refusal_error(
            caller,
            request,
            ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
            f"this connection belongs to {caller.identity.principal}, not to broker {broker_id}",
        )
    broker = caller.listener.context.node.image.brokers.get(broker_id)
    if broker is None:
        raise _refusal_error(
            caller, request, ErrorCode.BROKER_ID_NOT_REGISTERED, f"broker {broker_id} is not registered"
        )
    if state.replica_epoch != broker.epoch:
        raise _refusal_error(
            caller,
            request,
            ErrorCode.STALE_BROKER_EPOCH,
            f"broker {broker_id} is registered in epoch {broker.epoch}, not {state.replica_epoch}",
        )
    caller.expect_follower()
    return Follower(broker_id, broker.epoch)


def _refusal_error(caller: Caller, request: FetchRequest, code: ErrorCode, reason: str) -> RefusedError:
    broker_id = max(request.replica_id, request.replica_state.replica_id)
    caller.listener.context.refusals.log_once(
        "fetch refused", address=caller.address, replica_id=broker_id, code=code.name, reason=reason
    )
    return RefusedError(code, reason)
