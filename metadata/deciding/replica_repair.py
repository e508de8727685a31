"""Plans the moves of replicas that the cluster makes by itself (pure).

A *repair* replaces the replicas of a lost broker, a *growth* adds replicas to a topic that grows with the cluster, and
a *balance* moves replicas to a new broker. A *spread* gives a partition a rack back that it had to do without.
The commands are ordinary reassignments that are marked as automatic.

A partition moves only while it has a leader and no operator moves it. No move begins unless most brokers are in
service, because many fenced brokers suggest a fault of the network rather than lost machines.

Invariants (V13): No move lowers a replication factor. No move goes to a drained broker or to a disk that is nearly
full. A broker receives at most `COPIES_MAX` copies at a time.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cache, partial
from itertools import islice
from typing import Final, NamedTuple
from uuid import UUID

from msgspec import UnsetType, structs

from metadata.bounds import MAX_CHANGES_PER_COMMAND
from metadata.broker_settings import DISK_PERCENT_MAX
from metadata.commands import AlterTopicConfigs, ChangePartitions, Command, EndGrowth, MarkBroker
from metadata.deciding.decision_context import DecisionContext
from metadata.deciding.partition_moves import reassign_partitions
from metadata.image import MoveCause, Partition, Topic
from metadata.keeping import GROWN_MIN_IN_SYNC_REPLICAS, GROWN_REPLICAS
from metadata.locations import spread_of
from metadata.reassignment_plan import least_loaded, spreads_less
from metadata.requests import PartitionReassignment, ReassignPartitionsRequest
from metadata.topic_configs import MIN_IN_SYNC, min_in_sync_replicas
from metadata.topic_names import INTERNAL_TOPICS, OFFSETS_TOPIC

COPIES_MAX: Final = 4
CONSIDERED_MAX: Final = 200
"""The most partitions that one plan tries to place. The next plan follows when a copy has ended."""
CAUSES: Final = {
    "repair": "a broker is lost",
    "growth": "the cluster has grown",
    "balance": "a broker is new",
    "spread": "a rack is back",
    "cancel": "the move is no longer needed, or can't end",
}


class ReplicaPlan(NamedTuple):
    """The commands to propose, in order, and notes for the operator about partitions that move or wait."""

    commands: list[Command]
    notes: list[str]


Copy = tuple[UUID, int, int]
"""One new replica, as the topic's id, the partition, and the id of the broker that receives it."""


class _TopicPartition(NamedTuple):
    """One partition, with its topic and its index (`number`)."""

    topic: Topic
    number: int
    state: Partition

    @property
    def name(self) -> str:
        return f"{self.topic.name}-{self.number}"

    @property
    def target(self) -> tuple[int, ...]:
        """The replicas that the partition has once its reassignment, if any, is complete."""
        return self.state.replicas[: self.state.target_count]


def plan_replicas(
    context: DecisionContext,
    *,
    mode: str,
    lost: Collection[int],
    crowded: Collection[int],
    oversized_copies: Collection[Copy],
) -> ReplicaPlan:
    """Return the automatic moves to start or cancel now, and the other commands of the upkeep of replicas.

    `mode` is the value of `auto.replica.moves`. `crowded` are the brokers whose disks are too full for more replicas.
    `oversized_copies` have nearly filled a disk, so they are cancelled and not tried again.
    """
    image = context.image
    has_new = mode == "balance" and any(broker.mark == "new" for broker in image.brokers.values())
    minimum = _plan_usual_minimum(context)
    may_grow = context.growing_factor > 1
    narrow = _narrow_partitions(context)
    has_marks = any(topic.automatic_moves or (may_grow and topic.grows) for topic in image.topics.values())
    if not (lost or has_new or narrow or has_marks):
        return minimum
    moves = _Planner(context, mode, lost, crowded, oversized_copies).plan(narrow)
    return ReplicaPlan([*minimum.commands, *moves.commands], [*moves.notes, *minimum.notes])


