"""Computes which brokers get which partitions in a reassignment (pure).

`spread_over` distributes partitions evenly over given brokers, and `move_away` empties brokers. Both leave replicas in
place if they can, because every replica that moves must be copied.

Invariants: The replicas of a partition are on different brokers, and the first is the preferred leader. `spread_over`
puts them on as many racks as possible, and then on as many machines. As far as that allows, the numbers of a topic's
partitions that two brokers lead or hold differ by at most one.
"""

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from metadata.locations import Locations, Spread, spread_of


class Placement(NamedTuple):
    """Where a partition is before the plan: its replicas after any running reassignment, preferred leader first."""

    topic: str
    partition: int
    replicas: tuple[int, ...]
    in_sync_replicas: tuple[int, ...]


class Move(NamedTuple):
    """A change of a partition's replicas, or of their order."""

    topic: str
    partition: int
    before: tuple[int, ...]
    replicas: tuple[int, ...]

    @property
    def copied(self) -> tuple[int, ...]:
        """The brokers that get a new copy."""
        return tuple(replica for replica in self.replicas if replica not in self.before)


class PlanError(ValueError):
    """There are too few brokers for a partition's replicas."""


@dataclass(slots=True)
class _Draft:
    """A partition's replicas while the plan is computed."""

    placed: Placement
    replicas: list[int]

    @property
    def move(self) -> Move:
        topic, partition, before, _ = self.placed
        return Move(topic, partition, before, tuple(self.replicas))


def spread_over(
    partitions: Sequence[Placement],
    brokers: Sequence[int],
    *,
    replication_factor: int | None = None,
    locations: Locations,
    crowded: Collection[int] = (),
) -> list[Move]:
    """Distribute `partitions` evenly over `brokers`, and return a move for each partition that changes.

    A `crowded` broker keeps its replicas, but gets one more only if there is no other choice. Raises PlanError if a
    partition needs more brokers than there are.
    """
    drafts = []
    load: Counter[int] = Counter()
    for topic, members in _by_topic(partitions):
        topic_drafts = [
            _start_draft(placed, brokers, replication_factor or len(placed.replicas), topic) for placed in members
        ]
        held: Counter[int] = Counter(replica for draft in topic_drafts for replica in draft.replicas)
        for draft in topic_drafts:
            wanted = replication_factor or len(draft.placed.replicas)
            while len(draft.replicas) < wanted:
                chosen = least_loaded(brokers, draft.replicas, held, load, locations, crowded=crowded)
                draft.replicas.append(chosen)
                held[chosen] += 1
            _widen(draft.replicas, brokers, held, load, locations, crowded=crowded)
        _even_out(topic_drafts, brokers, held, locations, crowded)
        load.update(held)
        drafts += topic_drafts
    _even_out(drafts, brokers, load, locations, crowded, within_topics=True)
    _choose_leaders(drafts, brokers)
    return [draft.move for draft in drafts if tuple(draft.replicas) != draft.placed.replicas]


def move_away(
    partitions: Sequence[Placement],
    leaving: Collection[int],
    brokers: Sequence[int],
    *,
    replication_factor: int | None = None,
    locations: Locations,
    everything: Sequence[Placement],
    crowded: Collection[int] = (),
) -> list[Move]:
    """Return the moves that replace each replica on a `leaving` broker by a replica on the least loaded of `brokers`.

    `everything` has all partitions of the cluster, from which the brokers' load is counted. Raises PlanError if a
    partition needs more brokers than remain.
    """
    stay = [broker for broker in brokers if broker not in leaving]
    load = Counter(replica for placed in everything for replica in placed.replicas)
    leads = Counter(placed.replicas[0] for placed in everything)
    moves = []
    for placed in partitions:
        if not any(replica in leaving for replica in placed.replicas):
            continue
        kept = [replica for replica in placed.replicas if replica not in leaving]
        wanted = replication_factor or len(placed.replicas)
        draft = _Draft(placed, sorted(kept, key=lambda replica: replica not in placed.in_sync_replicas)[:wanted])
        while len(draft.replicas) < wanted:
            if not (free := [broker for broker in stay if broker not in draft.replicas]):
                raise _too_few(placed.topic, wanted, len({*stay, *kept}))
            chosen = least_loaded(free, draft.replicas, load, load, locations, crowded=crowded)
            draft.replicas.append(chosen)
            load[chosen] += 1
        if placed.replicas[0] in leaving:
            leader = min(draft.replicas, key=lambda replica: (leads[replica], replica))
            leads[leader] += 1
            draft.replicas.sort(key=lambda replica: replica != leader)
        moves.append(draft.move)
    return moves


def _by_topic(partitions: Sequence[Placement]) -> Iterator[tuple[str, list[Placement]]]:
    found: dict[str, list[Placement]] = {}
    for placed in partitions:
        found.setdefault(placed.topic, []).append(placed)
    return iter(found.items())


def _start_draft(placed: Placement, brokers: Sequence[int], wanted: int, topic: str) -> _Draft:
    """Return a draft with up to `wanted` of the partition's replicas that are on `brokers`, in-sync replicas first."""
    if wanted > len(brokers):
        raise _too_few(topic, wanted, len(brokers))
    kept = [replica for replica in placed.replicas if replica in brokers]
    return _Draft(placed, sorted(kept, key=lambda replica: replica not in placed.in_sync_replicas)[:wanted])


def _too_few(topic: str, wanted: int, brokers: int) -> PlanError:
    return PlanError(f"{wanted} replicas of {topic} need {wanted} brokers, and there are {brokers}")


