"""Elects leaders and chooses the in-sync replicas, given which brokers are in service (KIP-966, S3, S10, L2).

These are pure functions from an image to partition changes. The candidates for leader are the in-sync replicas, and
then the eligible leader replicas. Within each set the partition's replica order decides, but brokers with a full or
slow disk come last (S19). Other replicas lead only after an unclean election, which compares their logs
(`broker/controller/unclean_elections.py`). A stopping broker keeps a leadership only if no in-sync replica is in
service.

Invariants:

- A replica that leaves the in-sync replicas stays eligible while fewer than the minimum are in sync, because the high
  watermark does not move during that time.
- If a topic counts unsynced records (`flush.messages` above 1), a replica whose broker has crashed stays eligible only
  if no other replica is.
- Among several eligible replicas, one whose broker has crashed is elected only by `crash_elections.py` (S29).
- A restart ends the leaderships of the old broker epoch.
- A reassignment (KIP-455) completes only under a leader that is one of the target's replicas.
- While a replica that stays has a gap, a reassignment removes no running replica, which may be the only donor (S18).
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from uuid import UUID

from msgspec import structs

from metadata import topic_configs
from metadata.commands import PartitionChange, Placement
from metadata.image import Broker, Image, Partition, Topic
from metadata.reassignments import final_placement, placement_of, with_placement

LostReplicas = frozenset[int]
NO_REPLICAS: LostReplicas = frozenset()


@dataclass(frozen=True, slots=True, kw_only=True)
class TopicRules:
    """A topic's settings that elections depend on."""

    min_in_sync_replicas: int
    counts_unsynced_offsets: bool

    @classmethod
    def of(cls, topic: Topic, broker_defaults: Mapping[str, str]) -> "TopicRules":
        return cls(
            min_in_sync_replicas=topic_configs.min_in_sync_replicas(topic.configs, broker_defaults),
            counts_unsynced_offsets=topic_configs.counts_unsynced_offsets(topic.configs, broker_defaults),
        )


@dataclass(slots=True)
class Election:
    """The partition changes that `elect` has found, and the brokers that these changes demote.

    A demoted broker must not be unfenced until the changes are applied (S10).
    """

    changes: list[PartitionChange] = field(default_factory=list)
    demoted: set[int] = field(default_factory=set)
    undecided: list[tuple[UUID, int]] = field(default_factory=list)
    """The partitions that get a leader only by a comparison of their logs."""


class SettledTopics:
    """A cache of the topics that need no election for as long as the brokers stay the same.

    A `Topic` is immutable, so the cache knows it by its `id()`. The cache keeps a reference to each topic, so that no
    other object can get the same `id()`.
    """

    def __init__(self) -> None:
        self._topics: dict[int, Topic] = {}

    def others(self, topics: Collection[Topic]) -> list[Topic]:
        """The topics that are not known to be settled."""
        if len(self._topics) > 2 * len(topics) + 1000:
            self._topics.clear()  # mostly old states of topics
        return [topic for topic in topics if id(topic) not in self._topics]

    def add(self, topic: Topic) -> None:
        self._topics[id(topic)] = topic


def elect(
    image: Image,
    brokers: Mapping[int, Broker],
    broker_defaults: Mapping[str, str],
    settled: SettledTopics | None = None,
    *,
    full: Collection[int] = (),
    gap_ids: Callable[[UUID, int], Collection[int]] = lambda _topic_id, _partition: (),
) -> Election:
    """Return the partition changes that the state of `brokers` requires.

    Topics in `settled` are skipped, and topics that turn out to be settled are added to it. `full` are the brokers with
    a full or slow disk, and `gap_ids` returns those whose replica of a partition has a gap.
    """
    known = SettledTopics() if settled is None else settled
    election = Election()
    leading = {b.broker_id: b.epoch for b in brokers.values() if b.in_service}
    for topic in known.others(image.topics.values()):
        unsettled = [(i, p) for i, p in enumerate(topic.partitions) if not _is_settled(p, leading)]
        if not unsettled:
            known.add(topic)
            continue
        rules = TopicRules.of(topic, broker_defaults)
        for index, partition in unsettled:
            change = next_state(
                topic.topic_id, index, partition, brokers, rules, full=full, gap_ids=gap_ids(topic.topic_id, index)
            )
            if change is not None:
                election.changes.append(change)
                election.demoted |= _demoted_brokers(partition, change)
            elif candidates_to_compare(partition, brokers):
                election.undecided.append((topic.topic_id, index))
    return election


