"""The short way of a Produce that repeats an earlier one of its connection, except for the records.

A producer names the same partition again and again, in the same bytes. Such a request is not decoded, its topic and
rights are not looked up, and its answer is made from bytes of which only the numbers change.

Invariant: client and log get what `produce.handle` would give them. So a known partition is forgotten with the image,
the identity and the ACLs that it was found with (S7, S17), the records go through the same `Replica.append_now`, and
everything unusual takes the usual way: a request that must wait for earlier ones (S14), several batches, a check in a
thread, the first batch of a transaction.
"""

import asyncio
from collections.abc import Callable
from struct import Struct
from typing import TYPE_CHECKING, Final

from api.batch_checks import LOOP_WEIGHT_MAX, PLAIN_BYTES, weight_of_batch
from api.kafka.context import Caller
from api.kafka.flow.pending_answer import PendingAnswer
from api.kafka.order.request_order import RequestOrder
from api.kafka.order.served_api import ServedApi
from api.kafka.records import produce
from api.kafka.records.produced_transaction import transactional_producer
from broker.errors import OutcomeUnknownError
from broker.purgatory import Completion, Outcome
from broker.replication.replica import ACKS_ALL, ACKS_LEADER, ACKS_NONE, Replica
from broker.transactions.transaction import HTTP_ID_PREFIX
from logstore.append_rules import CheckedBatches, check_append
from logstore.log_answers import AppendResult
from metadata.access.acls import Operation, ResourceType
from metadata.image import Image, Topic
from wire.codec import encode
from wire.connection import RequestFrame, ServerConnection
from wire.errors import RefusedError
from wire.messages.headers import RequestHeader
from wire.messages.produce import (
    VERSIONS,
    PartitionProduceData,
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
    TopicProduceResponse,
)
from wire.record_batch import HEADER_BYTES, LENGTH_END
from wire.schema import Message

if TYPE_CHECKING:
    from broker.access.identity import Identity

DESTINATIONS_MAX: Final = 100
"""Partitions that one connection remembers, with less than 1 KiB each; the requests for others take the usual way."""
TRANSACTIONAL_ID_LENGTH_MAX: Final = 200
BATCH_BYTES_MAX: Final = LOOP_WEIGHT_MAX * PLAIN_BYTES
"""A thread checks larger batches."""
NO_RECORDS_BYTES: Final = 4
"""After the index of the only partition, a request without records has so many bytes: in flexible versions a length of
one byte and three empty lists of tags, in others a length of four bytes."""
TAGS_BYTES: Final = 3
NO_TAGS: Final = bytes(TAGS_BYTES)
OFFSETS_BYTES: Final = 24
CORRELATION_ID_END: Final = 8

_LENGTH: Final = Struct(">i")


class NotRepeated:
    """A request that must take the usual way."""


NOT_REPEATED: Final = NotRepeated()


class Destination:
    """A partition as the requests of one client name it, and their answer without its numbers."""

    __slots__ = (
        "_after",
        "_before",
        "_pack",
        "_size",
        "acks",
        "in_transaction",
        "is_flexible",
        "replica",
        "request",
        "timeout_ms",
        "topic",
        "version",
    )

    def __init__(self, version: int, request: ProduceRequest, topic: Topic, replica: Replica, timeout_ms: int) -> None:
        """`request` has one partition and no records."""
        self.version = version
        self.is_flexible = VERSIONS.is_flexible(version)
        self.request = request
        self.acks = request.acks
        self.in_transaction = request.transactional_id is not None
        self.topic = topic
        self.replica = replica
        self.timeout_ms = timeout_ms
        low, high = self._encoded(0), self._encoded(-1)
        start = next(at for at in range(CORRELATION_ID_END, len(low)) if low[at] != high[at])
        self._size = low[: CORRELATION_ID_END - _LENGTH.size]
        self._before = low[CORRELATION_ID_END:start]
        self._after = low[start + OFFSETS_BYTES :]
        self._pack = Struct(f">{len(self._size)}si{len(self._before)}sqqq{len(self._after)}s").pack

    def _encoded(self, number: int) -> bytes:
        header = RequestHeader(produce.API_KEY, self.version, number)
        return b"".join(ServerConnection.respond(header, self.response(number, number, number)))

    def response(self, base_offset: int, timestamp_ms: int, log_start_offset: int) -> ProduceResponse:
        (topic,) = self.request.topic_data
        index = topic.partition_data[0].index
        partition = PartitionProduceResponse(index, 0, base_offset, timestamp_ms, log_start_offset)
        return ProduceResponse([TopicProduceResponse(topic.name, topic.topic_id, [partition])])

    def encoded(self, correlation_id: int, base_offset: int, timestamp_ms: int, log_start_offset: int) -> bytes:
        """The `response` as `ServerConnection.respond` encodes it."""
        return self._pack(
            self._size, correlation_id, self._before, base_offset, timestamp_ms, log_start_offset, self._after
        )


