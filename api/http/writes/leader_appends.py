"""Appends record batches at the partition's leader, on this node or on another node.

Invariants: the outcome `not_written` means that the records were refused before the append (S15). Batches that may have
reached a leader are sent again only if they carry a producer id, by which the log detects duplicates (S13).
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

import msgspec

from api.http.forwarding.forwarder import forwarder_of
from api.http.forwarding.leading import Target, WriteKind, at_leader, while_it_leads
from api.http.forwarding.record_link import current_client, may_use_link, needs_http
from api.http.protocol.errors import RETRIABLE, ApiError, Outcome
from api.http.protocol.in_flight import request_bytes
from broker.appends.clock_skew import correct_after_clock_change
from broker.appends.outside_transaction import AppendRecords, append_at
from broker.schemas.validation import check_at_leader
from wire.errors import RefusedError
from wire.record_batch import read_header

if TYPE_CHECKING:
    from api.http.forwarding.forwarder import ForwardedAnswer
    from api.http.routing.context import Context
    from api.http.writes.idempotence import ProducerStamp
    from broker.access.identity import Identity
    from broker.replication.replica import Replica
    from metadata.image import Broker, Topic

ACKS: Final = {"all": -1, "-1": -1, "0": 0, "1": 1}
ASK_NEXT_LEADER_S: Final = 0.25
"""How long an idempotent write still waits for a replaced leader, before it is sent to the next leader."""


class ProduceOptions(msgspec.Struct, frozen=True, gc=False):
    """The options of a produce request, taken from its query and its headers."""

    acks: int
    timeout_ms: int
    expected_offset: int | None
    may_forward: bool
    """Whether this node may forward the write to the leader. False if another node has forwarded it already."""
    producer: ProducerStamp | None = None
    """The producer id, epoch and sequence of an idempotent request, or None for any other request."""


class AppendedRecords(msgspec.Struct, frozen=True, gc=False):
    """Where records were appended. `timestamp_ms` is the leader's append time, or -1 if each record kept its own."""

    base_offset: int
    last_offset: int
    timestamp_ms: int
    leader: Broker
    is_duplicate: bool
    """Whether an earlier attempt had already appended these records, at these offsets (S13)."""


class SeveralClientsError(Exception):
    """Joined records of several clients can't be forwarded, because an HTTP request can name only one client.

    This is raised when the record link can't be used. Nothing was written.
    """


class ForwardedReceipt(msgspec.Struct):
    base_offset: int
    last_offset: int
    timestamp: int
    duplicate: bool = False


_receipt_decoder: Final = msgspec.json.Decoder(ForwardedReceipt)


async def append_batches(
    context: Context,
    topic: Topic,
    partition: int,
    batches: bytearray,
    options: ProduceOptions,
    *,
    clients: tuple[Identity, ...] = (),
) -> AppendedRecords:
    """Append batches at the partition's leader within `options.timeout_ms`, even if the leader changes meanwhile.

    `clients` are the clients that sent the records. The default is the client of the current request. A failure raises
    an ApiError whose outcome says whether the records may have been written.
    """
    clients = clients or (current_client(),)
    clock = asyncio.get_running_loop().time
    started = clock()
    started_ms = context.node.clock.wall_ms()
    deadline = started + options.timeout_ms / 1000
    target = Target(context, topic, partition, options.may_forward)
    header = read_header(batches)
    is_idempotent = header is not None and header.producer_id >= 0

    def left_ms() -> int:
        return max(1, int((deadline - clock()) * 1000))

    def correct_times() -> int:
        """Correct the timestamps that this node gave the records if its clock was set back. Return the wall time."""
        wall_ms = context.node.clock.wall_ms()
        expected_ms = started_ms + int((clock() - started) * 1000)
        correct_after_clock_change(batches, wall_ms=wall_ms, expected_ms=expected_ms)
        return wall_ms

    async def locally(replica: Replica, leader: Broker) -> AppendedRecords:
        wall_ms = correct_times()
        # An append writes offsets into the buffer. An idempotent batch may be retried, so it keeps its original bytes.
        buffer = bytearray(batches) if is_idempotent else batches
        appended = await replica.append(
            buffer,
            acks=options.acks,
            timeout_ms=left_ms(),
            expected_offset=options.expected_offset,
            checked=await check_at_leader(
                context.node.schemas, topic, buffer, replica.log.config, now_ms=wall_ms, writers=clients
            ),
        )
        return AppendedRecords(
            appended.base_offset, appended.last_offset, appended.timestamp_ms, leader, appended.is_duplicate
        )

    async def remotely(leader: Broker) -> AppendedRecords:
        sent_ms = correct_times()
        expected = options.expected_offset
        call = AppendRecords(topic.topic_id, partition, batches, options.acks, left_ms(), sent_ms, expected, clients)
        return await _append_remotely(target, leader, call, is_idempotent=is_idempotent)

    held = request_bytes()
    # The batches count in addition to the request's body, which is still in memory.
    held.add_body_unchecked(len(batches))
    try:
        return await at_leader(
            target,
            locally=locally,
            remotely=remotely,
            wait_s=options.timeout_ms / 1000,
            write=WriteKind.IDEMPOTENT if is_idempotent else WriteKind.PLAIN,
        )
    finally:
        held.add_body_unchecked(-len(batches))


async def _append_remotely(
    target: Target, leader: Broker, call: AppendRecords, *, is_idempotent: bool
) -> AppendedRecords:
    # The next leader can find out whether an idempotent write is in the log. Only the former leader knows that about a
    # plain write, so a plain write waits longer for its answer.
    longer_s = ASK_NEXT_LEADER_S if is_idempotent else target.context.settings.former_leader_wait_s
    try:
        async with while_it_leads(target, leader, longer_s=longer_s):
            return await _forward(target.context, leader, target.topic, call)
    except TimeoutError:
        message = f"broker {leader.broker_id} got the records, then lost its leadership, and has not responded"
        raise ApiError(503, RETRIABLE, message, outcome=Outcome.UNKNOWN) from None


async def _forward(context: Context, leader: Broker, topic: Topic, call: AppendRecords) -> AppendedRecords:
    """Send an append to the leader over the record link, or as an HTTP request if the link can't be used."""
    if may_use_link(context):
        try:
            done = await append_at(context.node, leader, call)
            return AppendedRecords(done.base_offset, done.last_offset, done.timestamp_ms, leader, done.is_duplicate)
        except RefusedError as refused:
            if not needs_http(refused):
                raise
    if call.clients != (current_client(),):
        raise SeveralClientsError
    query = {"acks": str(call.acks), "timeout": str(call.timeout_ms)}
    if call.expected_offset is not None:
        query["expected_offset"] = str(call.expected_offset)
    answer = await forwarder_of(context).append(
        leader, topic, call.partition, call.batches, query, sent_ms=call.sent_ms
    )
    return _decode_receipt(answer, leader)


def _decode_receipt(answer: ForwardedAnswer, leader: Broker) -> AppendedRecords:
    try:
        receipt = _receipt_decoder.decode(answer.body)
    except msgspec.DecodeError:
        message = f"broker {leader.broker_id} took the records, but its response cannot be read"
        raise ApiError(503, RETRIABLE, message, outcome=Outcome.UNKNOWN) from None
    return AppendedRecords(receipt.base_offset, receipt.last_offset, receipt.timestamp, leader, receipt.duplicate)
