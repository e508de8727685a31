"""Assigns partitions to the members of a share group, by dividing the members among the partitions' leaders. Pure.

Java's share consumer sends a fetch to all leaders of its assignment at once, and each leader locks records for it. The
worker runs the records of one answer, while the locks of the other answers run out in its buffer. So a member gets the
partitions of only one leader, if there are enough members. It gets all partitions of that leader, because one fetch
serves them all, and then any free member at that leader takes the next job.

Invariant: each partition is assigned to at least one member that is subscribed to its topic.
"""

import heapq
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from typing import Final

PAIRS_MAX: Final = 10_000
"""The limit on the total size of all members' assignments in one topic, counted in partitions. It is exceeded only so
that every member has a partition and every partition has a member."""
NO_LEADER: Final = -1

Placement = dict[str, dict[int, tuple[int, ...]]]
"""The partition numbers of each topic, by topic name and then by the broker id of their leader."""


class Plan:
    """Decides from which leaders each member fetches, for one set of members and one placement of the partitions."""

    def __init__(
        self,
        subscriptions: Mapping[tuple[str, ...], Collection[str]],
        placement: Placement,
        former: Mapping[str, Collection[int]],
    ) -> None:
        """Compute the plan. `subscriptions` maps each list of topics to the ids of the members that subscribe to it.

        `former` has the leaders that each member had so far. A member keeps its leader if it can.
        """
        self.placement = placement
        self.leaders: dict[str, list[int]] = {}
        self._subscribers: dict[str, list[str]] = {name: [] for name in placement}
        self._holders: dict[tuple[str, int], list[str]] = {
            (name, leader): [] for name, by_leader in placement.items() for leader in by_leader
        }
        """The members that share the partitions of a topic at a leader."""
        self._topics: dict[str, list[str]] = {}
        self._ranks: dict[tuple[str, int], dict[str, int]] = {}
        for names in sorted(subscriptions):
            self._seat([name for name in names if name in placement], sorted(subscriptions[names]), former)
        # Partitions that have no member yet, as when there are fewer members than leaders, go to the least busy
        # subscriber.
        for (name, leader), holders in self._holders.items():
            if not holders and self._subscribers[name]:
                self._add_leader(self._least_busy(self._subscribers[name], leader, former), leader)

    def _seat(self, names: list[str], member_ids: list[str], former: Mapping[str, Collection[int]]) -> None:
        """Give one leader to each of these members, which all subscribe to the topics `names`."""
        seats = self._seats(names, len(member_ids))
        unseated = []
        for name in names:
            self._subscribers[name] += member_ids
        for member_id in member_ids:
            self._topics[member_id] = names
            self.leaders[member_id] = []
            for leader in former.get(member_id, ()):
                if seats[leader]:
                    seats[leader] -= 1
                    self._add_leader(member_id, leader)
                    break
            else:
                unseated.append(member_id)
        for member_id, leader in zip(unseated, seats.elements(), strict=False):
            self._add_leader(member_id, leader)

    def _seats(self, names: list[str], count: int) -> Counter[int]:
        """Return how many of `count` new members each leader of these topics gets.

        A leader without members gets a member first. The rest are divided in proportion to the leaders' partitions.
        """
        sizes = Counter[int]()
        staff = dict[int, int]()
        for name in names:
            for leader, partitions in self.placement[name].items():
                if leader != NO_LEADER:
                    sizes[leader] += len(partitions)
                    holders_count = len(self._holders[name, leader])
                    staff[leader] = min(staff.get(leader, holders_count), holders_count)
        # The next seat goes to the leader with the fewest members for each partition.
        waiting = [(staff[leader] / size, -size, leader) for leader, size in sizes.items()]
        heapq.heapify(waiting)
        seats = Counter[int]()
        for _ in range(count if waiting else 0):
            _, rank, leader = waiting[0]
            seats[leader] += 1
            heapq.heapreplace(waiting, ((staff[leader] + seats[leader]) / sizes[leader], rank, leader))
        return seats

    def _least_busy(self, member_ids: Iterable[str], leader: int, former: Mapping[str, Collection[int]]) -> str:
        """Return the member with the fewest leaders. Among equals, prefer a member that had this leader before."""
        return min(
            member_ids, key=lambda member_id: (len(self.leaders[member_id]), leader not in former.get(member_id, ()))
        )

    def _add_leader(self, member_id: str, leader: int) -> None:
        self.leaders[member_id].append(leader)
        for name in self._topics[member_id]:
            if (holders := self._holders.get((name, leader))) is not None:
                holders.append(member_id)

    def partitions_of(self, member_id: str, name: str) -> tuple[int, ...]:
        """The member's partitions of a topic to which it is subscribed."""
        by_leader = self.placement.get(name, {})
        parts = (self._part(member_id, name, leader) for leader in self.leaders[member_id] if leader in by_leader)
        return tuple(sorted(index for part in parts for index in part))

    def _part(self, member_id: str, name: str, leader: int) -> tuple[int, ...]:
        """Return the member's partitions of one topic at one leader.

        Usually these are all the leader's partitions. In a large group they are a slice, to keep within `PAIRS_MAX`.
        """
        partitions = self.placement[name][leader]
        holders = self._holders[name, leader]
        count = len(partitions)
        own_count = max(PAIRS_MAX // len(self._subscribers[name]), -(-count // len(holders)))
        if own_count >= count:
            return partitions
        if (name, leader) not in self._ranks:
            self._ranks[name, leader] = {holder: rank for rank, holder in enumerate(sorted(holders))}
        first = self._ranks[name, leader][member_id] * count // len(holders)
        # The slice wraps around at the end of the partitions.
        return partitions[: max(0, first + own_count - count)] + partitions[first : first + own_count]