class PendingProduce(PendingAnswer):
    """A repeated Produce with acks=all, until its records are safe (S2)."""

    __slots__ = ("_appended", "_caller", "_destination", "_log_start_offset", "_on_answer", "_waiter", "answer")

    def __init__(
        self,
        header: RequestHeader,
        began_s: float,
        destination: Destination,
        appended: AppendResult,
        owner: "RepeatedProduces",
    ) -> None:
        self.answer: asyncio.Future[bytes | Message | None] = asyncio.get_running_loop().create_future()
        super().__init__(header, self.answer, began_s)
        replica = destination.replica
        self._caller = owner.caller
        self._on_answer = owner.on_answer
        self._destination = destination
        self._appended = appended
        self._log_start_offset = replica.log.log_start_offset
        self._waiter = owner.caller.listener.context.node.purgatory.wait(
            replica.safe_key, appended.last_offset + 1, timeout_ms=destination.timeout_ms, complete=self._complete
        )

    def cancel(self) -> None:
        super().cancel()
        self._caller.listener.context.node.purgatory.cancel(self._waiter)

    def _complete(self, completion: Completion) -> None:
        self.answer.set_result(self._answer(completion))
        self._on_answer()

    def _answer(self, completion: Completion) -> bytes | Message:
        destination, appended = self._destination, self._appended
        if completion is Outcome.REACHED:
            numbers = appended.base_offset, appended.timestamp_ms, self._log_start_offset
            if self._caller.throttle.is_on:
                return destination.response(*numbers)
            return destination.encoded(self.header.correlation_id, *numbers)
        if completion is Outcome.EXPIRED:
            completion = destination.replica.commit_timeout_error(appended, timeout_ms=destination.timeout_ms)
        assert isinstance(completion, OutcomeUnknownError), completion
        return produce.refusal(self._caller, self.header, destination.request, completion, destination.topic)


RepeatedAnswer = bytes | Message | PendingProduce | NotRepeated | None
"""Encoded, a refusal, pending, none (acks=0), or not from here."""


