"""The assignors that an HTTP consumer runs when it is the leader of a classic group. They have Kafka's names.

Pure. `range` and `roundrobin` assign as Kafka's assignors do. `cooperative-sticky` lets members keep their partitions
where it can. It gives a partition to another member only after the owner has revoked the partition and joined again
(KIP-429). Invariants: no partition is assigned twice, and `range` and `roundrobin` assign all subscribed partitions.
"""

import bisect
from collections.abc import Callable, Mapping
from typing import Final

from broker.groups.consumer_protocol import Subscription
from broker.groups.offsets import TopicPartition
from wire.identifiers import NO_GENERATION

Subscriptions = Mapping[str, Subscription]
"""The subscription of each member, by member id."""
PartitionCounts = Mapping[str, int]
"""The number of partitions of each topic. A topic that is missing has no partitions."""
Assignments = dict[str, list[TopicPartition]]
"""The partitions of each member, by member id. Every member has an entry, which may be empty."""
Order = list[tuple[int, str]]
"""The members as pairs of (number of partitions, member id). The list is always kept sorted."""
Assignor = Callable[[Subscriptions, PartitionCounts], Assignments]


def assign_ranges(members: Subscriptions, counts: PartitionCounts) -> Assignments:
    """Give each subscriber of a topic a range of its partitions. If some are left over, the first get one more."""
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
    """Deal the partitions to the members in turn, skipping members that don't subscribe to a partition's topic."""
    assignments: Assignments = {member_id: [] for member_id in members}
    step = 0
    order = sorted(members)
    for partition in _partitions(members, counts):
        while partition.topic not in members[order[step % len(order)]].topics:
            step += 1
        assignments[order[step % len(order)]].append(partition)
        step += 1
    return assignments


def assign_sticky(members: Subscriptions, counts: PartitionCounts) -> Assignments:
    """Assign the partitions evenly, with as few moves as possible.

    A partition that must move is left out of this assignment. Its owner then revokes it and joins again, and the next
    rebalance gives it to the new member.
    """
    partitions = _partitions(members, counts)
    owners = _owners(members, partitions)
    wanted: Assignments = {member_id: [] for member_id in members}
    for partition, member_id in sorted(owners.items()):
        wanted[member_id].append(partition)
    order = sorted((len(own), member_id) for member_id, own in wanted.items())
    for partition in partitions:
        if partition not in owners:
            taker = next(member_id for _, member_id in order if partition.topic in members[member_id].topics)
            _change(order, wanted, taker, gives=None, takes=partition)
    while (move := _next_move(members, wanted, order)) is not None:
        giver, taker, partition = move
        _change(order, wanted, giver, gives=partition, takes=None)
        _change(order, wanted, taker, gives=None, takes=partition)
    return {
        member_id: [partition for partition in given if owners.get(partition, member_id) == member_id]
        for member_id, given in wanted.items()
    }


def _owners(members: Subscriptions, partitions: list[TopicPartition]) -> dict[TopicPartition, str]:
    """Return the owner of each partition, according to the owned partitions in the members' subscriptions.

    If two members claim a partition, the later generation wins. With equal generations the partition has no owner.
    """
    known = set(partitions)
    claims: dict[TopicPartition, tuple[int, str]] = {}
    disputed: set[TopicPartition] = set()
    for member_id, subscription in members.items():
        for partition in subscription.owned:
            if partition not in known or partition.topic not in subscription.topics:
                continue
            claim = (subscription.generation_id, member_id)
            other = claims.get(partition, (NO_GENERATION - 1, ""))
            if claim[0] > other[0]:
                claims[partition] = claim
                disputed.discard(partition)
            elif claim[0] == other[0]:
                disputed.add(partition)
    return {partition: member_id for partition, (_, member_id) in claims.items() if partition not in disputed}


def _change(
    order: Order, wanted: Assignments, member_id: str, *, gives: TopicPartition | None, takes: TopicPartition | None
) -> None:
    """Remove the partition `gives` from a member or add the partition `takes`, and keep `order` sorted."""
    own = wanted[member_id]
    del order[bisect.bisect_left(order, (len(own), member_id))]
    if gives is not None:
        own.remove(gives)
    if takes is not None:
        own.append(takes)
    bisect.insort(order, (len(own), member_id))


def _next_move(members: Subscriptions, wanted: Assignments, order: Order) -> tuple[str, str, TopicPartition] | None:
    """Return the next move as (giver, taker, partition), or None if the assignment is balanced.

    The taker is a subscriber of the partition's topic that has at least two partitions fewer than the giver.
    """
    for giver_count, giver in reversed(order):
        for taker_count, taker in order:
            if giver_count - taker_count < 2:
                break
            topics = members[taker].topics
            partition = next((held for held in reversed(wanted[giver]) if held.topic in topics), None)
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
"""The assignors by name, in the order in which the members for HTTP consumers prefer them."""
