"""Stores which members have left a classic group since the group's record was written. Pure.

The group's record has all members, and is written only when a rebalance ends. Writing it for each member that leaves
would make the cost quadratic. So each departure is a small record of its own, which is deleted with the next write of
the group's record. Kafka has no such record, and its tools skip the unknown type.

Invariant (G6): a coordinator never loads a member whose departure is in the log.
"""

from collections.abc import Iterable

from broker.coordination.effects import LogRecord
from broker.groups.classic.member import ClassicMember
from broker.groups.context import GroupContext
from broker.groups.kind import kind_record
from broker.groups.records import DepartureKey, DepartureValue


def departure_tombstones(group_id: str, member_ids: Iterable[str]) -> list[LogRecord]:
    return [kind_record(DepartureKey(group_id, member_id), None) for member_id in member_ids]


class Departures:
    """The members that the record of one classic group still has, although they are gone."""

    __slots__ = ("_context", "_group_id", "_refused", "stored_ids")

    def __init__(self, group_id: str, context: GroupContext) -> None:
        self._group_id = group_id
        self._context = context
        self.stored_ids: set[str] = set()
        """The member ids for which the log may have a departure."""
        self._refused: dict[str, ClassicMember] = {}
        """The members whose departure the log has refused, by their last member id."""

    def store(self, member: ClassicMember) -> None:
        """Write that the member is gone, if the group's record has it."""
        if member.stored_id is None:
            return
        self.stored_ids.add(member.stored_id)
        record = kind_record(DepartureKey(self._group_id, member.stored_id), DepartureValue())
        self._context.journal.write([record], lambda _: self._refused.update({member.member_id: member}))

    def repeat(self, member_id: str) -> bool:
        """Write the member's departure again if the log has refused it, and return whether it had."""
        member = self._refused.pop(member_id, None)
        if member is not None:
            self.store(member)
        return member is not None

    def tombstones(self) -> list[LogRecord]:
        """Return the records that delete all departures. They must follow the group's next record or its tombstone."""
        return departure_tombstones(self._group_id, sorted(self.stored_ids))

    def clear(self) -> None:
        """Forget all departures, because the log has taken their tombstones."""
        self.stored_ids.clear()
        self._refused.clear()
