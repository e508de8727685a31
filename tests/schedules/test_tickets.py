"""The answer to the revocation of a ticket is final (D2)."""

from dataclasses import replace
from unittest.mock import patch

import pytest
from msgspec import structs

from broker.replication.leader import FollowerState
from broker.replication.replica import Replica
from broker.schedules import target
from broker.schedules.calls import AppendDueRecords, IssueTicket, RevokeTicket, TicketUse
from tests.cli.backups.sites import records
from wire.errors import RefusedError
from wire.record_batch import build_batch


class Leader:
    def __init__(self, site):
        self._target, self._key = target.Target(site.node, site.node.schemas), site.replica().key

    async def issue(self):
        return await self._target.answer(IssueTicket(*self._key, 77))

    async def append(self, ticket):
        batch = build_batch(records(b"v"), producer_id=77, producer_epoch=0, base_sequence=ticket.sequence)
        return await self._target.answer(AppendDueRecords(*self._key, ticket, batch))

    async def revoke(self, ticket, offset=None):
        return await self._target.answer(RevokeTicket(*self._key, ticket, offset or ticket.end_offset))


async def test_a_ticket_allows_one_append_and_none_after_its_revocation(site):
    leader = Leader(site)
    await leader.append(used := await leader.issue())
    assert (await leader.revoke(used)).is_written
    unused = await leader.issue()
    assert [(await leader.revoke(unused)).is_written for _ in range(2)] == [False, False]
    for ticket in (used, unused):
        with pytest.raises(RefusedError):
            await leader.append(ticket)
    assert site.replica().high_watermark == 1


async def test_a_leader_without_memory_for_new_producers_still_takes_due_records(site):
    site.replica().log.disk.producer_bytes_left = 0
    leader = Leader(site)
    await leader.append(await leader.issue())
    assert site.replica().high_watermark == 1


async def test_a_log_that_has_forgotten_the_producer_is_searched_in_steps(site, monkeypatch):
    monkeypatch.setattr(target, "SEARCH_BYTES", 1)
    monkeypatch.setattr(target, "SEARCH_READS_MAX", 3)
    leader = Leader(site)
    ticket = await leader.issue()
    await site.fill(4)
    await leader.append(ticket)
    site.replica().log.known_producers().expire(2**62)
    assert await leader.revoke(ticket) == TicketUse(is_written=False, search_offset=3)
    assert await leader.revoke(ticket, 3) == TicketUse(is_written=True)


async def test_a_new_leader_gives_no_answer_while_a_follower_may_still_have_the_batch(site, monkeypatch):
    monkeypatch.setattr(target, "ANSWER_S", 0.05)
    ticket, successor = await Leader(site).issue(), Leader(site)
    silent = FollowerState(broker_id=2, log_end_offset=-1, last_caught_up_ms=0, is_in_sync=True)
    with patch.object(Replica, "follower_states", lambda _: [silent]), pytest.raises(RefusedError):
        await successor.revoke(ticket)
    with patch.object(Replica, "follower_states", lambda _: [replace(silent, log_end_offset=0)]):
        assert not (await successor.revoke(ticket)).is_written


async def test_a_leader_from_before_the_ticket_gives_no_answer(site):
    leader = Leader(site)
    with pytest.raises(RefusedError, match="is changing"):
        await leader.revoke(structs.replace(await leader.issue(), leader_epoch=99))