def least_loaded(
    brokers: Sequence[int],
    replicas: Sequence[int],
    held: Counter[int],
    load: Counter[int],
    locations: Locations,
    *,
    crowded: Collection[int] = (),
) -> int:
    """Choose the broker for one more replica of a partition that has `replicas`.

    Prefer a rack without a replica, then a machine without a replica, and then a broker that is not `crowded`. Among
    equal brokers, choose the lowest count in `held`, and then the lowest count in `load`.
    """
    used = {locations[replica] for replica in replicas}
    racks = {location.rack for location in used}

    def order(broker: int) -> tuple[bool, bool, bool, int, int, int]:
        location = locations[broker]
        return (
            location.rack in racks,
            location in used,
            broker in crowded,
            held[broker],
            load[broker],
            brokers.index(broker),
        )

    return min((broker for broker in brokers if broker not in replicas), key=order)


def _widen(
    replicas: list[int],
    brokers: Sequence[int],
    held: Counter[int],
    load: Counter[int],
    locations: Locations,
    *,
    crowded: Collection[int],
) -> None:
    """Replace replicas that share a rack or a machine, until they are on as many racks and machines as possible."""
    there = spread_of(brokers, locations)
    widest = Spread(min(len(replicas), there.racks), min(len(replicas), there.machines))
    while spread_of(replicas, locations) < widest:
        # Drop the replica that adds least to the spread, and the last of them if several add equally little.
        others = [[other for other in replicas if other != replica] for replica in reversed(replicas)]
        rest = max(others, key=lambda kept: spread_of(kept, locations))
        chosen = least_loaded(brokers, rest, held, load, locations, crowded=crowded)
        (dropped,) = set(replicas) - set(rest)
        replicas[:] = [*rest, chosen]
        held[dropped] -= 1
        held[chosen] += 1


def _even_out(
    drafts: Sequence[_Draft],
    brokers: Sequence[int],
    held: Counter[int],
    locations: Locations,
    crowded: Collection[int],
    *,
    within_topics: bool = False,
) -> None:
    """Move replicas from the most loaded to the least loaded brokers, until the counts in `held` differ by at most one.

    With `within_topics`, a replica moves only if that makes its topic no less even.
    """
    topics: dict[str, Counter[int]] = {}
    if within_topics:
        for draft in drafts:
            topics.setdefault(draft.placed.topic, Counter()).update(draft.replicas)
    while (found := _next_transfer(drafts, brokers, held, locations, topics, crowded=crowded)) is not None:
        draft, most, least = found
        draft.replicas[draft.replicas.index(most)] = least
        for counts in (held, *filter(None, [topics.get(draft.placed.topic)])):
            counts[most] -= 1
            counts[least] += 1


def _next_transfer(
    drafts: Sequence[_Draft],
    brokers: Sequence[int],
    held: Counter[int],
    locations: Locations,
    topics: Mapping[str, Counter[int]],
    *,
    crowded: Collection[int],
) -> tuple[_Draft, int, int] | None:
    """Return the next transfer as (draft, old broker, new broker), or None if no transfer evens out the load.

    A replica that the plan has to copy anyway is preferred, because moving it costs nothing more.
    """
    by_load = sorted(brokers, key=lambda broker: held[broker])
    for least in (broker for broker in by_load if broker not in crowded):
        for most in reversed(by_load):
            if held[most] - held[least] < 2:
                break
            candidates = [
                draft
                for draft in drafts
                if most in draft.replicas
                and least not in draft.replicas
                and not spreads_less(draft.replicas, most, least, locations)
                and (not topics or topics[draft.placed.topic][most] > topics[draft.placed.topic][least])
            ]
            if candidates:
                return min(candidates, key=lambda draft: most in draft.placed.replicas), most, least
    return None


def spreads_less(replicas: Sequence[int], lost: int, won: int, locations: Locations) -> bool:
    """Whether moving a replica from broker `lost` to broker `won` leaves the partition on fewer racks or machines."""
    after = [won if replica == lost else replica for replica in replicas]
    return spread_of(after, locations) < spread_of(replicas, locations)


def _choose_leaders(drafts: Sequence[_Draft], brokers: Sequence[int]) -> None:
    """Choose preferred leaders, evenly in each topic and overall; then order the followers as the brokers."""
    leads: Counter[int] = Counter()
    in_topic: dict[str, Counter[int]] = {}
    for draft in drafts:
        mine = in_topic.setdefault(draft.placed.topic, Counter())
        leader = min(draft.replicas, key=lambda replica, mine=mine: (mine[replica], leads[replica]))  # type: ignore[misc]  # mypy cannot infer a lambda with a default
        draft.replicas.sort(key=lambda replica, leader=leader: replica != leader)  # type: ignore[misc]  # as above
        mine[leader] += 1
        leads[leader] += 1
    for draft in drafts:
        _improve(draft, in_topic[draft.placed.topic], brokers)


def _improve(draft: _Draft, leads: Counter[int], brokers: Sequence[int]) -> None:
    """Make another replica the preferred leader if it leads at least two partitions fewer, and order the followers."""
    leader = draft.replicas[0]
    other = min(draft.replicas, key=lambda replica: leads[replica])
    if leads[leader] - leads[other] > 1:
        leads[leader] -= 1
        leads[other] += 1
        leader = other
    before = draft.placed.replicas
    if leader == before[0] and set(draft.replicas) == set(before):
        draft.replicas = list(before)  # the order of followers alone is worth no change
        return
    leader_position = brokers.index(leader)
    draft.replicas.sort(key=lambda replica: (brokers.index(replica) - leader_position) % len(brokers))