class RepeatedProduces:
    """The partitions to which one connection produces, by the bytes with which its requests name them."""

    __slots__ = ("_by_name", "_identity", "_image", "_order", "_rights_changes", "_starts", "caller", "on_answer")

    def __init__(self, caller: Caller, order: RequestOrder, on_answer: Callable[[], None]) -> None:
        """`on_answer` is called when the future of a `PendingProduce` is done."""
        self.caller = caller
        self.on_answer = on_answer
        self._order = order
        self._by_name: dict[bytes, Destination] = {}
        self._starts: tuple[int, ...] = ()
        """Where the records may begin: how long the keys of `_by_name` are."""
        self._image: Image | None = None
        self._identity: Identity | None = None
        self._rights_changes = 0

    def handle(self, served: ServedApi, frame: RequestFrame, began_s: float) -> RepeatedAnswer:
        """Append the records and return the answer, or NOT_REPEATED with nothing done."""
        if (recognised := self._recognise(frame)) is None:
            return NOT_REPEATED
        destination, records = recognised
        acks, replica = destination.acks, destination.replica
        try:
            checked = self._check_if_due(replica, records)
            appended = replica.append_now(
                records, acks=acks, checked=checked, in_transaction=destination.in_transaction
            )
        except (RefusedError, OutcomeUnknownError) as error:
            return produce.refusal(self.caller, frame.header, frame.request(), error, destination.topic)
        if acks == ACKS_NONE:
            return None
        if acks == ACKS_ALL and replica.high_watermark <= appended.last_offset:
            pending = PendingProduce(frame.header, began_s, destination, appended, self)
            self._order.add_append(pending.answer, served, destination.request)
            return pending
        return destination.encoded(
            frame.header.correlation_id, appended.base_offset, appended.timestamp_ms, replica.log.log_start_offset
        )

    def _recognise(self, frame: RequestFrame) -> tuple[Destination, memoryview] | None:
        """The request's destination and its batch; None if it must take the usual way."""
        body, checks = frame.body, self.caller.record_checks
        for start in self._starts:
            found = self._by_name.get(bytes(body[:start]))
            if found is None:
                continue
            if (
                found.version != frame.header.api_version
                or checks.turn is not None
                or self._order.has_changes
                or not found.replica.is_leader
                or found.replica.log.config.reads_records
                or not self._is_current()
            ):
                return None
            records = _only_batch(body, start, is_flexible=found.is_flexible)
            if records is None or (checks.is_next_due(records) and weight_of_batch(records) > LOOP_WEIGHT_MAX):
                return None
            if found.in_transaction and not _continues_transaction(found.replica, records):
                return None
            return found, records
        return None

    def _check_if_due(self, replica: Replica, batch: memoryview) -> CheckedBatches | None:
        """Read the records of the batch if the sample has it."""
        if not self.caller.record_checks.is_due(batch):
            return None
        now_ms = self.caller.listener.context.node.machine.clock.wall_ms()
        return check_append(batch, replica.log.config, now_ms=now_ms, reads_all=True)

    def _is_current(self) -> bool:
        """Whether image, identity and ACLs are those of the known partitions."""
        node = self.caller.listener.context.node
        return (
            node.image is self._image
            and self.caller.identity is self._identity
            and node.authorizer.changes == self._rights_changes
        )

    def learn(self, frame: RequestFrame, request: Message) -> None:
        """Remember the partition of a request that was handled in the usual way, if it has only one."""
        assert isinstance(request, ProduceRequest), request
        topics = request.topic_data
        if len(topics) != 1 or len(topics[0].partition_data) != 1:
            return
        if not self._is_current():
            self._forget_all()
        body, version = frame.body, frame.header.api_version
        is_known = any(bytes(body[:start]) in self._by_name for start in self._starts)
        if is_known or len(self._by_name) >= DESTINATIONS_MAX or version < produce.ZSTD_SINCE:
            return
        if (found := self._find(version, request)) is None:
            return
        name = b"".join(encode(found.request, version))[:-NO_RECORDS_BYTES]
        if body[: len(name)] == name:
            self._by_name[name] = found
            self._starts = tuple({*self._starts, len(name)})

    def _forget_all(self) -> None:
        node = self.caller.listener.context.node
        self._by_name.clear()
        self._starts = ()
        self._image, self._identity = node.image, self.caller.identity
        self._rights_changes = node.authorizer.changes

    def _find(self, version: int, request: ProduceRequest) -> Destination | None:
        """The destination of such requests; None if the client may not send them, or needs to ask each time."""
        (data,) = request.topic_data
        index, acks = data.partition_data[0].index, request.acks
        context = self.caller.listener.context
        if not (
            context.node.authorizer.is_off
            or (data.name or data.topic_id.int) in context.written_topics.of(self.caller.identity)
        ):
            return None
        if request.transactional_id is not None and not self._may_use(request.transactional_id):
            return None
        try:
            topic = context.led.topic(data.topic_id if version >= produce.IDS_SINCE else data.name)
            replica = topic.replica(index)
        except RefusedError:
            return None
        if topic.is_internal or acks not in (ACKS_NONE, ACKS_LEADER, ACKS_ALL):
            return None
        bare = TopicProduceData(data.name, data.topic_id, [PartitionProduceData(index)])
        return Destination(
            version,
            ProduceRequest(request.transactional_id, acks, request.timeout_ms, [bare]),
            topic.topic,
            replica,
            produce.wait_ms(context.settings, request),
        )

    def _may_use(self, transactional_id: str) -> bool:
        if len(transactional_id) > TRANSACTIONAL_ID_LENGTH_MAX or transactional_id.startswith(HTTP_ID_PREFIX):
            return False
        authorizer = self.caller.listener.context.node.authorizer
        return authorizer.is_off or authorizer.may(
            self.caller.identity, Operation.WRITE, ResourceType.TRANSACTIONAL_ID, transactional_id, logs_refusal=False
        )


def _continues_transaction(replica: Replica, batch: memoryview) -> bool:
    producer = transactional_producer(batch)
    try:
        return producer is not None and replica.log.has_open_transaction(producer.producer_id, producer.epoch)
    except RefusedError:
        return False


def _only_batch(body: memoryview, start: int, *, is_flexible: bool) -> memoryview | None:
    """The records whose length is at `start`; None unless they are one whole batch that the loop can check."""
    if is_flexible:
        size_bytes, start = _compact_size(body, start)
        end = start + size_bytes
        if body[end : end + TAGS_BYTES] != NO_TAGS:
            return None
    else:
        if len(body) < start + _LENGTH.size:
            return None
        (size_bytes,) = _LENGTH.unpack_from(body, start)
        start += _LENGTH.size
        end = start + size_bytes
    if not HEADER_BYTES <= size_bytes <= BATCH_BYTES_MAX or end > len(body):
        return None
    records = body[start:end]
    return records if _LENGTH.unpack_from(records, LENGTH_END - _LENGTH.size)[0] == size_bytes - LENGTH_END else None


def _compact_size(body: memoryview, start: int) -> tuple[int, int]:
    """The length of compact bytes and where they begin; (-1, ...) if there are none, or the length is no valid one."""
    value = shift = 0
    for at in range(start, min(start + 5, len(body))):
        byte = body[at]
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return value - 1, at + 1
        shift += 7
    return -1, start
