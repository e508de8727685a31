"""The members of a group of KIP-848.

Pure. `ConsumerMembers` keeps indexes and counts, so that a heartbeat costs the same in a group of any size. Invariants:
a partition has at most one holder (G1); an instance id belongs to one member.
"""

from collections import Counter
from collections.abc import Hashable, Iterator
from dataclasses import dataclass
from typing import Final, NamedTuple, TypeVar

from broker.groups.assigning.subscriptions import Names, Partition, Subscriptions
from broker.groups.classic.member import Protocol
from broker.groups.consumer.current_assignment import AssignmentState, CurrentAssignment
from broker.groups.group import GroupMember

NO_NAMES: Final[Names] = frozenset()
Counted = TypeVar("Counted", bound=Hashable)


class Interest(NamedTuple):
    """What a member has subscribed to, and which assignor it asks for. A change of it needs a new assignment."""

    names: Names = NO_NAMES
    pattern: str = ""
    matches: Names = NO_NAMES
    """The topics that match the pattern, and that the member may describe."""
    assignor: str | None = None

    @property
    def topics(self) -> Names:
        return self.names | self.matches if self.names and self.matches else self.names or self.matches


@dataclass(eq=False, slots=True, kw_only=True)
class ConsumerMember(GroupMember):
    """A member of a group of KIP-848, which may use either protocol.

    The group replaces the object to change a member, so that it can put the old object back if the log refuses the
    change.
    """

    rack_id: str | None = None
    interest: Interest = Interest()  # noqa: RUF009 - immutable
    protocols: tuple[Protocol, ...] = ()
    """The assignment protocols of a member that uses the classic protocol. Empty for other members."""
    current_assignment: CurrentAssignment = CurrentAssignment()  # noqa: RUF009 - immutable

    @property
    def is_classic(self) -> bool:
        return bool(self.protocols)


class ConsumerMembers:
    """The members of one group by id, in the order in which they joined."""

    def __init__(self) -> None:
        self._by_id: dict[str, ConsumerMember] = {}
        self._by_instance: dict[str, str] = {}
        self.topics: dict[str, Names] = {}
        """The topics to which each member is subscribed, by name or by pattern. The key is the member id."""
        self.subscriptions = Subscriptions()
        self.holders: dict[Partition, str] = {}
        """The id of the member that holds each partition, also while that member is revoking the partition."""
        self.patterns: Counter[str] = Counter()
        self.assignors: Counter[str] = Counter()
        self.protocols: Counter[str] = Counter()
        self.settled: Counter[int] = Counter()
        """For each epoch, how many members with that epoch have their whole target."""
        self.classic_count = 0
        self.classic_bytes = 0

    def __len__(self) -> int:
        return len(self._by_id)

    def __iter__(self) -> Iterator[ConsumerMember]:
        return iter(self._by_id.values())

    def get(self, member_id: str) -> ConsumerMember | None:
        return self._by_id.get(member_id)

    def of_instance(self, instance_id: str) -> ConsumerMember | None:
        member_id = self._by_instance.get(instance_id)
        return None if member_id is None else self._by_id[member_id]

    def put(self, member_id: str, new: ConsumerMember | None) -> None:
        """Add or replace a member, or remove it if `new` is None. This keeps all indexes and counts up to date."""
        old = self._by_id.get(member_id)
        if old is None or new is None or old.interest is not new.interest:
            self._subscribe(member_id, new)
        if old is not None:
            self._count(old, -1)
            for partition in old.current_assignment.partitions():
                del self.holders[partition]
            if old.instance_id is not None:
                del self._by_instance[old.instance_id]
        if new is None:
            del self._by_id[member_id]
            return
        self._by_id[member_id] = new
        self._count(new, 1)
        for partition in new.current_assignment.partitions():
            assert partition not in self.holders, f"G1: {member_id} gets {partition} of {self.holders[partition]}"
            self.holders[partition] = member_id
        if new.instance_id is not None:
            assert new.instance_id not in self._by_instance, new.instance_id
            self._by_instance[new.instance_id] = member_id

    def _subscribe(self, member_id: str, new: ConsumerMember | None) -> None:
        before = self.topics.pop(member_id, None)
        if new is not None:
            shared = self.topics[member_id] = self.subscriptions.add(new.interest.topics)
            if not new.interest.matches:
                new.interest = new.interest._replace(names=shared)
        if before is not None:
            self.subscriptions.remove(before)

    def _count(self, member: ConsumerMember, by: int) -> None:
        if member.interest.pattern:
            _add(self.patterns, member.interest.pattern, by)
        if member.interest.assignor is not None:
            _add(self.assignors, member.interest.assignor, by)
        if member.current_assignment.progress is AssignmentState.SETTLED:
            _add(self.settled, member.current_assignment.epoch, by)
        if member.is_classic:
            self.classic_count += by
            self.classic_bytes += by * sum(len(protocol.metadata) for protocol in member.protocols)
            for name in {protocol.name for protocol in member.protocols}:
                _add(self.protocols, name, by)


def _add(counts: Counter[Counted], key: Counted, by: int) -> None:
    counts[key] += by
    if not counts[key]:
        del counts[key]
