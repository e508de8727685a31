"""Bugs of transactions, injected into real nodes one at a time: random runs or a scenario must find each."""

from collections.abc import Iterator
from typing import Any
from unittest.mock import patch

from msgspec.structs import replace

from broker.calls.broker_calls import IncomingCalls
from broker.coordination.shard import Shard
from broker.groups.host import GroupHost
from broker.groups.offset_store import OffsetStore
from broker.groups.shard import GroupShard
from broker.transactions import transitions
from broker.transactions.coordinator import Timer, TransactionCoordinator
from broker.transactions.participant import Participant
from broker.transactions.transaction import ENDING, Transaction
from logstore.partition_log import PartitionLog
from logstore.producers.producer_state import ProducerState
from logstore.producers.transactions import Transactions
from tests.simulation.harness.kinds import TRANSACTIONS
from tests.simulation.harness.mutant import Mutants
from wire.errors import ErrorCode
from wire.markers import Marker

MUTANTS = Mutants()
mutant = MUTANTS.add

# ---- the coordinator


@mutant("markers leave before the decision is durable", "T1", "T5", kind="lost-decision")
def marker_before_decision() -> Iterator[None]:
    write = TransactionCoordinator._write

    def write_and_mark(core: TransactionCoordinator, changed: Transaction, *args: Any) -> None:
        name = changed.transactional_id
        if changed.state in ENDING and core.transactions[name].state not in ENDING:
            core.transactions[name] = changed  # so the commit of the write starts no second delivery
            core.effects.deadlines.clear((Timer.TIMEOUT, name))
            core.decided.append(changed)
        write(core, changed, *args)

    with patch.object(TransactionCoordinator, "_write", write_and_mark):
        yield


@mutant("EndTxn is answered before the decision is durable", "T2", kind="lost-decision")
def answer_before_decision() -> Iterator[None]:
    with patch.object(
        TransactionCoordinator, "_answer", lambda core, _, call, outcome: core.effects.answer(call, outcome)
    ):
        yield


@mutant("an EndTxn with the other decision counts as a repeat", "T2", kind=TRANSACTIONS)
def any_end_is_a_repeat() -> Iterator[None]:
    with patch.object(transitions, "_repeat", lambda known, **_: known):
        yield


@mutant("a new coordinator starts no timeouts", "T3", kind=TRANSACTIONS)
def timeout_forgotten_after_failover() -> Iterator[None]:
    start = TransactionCoordinator.start

    def start_without_timeouts(core: TransactionCoordinator, *arguments: Any) -> Any:
        deadlines = start(core, *arguments)
        for name in core.transactions:
            core.effects.deadlines.clear((Timer.TIMEOUT, name))
        return deadlines

    with patch.object(TransactionCoordinator, "start", start_without_timeouts):
        yield


@mutant("a successor gets the epoch of its idle predecessor", "T4", kind="idle-zombie")
def a_successor_does_not_fence() -> Iterator[None]:
    initialize = transitions.initialize

    def keep_epoch(known: Transaction, expected: Any, *args: Any) -> Transaction:
        changed = initialize(known, expected, *args)
        return replace(changed, producer=known.producer) if expected is None and known.is_idle else changed

    with patch.object(transitions, "initialize", keep_epoch):
        yield


@mutant("a coordinator gives out an epoch again after a log loss", "T4", kind="lost-epoch")
def lost_epoch_reused() -> Iterator[None]:
    with patch.object(transitions, "retire", lambda known: known):
        yield


@mutant("a fenced producer gets a new epoch when it recovers", "T4", kind=TRANSACTIONS)
def a_zombie_recovers() -> Iterator[None]:
    initialize = transitions.initialize

    def accept_any(known: Transaction, expected: Any, *args: Any) -> Transaction:
        return initialize(known, expected if expected in (known.producer, known.previous) else None, *args)

    with patch.object(transitions, "initialize", accept_any):
        yield


