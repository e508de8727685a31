"""Look up topics and leaders; answers name the current leader if this broker does not lead (KIP-951)."""

import asyncio
from collections.abc import Callable, Collection, Iterable
from typing import Final, TypeVar
from uuid import UUID

from api.kafka.context import Caller, ListenerContext
from api.kafka.led_replicas import topic_by_id, topic_by_name
from broker.node import Node
from broker.now_or_later import NowOrLater, result_of
from broker.replication.replica import Replica
from metadata.image import Image, Topic
from wire.errors import ErrorCode, RefusedError
from wire.identifiers import NO_EPOCH
from wire.messages.leaders import LeaderIdAndEpoch, NodeEndpoint

__all__ = [
    "NOT_LEADING",
    "NO_EPOCH",
    "NO_LEADER",
    "after_failover",
    "code_by_name",
    "current_leader",
    "led_replica",
    "node_endpoints",
    "reachable_leader",
    "topic_by_id",
    "topic_by_name",
]

NOT_LEADING: Final = frozenset({ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.FENCED_LEADER_EPOCH})
"""Answers with these codes name the current leader."""
NO_LEADER: Final = LeaderIdAndEpoch()

T = TypeVar("T")


def after_failover(node: Node, answer: Callable[[], NowOrLater[T]]) -> NowOrLater[T]:
    """Make an answer that names leaders; if one of them has just lost its link, wait for its successor first.

    librdkafka asks for the leaders as soon as its connection breaks. If it gets the dead one, it waits a second before
    it asks again, however soon the cluster has elected another.
    """
    if not node.failover.successor_wait_s():
        return answer()

    async def answer_later() -> T:
        await node.failover.wait_for_successors()
        return await result_of(answer())

    return asyncio.ensure_future(answer_later())


def led_replica(caller: Caller, topic: Topic, partition: int, *, current_leader_epoch: int = NO_EPOCH) -> Replica:
    """Return this broker's replica if it leads in the client's leader epoch; raises RefusedError otherwise (S7)."""
    replica = caller.listener.context.node.replica(topic.topic_id, partition)
    name, epoch = f"{topic.name}-{partition}", replica.leader_epoch
    if not replica.is_leader:
        raise RefusedError(ErrorCode.NOT_LEADER_OR_FOLLOWER, f"this broker does not lead {name}")
    if NO_EPOCH != current_leader_epoch < epoch:
        raise RefusedError(
            ErrorCode.FENCED_LEADER_EPOCH,
            f"leader epoch {current_leader_epoch} of {name} has ended, epoch {epoch} is current",
        )
    if current_leader_epoch > epoch:
        raise RefusedError(
            ErrorCode.UNKNOWN_LEADER_EPOCH, f"leader epoch {current_leader_epoch} of {name} is not known"
        )
    return replica


def code_by_name(code: ErrorCode) -> ErrorCode:
    """Return the code for answers that name topics by name, where UNKNOWN_TOPIC_ID would make no sense."""
    return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION if code is ErrorCode.UNKNOWN_TOPIC_ID else code


def current_leader(node: Node, topic_id: UUID | None, partition: int) -> LeaderIdAndEpoch:
    """Return the leader and its epoch from the image; (-1, -1) if it is unknown."""
    image = node.image
    state = None if topic_id is None else image.partition(topic_id, partition)
    if state is None or topic_id is None:
        return NO_LEADER
    presumed = node.presumed_leader(image, image.topics[topic_id], partition)
    if presumed is not None and presumed.broker_id != state.leader:
        return NO_LEADER  # the new leader's epoch is not known here yet
    return LeaderIdAndEpoch(state.leader, state.leader_epoch)


def reachable_leader(node: Node, image: Image, topic: Topic, partition: int, reachable: Collection[int]) -> int:
    """Return the leader to which clients should send requests; -1 if none is reachable."""
    leader = node.presumed_leader(image, topic, partition)
    return -1 if leader is None or leader.broker_id not in reachable else leader.broker_id


def node_endpoints(listener: ListenerContext, leaders: Iterable[LeaderIdAndEpoch]) -> list[NodeEndpoint]:
    """Return the endpoints of the leaders, as this listener's clients reach them."""
    brokers = listener.context.node.image.brokers
    found = []
    for broker_id in sorted({leader.leader_id for leader in leaders}):
        broker = brokers.get(broker_id)
        endpoint = None if broker is None else listener.endpoint(broker)
        if broker is not None and endpoint is not None:
            found.append(NodeEndpoint(broker_id, endpoint.host, endpoint.port, broker.rack))
    return found
