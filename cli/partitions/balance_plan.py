"""Computes the moves that even out the traffic and the disk use of brokers, for `kraft partition balance` (pure).

A broker's *traffic* is what it receives and sends for its partitions, replication included. Its *cost* is the square of
how far its traffic and its disk use lie outside a band around the mean. Each step lowers the sum of the costs,
so planning ends. Leaderships move first, because that copies nothing. Then those replicas move that lower the cost most
for each copied byte.

A plan aims at a band of half the `TOLERANCE`, and a cluster within the tolerance gets no plan. So the noise of a second
measurement moves nothing.

Consumers that read in their own rack (KIP-392) stay with that rack's replica when the leadership moves. They follow the
replica within its rack, and no move takes the replica out of their rack, because their reads would then cross zones.

Invariants: No move changes a replication factor, puts a partition on fewer racks or machines, or copies more to a disk
than that disk has space for.
"""

from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import permutations
from typing import Final, NamedTuple

from metadata.locations import Location
from metadata.reassignment_plan import Move

TOLERANCE: Final = 0.15
"""How far a broker may be from the mean, as a share of the mean, in a cluster that counts as balanced."""
BAND: Final = TOLERANCE / 2
PROGRESS_MIN: Final = 0.03
"""How much closer to the mean a plan must bring some broker that is outside the tolerance, or it is not worth moves."""
STEP_MIN: Final = 0.02
"""The least share of an average replica's load by which a move must help. It keeps idle partitions where they are."""


class PartitionLoad(NamedTuple):
    topic: str
    partition: int
    replicas: tuple[int, ...]
    """The brokers with a replica, the leader first."""
    size_bytes: int
    bytes_in_per_s: float
    bytes_out_per_s: float
    """What the leader sends to consumers, except to those in its own rack."""
    rack_bytes_per_s: tuple[float, ...] = ()
    """What each of the `replicas` sends to the consumers in its own rack. It may be empty if there are none."""

    @property
    def leading_bytes_per_s(self) -> float:
        """The traffic that only the leader has: what it sends to consumers and to followers."""
        return self.bytes_out_per_s + self.bytes_in_per_s * (len(self.replicas) - 1)

    @property
    def leader_bytes_per_s(self) -> float:
        """All traffic of the present leader."""
        return self.bytes_in_per_s + self.leading_bytes_per_s + sum(self.rack_bytes_per_s[:1])


class BrokerSpace(NamedTuple):
    location: Location
    disk: Hashable
    """Brokers with the same value share their `space_bytes`."""
    space_bytes: int
    """How much may be copied to the broker before its disk reaches the mark."""


class Load(NamedTuple):
    bytes_per_s: float
    size_bytes: float


QUIET: Final = Load(100_000, 10_000_000)
"""Distances count as shares of at least this load, so that a nearly idle or empty cluster is always balanced."""


class BalancePlan(NamedTuple):
    moves: list[Move]
    before: dict[int, Load]
    after: dict[int, Load]
    is_balanced: bool
    """Whether all brokers are within the tolerance after the moves."""
    too_hot: list[PartitionLoad]
    """The partitions that each give their leader more traffic than a broker of a balanced cluster has."""


def plan_balance(partitions: Sequence[PartitionLoad], brokers: Mapping[int, BrokerSpace]) -> BalancePlan:
    """Return the plan for all partitions of a cluster. All their replicas must be on `brokers`."""
    planner = _Planner(partitions, brokers)
    before = planner.loads()
    while not planner.is_balanced(planner.loads()):
        planner.move_leaders()
        if planner.is_balanced(planner.loads()) or not planner.move_replicas():
            break
    after = planner.loads()
    moves = planner.moves()
    distances = zip(planner.distances(before), planner.distances(after), strict=True)
    if not any(old > TOLERANCE and old - new > PROGRESS_MIN for old, new in distances):
        after = before
        moves = []
    hot = [partition for partition in partitions if planner.traffic.excess(partition.leader_bytes_per_s) > TOLERANCE]
    return BalancePlan(moves, before, after, planner.is_balanced(after), hot)