def candidates_to_compare(partition: Partition, brokers: Mapping[int, Broker]) -> list[int]:
    """Return the eligible replicas in service if they all have crashed and one of them must lead, or else nothing."""
    able = [r for r in partition.eligible_leader_replicas if _in_service(brokers, r)]
    return able if not partition.in_sync_replicas and all(brokers[r].crash for r in able) else []


def without_hasty_changes(image: Image, changes: list[PartitionChange], unheard: set[int]) -> list[PartitionChange]:
    """Leave out the changes that give a crashed replica up in favour of brokers that have sent no heartbeat yet.

    After a power failure of all nodes, those brokers are in sync only in the image. The first node to return would stop
    being eligible, although it may have the best log (S29). Soon they send a heartbeat, register again or are fenced.
    """

    def is_hasty(change: PartitionChange) -> bool:
        if not change.in_sync_replicas or not unheard.issuperset(change.in_sync_replicas):
            return False
        before = image.topics[change.topic_id].partitions[change.partition].in_sync_replicas
        given_up = set(before) - {*change.in_sync_replicas, *change.eligible_leader_replicas}
        return any(image.brokers[r].crash for r in given_up)

    return [change for change in changes if not is_hasty(change)]


def _is_settled(partition: Partition, leading: Mapping[int, int]) -> bool:
    """Whether the partition certainly needs no change. `leading` has the epoch of each broker in service.

    That is so if the leader and all in-sync replicas are in service, no replica is merely eligible, and no reassignment
    is in progress.
    """
    return (
        leading.get(partition.leader) == partition.leader_broker_epoch
        and not partition.eligible_leader_replicas
        and not partition.adding_replicas
        and not partition.removing_replicas
        and leading.keys() >= set(partition.in_sync_replicas)
    )


def _demoted_brokers(partition: Partition, change: PartitionChange) -> set[int]:
    """Return the brokers that the change takes out of the in-sync replicas, or that stop being electable by it."""
    was_eligible = {*partition.in_sync_replicas, *partition.eligible_leader_replicas}
    stays_eligible = was_eligible.intersection(change.eligible_leader_replicas) - set(partition.in_sync_replicas)
    return was_eligible - stays_eligible - set(change.in_sync_replicas)


def next_state(
    topic_id: UUID,
    index: int,
    partition: Partition,
    brokers: Mapping[int, Broker],
    rules: TopicRules,
    *,
    lost: LostReplicas = NO_REPLICAS,
    placement: Placement | None = None,
    full: Collection[int] = (),
    gap_ids: Collection[int] = (),
) -> PartitionChange | None:
    """Return the change that one partition needs for the state of `brokers`, or None if it needs no change.

    `lost` are the replicas with damaged or missing data (S18), and `full` the brokers with a full or slow disk.
    `placement` gives the partition new replicas. With or without it, a reassignment that can complete is completed.
    """
    lost |= _lost_everything(partition, brokers)
    state = partition if placement is None else with_placement(partition, placement)
    in_sync = _in_sync(state, brokers, lost)
    target = final_placement(state, [r for r in in_sync if _in_service(brokers, r)], rules.min_in_sync_replicas)
    if target is not None and removes_donor(state.replicas, target, brokers, gap_ids):
        target = None
    leaving = -1
    # If the reassignment can complete but would remove the leader, this change only hands the leadership over, and the
    # next change completes the reassignment. So no entry elects a replica that the previous image did not count.
    if target is not None and state.leader in target.replicas:
        state = with_placement(state, target)
        in_sync = tuple(r for r in in_sync if r in target.replicas)
    elif target is not None:
        leaving = state.leader
    eligible = _eligible(state, in_sync, brokers, rules, lost)
    leader = _leader(state, in_sync, eligible, brokers, leaving=leaving, full=full)
    # A leader that was only eligible starts as the only in-sync replica.
    if leader != -1 and leader not in in_sync:
        in_sync = (leader,)
        eligible = _eligible(state, in_sync, brokers, rules, lost)
    change = _change(topic_id, index, partition, state, leader=leader, in_sync=in_sync, brokers=brokers)
    change = structs.replace(
        change, eligible_leader_replicas=eligible, last_known_leader=_last_known(state, leader, lost)
    )
    return change if _differs(partition, change) else None


