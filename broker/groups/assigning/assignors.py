"""The assignors with which a coordinator divides partitions among members. They have Kafka's names (KIP-848).

Pure. Invariant: each partition of a subscribed topic goes to exactly one of the topic's subscribers.

Members with the same subscription are handled together, and so are topics with the same subscribers. The usual group
therefore takes time in proportion to its members plus its partitions. Each distinct subscription adds time in
proportion to its topics. Inside this module, a member is named by its *position* in `Members`, and its *load* is its
number of partitions.
"""

import heapq
from collections import defaultdict
from collections.abc import Callable, Mapping
from itertools import chain
from operator import itemgetter
from typing import Final, NamedTuple

from broker.groups.assigning.subscriptions import Names, Partition, Topics, TopicSize

Members = Mapping[str, Names]
"""The names of the topics to which each member is subscribed, by member id."""
Owners = Mapping[Partition, str]
"""The member with which each partition should stay if possible. It may name members and partitions that are gone."""
Assignments = dict[str, list[Partition]]
"""The partitions of each member, by member id. Every member has an entry, which may be empty."""
Assignor = Callable[[Members, Topics, Owners], Assignments]

ROUNDS_MAX: Final = 10
"""The most rounds of balancing in `assign_uniform`. One round is enough unless the subscriptions differ."""
_NO_OWNER: Final = -1


class _Pool(NamedTuple):
    """Topics that have exactly the same subscribers. `subscribers` has the positions of those members."""

    topics: dict[str, TopicSize]
    subscribers: list[int]


def _pools(members: Members, topics: Topics) -> list[_Pool]:
    """Group the subscribed topics by their subscribers. The pools with the fewest subscribers come first."""
    alike: dict[Names, list[int]] = {}
    for position, names in enumerate(members.values()):
        alike.setdefault(names, []).append(position)
    subscriptions: dict[str, list[int]] = defaultdict(list)
    for number, names in enumerate(alike):
        for name in names:
            subscriptions[name].append(number)
    pooled: dict[tuple[int, ...], dict[str, TopicSize]] = defaultdict(dict)
    for name, topic in topics.items():
        if name in subscriptions:
            pooled[tuple(subscriptions[name])][name] = topic
    positions = list(alike.values())
    pools = [_Pool(some, sorted(chain(*map(positions.__getitem__, numbers)))) for numbers, some in pooled.items()]
    return sorted(pools, key=lambda pool: len(pool.subscribers))


def assign_ranges(members: Members, topics: Topics, _: Owners) -> Assignments:
    """Give each subscriber of a topic a range of its partitions, in the order of the members.

    If the partitions do not divide evenly, the first subscribers get one more. For topics with the same size and
    subscribers, the partitions with the same number go to the same member, which a join of those topics needs.
    """
    assigned: list[list[Partition]] = [[] for _ in members]
    for pool in _pools(members, topics):
        for topic_id, count in pool.topics.values():
            each, more = divmod(count, len(pool.subscribers))
            first = 0
            for rank, position in enumerate(pool.subscribers[:count]):
                after = first + each + (rank < more)
                assigned[position] += [(topic_id, index) for index in range(first, after)]
                first = after
    return dict(zip(members, assigned, strict=True))


def assign_uniform(members: Members, topics: Topics, owners: Owners) -> Assignments:
    """Give all members about the same number of partitions, and move as few partitions as that needs.

    An owner that is still subscribed loses a partition only to a subscriber that has at least two partitions fewer.
    """
    pools = _pools(members, topics)
    loads = [0] * len(members)
    positions = {member_id: position for position, member_id in enumerate(members)}
    holdings: list[dict[int, list[Partition]]] = []
    free: list[list[Partition]] = []
    for pool in pools:
        held = _keep(pool, members, positions, owners)
        free.append(held.pop(_NO_OWNER, []))
        holdings.append(held)
        for position, partitions in held.items():
            # `_balance` takes partitions from the end, so sorting by number makes it take from all topics evenly.
            partitions.sort(key=itemgetter(1))
            loads[position] += len(partitions)
    for pool, held, unowned in zip(pools, holdings, free, strict=True):
        _deal(unowned, pool.subscribers, held, loads)
    for _ in range(ROUNDS_MAX):
        if not sum(_balance(pool.subscribers, held, loads) for pool, held in zip(pools, holdings, strict=True)):
            break
    assigned: list[list[Partition]] = [[] for _ in members]
    for held in holdings:
        for position, partitions in held.items():
            assigned[position] += partitions
    return dict(zip(members, assigned, strict=True))


def _keep(pool: _Pool, members: Members, positions: Mapping[str, int], owners: Owners) -> dict[int, list[Partition]]:
    """Group a pool's partitions by the position of their owner. Those without a subscribed owner get `_NO_OWNER`."""
    held: dict[int, list[Partition]] = defaultdict(list)
    for name, (topic_id, count) in pool.topics.items():
        for index in range(count):
            owner = owners.get((topic_id, index))
            position = positions[owner] if owner is not None and name in members.get(owner, ()) else _NO_OWNER
            held[position].append((topic_id, index))
    return held


def _deal(free: list[Partition], subscribers: list[int], held: dict[int, list[Partition]], loads: list[int]) -> None:
    """Give each free partition to the subscriber that has the fewest partitions at that moment."""
    if free:
        takers = [(loads[position], position) for position in sorted(subscribers, key=loads.__getitem__)[: len(free)]]
        for partition in free:
            _give(partition, takers, held, loads)


def _balance(subscribers: list[int], held: dict[int, list[Partition]], loads: list[int]) -> bool:
    """Move a pool's partitions from the members with the most to those with the fewest. Return whether any moved."""
    fewest = min(map(loads.__getitem__, subscribers))
    givers = [(-loads[position], position) for position, own in held.items() if own and loads[position] > fewest + 1]
    if not givers:
        return False
    heapq.heapify(givers)
    limit = -givers[0][0] - 1
    takers = [(loads[position], position) for position in subscribers if loads[position] < limit]
    heapq.heapify(takers)
    while givers and -givers[0][0] > takers[0][0] + 1:
        _, giver = heapq.heappop(givers)
        loads[giver] -= 1
        _give(held[giver].pop(), takers, held, loads)
        if held[giver]:
            heapq.heappush(givers, (-loads[giver], giver))
    return True


def _give(
    partition: Partition, takers: list[tuple[int, int]], held: dict[int, list[Partition]], loads: list[int]
) -> None:
    """Give the partition to the member with the lowest load in `takers`, which is a heap of (load, position)."""
    taker = takers[0][1]
    held[taker].append(partition)
    loads[taker] += 1
    heapq.heapreplace(takers, (loads[taker], taker))


DEFAULT_ASSIGNOR: Final = "uniform"
ASSIGNORS: Final[Mapping[str, Assignor]] = {DEFAULT_ASSIGNOR: assign_uniform, "range": assign_ranges}
