"""Collects the committed offsets of all groups from their coordinators, for a checkpoint.

The result is never partial: if the offsets of any group can't be read, the caller gets an error.
"""

import asyncio
from typing import TypeAlias
from uuid import UUID

from msgspec import Struct

from archive.group_offsets import GroupOffset
from broker.calls.broker_calls import BrokerCalls
from broker.calls.messages import BrokerCall
from broker.groups.group import GroupState
from broker.groups.host import OFFSETS_TOPIC, GroupHost
from broker.steps import Pace
from metadata.image import Image, Topic
from wire.errors import ErrorCode, RefusedError

OffsetsByGroup: TypeAlias = dict[str, list[GroupOffset]]


class CoordinatedOffsets(Struct, frozen=True):
    """The committed offsets of the groups that one broker coordinates."""

    partitions: list[int]
    """The partitions of the offsets topic that the broker has answered for."""
    offsets: OffsetsByGroup


class ListAllOffsets(BrokerCall[CoordinatedOffsets], frozen=True, omit_defaults=True):
    """Asks a broker for the offsets of all groups that it coordinates."""

    topic: tuple[str, UUID] | None = None
    """Only the offsets in the topic with this name and id."""


async def list_coordinated_offsets(groups: GroupHost, call: ListAllOffsets) -> CoordinatedOffsets:
    """Answer `ListAllOffsets` with the offsets of this broker's groups.

    Raises RefusedError(COORDINATOR_LOAD_IN_PROGRESS) while a shard is loading, or a commit is being checked after a
    log loss.
    """
    from broker.groups.share.group import ShareGroup  # noqa: PLC0415 - only a node with groups needs it

    name, topic_id = call.topic or (None, None)
    shards = groups.shards()
    pace = Pace()
    offsets: OffsetsByGroup = {}
    for shard, group in [(owner, group) for owner in shards for group in owner.groups.values()]:
        if isinstance(group, ShareGroup):
            if name is None or topic_id in group.states:
                copies = await pace.collect(group.copies())
                if copies := [copy for copy in copies if name in (None, copy.topic)]:
                    offsets[group.group_id] = copies
        elif group.offsets and group.state is not GroupState.DEAD and (name is None or name in group.offsets.by_topic):
            # A checkpoint does not store log losses, so an outdated commit in it could never be moved back (G4).
            if any(shard.offsets.log_losses.must_wait(*commit) for commit in group.offsets):
                reason = f"the offsets of group {group.group_id!r} are being checked, since a log was cut: try again"
                raise RefusedError(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, reason)
            offsets[group.group_id] = [
                GroupOffset(*partition, at.offset, at.metadata)
                for partition, at in group.offsets
                if name in (None, partition.topic)
            ]
        await pace.pause_if_due()
    return CoordinatedOffsets([shard.replica.partition for shard in shards if shard.leads], offsets)


async def collect_all_offsets(image: Image, calls: BrokerCalls, only: Topic | None = None) -> OffsetsByGroup:
    """Ask every leader of the offsets topic for the offsets of its groups, and return all, or those in one topic.

    Raises RefusedError or OutcomeUnknownError if a coordinator does not answer. The caller may retry after both.
    """
    topic = image.topic(OFFSETS_TOPIC)
    if topic is None:
        return {}
    partitions = range(len(topic.partitions))
    leaders = sorted(
        {leader.broker_id for partition in partitions if (leader := image.leader_of(topic, partition)) is not None}
    )
    call = ListAllOffsets(None if only is None else (only.name, only.topic_id))
    answers = await asyncio.gather(*(calls.call(broker_id, call) for broker_id in leaders))
    if sorted(partition for answer in answers for partition in answer.partitions) != list(partitions):
        raise RefusedError(
            ErrorCode.COORDINATOR_NOT_AVAILABLE,
            f"the offsets of some groups can't be read: a partition of {OFFSETS_TOPIC} has no leader at the moment",
        )
    return {group_id: offsets for answer in answers for group_id, offsets in answer.offsets.items()}
