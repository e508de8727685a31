"""Place the replicas of new partitions on brokers, racks and machines, as Kafka does with racks (`AdminUtils`, KIP-36).

Pure: `start` and `shift` are Kafka's random numbers. Invariants: the replicas of a partition are on different brokers,
on as many racks as possible, and within that on as many machines as possible.
"""

from collections.abc import Collection, Iterable, Sequence
from functools import cache

from metadata.locations import Locations, Spread, spread_of


def spread(
    broker_ids: Sequence[int],
    *,
    partitions: int,
    replication_factor: int,
    start: int,
    shift: int,
    locations: Locations,
    first_partition: int = 0,
    absent: Sequence[int] = (),
) -> list[tuple[int, ...]]:
    """Return the replicas of each new partition, with the preferred leader first.

    `start` is the position, in the order of `alternating_racks`, of the broker that leads partition 0. `shift` sets the
    distance of the second replica from the first. It grows by one with each round over the brokers, so that the
    followers are spread too. `first_partition` is the index of the first new partition. The brokers in `absent` get
    replicas only if `broker_ids` are too few.
    """
    count = len(broker_ids)
    assert 1 <= replication_factor <= count + len(absent), (replication_factor, count, absent)
    widest = spread_of(broker_ids, locations)
    stride = widest.racks if widest.racks > 1 else widest.machines
    order = alternating_racks(broker_ids, locations)

    @cache  # the choices repeat, so that thousands of partitions take little time
    def replicas_of(first: int, distance: int, first_absent: int) -> tuple[int, ...]:
        replicas = [order[first]]
        others = [order[(first + _step(distance + j, count)) % count] for j in range(count - 1)]
        _add(replicas, others, min(replication_factor, count), locations, widest)
        if replication_factor > count:
            others = [absent[(first_absent + j) % len(absent)] for j in range(len(absent))]
            _add(replicas, others, replication_factor, locations, spread_of((*replicas, *others), locations))
        return tuple(replicas)

    return [
        replicas_of(
            (partition + start) % count,
            (shift + partition // count) * stride % max(1, count - 1),
            partition % max(1, len(absent)),
        )
        for partition in range(first_partition, first_partition + partitions)
    ]


def without_crowded(
    broker_ids: Sequence[int], crowded: Collection[int], replication_factor: int, locations: Locations
) -> Sequence[int]:
    """Leave out the `crowded` brokers, except those that a partition needs for its replicas, racks or machines."""

    def reach(some: Sequence[int]) -> list[int]:
        return [min(count, replication_factor) for count in (len(some), *spread_of(some, locations))]

    with_space = [broker_id for broker_id in broker_ids if broker_id not in crowded]
    racks = {locations[broker_id].rack for broker_id in with_space}
    in_all_racks = [
        broker_id for broker_id in broker_ids if broker_id not in crowded or locations[broker_id].rack not in racks
    ]
    return next((some for some in (with_space, in_all_racks) if reach(some) == reach(broker_ids)), broker_ids)


def alternating_racks(broker_ids: Iterable[int], locations: Locations) -> list[int]:
    """Order the brokers so that racks alternate, and machines within a rack (Kafka's `getRackAlternatedBrokerList`)."""
    racks: dict[str | None, dict[str, list[int]]] = {}
    for broker_id in broker_ids:
        rack, host = locations[broker_id]
        racks.setdefault(rack, {}).setdefault(host, []).append(broker_id)
    return _alternate([_alternate(racks[rack].values()) for rack in sorted(racks, key=lambda rack: rack or "")])


def _alternate(groups: Iterable[Sequence[int]]) -> list[int]:
    """Return the first item of each group, then the second item of each group, and so on."""
    groups = list(groups)
    rounds = range(max(map(len, groups), default=0))
    return [group[index] for index in rounds for group in groups if index < len(group)]


def _add(replicas: list[int], others: Sequence[int], count: int, locations: Locations, widest: Spread) -> None:
    """Append brokers from `others` to `replicas`, in their order, until there are `count` replicas.

    A rack gets its second replica only when every rack has a replica, and then the same holds for machines. `widest`
    counts the racks and machines of all brokers that could get a replica.
    """
    used = {locations[replica] for replica in replicas}
    racks = {location.rack for location in used}
    position = 0
    while len(replicas) < count:
        candidate = others[position % len(others)]
        position += 1
        location = locations[candidate]
        if len(racks) < widest.racks:
            is_next = location.rack not in racks
        elif len(used) < widest.machines:
            is_next = location not in used
        else:
            is_next = candidate not in replicas
        if is_next:
            replicas.append(candidate)
            used.add(location)
            racks.add(location.rack)


def _step(distance: int, count: int) -> int:
    """Return how many positions after the first replica a follower is. It is never 0, so the brokers differ."""
    return 1 + distance % (count - 1)
