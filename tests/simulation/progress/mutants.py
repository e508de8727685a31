"""Bugs that lose nothing, but leave clients waiting at a node that can't serve them: `progress` runs must find each."""

from collections.abc import Iterator
from unittest.mock import patch

from api.kafka.records import produced_transaction
from broker.coordinators import Coordinators
from broker.handovers.port_probes import PortProbes
from broker.replication.replica import Replica
from tests.simulation.harness.kinds import PROGRESS
from tests.simulation.harness.mutant import Mutants
from wire.errors import ErrorCode, RefusedError

MUTANTS = Mutants()
mutant = MUTANTS.add


@mutant("a cut-off leader answers its readers that there is nothing new", "L6", kind=PROGRESS)
def a_cut_off_leader_keeps_its_readers() -> Iterator[None]:
    with patch.object(Replica, "refuses_reader_at", lambda *_, **__: False):
        yield


@mutant("a cut-off leader refuses a transaction with an error after which producers stay", "L6", kind=PROGRESS)
def a_cut_off_leader_keeps_its_transactions() -> Iterator[None]:
    unverified = RefusedError(ErrorCode.NETWORK_EXCEPTION, "the coordinator is not reachable")

    def check(replica: Replica, producer: object, verifications: dict[Replica, object]) -> None:
        if replica in verifications and replica.is_isolated:
            raise unverified
        real(replica, producer, verifications)

    real = produced_transaction.check_verified
    with patch.object(produced_transaction, "check_verified", check):
        yield


@mutant("members and workers that wait at a cut-off node go on waiting", "L6", kind=PROGRESS)
def a_cut_off_node_keeps_those_that_wait() -> Iterator[None]:
    with patch.object(Coordinators, "redirect_waiting", lambda _: None):
        yield


@mutant("followers do not report a port that they can't reach, so its leader keeps its partitions", "L6", kind=PROGRESS)
def an_unreached_leader_stays() -> Iterator[None]:
    with patch.object(PortProbes, "unreached_ports", lambda _: ()):
        yield
