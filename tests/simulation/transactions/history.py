"""What clients asked for and saw, and the checks of T1, T2, T4 and T5; it knows nothing of the brokers' state.

Three witnesses report a transaction's outcome: the answer to EndTxn, readers of committed records, and OffsetFetch.
They must agree, and a transaction commits only after its producer has asked for that. Each record has its own value,
and a transaction commits its number as the offset of the group that has the name of its transactional id.
"""

import itertools
from collections import Counter
from dataclasses import dataclass, field
from enum import Enum

from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.harness.checkers.watch import Key
from wire.identifiers import NO_OFFSET


class Witness(Enum):
    """With the promise that is broken if it contradicts another one; the higher promise counts."""

    READER = "T1"
    END_TXN = "T2"
    OFFSET_FETCH = "T5"


@dataclass(eq=False)
class Instance:
    """One start of a producer."""

    transactional_id: str
    has_rival: bool = False
    """Another start may reach the coordinator after this one."""
    is_fenced: bool = False
    """The InitProducerId of a successor was answered."""


@dataclass(eq=False)
class Attempt:
    """One transaction, as its producer knows it."""

    number: int
    instance: Instance
    has_offset: bool = False
    may_commit: bool = False
    """All its writes were acknowledged, and the producer has sent its commit."""
    outcome: tuple[bool, Witness] | None = None
    """Whether it committed, and the first witness."""
    offsets: dict[int, int] = field(default_factory=dict)
    """Of its acknowledged values."""

    def __str__(self) -> str:
        return f"transaction {self.number} of {self.instance.transactional_id}"


@dataclass(slots=True)
class _Record:
    attempt: Attempt
    key: Key
    is_of_a_zombie: bool
    was_seen: bool = False


class History:
    """Its checks raise ViolationError."""

    def __init__(self, counts: Counter[str]) -> None:
        self.counts = counts
        self.instances: dict[str, list[Instance]] = {}
        self.lost_starts: set[str] = set()
        """Transactional ids with an unanswered first InitProducerId, which may still fence any instance."""
        self.client_numbers = itertools.count()
        self._attempts: list[Attempt] = []
        self._records: list[_Record] = []
        self._committed_offsets: dict[str, int] = {}

    # ---- producers

    def new_instance(self, transactional_id: str) -> Instance:
        """The earlier instances of the id must have got their first epoch."""
        instances = self.instances.setdefault(transactional_id, [])
        for earlier in instances:
            earlier.has_rival = True
        instances.append(Instance(transactional_id))
        return instances[-1]

    def fence_predecessors(self, instance: Instance) -> None:
        instances = self.instances[instance.transactional_id]
        for earlier in instances[: instances.index(instance)]:
            earlier.is_fenced = True

    def new_attempt(self, instance: Instance) -> Attempt:
        self.counts["begun"] += 1
        self._attempts.append(Attempt(len(self._attempts), instance))
        return self._attempts[-1]

    def new_value(self, attempt: Attempt, key: Key) -> int:
        self._records.append(_Record(attempt, key, attempt.instance.is_fenced))
        return len(self._records) - 1

    def check_repeat(self, instance: Instance, first: object, second: object) -> None:
        """T2: a repeated EndTxn or InitProducerId gets its first answer, unless another start came between them."""
        if first != second and not instance.has_rival and instance.transactional_id not in self.lost_starts:
            raise ViolationError("T2", f"{instance.transactional_id} got {first}, and for the repeat {second}")

    # ---- witnesses

    def on_outcome(self, attempt: Attempt, witness: Witness, *, commits: bool) -> None:
        if attempt.outcome is not None and attempt.outcome[0] != commits:
            first = attempt.outcome[1]
            raise ViolationError(
                max(first.value, witness.value),
                f"{attempt} is {_word(commits=commits)} by {witness.name}, but not by {first.name}",
            )
        if commits and not attempt.may_commit:
            raise ViolationError(witness.value, f"{attempt} is committed by {witness.name}, without its producer")
        if attempt.outcome is None:
            attempt.outcome = commits, witness
            self.counts[_word(commits=commits)] += 1
            if commits and attempt.has_offset:
                group_id = attempt.instance.transactional_id
                self._committed_offsets[group_id] = max(attempt.number, self.committed_offset(group_id))

    def on_record(self, key: Key, value: int, *, is_visible: bool) -> None:
        """A reader of committed records has passed a record: it delivered it, or dropped it as aborted."""
        record = self._records[value]
        if record.is_of_a_zombie:
            raise ViolationError("T4", f"{record.attempt} wrote {value} after its successor had started")
        if key == record.key or is_visible:  # a copy that is sent by name may be aborted in a new topic of that name
            record.was_seen |= key == record.key
            self.on_outcome(record.attempt, Witness.READER, commits=is_visible)

    def is_committed(self, value: int) -> bool | None:
        """The outcome of a record's transaction; None without a witness."""
        outcome = self._records[value].attempt.outcome
        return None if outcome is None else outcome[0]

    def committed_offset(self, group_id: str) -> int:
        """The offset of the group's last transaction that any witness has reported as committed."""
        return self._committed_offsets.get(group_id, NO_OFFSET)

    def on_offset(self, group_id: str, offset: int, *, at_least: int) -> None:
        """T5. `at_least`: for a stable offset, the `committed_offset` from before the request."""
        if offset < at_least:
            raise ViolationError("T5", f"the stable offset of {group_id} is {offset}, after the commit of {at_least}")
        if offset != NO_OFFSET:
            self.on_outcome(self._attempts[offset], Witness.OFFSET_FETCH, commits=True)

    def check_all_seen(self, key: Key, deleted_to: int) -> None:
        """T1: a reader that has reached the end of the partition has passed every acknowledged record."""
        for value, record in enumerate(self._records):
            if record.key == key and not record.was_seen and record.attempt.offsets.get(value, -1) >= deleted_to:
                raise ViolationError("T1", f"no reader got {value} of {record.attempt}")


def _word(*, commits: bool) -> str:
    return "committed" if commits else "aborted"