def removes_donor(
    replicas: Collection[int], target: Placement, brokers: Mapping[int, Broker], gap_ids: Collection[int]
) -> bool:
    """Return whether `target` keeps a replica with a gap, and removes a running one of `replicas` (S18)."""
    keeps_gap = any(r in gap_ids for r in target.replicas)
    return keeps_gap and any(r not in target.replicas and _in_service(brokers, r) for r in replicas)


def change_leader(
    topic_id: UUID, index: int, partition: Partition, leader: int, brokers: Mapping[int, Broker], *, unclean: bool
) -> PartitionChange:
    """Return the change that makes `leader`, a replica in service, the leader of the partition.

    The replica must be in sync, unless the election is `unclean`. An unclean leader becomes the only in-sync replica.
    """
    in_sync = (leader,) if unclean else partition.in_sync_replicas
    assert leader in in_sync, (leader, partition)
    change = _change(topic_id, index, partition, partition, leader=leader, in_sync=in_sync, brokers=brokers)
    eligible = () if unclean else partition.eligible_leader_replicas
    return structs.replace(change, eligible_leader_replicas=eligible, last_known_leader=leader, unclean=unclean)


def raise_partition_epoch(
    topic_id: UUID, index: int, partition: Partition, brokers: Mapping[int, Broker]
) -> PartitionChange:
    """Return a change that only raises the partition epoch, so that changes for the earlier epoch are refused."""
    change = _change(
        topic_id,
        index,
        partition,
        partition,
        leader=partition.leader,
        in_sync=partition.in_sync_replicas,
        brokers=brokers,
    )
    return structs.replace(
        change,
        leader_broker_epoch=partition.leader_broker_epoch,
        eligible_leader_replicas=partition.eligible_leader_replicas,
        last_known_leader=partition.last_known_leader,
    )


def next_leader(partition: Partition, brokers: Mapping[int, Broker]) -> Broker | None:
    """Return the first other in-sync replica in service, which would lead if the leader were fenced, or None."""
    able = (brokers[r] for r in partition.replicas if r != partition.leader and r in partition.in_sync_replicas)
    return next((broker for broker in able if broker.in_service), None)


def last_resort(partition: Partition, candidates: Collection[int]) -> int:
    """Choose the leader of an unclean election among `candidates`, or return -1 if there is no candidate.

    This is for a request that names no leader. The last known leader probably has the most records.
    """
    if partition.last_known_leader in candidates:
        return partition.last_known_leader
    return next((r for r in partition.replicas if r in candidates), -1)


def _change(
    topic_id: UUID,
    index: int,
    before: Partition,
    after: Partition,
    *,
    leader: int,
    in_sync: tuple[int, ...],
    brokers: Mapping[int, Broker],
) -> PartitionChange:
    placement = placement_of(after)
    return PartitionChange(
        topic_id=topic_id,
        partition=index,
        expected_partition_epoch=before.partition_epoch,
        expected_leader_epoch=before.leader_epoch,
        leader=leader,
        leader_broker_epoch=-1 if leader == -1 else brokers[leader].epoch,
        in_sync_replicas=in_sync,
        eligible_leader_replicas=(),
        last_known_leader=-1,
        joining_broker_epochs=tuple((r, brokers[r].epoch) for r in in_sync if r not in before.in_sync_replicas),
        placement=None if placement == placement_of(before) else placement,
    )


def _in_sync(partition: Partition, brokers: Mapping[int, Broker], lost: LostReplicas) -> tuple[int, ...]:
    """Return the replicas that stay in sync: those in service, or the stopping replicas if none is in service."""
    members = [r for r in partition.in_sync_replicas if r in brokers and not brokers[r].fenced and r not in lost]
    in_service = tuple(r for r in members if brokers[r].in_service)
    return in_service or tuple(members)


def eligible_after(
    partition: Partition, in_sync: tuple[int, ...], brokers: Mapping[int, Broker], rules: TopicRules
) -> tuple[int, ...]:
    """Return the eligible leader replicas that the partition has once its in-sync replicas are `in_sync` (S3)."""
    return _eligible(partition, in_sync, brokers, rules, _lost_everything(partition, brokers))


