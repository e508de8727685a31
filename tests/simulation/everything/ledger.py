"""What clients wrote and what each reader got, and the promises that hold across an operator's destructive steps.

A step is destructive if the manual says that it may lose records: directories go back to a copy, a recovery, an unclean
election, a take-over. Such steps divide a run into eras. Within an era the cluster must behave as if nothing had ever
happened to it. Across eras it may serve other records than before, but must keep and name those that it gives up.

Topics count by name here, because a restore gives some of them new ids.
"""

import contextlib
import itertools
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Final, NamedTuple

from logstore import inspection
from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.harness.checkers.watch import TOPIC, Key
from tests.simulation.harness.machines.machine import SimulatedMachine
from tests.simulation.operator import listings
from tests.simulation.transactions.history import Attempt, History, Instance, Witness
from tests.simulation.transactions.topics import LASTING_TOPIC

if TYPE_CHECKING:
    from uuid import UUID

TIERED: Final = TOPIC
COMPACTED: Final = LASTING_TOPIC
TOPICS: Final = (TIERED, COMPACTED)
KEYS: Final = 12
"""The key of a record is its value modulo this."""
FIRST_PLAIN_VALUE: Final = 1_000_000
"""Transactions number their records from 0, all other producers from here."""


class Record(NamedTuple):
    topic: str
    partition: int
    offset: int
    value: int


class EraHistory(History):
    """Compares the witnesses of a transaction only in its own era, since a destructive step may undo a part of it."""

    def __init__(self, ledger: "Ledger") -> None:
        super().__init__(ledger.counts)
        self._ledger = ledger
        self._eras: dict[Attempt, int | None] = {}

    def new_attempt(self, instance: Instance) -> Attempt:
        attempt = super().new_attempt(instance)
        self._eras[attempt] = self._ledger.era
        return attempt

    def era_of(self, value: int) -> int | None:
        return self._eras[self._records[value].attempt]

    def offset_of(self, value: int) -> tuple[str, int]:
        """The group and the offset that the transaction of this record commits, if it commits one."""
        attempt = self._records[value].attempt
        return attempt.instance.transactional_id, attempt.number

    def on_outcome(self, attempt: Attempt, witness: Witness, *, commits: bool) -> None:
        if self._ledger.is_current(self._eras[attempt]):
            super().on_outcome(attempt, witness, commits=commits)

    def fence_predecessors(self, instance: Instance) -> None:
        """Without effect: a coordinator that has gone back has forgotten whom it has fenced."""

    def check_repeat(self, instance: Instance, first: object, second: object) -> None:
        """Without effect, for the same reason."""


