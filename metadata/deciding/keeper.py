"""Plans how the cluster maintains its voters and replicas, by the settings in `metadata/keeping.py` (pure).

The keeper tracks since when each node has been down or in service. These times are only in memory, so a new controller
starts them again. A node may therefore count as lost later than the settings say, but never earlier.
"""

from collections.abc import Collection, Iterator, Mapping
from typing import Final, NamedTuple

from metadata.commands import Command, ForgetLosses
from metadata.deciding.decision_context import DecisionContext
from metadata.deciding.replica_repair import Copy, ReplicaPlan, plan_replicas
from metadata.deciding.voter_choice import Candidate, Fitness, VoterStep, choose_voters, next_voter_step
from metadata.image import Image
from metadata.keeping import KeepingSettings
from metadata.locations import Location

LOSS_NOTICE_MS: Final = 24 * 3_600_000
SETTLED_MS: Final = 10_000
"""How long a node must have been in service before it may replace a working voter."""
UNKNOWN_LOCATION: Final = Location(None, "")


class QuorumView(NamedTuple):
    """The quorum as its leader sees it."""

    leader_id: int
    voters: Collection[int]
    up_to_date: Collection[int]
    """The voters and observers that answer the leader and have nearly all entries of the log."""
    barred: Collection[int] = ()
    """The observers that may not become voters, because their `process.roles` lacks `controller`."""


class Keeping(NamedTuple):
    """The keeper's decision: a change of the voters, commands to propose, and notes that explain it to an operator."""

    voter_step: VoterStep | None
    commands: list[Command]
    notes: list[str]


class RedundancyKeeper:
    """Decides which nodes vote and which replicas move, for one term of a controller. `now_ms` is monotonic time."""

    def __init__(self) -> None:
        self._oversized_copies: dict[Copy, int] = {}
        """The copies that have nearly filled their receiver's disk, each with the broker epoch of that receiver."""
        self._since_ms: dict[int, tuple[bool, int]] = {}
        """By node id: whether the node is down, and since when it has been down or up."""
        self._planned_for: tuple[object, ...] = ()
        self._plan = ReplicaPlan([], [])
        self._replica_outlook: str | None = None
        """What would happen to the replicas of the brokers that are down if they were lost, or None if nothing."""
        self._losses_since_ms: dict[int, int] = {}
        """When this controller first saw each `LossNotice` in the image, by the log index of the loss."""

    def decide(
        self,
        context: DecisionContext,
        settings: KeepingSettings,
        quorum: QuorumView,
        *,
        disk_percents: Mapping[int, int],
        now_ms: int,
    ) -> Keeping:
        """Return the next change of the voters and the next moves of replicas. It is cheap if nothing has changed."""
        image = context.image
        self._note_states(image, quorum.voters, now_ms)
        down_ms = {node_id: now_ms - since_ms for node_id, (is_down, since_ms) in self._since_ms.items() if is_down}
        lost = {node_id for node_id, ms in down_ms.items() if ms >= settings.lost_after_ms}
        lost |= {broker.broker_id for broker in image.brokers.values() if broker.mark == "lost"}
        crowded = settings.crowded_brokers(disk_percents)
        # A disk above the limit gets no further copy. Halfway from there to 100 %, its running copies are cancelled.
        nearly_full = {
            broker_id for broker_id, used in disk_percents.items() if 2 * used > settings.disk_percent_max + 100
        }
        self._note_oversized_copies(image, nearly_full | set(context.full_brokers))
        plan = self._replica_plan(context, settings.replica_moves, lost, crowded | set(context.full_brokers))
        awaited_ms = {node_id: ms for node_id, ms in down_ms.items() if node_id not in lost}
        notes = [*plan.notes, *_waiting_notes(context, settings, quorum, awaited_ms, self._replica_outlook)]
        if not settings.wanted_voters:
            return Keeping(None, plan.commands, notes)
        nodes = list(self._candidates(context, quorum, lost, now_ms))
        chosen = choose_voters(nodes, settings.wanted_voters, leader_id=quorum.leader_id)
        step = next_voter_step(nodes, chosen, leader_id=quorum.leader_id)
        return Keeping(step, plan.commands, [*_voter_notes(nodes, chosen, settings.wanted_voters, quorum), *notes])

    def end_old_notices(self, image: Image, *, now_ms: int) -> list[ForgetLosses]:
        """Return the command that removes the losses which health has reported for a day, if there are any (H1).

        A new controller begins that day again, so that no wall clock is needed and no notice is too short.
        """
        self._losses_since_ms = {loss.index: self._losses_since_ms.get(loss.index, now_ms) for loss in image.losses}
        old = [index for index, since_ms in self._losses_since_ms.items() if now_ms - since_ms >= LOSS_NOTICE_MS]
        return [ForgetLosses(last_index=max(old))] if old else []

    def _note_states(self, image: Image, voters: Collection[int], now_ms: int) -> None:
        before, self._since_ms = self._since_ms, {}
        for node_id in {*image.brokers, *voters}:
            is_down = node_id not in image.brokers or image.brokers[node_id].fenced
            was_down, since_ms = before.get(node_id, (is_down, now_ms))
            self._since_ms[node_id] = is_down, since_ms if was_down == is_down else now_ms

    def _note_oversized_copies(self, image: Image, nearly_full: Collection[int]) -> None:
        """Remember the automatic copies that are going to `nearly_full` brokers, so that they are not tried again.

        A copy is forgotten when its receiver restarts, because the broker may then have a larger disk.
        """
        self._oversized_copies = {
            copy: epoch
            for copy, epoch in self._oversized_copies.items()
            if (broker := image.brokers.get(copy[-1])) is not None and broker.epoch == epoch
        }
        if not nearly_full:
            return
        for topic in image.topics.values():
            for index in topic.automatic_moves or ():
                for broker_id in set(topic.partitions[index].adding_replicas).intersection(nearly_full):
                    self._oversized_copies[topic.topic_id, index, broker_id] = image.brokers[broker_id].epoch

    def _replica_plan(self, context: DecisionContext, mode: str, lost: set[int], crowded: set[int]) -> ReplicaPlan:
        """Return the plan for the replicas, which is computed again only if its inputs have changed."""
        image = context.image
        oversized_copies = set(self._oversized_copies)
        facts = (
            image.applied_index,
            context.usable_brokers,
            context.growing_factor,
            mode,
            lost,
            crowded,
            oversized_copies,
        )
        if facts != self._planned_for:
            self._plan = plan_replicas(
                context, mode=mode, lost=lost, crowded=crowded, oversized_copies=oversized_copies
            )
            self._replica_outlook = None if mode == "off" else _replica_outlook(context, lost, crowded)
            self._planned_for = facts
        return self._plan

    def _candidates(
        self, context: DecisionContext, quorum: QuorumView, lost: set[int], now_ms: int
    ) -> Iterator[Candidate]:
        locations = context.locations
        for node_id, (_, since_ms) in self._since_ms.items():
            broker = context.image.brokers.get(node_id)
            is_voter = node_id in quorum.voters
            if broker is not None and broker.mark == "drained":
                fitness = Fitness.DRAINED
            elif node_id in lost and node_id not in quorum.up_to_date:
                fitness = Fitness.LOST
            elif node_id in quorum.up_to_date and (is_voter or node_id in context.usable_brokers):
                fitness = Fitness.SETTLED if now_ms - since_ms >= SETTLED_MS else Fitness.FRESH
            else:
                fitness = Fitness.ABSENT
            if node_id not in quorum.barred:
                yield Candidate(node_id, is_voter, fitness, locations.get(node_id, UNKNOWN_LOCATION))