def _lost_everything(partition: Partition, brokers: Mapping[int, Broker]) -> LostReplicas:
    return frozenset(r for r in partition.replicas if r in brokers and brokers[r].lost_everything)


def _eligible(
    partition: Partition,
    in_sync: tuple[int, ...],
    brokers: Mapping[int, Broker],
    rules: TopicRules,
    lost: LostReplicas,
) -> tuple[int, ...]:
    """Return the replicas outside `in_sync` that may still be elected, because they have all committed records (S3)."""
    before = {*partition.in_sync_replicas, *partition.eligible_leader_replicas} - lost
    # If the topic counts unsynced records as stored, a broker that has crashed may lack committed records (S10).
    trusted = {r for r in before if not (rules.counts_unsynced_offsets and _stopped_uncleanly(brokers, r))}
    if before and not trusted and not in_sync:
        if partition.leader == -1 and partition.leader_epoch == 0:
            return tuple(r for r in partition.replicas if r in before)  # it was never led, so it is empty
        # Every candidate has crashed. Only the last leader stays eligible, because it had the most records.
        last = _last_known(partition, -1, lost)
        return () if last == -1 else (last,)
    return _eligible_below_minimum(partition, in_sync, trusted - set(in_sync), rules)


def _eligible_below_minimum(
    partition: Partition, in_sync: tuple[int, ...], eligible: set[int], rules: TopicRules
) -> tuple[int, ...]:
    """Return `eligible` in replica order while too few replicas are in sync, and otherwise no replicas.

    With enough in-sync replicas the high watermark moves on, so the other replicas may lack committed records.
    """
    if len(in_sync) >= min(rules.min_in_sync_replicas, partition.assigned_count):
        return ()
    return tuple(r for r in partition.replicas if r in eligible)


def _leader(
    partition: Partition,
    in_sync: tuple[int, ...],
    eligible: tuple[int, ...],
    brokers: Mapping[int, Broker],
    *,
    leaving: int,
    full: Collection[int],
) -> int:
    """Return the partition's leader after the change: the current leader if it stays in sync, else the first candidate.

    Return -1 if there is no candidate. `leaving` is a leader that must hand over to a replica of the reassignment's
    target, or -1. Only a replica that was in sync or eligible before the change can be elected. So a last known leader
    that becomes eligible with this change is elected by the next change.
    """
    if partition.leader in in_sync and partition.leader != leaving:
        return partition.leader
    before = (*partition.in_sync_replicas, *partition.eligible_leader_replicas)
    in_service = [r for r in in_sync if _in_service(brokers, r)]
    candidates = in_service or [r for r in eligible if _in_service(brokers, r) and r in before]
    if not in_service and len(eligible) > 1:
        candidates = [r for r in candidates if not brokers[r].crash]
    staying = [r for r in candidates if leaving == -1 or r not in partition.removing_replicas]
    return first_with_space([r for r in partition.replicas if r in staying], full)


def first_with_space(candidates: Sequence[int], full: Collection[int]) -> int:
    """Return the first candidate that is not in `full`, else the first candidate, or -1 if there are no candidates."""
    return min(candidates, key=lambda broker_id: broker_id in full, default=-1)


def _last_known(partition: Partition, leader: int, lost: LostReplicas) -> int:
    """Return the newest leader that the partition has had, or -1 if that replica is lost or was removed."""
    if leader != -1:
        last = leader
    elif partition.leader != -1:
        last = partition.leader
    else:
        last = partition.last_known_leader
    return -1 if last in lost or last not in partition.replicas else last


def _differs(partition: Partition, change: PartitionChange) -> bool:
    before = (partition.leader, partition.leader_broker_epoch, partition.last_known_leader)
    after = (change.leader, change.leader_broker_epoch, change.last_known_leader)
    return (
        before != after
        or partition.in_sync_replicas != change.in_sync_replicas
        or partition.eligible_leader_replicas != change.eligible_leader_replicas
        or change.placement is not None
    )


def _in_service(brokers: Mapping[int, Broker], broker_id: int) -> bool:
    broker = brokers.get(broker_id)
    return broker is not None and broker.in_service


def _stopped_uncleanly(brokers: Mapping[int, Broker], broker_id: int) -> bool:
    broker = brokers.get(broker_id)
    return broker is not None and broker.fenced and not broker.clean_shutdown