class Ledger:
    """Its checks raise ViolationError."""

    def __init__(self, machines: Mapping[int, SimulatedMachine]) -> None:
        self.counts = Counter[str]()
        self.names: dict[UUID, str] = {}
        self.era: int | None = 0
        """None during a destructive step."""
        self.history = EraHistory(self)
        self.received: defaultdict[str, set[int]] = defaultdict(set)
        """The values that each group or queue has got."""
        self.given_up: set[Record] = set()
        """What was owed when the operator's commands accepted a loss."""
        self.trimmed_to = Counter[tuple[str, int]]()
        """By topic and partition: the operator has given up the records before this offset."""
        self._machines = machines
        self._eras = itertools.count(1)
        self._sent_in: dict[int, int | None] = {}
        self._acknowledged: set[Record] = set()
        """In this era."""
        self.kept: set[Record] = set()
        """Acknowledged in any era, and not destroyed by the operator's own hands."""
        self._values_at: dict[tuple[str, int, int], int] = {}
        """In this era."""
        self._last_offsets: dict[tuple[int, int], int] = {}
        """By partition and key of the compacted topic: the highest offset that a client has seen in any era."""

    # ---- the operator

    def is_current(self, era: int | None) -> bool:
        return era is not None and era == self.era

    @contextlib.contextmanager
    def destructive_step(self) -> Iterator[None]:
        is_outermost, self.era = self.era is not None, None
        self._acknowledged.clear()
        self._values_at.clear()
        yield
        if is_outermost:
            self.era = next(self._eras)

    def after_change_of_disks(self) -> None:
        """Forget the records of which the operator has destroyed all copies."""
        self.kept &= self._on_disks()

    def on_deletion(self, topic: str) -> None:
        self.kept = {record for record in self.kept if record.topic != topic}
        self.given_up = {record for record in self.given_up if record.topic != topic}

    def _on_disks(self) -> set[Record]:
        """What `kraft log` lists: the logs, all that is set aside, and the directories that were moved away."""
        storages = (listings.reader_of(machine.disk) for machine in self._machines.values())
        return {
            Record(log.topic_name, log.partition, record.offset, int(record.value))
            for storage in storages
            for log in listings.all_logs(storage)
            if log.topic_name in TOPICS
            for entry in inspection.iterate_folder(storage, log.folder)
            if entry.batch is not None and not entry.batch.is_control
            for record in entry.batch.records()
        }

    # ---- clients

    def new_values(self) -> Iterator[int]:
        """Values for producers without transactions, which take each just before they first send it."""
        for value in itertools.count(FIRST_PLAIN_VALUE):
            self._sent_in[value] = self.era
            yield value

    def check_producer_id(self, producer_id: int) -> None:
        """Without effect: an id that is given twice shows as a record that was acknowledged and is not there."""

    def acknowledge(self, written: listings.Record) -> None:
        record = Record(self.names[written.key[0]], written.key[1], written.offset, written.value)
        is_plain = record.value >= FIRST_PLAIN_VALUE
        era = self._sent_in[record.value] if is_plain else self.history.era_of(record.value)
        self._see(record, era)
        if self.is_current(era):
            self._acknowledged.add(record)
            if is_plain:
                self.kept.add(record)

    def on_read(self, record: Record, key: Key, asked_in: int | None, *, is_visible: bool) -> None:
        """A reader of committed records has passed a record, which it has delivered or dropped as aborted."""
        self._see(record, asked_in)
        if record.value < FIRST_PLAIN_VALUE:
            self.history.on_record(key, record.value, is_visible=is_visible)

    def _see(self, record: Record, era: int | None) -> None:
        if record.topic == COMPACTED:
            key = record.partition, record.value % KEYS
            self._last_offsets[key] = max(record.offset, self._last_offsets.get(key, 0))
        if self.is_current(era) and (before := self._values_at.setdefault(record[:3], record.value)) != record.value:
            raise ViolationError("R2", f"{record} had the value {before}, and the operator has done nothing since")

    # ---- the promises

    def owed(self) -> set[Record]:
        """The records that were sent and acknowledged since the last destructive step, and are known as committed."""
        return {
            record
            for record in self._acknowledged
            if record.value >= FIRST_PLAIN_VALUE or self.history.is_committed(record.value)
        }

    def lacking(self, records: Iterable[Record], present: Collection[Record]) -> list[Record]:
        """Those of `records` that are not `present`, unless compaction or a trim may have removed them."""
        return sorted(record for record in records if record not in present and not self._may_be_gone(record))

    def not_received(self, reader: str, records: Iterable[Record]) -> list[Record]:
        return self.lacking((record for record in records if record.value not in self.received[reader]), ())

    def _may_be_gone(self, record: Record) -> bool:
        if record.offset < self.trimmed_to[record[:2]]:
            return True
        return record.topic == COMPACTED and self._last_offsets[record.partition, record.value % KEYS] > record.offset

    def check_kept(self, kept: set[Record], served: set[Record]) -> None:
        """S21: a record that the cluster no longer serves is still on a disk. `kept` is from before the read."""
        if unserved := self.lacking(kept, served):
            require_none("S21", self.lacking(unserved, self._on_disks()), "are neither served nor set aside")


def require_none(promise: str, records: list[Record], what: str) -> None:
    if records:
        raise ViolationError(promise, f"{len(records)} records {what}, from {records[0]} to {records[-1]}")
