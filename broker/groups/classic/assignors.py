"""The assignors with which the leader of a classic group divides partitions among its members, by Kafka's names.

Pure. `range` and `roundrobin` assign as Kafka's do. `cooperative-sticky` lets members keep their partitions where it
can, and assigns a partition to another member only after its owner has revoked it and joined again (KIP-429).
Invariants: no partition is assigned twice; `range` and `roundrobin` assign all subscribed partitions.
"""

import bisect
from collections.abc import Callable, Mapping
from typing import Final

from broker.groups.consumer_protocol import Subscription
from broker.groups.offsets import TopicPartition
from wire.identifiers import NO_GENERATION

Subscriptions = Mapping[str, Subscription]
"""By member id."""
PartitionCounts = Mapping[str, int]
"""By topic; a missing topic has no partitions."""
Assignments = dict[str, list[TopicPartition]]
"""By member id, for all members."""
Order = list[tuple[int, str]]
"""(number of partitions, member id), always sorted."""
Assignor = Callable[[Subscriptions, PartitionCounts], Assignments]


def assign_ranges(members: Subscriptions, counts: PartitionCounts) -> Assignments:
    """Assign each subscriber of a topic a range of its partitions; the first ones get one more."""
    assignments: Assignments = {member_id: [] for member_id in members}
    for topic in _topics(members):
        readers = sorted(member_id for member_id, subscription in members.items() if topic in subscription.topics)
        each, more = divmod(counts.get(topic, 0), len(readers))
        first = 0
        for position, member_id in enumerate(readers):
            after = first + each + (position < more)
            assignments[member_id] += [TopicPartition(topic, index) for index in range(first, after)]
            first = after
    return assignments


def assign_round_robin(members: Subscriptions, counts: PartitionCounts) -> Assignments:
    """Assign all partitions in turn, skipping members that don't subscribe to the topic."""
    assignments: Assignments = {member_id: [] for member_id in members}
    turn, order = 0, sorted(members)
    for partition in _partitions(members, counts):
        while partition.topic not in members[order[turn % len(order)]].topics:
            turn += 1
        assignments[order[turn % len(order)]].append(partition)
        turn += 1
    return assignments


def assign_sticky(members: Subscriptions, counts: PartitionCounts) -> Assignments:
    """Assign evenly with as few moves as possible; a moving partition is assigned after its owner revoked it."""
    partitions = _partitions(members, counts)
    owners = _owners(members, partitions)
    wanted: Assignments = {member_id: [] for member_id in members}
    for partition, member_id in sorted(owners.items()):
        wanted[member_id].append(partition)
    order = sorted((len(own), member_id) for member_id, own in wanted.items())
    for partition in partitions:
        if partition not in owners:
            _, taker = next(one for one in order if partition.topic in members[one[1]].topics)
            _change(order, wanted, taker, gives=None, takes=partition)
    while (move := _next_move(members, wanted, order)) is not None:
        giver, taker, partition = move
        _change(order, wanted, giver, gives=partition, takes=None)
        _change(order, wanted, taker, gives=None, takes=partition)
    return {
        member_id: [one for one in given if owners.get(one, member_id) == member_id]
        for member_id, given in wanted.items()
    }


def _owners(members: Subscriptions, partitions: list[TopicPartition]) -> dict[TopicPartition, str]:
    """The owner of each partition, as members claim; of two claims, that of the later generation."""
    known = set(partitions)
    claims: dict[TopicPartition, tuple[int, str]] = {}
    disputed: set[TopicPartition] = set()
    for member_id, subscription in members.items():
        for one in subscription.owned:
            if one not in known or one.topic not in subscription.topics:
                continue
            claim, other = (subscription.generation_id, member_id), claims.get(one, (NO_GENERATION - 1, ""))
            if claim[0] > other[0]:
                claims[one] = claim
                disputed.discard(one)
            elif claim[0] == other[0]:
                disputed.add(one)
    return {one: member_id for one, (_, member_id) in claims.items() if one not in disputed}


def _change(
    order: Order, wanted: Assignments, member_id: str, *, gives: TopicPartition | None, takes: TopicPartition | None
) -> None:
    own = wanted[member_id]
    del order[bisect.bisect_left(order, (len(own), member_id))]
    if gives is not None:
        own.remove(gives)
    if takes is not None:
        own.append(takes)
    bisect.insort(order, (len(own), member_id))


def _next_move(members: Subscriptions, wanted: Assignments, order: Order) -> tuple[str, str, TopicPartition] | None:
    """The next partition to move: from a member with many to a subscriber with at least two fewer; None at the end."""
    for giver_count, giver in reversed(order):
        for taker_count, taker in order:
            if giver_count - taker_count < 2:
                break
            topics = members[taker].topics
            partition = next((one for one in reversed(wanted[giver]) if one.topic in topics), None)
            if partition is not None:
                return giver, taker, partition
    return None


def _topics(members: Subscriptions) -> list[str]:
    return sorted({topic for subscription in members.values() for topic in subscription.topics})


def _partitions(members: Subscriptions, counts: PartitionCounts) -> list[TopicPartition]:
    return [TopicPartition(topic, index) for topic in _topics(members) for index in range(counts.get(topic, 0))]


ASSIGNORS: Final[Mapping[str, Assignor]] = {
    "range": assign_ranges,
    "roundrobin": assign_round_robin,
    "cooperative-sticky": assign_sticky,
}
"""In the order in which this broker's own members prefer them."""
