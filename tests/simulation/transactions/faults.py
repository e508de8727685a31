"""All faults of `Nemesis`, and those aimed at coordinators, at their calls, and at a transaction's moments of doubt."""

import contextlib
from collections.abc import Callable, Iterator
from contextvars import Context
from random import Random
from typing import Any, Final
from unittest.mock import patch

from broker.calls.broker_calls import BrokerCalls
from broker.calls.connection import CallConnection
from broker.controller.producer_ids import ProducerIds
from broker.groups.host import OFFSETS_TOPIC
from broker.producer import Producer
from broker.transactions.calls import AddPartitions
from broker.transactions.coordinator import TransactionCoordinator
from broker.transactions.host import TRANSACTIONS_TOPIC
from broker.transactions.transaction import ENDING, Transaction
from broker.transactions.transitions import LAST_EPOCH
from tests.simulation.harness.faults.nemesis import POINTS, Nemesis
from tests.simulation.harness.machines.cluster import SimulatedCluster
from tests.simulation.harness.machines.transport import Transport
from tests.simulation.harness.machines.virtual_loop import current_process
from tests.simulation.transactions.topics import COORDINATORS, leader_of

SHARES: Final = {**dict.fromkeys(POINTS, 0.05), "syncs": 0.002, "decides": 0.7, "marks": 0.3, "verifies": 0.2}
"""`decides`: a decision is appended. `marks`: markers leave. `verifies`: a leader asks the coordinator."""
DIRECTED: Final = (0.03, 0.1, 0.2)
HELD_CALLS: Final = 0.03
HELD_S: Final = (0.01, 0.05, 0.3, 1.5)


def hold(cluster: SimulatedCluster, end: Transport) -> Callable[[], object]:
    """Delay what arrives at one end of one connection, as lost packets do; returns the function that ends the delay."""
    end.pause_reading()
    return lambda: cluster.loop.call_soon(end.resume_reading, context=end.os_process.context)


def calling_end(cluster: SimulatedCluster, caller: int, callee: int) -> Transport | None:
    """The caller's end of the connection for its calls to another broker."""
    ends = cluster.network.client_ends(caller, callee)
    return next((end for end in ends if isinstance(end.get_protocol(), CallConnection)), None)


@contextlib.contextmanager
def moments_of_doubt(cluster: SimulatedCluster) -> Iterator[None]:
    """Report the points of transactions to `Watch.on_point`; for a call, the caller is the first node."""
    enter, call = TransactionCoordinator._enter, BrokerCalls.call

    def enter_and_report(core: TransactionCoordinator, changed: Transaction, now: Any, *, is_new_state: bool) -> None:
        enter(core, changed, now, is_new_state=is_new_state)
        if is_new_state and changed.state in ENDING:
            cluster.watch.on_point("decides", [current_process().address])

    def report_and_call(calls: BrokerCalls, broker_id: int, asked: Any, **options: Any) -> Any:
        point = "verifies" if isinstance(asked, AddPartitions) else "marks"
        cluster.watch.on_point(point, [current_process().address, broker_id])
        return call(calls, broker_id, asked, **options)

    with (
        patch.object(TransactionCoordinator, "_enter", enter_and_report),
        patch.object(BrokerCalls, "call", report_and_call),
    ):
        yield


@contextlib.contextmanager
def old_producers(seed: int) -> Iterator[None]:
    """Let half of the new producers begin a few epochs before the last one."""
    allocate, rng = ProducerIds.allocate_now, Random(f"{seed} epochs")

    def allocate_old(ids: ProducerIds) -> Producer:
        return Producer(allocate(ids).producer_id, rng.choice((0, LAST_EPOCH - rng.randrange(6))))

    with patch.object(ProducerIds, "allocate_now", allocate_old):
        yield


class TransactionNemesis(Nemesis):
    def __init__(self, cluster: SimulatedCluster, *, without: frozenset[str] = frozenset()) -> None:
        super().__init__(cluster, without=without)
        self._shares = SHARES
        self._directed = self._times.choice(DIRECTED)
        self._faults |= {
            "kill coordinator": lambda: self._kill_one(self._coordinator(), self.rng.choice([0.01, 1.5])),
            "pause coordinator": lambda: self._pause_one(self._coordinator(), self.rng.choice([1.3, 2.0])),
            "move coordinator": lambda: self._move(self.rng.choice([TRANSACTIONS_TOPIC, OFFSETS_TOPIC])),
            "refuse connections": self._refuse_connections,
            "delete topic": lambda: self._delete_topic(stays=0.3),
        }

    def _coordinator(self) -> int:
        return leader_of(self.cluster, TRANSACTIONS_TOPIC, self.rng.randrange(COORDINATORS))

    def _refuse_connections(self) -> str:
        """A firewall rejects one broker's calls to another, so that they go through a third one at once."""
        network, (caller, callee) = self.cluster.network, self.rng.sample(self.cluster.node_ids, 2)
        if (end := calling_end(self.cluster, caller, callee)) is not None:
            end.connection.break_off()
        for_s = self.rng.choice(HELD_S)
        network.refused.add((caller, callee))
        self.cluster.loop.call_later(for_s, network.refused.discard, (caller, callee), context=Context())
        return f"{caller} to {callee} for {for_s} s"

    def _at_point(self, point: str, node_ids: Any) -> None:
        super()._at_point(point, node_ids)
        if not self.is_over and point in ("marks", "verifies") and self._seldom.random() < HELD_CALLS:
            self._commit(f"held-{point}-{self._points[point]}", "held call", lambda: self._hold_call(*node_ids))

    def _hold_call(self, caller: int, callee: int) -> str | None:
        """Delay a call or its answer. The caller may lose the connection meanwhile, and call again."""
        if (end := calling_end(self.cluster, caller, callee)) is None:
            return None
        what, for_s = self.rng.choice(["answer", "call", "overtaken call"]), self.rng.choice(HELD_S)
        release = hold(self.cluster, end if what == "answer" else end.peer)
        self.cluster.loop.call_later(for_s, release, context=Context())
        if what == "overtaken call":
            self._later(0.002, lambda: end.break_off(ConnectionResetError("reset on the way")))
        return f"{caller} to {callee}: {what} for {for_s} s"