def _narrow_partitions(context: DecisionContext) -> list[_TopicPartition]:
    """Return the idle partitions that have fewer racks than their `wanted_racks`, and than are in service."""
    spread = cache(partial(spread_of, locations=context.locations))
    usable_count = spread(tuple(context.usable_brokers)).racks
    return [
        _TopicPartition(topic, index, state)
        for topic in context.image.topics.values()
        if topic.wanted_racks
        for index, wanted in topic.wanted_racks.items()
        if not (state := topic.partitions[index]).is_reassigning
        and spread(state.replicas).racks < min(wanted, usable_count, len(state.replicas))
    ]


def _plan_usual_minimum(context: DecisionContext) -> ReplicaPlan:
    """Plan to restore the offsets topic's `min.insync.replicas`, which a recovery has lowered to 1.

    The command comes only when every partition has that many replicas in sync, so that it stops no group's commits.
    """
    topic = context.image.topic(OFFSETS_TOPIC)
    if topic is None or isinstance(usual := topic.usual_min_in_sync, UnsetType):
        return ReplicaPlan([], [])
    configs = {MIN_IN_SYNC: usual} if usual else {}
    minimum = min_in_sync_replicas(configs, context.topic_defaults)
    if any(len(state.in_sync_replicas) < min(minimum, state.assigned_count) for state in topic.partitions):
        note = f"since the recovery, groups commit with one replica; {OFFSETS_TOPIC} gets {MIN_IN_SYNC}={minimum} back"
        return ReplicaPlan([], [f"{note} when that many are in sync"])
    deleted = () if usual else (MIN_IN_SYNC,)
    command = AlterTopicConfigs(
        topic_id=topic.topic_id, set_configs=configs, deleted_configs=deleted, min_in_sync_replicas=minimum
    )
    return ReplicaPlan([command], [])