def _replica_outlook(context: DecisionContext, lost: set[int], crowded: set[int]) -> str | None:
    """Say whether all or only some replicas of the brokers that are down could move, or return None if none could."""
    brokers = context.image.brokers
    down = {broker_id for broker_id, broker in brokers.items() if broker.fenced} - lost
    if not down or len(down) >= len(context.usable_brokers):  # no repair begins while half of the brokers are offline
        return None
    receivers = {broker_id for broker_id in context.usable_brokers if brokers[broker_id].mark != "drained"} - crowded
    placements = {
        (partition.replicas, partition.leader)
        for topic in context.image.topics.values()
        for partition in topic.partitions
    }
    can_move = [leader != -1 and not receivers.issubset(ids) for ids, leader in placements if not down.isdisjoint(ids)]
    if not any(can_move):
        return None
    return f"{'its' if all(can_move) else 'some of its'} replicas move to other nodes"


def _waiting_notes(
    context: DecisionContext,
    settings: KeepingSettings,
    quorum: QuorumView,
    down_ms: Mapping[int, int],
    replica_outlook: str | None,
) -> Iterator[str]:
    """Yield a note that says how soon the first of the nodes that are down will count as lost, and what follows."""
    if down_ms and (settings.wanted_voters or settings.replica_moves != "off"):
        left_s = -((max(down_ms.values()) - settings.lost_after_ms) // 1000)
        left = f"{left_s} s" if left_s < 120 else f"{left_s // 60} min"
        subject = f"node {min(down_ms)}" if len(down_ms) == 1 else f"the first of the nodes {sorted(down_ms)}"
        outlook = "it counts as lost, but no other node can replace it"
        spare_voters = set(context.usable_brokers).difference(quorum.voters, quorum.barred)
        if settings.wanted_voters and spare_voters and not down_ms.keys().isdisjoint(quorum.voters):
            outlook = "another node replaces it as a voter"
        elif settings.replica_moves == "off":
            outlook = "it counts as lost, but its replicas stay, because automatic repair is off"
        yield f"if {subject} is not back in {left} (broker.lost.after.ms), {replica_outlook or outlook}"


def _voter_notes(nodes: list[Candidate], chosen: set[int], wanted: int, quorum: QuorumView) -> Iterator[str]:
    if chosen != set(quorum.voters):
        yield f"the voters change from {sorted(quorum.voters)} to {sorted(chosen)}"
    advice = "add or start a node"
    if quorum.barred:
        advice = (
            f"write process.roles=broker,controller into the files of nodes {sorted(quorum.barred)}, and restart them"
        )
    for node in nodes:
        if node.node_id in chosen and node.fitness in (Fitness.LOST, Fitness.DRAINED):
            yield f"voter {node.node_id} is {node.fitness.value}, and no node can take its place: {advice}"
    if len(chosen) < wanted:
        yield f"the quorum has {len(chosen)} of {wanted} voters, and needs more nodes for the next odd number: {advice}"
