"""The assignors with which a coordinator divides partitions among members, by Kafka's names (KIP-848).

Pure. Invariant: each partition of a subscribed topic goes to exactly one of its subscribers. Members with the same
subscription, and topics with the same subscribers, are handled together, so the usual group costs time in proportion
to its members plus its partitions. Each distinct subscription adds time in proportion to its topics.
"""

import heapq
from collections import defaultdict
from collections.abc import Callable, Mapping
from itertools import chain
from operator import itemgetter
from typing import Final, NamedTuple

from broker.groups.assigning.subscriptions import Names, Partition, Topics, TopicSize

Members = Mapping[str, Names]
"""The subscriptions by member id."""
Owners = Mapping[Partition, str]
"""The member that each partition should stay with if it can; also of former members and partitions."""
Assignments = dict[str, list[Partition]]
"""By member id, for all members."""
Assignor = Callable[[Members, Topics, Owners], Assignments]

ROUNDS_MAX: Final = 10
"""Of balancing. One is enough unless subscriptions differ."""
_NO_OWNER: Final = -1


class _Pool(NamedTuple):
    """Topics with the same subscribers, which are positions among the members."""

    topics: dict[str, TopicSize]
    subscribers: list[int]


def _pools(members: Members, topics: Topics) -> list[_Pool]:
    """The pools, those with the fewest subscribers first."""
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
    """Give each subscriber of a topic a range of its partitions, in the order of the members; the first get one more.

    So topics with the same size and subscribers have their partitions of one number at one member, as joins need.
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
    """Give all members about as many partitions, and move one only to a subscriber with at least two fewer."""
    pools, loads = _pools(members, topics), [0] * len(members)
    positions = {member_id: position for position, member_id in enumerate(members)}
    holdings: list[dict[int, list[Partition]]] = []
    free: list[list[Partition]] = []
    for pool in pools:
        held = _keep(pool, members, positions, owners)
        free.append(held.pop(_NO_OWNER, []))
        holdings.append(held)
        for position, partitions in held.items():
            partitions.sort(key=itemgetter(1))  # they leave from the end, and so from all topics alike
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
    """The partitions of a pool by the position of the owner that can keep them."""
    held: dict[int, list[Partition]] = defaultdict(list)
    for name, (topic_id, count) in pool.topics.items():
        for index in range(count):
            owner = owners.get((topic_id, index))
            position = positions[owner] if owner is not None and name in members.get(owner, ()) else _NO_OWNER
            held[position].append((topic_id, index))
    return held


def _deal(free: list[Partition], subscribers: list[int], held: dict[int, list[Partition]], loads: list[int]) -> None:
    """Give each free partition to the subscriber with the fewest."""
    if free:
        takers = [(loads[position], position) for position in sorted(subscribers, key=loads.__getitem__)[: len(free)]]
        for partition in free:
            _give(partition, takers, held, loads)


def _balance(subscribers: list[int], held: dict[int, list[Partition]], loads: list[int]) -> bool:
    """Move partitions of a pool from the members with the most to those with the fewest; returns whether any moved."""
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
    """Give the partition to the first of `takers`, a heap of (load, position)."""
    taker = takers[0][1]
    held[taker].append(partition)
    loads[taker] += 1
    heapq.heapreplace(takers, (loads[taker], taker))


DEFAULT_ASSIGNOR: Final = "uniform"
ASSIGNORS: Final[Mapping[str, Assignor]] = {DEFAULT_ASSIGNOR: assign_uniform, "range": assign_ranges}