@dataclass(slots=True)
class _Planner:
    """Computes one plan. The counters include the moves that the plan has chosen so far."""

    context: DecisionContext
    mode: str
    lost: Collection[int]
    crowded: Collection[int]
    oversized_copies: Collection[Copy]
    partitions: list[_TopicPartition] = field(default_factory=list)
    load: Counter[int] = field(default_factory=Counter)
    """How many replicas each broker has once all moves are complete."""
    copies: Counter[int] = field(default_factory=Counter)
    """How many replicas each broker is receiving."""
    notes: list[str] = field(default_factory=list)

    def plan(self, narrow: Sequence[_TopicPartition]) -> ReplicaPlan:
        for topic in self.context.image.topics.values():
            for index, state in enumerate(topic.partitions):
                self.partitions.append(partition := _TopicPartition(topic, index, state))
                self.load.update(partition.target)
                self.copies.update(state.adding_replicas)
        moving = [partition for partition in self.partitions if _cause_of(partition) is not None]
        self._note_moves(moving)
        idle = [partition for partition in self.partitions if not partition.state.is_reassigning]
        short = [partition for partition in (*idle, *moving) if self._has_lost(partition)]
        small = [
            partition
            for partition in idle
            if partition.topic.grows and len(partition.target) < self.context.growing_factor
        ]
        commands = self._command("cancel", [(partition, None) for partition in moving if self._is_void(partition)])
        if (reason := self._reason_to_wait()) is not None:
            self._note_waiting(short, "a replica on a lost broker", reason)
            self._note_waiting(small, "too few replicas for the cluster's size", reason)
            self._note_waiting(narrow, "too few racks", reason)
        elif not commands:
            commands += self._command("repair", self._repairs(short))
            commands += self._command(
                "growth", self._growths([partition for partition in small if not self._has_lost(partition)])
            )
            if not commands:
                commands += self._command("spread", self._spreads(narrow))
            if not commands and self.mode == "balance":
                commands += self._balance(idle, is_moving=bool(moving))
        return ReplicaPlan([*commands, *islice(self._ends_of_growth(), CONSIDERED_MAX)], self.notes)

    def _has_lost(self, partition: _TopicPartition) -> bool:
        return any(replica in self.lost for replica in partition.target)

    def _reason_to_wait(self) -> str | None:
        """Return why no move may begin now, in words for the operator, or None if moves may begin."""
        if self.mode == "off":
            return "automatic repair is off; to turn it on: `kraft partition keep repair`"
        brokers = self.context.image.brokers.values()
        counted = [b for b in brokers if b.mark != "lost" and (not b.fenced or self.load[b.broker_id])]
        fenced = sum(broker.fenced for broker in counted)
        if 2 * fenced < len(counted):
            return None
        return f"{fenced} of {len(counted)} brokers are offline; bring them back, or add some"

    def _is_void(self, partition: _TopicPartition) -> bool:
        """Whether an automatic move must be cancelled.

        That is so if a receiving broker is lost, drained or too small for the copy, or if the move is a repair and the
        broker that it replaces has returned.
        """
        brokers = self.context.image.brokers
        state = partition.state
        if any(replica in self.lost or brokers[replica].mark == "drained" for replica in state.adding_replicas):
            return True
        if not all(self._fits(partition, replica) for replica in state.adding_replicas):
            return True
        is_back = all(
            brokers[replica].in_service and brokers[replica].mark != "drained" for replica in state.removing_replicas
        )
        return _cause_of(partition) == "repair" and is_back

    def _fits(self, partition: _TopicPartition, broker_id: int) -> bool:
        return (partition.topic.topic_id, partition.number, broker_id) not in self.oversized_copies

    @property
    def _receivers(self) -> list[int]:
        brokers = self.context.image.brokers
        return [b for b in self.context.usable_brokers if brokers[b].mark != "drained" and b not in self.crowded]

    def _repairs(self, short: list[_TopicPartition]) -> Iterator[tuple[_TopicPartition, tuple[int, ...]]]:
        """Yield new targets for partitions with replicas on lost brokers, those with fewest in-sync replicas first."""
        short.sort(key=lambda partition: len(partition.state.in_sync_replicas))
        for partition in self._placeable(short, "a replica on a lost broker"):
            gone = [replica for replica in partition.target if replica in self.lost]
            kept = [replica for replica in partition.target if replica not in gone]
            if added := self._add(partition, kept, len(gone)):
                # A lost replica without a replacement stays, because no move may lower the replication factor (V13).
                yield partition, (*kept, *added, *gone[len(added) :])

    def _growths(self, small: list[_TopicPartition]) -> Iterator[tuple[_TopicPartition, tuple[int, ...]]]:
        """Yield new targets, with more replicas, for partitions of topics that grow with the cluster.

        The preferred leader of each target is the replica that leads the fewest grown partitions, first within the
        topic and then overall, so that the leaders spread too.
        """
        factor = self.context.growing_factor
        small.sort(key=lambda partition: partition.topic.name in INTERNAL_TOPICS)
        grown = [partition for partition in self.partitions if len(partition.target) >= factor]
        leads = Counter(partition.target[0] for partition in grown)
        in_topic = Counter((partition.topic.topic_id, partition.target[0]) for partition in grown)
        for partition in self._placeable(small, "too few replicas for the cluster's size"):
            if added := self._add(partition, partition.target, factor - len(partition.target)):
                topic_id = partition.topic.topic_id
                replicas = (*partition.target, *added)
                *_, leader = min(
                    (in_topic[topic_id, replica], leads[replica], at, replica) for at, replica in enumerate(replicas)
                )
                in_topic[topic_id, leader] += 1
                leads[leader] += 1
                yield partition, (leader, *(replica for replica in replicas if replica != leader))

    def _spreads(self, narrow: Sequence[_TopicPartition]) -> Iterator[tuple[_TopicPartition, tuple[int, ...]]]:
        """Yield targets that each have one more rack.

        The replica that leaves is the last of those that share a rack. So the leader stays, and a replica that a repair
        has added goes first.
        """
        locations = self.context.locations
        receivers = self._receivers
        behind = list[_TopicPartition]()
        homeless = list[_TopicPartition]()
        placeable = list[_TopicPartition]()
        for partition in narrow:
            racks = [locations[replica].rack for replica in partition.target]
            if partition.state.is_under_replicated or partition.state.leader == -1:
                behind.append(partition)
            elif not any(
                locations[receiver].rack not in racks and self._fits(partition, receiver) for receiver in receivers
            ):
                homeless.append(partition)
            elif len(placeable) < CONSIDERED_MAX and (added := self._add(partition, partition.target, 1)):
                leaving = next(
                    replica for replica in reversed(partition.target) if racks.count(locations[replica].rack) > 1
                )
                self.load[leaving] -= 1
                yield partition, (*(replica for replica in partition.target if replica != leaving), *added)
            else:
                placeable.append(partition)
        self._note_waiting(behind, "too few racks", "a replica is not in sync")
        self._note_waiting(homeless, "too few racks", "the brokers of the other racks are drained, or lack space")
        self._note_waiting(placeable, "too few racks", f"a broker copies {COPIES_MAX} at a time")

    def _placeable(self, partitions: Sequence[_TopicPartition], trouble: str) -> list[_TopicPartition]:
        """Return up to `CONSIDERED_MAX` partitions that have a leader and a broker that can take another replica.

        Also add notes that say why partitions wait. `trouble` says what is wrong with the partitions, for those notes.
        """
        image = self.context.image
        receivers = set(self._receivers)
        leaderless = list[_TopicPartition]()
        homeless = list[_TopicPartition]()
        placeable = list[_TopicPartition]()
        for partition in partitions:
            is_led = image.leader_of(partition.topic, partition.number) is not None
            has_home = any(self._fits(partition, receiver) for receiver in receivers.difference(partition.target))
            if not is_led:
                leaderless.append(partition)
            elif has_home:
                placeable.append(partition)
            else:
                homeless.append(partition)
        self._note_waiting(leaderless, trouble, "no leader to copy from")
        crowded = sorted(set(self.crowded).intersection(self.context.usable_brokers))
        advice = f"the disks of brokers {crowded} are above {DISK_PERCENT_MAX}" if crowded else "add a node"
        if self.oversized_copies and not crowded:
            advice = "a copy has nearly filled a disk, and was cancelled: add a node with a larger one"
        self._note_waiting(homeless, trouble, f"no other broker can take one; {advice}")
        self._note_waiting(placeable, trouble, f"a broker copies {COPIES_MAX} at a time")
        return placeable[:CONSIDERED_MAX]

    def _add(self, partition: _TopicPartition, replicas: Sequence[int], count: int) -> list[int]:
        """Choose up to `count` more brokers for a partition, and count the new replicas as their load.

        Return no brokers if a chosen broker is receiving `COPIES_MAX` copies already. The partition then waits for that
        broker instead of going to a worse choice.
        """
        added: list[int] = []
        locations = self.context.locations
        receivers = [receiver for receiver in self._receivers if self._fits(partition, receiver)]
        while len(added) < count and any(receiver not in (*replicas, *added) for receiver in receivers):
            added.append(least_loaded(receivers, [*replicas, *added], self.load, self.load, locations))
        if any(self.copies[receiver] >= COPIES_MAX for receiver in added):
            return []
        self.load.update(added)
        self.copies.update(added)
        return added

    def _balance(self, idle: Sequence[_TopicPartition], *, is_moving: bool) -> list[Command]:
        """Return commands that move replicas to new brokers, or that remove the mark `new` once a broker has its share.

        So each broker is filled only once. Nothing moves while a replica of an `idle` partition is out of sync.
        """
        new = [broker_id for broker_id in self._receivers if self.context.image.brokers[broker_id].mark == "new"]
        if new and any(partition.state.is_under_replicated for partition in idle):
            self.notes.append(f"the new brokers {new} get their share of replicas when all others are in sync")
            return []
        left = [partition for partition in idle if partition.state.leader != -1]
        moves = [move for broker_id in new for move in self._fill(broker_id, left)]
        if moves or is_moving:
            return self._command("balance", moves)
        return [
            MarkBroker(broker_id=broker_id, mark=None, expected="new")
            for broker_id in new
            if not self.copies[broker_id]
        ]

    def _fill(self, new: int, left: list[_TopicPartition]) -> Iterator[tuple[_TopicPartition, tuple[int, ...]]]:
        """Yield moves that each give the broker `new` one replica, and remove the moved partitions from `left`.

        Each move takes a replica from the fullest broker. It chooses the topic in which that broker is furthest ahead
        of the new broker, so that each topic is spread too.
        """
        held = Counter(
            (partition.topic.topic_id, replica) for partition in self.partitions for replica in partition.target
        )
        leads = Counter(partition.target[0] for partition in self.partitions)
        while self.copies[new] < COPIES_MAX and (found := self._donor(new, left)) is not None:
            donor, partitions = found
            # Among equal choices, take a partition that the donor leads only if the new broker has too few leaderships.
            needs_lead = leads[donor] - leads[new] > 1
            *_, partition = max(
                (
                    held[p.topic.topic_id, donor] - held[p.topic.topic_id, new],
                    (p.target[0] == donor) == needs_lead,
                    -at,
                    p,
                )
                for at, p in enumerate(partitions)
            )
            left.remove(partition)
            self.load.update({donor: -1, new: 1})
            held.update({(partition.topic.topic_id, donor): -1, (partition.topic.topic_id, new): 1})
            if partition.target[0] == donor:
                leads.update({donor: -1, new: 1})
            self.copies[new] += 1
            yield partition, tuple(new if replica == donor else replica for replica in partition.target)

    def _donor(self, new: int, left: Sequence[_TopicPartition]) -> tuple[int, list[_TopicPartition]] | None:
        """Return the fullest broker that can give a replica to the broker `new`, and the partitions that it can give.

        The donor must have at least two replicas more than `new`, and the move must not put a partition on fewer racks
        or machines. Return None if there is no such broker.
        """
        locations = self.context.locations
        for donor, count in self.load.most_common():
            if count - self.load[new] < 2:
                break
            held = [
                partition
                for partition in left
                if donor in partition.target and new not in partition.target and self._fits(partition, new)
            ]
            fits = {
                target: not spreads_less(target, donor, new, locations)
                for target in {partition.target for partition in held}
            }
            if held := [partition for partition in held if fits[partition.target]]:
                return donor, held
        return None

    def _ends_of_growth(self) -> Iterator[EndGrowth]:
        for topic in self.context.image.topics.values():
            if topic.grows and all(_is_grown(partition) for partition in topic.partitions):
                is_chosen = MIN_IN_SYNC in topic.configs or MIN_IN_SYNC in self.context.topic_defaults
                minimum = None if is_chosen else GROWN_MIN_IN_SYNC_REPLICAS
                yield EndGrowth(topic_id=topic.topic_id, minimum=minimum)

    def _command(
        self, cause: MoveCause, moves: Iterable[tuple[_TopicPartition, tuple[int, ...] | None]]
    ) -> list[Command]:
        """Return the command for these moves in a list, or an empty list if nothing changes.

        A target of None cancels.
        """
        assignments = tuple(
            PartitionReassignment(topic_id=partition.topic.topic_id, partition=partition.number, replicas=replicas)
            for partition, replicas in islice(moves, MAX_CHANGES_PER_COMMAND)
        )
        decision = reassign_partitions(ReassignPartitionsRequest(assignments=assignments), self.context)
        if not isinstance(decision, ChangePartitions):
            return []
        return [structs.replace(decision, cause=CAUSES[cause], refused=(), automatic=cause)]

    def _note_moves(self, moving: Sequence[_TopicPartition]) -> None:
        for cause, reason in CAUSES.items():
            if partitions := [partition for partition in moving if _cause_of(partition) == cause]:
                receivers = sorted({replica for partition in partitions for replica in partition.state.adding_replicas})
                self.notes.append(f"{_counted(partitions, 'is', 'are')} being copied to brokers {receivers}: {reason}")

    def _note_waiting(self, partitions: Sequence[_TopicPartition], trouble: str, reason: str) -> None:
        if partitions:
            self.notes.append(f"{_counted(partitions, 'waits', 'wait')} with {trouble}: {reason}")


def _cause_of(partition: _TopicPartition) -> MoveCause | None:
    """Return why the cluster is moving this partition, or None if the partition has no automatic move."""
    moves = partition.topic.automatic_moves
    return moves.get(partition.number) if moves and partition.state.is_reassigning else None


def _is_grown(partition: Partition) -> bool:
    return not partition.is_reassigning and len(partition.in_sync_replicas) >= GROWN_REPLICAS


def _counted(partitions: Sequence[_TopicPartition], verb_of_one: str, verb_of_many: str) -> str:
    if len(partitions) == 1:
        return f"{partitions[0].name} {verb_of_one}"
    return f"{len(partitions):,} partitions, such as {partitions[0].name}, {verb_of_many}"
