"""The part of a partition's leader in deliveries: it issues tickets, appends due records, and says what was written.

A coordinator gets a ticket, commits an intent that names the ticket, and only then sends the batch. A ticket allows one
append, in the leader epoch that issued it. If the coordinator or its successor does not know what became of the batch,
it has the ticket revoked. After that the batch is either committed, or can never be appended, however late it arrives.

Invariant (D2): the answer to `RevokeTicket` is final.
"""

import asyncio
import itertools
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from broker.node_context import NodeContext
from broker.replication.replica import ACKS_ALL, Replica
from broker.schedules.calls import ANSWER_S, AppendDueRecords, IssueTicket, RevokeTicket, Ticket, TicketUse
from broker.schedules.record_checks import naming_too_large
from broker.schemas.client import SchemaClient
from broker.schemas.validation import check_at_leader
from logstore.append_rules import CheckedBatches, check_append
from logstore.last_space import Rank
from logstore.log_answers import DamagedRangeError
from wire.errors import ErrorCode, InvalidRecord, InvalidRecordsError, RefusedError
from wire.record_batch import iterate_batches

if TYPE_CHECKING:
    from uuid import UUID

TICKET_MS: Final = 60_000
"""How long an unused ticket is kept at least."""
POLL_INTERVAL_S: Final = 0.02
SEARCH_BYTES: Final = 1 << 20
SEARCH_READS_MAX: Final = 64


class _Issued(NamedTuple):
    ticket: Ticket
    issued_ms: float


class Target:
    """Answers the calls of coordinators for the partitions that this broker leads. Use it on the node's loop."""

    def __init__(self, node: NodeContext, schemas: SchemaClient) -> None:
        self._node = node
        self._schemas = schemas
        self._numbers = itertools.count()
        self._tickets: dict[tuple[UUID, int, int], _Issued] = {}
        """The unused tickets by topic id, partition and number, oldest first."""

    async def answer(self, call: IssueTicket | AppendDueRecords | RevokeTicket) -> Any:
        replica = self._node.replica(call.topic_id, call.partition)
        if not replica.is_leader:
            raise _not_leader(replica)
        match call:
            case IssueTicket():
                return self._issue(replica, call.producer_id)
            case AppendDueRecords():
                return await self._append(replica, call)
            case RevokeTicket():
                return await self._revoke(replica, call)

    def _issue(self, replica: Replica, producer_id: int) -> Ticket:
        """Issue a ticket, unless too few replicas are in sync. That spares the coordinator two writes."""
        log = replica.log
        now_ms = self._node.clock.monotonic_ms()
        if not replica.has_enough_in_sync:
            follower_ids = [follower.broker_id for follower in replica.follower_states()]
            full_ids = sorted(self._node.short_disks.full_ids.intersection(follower_ids))
            advice = f"free space on the full disks of nodes {full_ids}" if full_ids else "start its brokers"
            reason = f"{replica.name} has fewer in-sync replicas than min.insync.replicas: {advice}"
            raise RefusedError(ErrorCode.NOT_ENOUGH_REPLICAS, reason)
        while self._tickets and self._tickets[oldest := next(iter(self._tickets))].issued_ms < now_ms - TICKET_MS:
            del self._tickets[oldest]
        known = log.known_producers().entries.get(producer_id)
        log.check_producers()
        sequence = 0 if known is None else known.next_sequence
        ticket = Ticket(next(self._numbers), replica.leader_epoch, producer_id, sequence, log.log_end_offset)
        self._tickets[*replica.key, ticket.number] = _Issued(ticket, now_ms)
        return ticket

    def _take(self, replica: Replica, ticket: Ticket) -> bool:
        """Make a ticket useless, and return whether it was valid."""
        key = *replica.key, ticket.number
        if (issued := self._tickets.get(key)) is None or issued.ticket != ticket:
            return False
        del self._tickets[key]
        return ticket.leader_epoch == replica.leader_epoch

    async def _append(self, replica: Replica, call: AppendDueRecords) -> list[InvalidRecord]:
        config = replica.log.config
        now_ms = self._node.clock.wall_ms()
        if (topic := self._node.image.topics.get(call.topic_id)) is None:
            raise _not_leader(replica)
        try:
            checked = await check_at_leader(self._schemas, topic, call.batch, config, now_ms=now_ms)
            checked = checked or check_append(call.batch, config, now_ms=now_ms)
        except RefusedError as refused:
            checked = CheckedBatches([], naming_too_large(refused, call.batch, config))
        # Nothing is awaited from here until the batch is in the log, so no revocation can come in between.
        if not self._take(replica, call.ticket):
            raise _not_leader(replica)
        if isinstance(checked.fault, InvalidRecordsError):
            return list(checked.fault.unquoted)  # not every reader of a schedule's obstacle may see its record
        if checked.fault is not None:
            raise checked.fault
        appended = await replica.append(
            call.batch,
            acks=ACKS_ALL,
            timeout_ms=int(ANSWER_S * 1000),
            checked=checked,
            admits_any_producer=True,
            rank=Rank.DRAINING if call.is_draining else Rank.NEW_WORK,
        )
        if appended.is_duplicate:
            reason = f"a client of {replica.name} has used the producer id of the schedules"
            raise RefusedError(ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, reason)
        return []

    async def _revoke(self, replica: Replica, call: RevokeTicket) -> TicketUse:
        ticket = call.ticket
        leader_epoch = replica.leader_epoch
        if leader_epoch < ticket.leader_epoch:
            raise _not_leader(replica)
        if self._take(replica, ticket):
            return TicketUse(is_written=False)
        end_offset = await self._wait_until_final(replica)
        producers = replica.log.known_producers()
        replica.log.check_producers()
        if (known := producers.entries.get(ticket.producer_id)) is not None and known.batches:
            return TicketUse(is_written=known.batches[-1].last_offset >= ticket.end_offset)
        if ticket.producer_id > producers.forgotten_up_to:
            return TicketUse(is_written=False)
        use = await _search(replica, ticket, call.search_offset, end_offset)
        if replica.leader_epoch != leader_epoch:
            raise _not_leader(replica)
        return use

    async def _wait_until_final(self, replica: Replica) -> int:
        """Wait until the log's present records are committed, and no other records can take their place.

        A follower may still have a batch of the former leader that this leader lacks. If that follower were elected
        next, it would commit the batch. It has dropped the batch once it has fetched in this leader's epoch.
        """
        loop = self._node.loop
        leader_epoch = replica.leader_epoch
        end_offset = replica.log.log_end_offset
        deadline_s = loop.time() + ANSWER_S / 2
        while replica.leader_epoch == leader_epoch:
            if replica.high_watermark >= end_offset and _have_followers_fetched(replica):
                return end_offset
            if loop.time() >= deadline_s:
                reason = f"writes to {replica.name} are not committed: start its brokers, or look at their disks"
                raise RefusedError(ErrorCode.NOT_ENOUGH_REPLICAS, reason)
            await asyncio.sleep(POLL_INTERVAL_S)
        raise _not_leader(replica)