class _Measure:
    """The brokers' loads of one kind: traffic, or disk use."""

    def __init__(self, loads: dict[int, float], *, quiet: float, largest: float) -> None:
        """`largest` is the load of the heaviest replica. Some broker has that much in every plan."""
        self.loads = loads
        self._mean = sum(loads.values()) / len(loads)
        self.scale = max(self._mean, quiet)
        self._low = self._mean - BAND * self.scale
        self._high = max(self._mean + BAND * self.scale, largest)
        self._costs = {broker: self._outside(load) ** 2 for broker, load in loads.items()}

    def excess(self, load: float) -> float:
        return (load - self._mean) / self.scale

    def _outside(self, load: float) -> float:
        if load > self._high:
            return (load - self._high) / self.scale
        if load < self._low:
            return (load - self._low) / self.scale
        return 0.0

    def slope(self, donor: int, receiver: int) -> float:
        """Return how urgently load should go from `donor` to `receiver`. It is 0 if their loads are nearly equal."""
        more = self.loads[donor]
        less = self.loads[receiver]
        return self._outside(more) - self._outside(less) if more - less > BAND * self.scale else 0

    def gain(self, donor: int, receiver: int, amount: float) -> float:
        """Return by how much the cost falls if `amount` goes from `donor` to `receiver`."""
        more = self._outside(self.loads[donor] - amount)
        less = self._outside(self.loads[receiver] + amount)
        return self._costs[donor] + self._costs[receiver] - more * more - less * less

    def gain_per_byte(self, donor: int, receiver: int) -> float:
        """Return the gain of the first byte that moves. No later byte gains more, so this gives a cheap upper bound."""
        return 2 * (self._outside(self.loads[donor]) - self._outside(self.loads[receiver])) / self.scale

    def shift(self, donor: int, receiver: int, amount: float) -> None:
        self.loads[donor] -= amount
        self.loads[receiver] += amount
        self._costs |= {broker: self._outside(self.loads[broker]) ** 2 for broker in (donor, receiver)}


@dataclass(slots=True, eq=False)
class _Draft:
    """A partition's replicas while the plan is computed."""

    load: PartitionLoad
    replicas: tuple[int, ...]
    leading: float
    rack_reads: dict[int, float]
    """The bytes per second for the consumers in a replica's own rack, by broker. Only replicas with any are listed."""

    @classmethod
    def of(cls, load: PartitionLoad) -> "_Draft":
        rack_reads = {broker: rate for broker, rate in zip(load.replicas, load.rack_bytes_per_s, strict=False) if rate}
        return cls(load, load.replicas, load.leading_bytes_per_s, rack_reads)

    def traffic_at(self, broker: int) -> float:
        own = self.load.bytes_in_per_s + self.rack_reads.get(broker, 0)
        return own + (self.leading if self.replicas[0] == broker else 0)

    def copied_bytes(self, broker: int) -> int:
        return 0 if broker in self.load.replicas else self.load.size_bytes


