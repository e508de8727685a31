"""The checkers of the metadata log, called with the images before and after each entry."""

from collections import Counter
from collections.abc import Collection

from metadata.commands import ChangePartitions
from metadata.image import Image, Partition
from tests.broker.replication.model_checkers import ViolationError


def compared_and_set(before: Image, after: Image, command: object) -> None:
    """S9: a change was computed from the state that it changes, and a joining replica has the broker epoch that the
    leader saw.

    Partitions that one command changes twice are skipped, since the state in between is not visible.
    """
    if not isinstance(command, ChangePartitions):
        return
    times = Counter((one.topic_id, one.partition) for one in command.changes)
    for one in command.changes:
        key = one.topic_id, one.partition
        old, new = before.partition(*key), after.partition(*key)
        if old is None or new is None or old == new or times[key] > 1:
            continue
        if (one.expected_leader_epoch, one.expected_partition_epoch) != (old.leader_epoch, old.partition_epoch):
            raise ViolationError("S9", f"{old} was changed by what was computed from another state: {one}")
        joining = dict(one.joining_broker_epochs)
        for joiner in {*new.in_sync_replicas} - {*old.in_sync_replicas}:
            expected, epoch = joining.get(joiner), before.brokers[joiner].epoch
            if expected != epoch:
                raise ViolationError("S9", f"{joiner} joins with broker epoch {expected}, its epoch is {epoch}")


def stays_calm(before: Image, after: Image, wrong_clock_ids: Collection[int]) -> None:
    """S20: if only wall clocks jump, no broker is fenced, and no replica joins or leaves.

    A leadership only leaves a node whose clock has been wrong, or returns to its preferred replica.
    """
    for broker_id, broker in after.brokers.items():
        known = before.brokers.get(broker_id)
        if known is not None and (known.epoch, known.fenced) != (broker.epoch, broker.fenced):
            raise ViolationError("S20", f"only clocks jumped, and {known} became {broker}")
    for topic_id, topic in after.topics.items():
        for index, state in enumerate(topic.partitions):
            old = before.partition(topic_id, index)
            if old is None:
                continue
            may_move = old.leader in wrong_clock_ids or state.leader == state.replicas[0] != old.leader
            if _members(old) != _members(state) or (old.leader_epoch != state.leader_epoch and not may_move):
                raise ViolationError("S20", f"only clocks jumped, and {old} became {state}")


def _members(state: Partition) -> tuple[set[int], set[int]]:
    return {*state.in_sync_replicas}, {*state.eligible_leader_replicas}