# ---- partitions


@mutant("the last stable offset ignores open transactions", "T1", "T2", kind=TRANSACTIONS)
def open_transactions_are_stable() -> Iterator[None]:
    with patch.object(Transactions, "stable_offset", lambda _, high_watermark: high_watermark):
        yield


@mutant("a fetch lists only aborted transactions that begin in it", "T1", "T2", kind=TRANSACTIONS)
def earlier_aborts_are_not_listed() -> Iterator[None]:
    aborted = PartitionLog.aborted_transactions

    def beginning_here(log: PartitionLog, offset: int, end_offset: int) -> tuple[tuple[int, int], ...]:
        return tuple(one for one in aborted(log, offset, end_offset) if one[1] >= offset)

    with patch.object(PartitionLog, "aborted_transactions", beginning_here):
        yield


@mutant("the marker of a former coordinator is written", "T1", kind="stale-coordinator")
def stale_coordinator_accepted() -> Iterator[None]:
    check = ProducerState.check_marker

    def check_as_newest(state: ProducerState, marker: Marker, **options: Any) -> None:
        check(state, marker._replace(coordinator_epoch=2**31 - 1), **options)

    with patch.object(ProducerState, "check_marker", check_as_newest):
        yield


@mutant("a call that arrives after a later one is carried out", "T1", kind="overtaken-marker")
def overtaken_call_accepted() -> Iterator[None]:
    with patch.object(IncomingCalls, "_is_overtaken", lambda *_: False):
        yield


@mutant("a verification holds although a marker came since", "T3", kind="late-verification")
def verification_without_a_guard() -> Iterator[None]:
    with patch.object(Participant, "_void_verifications", lambda *_: None):
        yield


@mutant("a producer expires with its open transaction", "T1", kind="silent-producer")
def open_producer_forgotten() -> Iterator[None]:
    expire = ProducerState.expire

    def expire_all(state: ProducerState, before_ms: int, count_max: int) -> int:
        if (transactions := state.transactions) is not None:
            for producer_id in [key for key, start in transactions.open.items() if start.time_ms < before_ms]:
                transactions.forget(producer_id)
        return expire(state, before_ms, count_max)

    with patch.object(ProducerState, "expire", expire_all):
        yield


# ---- groups


@mutant("offsets take effect before their marker", "T5", kind=TRANSACTIONS)
def pending_offsets_visible() -> Iterator[None]:
    def take_effect(store: OffsetStore, group_id: str, _: int, offsets: Any) -> None:
        store._set_offsets(store._groups[group_id], offsets)

    with patch.object(OffsetStore, "_hold", take_effect):
        yield


@mutant("a new coordinator of groups drops pending offsets", "T5", kind=TRANSACTIONS)
def pending_offsets_forgotten_after_failover() -> Iterator[None]:
    with patch.object(OffsetStore, "load_pending", lambda *_: None):
        yield


@mutant("a coordinator without a session calls its offsets stable", "T5", kind="stale-offsets")
def a_former_coordinator_answers() -> Iterator[None]:
    with patch.object(GroupHost, "confirm_offsets", lambda *_, **__: ErrorCode.NONE):
        yield


@mutant("a coordinator with a session calls its offsets stable", "T5", kind="moved-offsets")
def a_moved_coordinator_answers() -> Iterator[None]:
    with (
        patch.object(GroupShard, "must_confirm", lambda shard, **_: shard.replica.may_be_replaced),
        patch.object(GroupShard, "when_confirmed", lambda _, code: code),
    ):
        yield


@mutant("a coordinator takes its session for a lease, although it can be fenced early", "S23", kind=TRANSACTIONS)
def a_coordinator_trusts_its_session() -> Iterator[None]:
    async def confirm(_: Shard[Any]) -> None:
        """Confirm nothing."""

    with patch.object(Shard, "confirm", confirm):
        yield
