"""Bugs of schedules, put into real nodes one at a time."""

import contextlib
from collections.abc import Iterator
from typing import Any
from unittest.mock import patch

from broker.schedules import changes, deliveries, shard, target
from broker.schedules.calls import TicketUse
from broker.schedules.core import ScheduleCore
from broker.schedules.deliveries import Deliveries
from broker.schedules.records import RECEIPTS
from tests.simulation.harness.kinds import SCHEDULES
from tests.simulation.harness.mutant import Mutants

MUTANTS = Mutants()
mutant = MUTANTS.add


@contextlib.contextmanager
def _assuming(*, is_written: bool) -> Iterator[None]:
    async def was_written(*_: Any) -> bool:
        return is_written

    with patch.object(Deliveries, "_was_written", was_written):
        yield


@mutant("a batch whose answer is lost counts as not written", "D2", "D3", kind=SCHEDULES)
def due_records_sent_again() -> Iterator[None]:
    with _assuming(is_written=False):
        yield


@mutant("a batch whose answer is lost counts as written", "D2", kind=SCHEDULES)
def due_records_given_up() -> Iterator[None]:
    with _assuming(is_written=True):
        yield


@mutant("a new coordinator ignores the intents of its predecessor", "D2", "D3", kind=SCHEDULES)
def intents_forgotten_after_failover() -> Iterator[None]:
    with patch.object(shard.ScheduleShard, "_load_record", lambda *_: None):
        yield


@mutant("a revoked ticket still allows its append", "D2", "D3", kind=SCHEDULES)
def revoked_tickets_count() -> Iterator[None]:
    revoke = target.Target._revoke

    async def revoke_and_keep(leader: target.Target, *arguments: Any) -> TicketUse:
        tickets = dict(leader._tickets)
        use = await revoke(leader, *arguments)
        leader._tickets |= tickets
        return use

    with patch.object(target.Target, "_revoke", revoke_and_keep):
        yield


@mutant("a batch of a producer that the log has forgotten counts as not written", "D2", "D3", kind=SCHEDULES)
def forgotten_producers_not_searched() -> Iterator[None]:
    async def search(*_: Any) -> TicketUse:
        return TicketUse(is_written=False)

    with patch.object(target, "_search", search):
        yield


@mutant("a cancel succeeds while its schedule is being delivered", "D3", kind=SCHEDULES)
def cancel_overtakes_delivery() -> Iterator[None]:
    cancel = changes.cancel

    async def cancel_late(coordinator: shard.ScheduleShard, call: Any) -> bool:
        entry = coordinator.core.entry(call.topic_id, changes.digest_of(call.schedule_id))
        is_new = coordinator.core.entry(RECEIPTS, call.request) is None
        return await cancel(coordinator, call) or (is_new and entry is not None)

    with patch.object(changes, "cancel", cancel_late):
        yield


@mutant("a repeated request is carried out again", "D2", "D3", "D4", kind=SCHEDULES)
def receipts_ignored() -> Iterator[None]:
    entry = ScheduleCore.entry

    def without_receipts(core: ScheduleCore, topic_id: Any, digest: bytes) -> Any:
        return None if topic_id == RECEIPTS else entry(core, topic_id, digest)

    with patch.object(ScheduleCore, "entry", without_receipts):
        yield


@mutant("a coordinator delivers by its machine's own clock", "D1", kind=SCHEDULES)
def due_by_the_own_clock() -> Iterator[None]:
    def own_time(node: Any) -> shard.Present:
        return shard.Present(node.machine.clock.wall_ms(), node.machine.clock.wall_ms())

    # Receipts stay, because their early end would show as a second record before any record is early.
    with patch.object(deliveries, "present_at", own_time), patch.object(changes, "RECEIPT_MS", 10**12):
        yield