class _Planner:
    def __init__(self, partitions: Sequence[PartitionLoad], brokers: Mapping[int, BrokerSpace]) -> None:
        self._brokers = brokers
        self._space = {
            space.disk: space.space_bytes for space in sorted(brokers.values(), key=lambda space: -space.space_bytes)
        }
        self._drafts = sorted(map(_Draft.of, partitions), key=lambda draft: -draft.leading)
        self._held: dict[int, dict[_Draft, None]] = {broker: {} for broker in brokers}
        for draft in self._drafts:
            for broker in draft.replicas:
                self._held[broker][draft] = None
        self.traffic = _Measure(
            {broker: sum(draft.traffic_at(broker) for draft in held) for broker, held in self._held.items()},
            quiet=QUIET.bytes_per_s,
            largest=max((draft.traffic_at(broker) for draft in self._drafts for broker in draft.replicas), default=0),
        )
        self.disk = _Measure(
            {broker: sum(draft.load.size_bytes for draft in held) for broker, held in self._held.items()},
            quiet=QUIET.size_bytes,
            largest=max((partition.size_bytes for partition in partitions), default=0),
        )
        self._replica_share = len(brokers) / max(len(brokers), sum(map(len, self._held.values())))
        """The share of an average replica in a broker's load."""
        locations = {broker: space.location for broker, space in brokers.items()}
        self._neighbours = (
            {broker: {b for b in brokers if locations[b].rack == own.rack} for broker, own in locations.items()},
            {broker: {b for b in brokers if locations[b] == own} for broker, own in locations.items()},
        )
        """For each broker, the brokers of its rack, and those of its machine."""

    def loads(self) -> dict[int, Load]:
        return {broker: Load(max(0, self.traffic.loads[broker]), self.disk.loads[broker]) for broker in self._brokers}

    def distances(self, loads: Mapping[int, Load]) -> Iterator[float]:
        for load in loads.values():
            yield abs(self.traffic.excess(load.bytes_per_s))
            yield abs(self.disk.excess(load.size_bytes))

    def is_balanced(self, loads: Mapping[int, Load]) -> bool:
        return max(self.distances(loads)) <= TOLERANCE

    def moves(self) -> list[Move]:
        moves = (
            Move(draft.load.topic, draft.load.partition, draft.load.replicas, draft.replicas) for draft in self._drafts
        )
        return sorted(move for move in moves if move.copied or move.replicas[0] != move.before[0])

    def _gain_min(self, slope: float) -> float:
        return 2 * max(slope, PROGRESS_MIN) * STEP_MIN * self._replica_share

    def move_leaders(self) -> None:
        """Hand leaderships to less busy followers, the heaviest first, until no such step helps."""
        traffic = self.traffic
        has_moved = True
        while has_moved:
            has_moved = False
            for draft in self._drafts:
                leader = draft.replicas[0]
                idlest = min(draft.replicas, key=traffic.loads.__getitem__)
                slope = traffic.slope(leader, idlest)
                if slope and traffic.gain(leader, idlest, draft.leading) > self._gain_min(slope):
                    traffic.shift(leader, idlest, draft.leading)
                    draft.replicas = (idlest, *(replica for replica in draft.replicas if replica != idlest))
                    has_moved = True

    def move_replicas(self) -> bool:
        """Move replicas between the most unequal brokers, until no such step helps. Return whether any has moved."""
        pairs = list(permutations(self._brokers, 2))
        has_moved = False
        while pairs := [pair for pair in pairs if self._slope(*pair)]:
            # Each broker is in one pair of a round, and a pair that finds no step is not tried again.
            busy = set[int]()
            spent = set[tuple[int, ...]]()
            for pair in sorted(pairs, key=lambda pair: -self._slope(*pair)):
                if busy.isdisjoint(pair):
                    if self._pass_replicas(*pair):
                        busy.update(pair)
                    else:
                        spent.add(pair)
            pairs = [pair for pair in pairs if pair not in spent]
            has_moved = has_moved or bool(busy)
        return has_moved

    def _slope(self, donor: int, receiver: int) -> float:
        return self.traffic.slope(donor, receiver) + self.disk.slope(donor, receiver)

    def _pass_replicas(self, donor: int, receiver: int) -> bool:
        """Move the best replicas of `donor`, about one `TOLERANCE` of load in all. Return whether any has moved."""
        gain_min = self._gain_min(self._slope(donor, receiver))
        passed = 0.0
        # Each move also has a price of its own. Otherwise the plan would prefer a thousand tiny moves to a large one.
        price_bytes = self.disk.scale * self._replica_share / 4
        ranked = sorted(
            self._steps(self._candidates(donor, receiver, gain_min), donor, receiver, gain_min),
            key=lambda step: -step[0] / (step[1].copied_bytes(receiver) + price_bytes),
        )
        # Each step is judged again, because the steps before it have changed the loads.
        for _, draft in self._steps((draft for _, draft in ranked), donor, receiver, gain_min):
            passed += max(draft.traffic_at(donor) / self.traffic.scale, draft.load.size_bytes / self.disk.scale)
            self._move(draft, donor, receiver)
            if passed > TOLERANCE:
                break
        return bool(ranked)

    def _steps(
        self, drafts: Iterable[_Draft], donor: int, receiver: int, gain_min: float
    ) -> Iterator[tuple[float, _Draft]]:
        """Yield the candidates that gain enough and fit on the receiver's disk, each with its gain."""
        disk = self._brokers[receiver].disk
        for draft in drafts:
            if draft.copied_bytes(receiver) <= self._space[disk]:
                gain = self.traffic.gain(donor, receiver, draft.traffic_at(donor))
                gain += self.disk.gain(donor, receiver, draft.load.size_bytes)
                if gain > gain_min:
                    yield gain, draft

    def _candidates(self, donor: int, receiver: int, gain_min: float) -> list[_Draft]:
        """Return the donor's replicas that could gain enough, and can go to `receiver` without a loss of spread."""
        drafts = [draft for draft in self._held[donor] if receiver not in draft.replicas]
        if self._brokers[donor].location.rack != self._brokers[receiver].location.rack:
            drafts = [draft for draft in drafts if donor not in draft.rack_reads]
        for neighbours in self._neighbours:
            # The spread stays if the partition is new to the receiver's location, or keeps a replica in the donor's.
            there = neighbours[receiver] - {donor}
            here = neighbours[donor] - {donor}
            if there and receiver not in here:
                drafts = [
                    draft for draft in drafts if there.isdisjoint(draft.replicas) or not here.isdisjoint(draft.replicas)
                ]
        traffic = self.traffic.gain_per_byte(donor, receiver)
        disk = self.disk.gain_per_byte(donor, receiver)
        return [
            draft for draft in drafts if draft.traffic_at(donor) * traffic + draft.load.size_bytes * disk > gain_min
        ]

    def _move(self, draft: _Draft, donor: int, receiver: int) -> None:
        self.traffic.shift(donor, receiver, draft.traffic_at(donor))
        self.disk.shift(donor, receiver, draft.load.size_bytes)
        # A replica that leaves its old broker frees no space for this plan, because all copies run at the same time.
        self._space[self._brokers[donor].disk] += draft.copied_bytes(donor)
        self._space[self._brokers[receiver].disk] -= draft.copied_bytes(receiver)
        self._held[receiver][draft] = self._held[donor].pop(draft)
        if donor in draft.rack_reads:
            draft.rack_reads[receiver] = draft.rack_reads.pop(donor)
        draft.replicas = tuple(receiver if replica == donor else replica for replica in draft.replicas)
