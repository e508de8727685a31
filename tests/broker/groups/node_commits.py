"""Commits of groups to the partition t-0 of a real node."""

from broker.groups.offsets import CommittedOffset, OffsetsToCommit, TopicPartition, first_error
from broker.node import Node
from broker.now_or_later import result_of
from tests.waiting import until

T0 = TopicPartition("t", 0)
GROUPS = ("offsets.topic.num.partitions=1", "group.initial.rebalance.delay.ms=0")


async def commit(node: Node, group_id: str, offset: int) -> None:
    if not node.groups.has_topic:
        await node.groups.make_topic()
    await until(node.groups.loaded_shards)
    offsets = OffsetsToCommit(group_id, "", None, -1, {T0: CommittedOffset(offset)})
    assert not first_error(await result_of(node.groups.commit(offsets)))


async def starting_offset(node: Node, group_id: str) -> int:
    """The offset at which a consumer of the group would start."""
    await until(lambda: node.groups.loaded_shards() and node.groups.stable_offsets(group_id, [T0]))
    return node.groups.stable_offsets(group_id, [T0])[T0].offset