def _have_followers_fetched(replica: Replica) -> bool:
    """Whether every replica that may be elected has fetched in this leader epoch."""
    in_sync = (follower for follower in replica.follower_states() if follower.is_in_sync)
    # With enough in-sync replicas, a partition has no eligible replicas besides them.
    return replica.has_enough_in_sync and all(follower.log_end_offset >= 0 for follower in in_sync)


async def _search(replica: Replica, ticket: Ticket, offset: int, end_offset: int) -> TicketUse:
    """Look for a ticket's batch in the log, because the log may have forgotten its producer.

    A batch that is deleted or damaged counts as not written, because a second record is better than none.
    """
    for _ in range(SEARCH_READS_MAX):
        offset = max(offset, replica.earliest_offset)
        if offset >= end_offset:
            return TicketUse(is_written=False)
        try:
            found = (await replica.fetch(offset, max_bytes=SEARCH_BYTES)).slice
        except DamagedRangeError as damaged:
            offset = damaged.next_offset
            continue
        for batch in iterate_batches(found.data):
            if batch.producer_id == ticket.producer_id and batch.base_offset >= ticket.end_offset:
                return TicketUse(is_written=True)
            if batch.partition_leader_epoch > ticket.leader_epoch:
                return TicketUse(is_written=False)
        offset = found.next_offset
        await asyncio.sleep(0)
    return TicketUse(is_written=False, search_offset=offset)


def _not_leader(replica: Replica) -> RefusedError:
    return RefusedError(ErrorCode.NOT_LEADER_OR_FOLLOWER, f"the leader of {replica.name} is changing")
