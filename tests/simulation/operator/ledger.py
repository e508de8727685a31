"""Which records were acknowledged, and where each must be when the cluster is whole again (S21).

A record that was on a disk after the operator's step is served, or is still on that disk. One that was acknowledged
after the step is served, unless the operator has accepted a loss since; then it is on some disk.
"""

from collections import Counter
from collections.abc import Collection, Mapping
from uuid import UUID

from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.harness.checkers.watch import Key
from tests.simulation.harness.machines.machine import SimulatedMachine
from tests.simulation.operator.listings import Record, all_records, log_records


class Ledger:
    def __init__(self, machines: Mapping[int, SimulatedMachine]) -> None:
        self.acknowledged: set[Record] = set()
        self.has_second_cluster = False
        """The only voter was formatted again, and began with the first producer id as every new cluster does."""
        self._machines = machines
        self._producer_ids: set[int] = set()
        self._on_disks: dict[int, set[Record]] = {}
        """The acknowledged records that each disk had after the last step."""
        self._since_the_step: set[Record] = set()
        self._to_be_served: set[Record] = set()

    def acknowledge(self, record: Record) -> None:
        for records in (self.acknowledged, self._since_the_step, self._to_be_served):
            records.add(record)

    def check_producer_id(self, producer_id: int) -> None:
        """S13: no id is given twice, in any history; a batch of one producer would pass for a retry of the other."""
        if producer_id in self._producer_ids and not self.has_second_cluster:
            raise ViolationError("S13", f"the producer id {producer_id} is given a second time")
        self._producer_ids.add(producer_id)

    def after_step(self, *, excuses_loss: bool) -> None:
        """Note what the disks hold. `excuses_loss`: the nodes can't know of all that has gone back."""
        self._on_disks = {node_id: all_records(one.disk) & self.acknowledged for node_id, one in self._machines.items()}
        self._since_the_step.clear()
        if excuses_loss:
            self._to_be_served.clear()

    def accept_loss(self, key: Key | None = None) -> None:
        """Note that the operator has agreed to go on without records of this partition, or of any."""
        self._to_be_served -= {record for record in self._to_be_served if key in (None, record.key)}

    def check(self, served: Mapping[Key, list[Record]], deleted_topics: Collection[UUID]) -> None:
        """Compare with what clients have read of all partitions, and with the disks."""

        def missing(records: set[Record]) -> list[Record]:
            return sorted(record for record in records - readable if record.key[0] not in deleted_topics)

        readable = {record for records in served.values() for record in records}
        on_disks = {node_id: all_records(machine.disk) for node_id, machine in self._machines.items()}
        for node_id, records in self._on_disks.items():
            _require_none("S21", missing(records - on_disks[node_id]), f"are not served, and gone from node {node_id}")
        _require_none("S21", missing(self._since_the_step.difference(*on_disks.values())), "are on no disk")
        _require_none("S1", missing(self._to_be_served), "are not served, though no operator has accepted a loss")
        times = Counter(record.value for record in readable)
        _require_none("S13", sorted(record for record in readable if times[record.value] > 1), "are served twice")

    def check_replica(self, node_id: int, key: Key, served: list[Record]) -> None:
        """S6: a replica's log has what its leader serves, and nothing else."""
        held = log_records(self._machines[node_id].disk, key)
        _require_none("S6", sorted({*held} ^ {*served}), f"are either served or in the log of node {node_id}")

    def check_joiner(self, node_id: int, leader: int, key: Key) -> None:
        """S22: a replica joins the in-sync ones only with the acknowledged records of its leader."""
        led, held = (set(log_records(self._machines[one].disk, key)) for one in (leader, node_id))
        lacking = sorted((led & self._to_be_served) - held)
        _require_none("S22", lacking, f"are not on node {node_id}, which joins the in-sync replicas")


def _require_none(promise: str, records: list[Record], what: str) -> None:
    if records:
        raise ViolationError(promise, f"{len(records)} records {what}, from {records[0]} to {records[-1]}")
