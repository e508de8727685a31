"""Looks up topics and the leaders of partitions for the handlers.

If this broker does not lead a partition, its answer names the current leader, so that the client can go there
(KIP-951).
"""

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
"""The error codes that mean that the client has asked the wrong leader. Their answers name the current leader."""
NO_LEADER: Final = LeaderIdAndEpoch()

T = TypeVar("T")


def after_failover(node: Node, answer: Callable[[], NowOrLater[T]]) -> NowOrLater[T]:
    """Return `answer()`, which names leaders. If a leader has just lost its link, first wait for its successor.

    librdkafka asks for the leaders as soon as its connection breaks. If the answer names the dead leader, librdkafka
    waits a second before it asks again, however soon the cluster has elected a successor.
    """
    if not node.failover.successor_wait_s():
        return answer()

    async def answer_later() -> T:
        await node.failover.wait_for_successors()
        return await result_of(answer())

    return asyncio.ensure_future(answer_later())


def led_replica(caller: Caller, topic: Topic, partition: int, *, current_leader_epoch: int = NO_EPOCH) -> Replica:
    """Return this broker's replica of the partition, or raise RefusedError if this broker does not lead it.

    If the client has sent a `current_leader_epoch`, also raise unless that is the replica's leader epoch (S7).
    """
    replica = caller.listener.context.node.replica(topic.topic_id, partition)
    name = f"{topic.name}-{partition}"
    epoch = replica.leader_epoch
    if not replica.is_leader:
        raise RefusedError(ErrorCode.NOT_LEADER_OR_FOLLOWER, f"this broker does not lead {name}")
    if current_leader_epoch != NO_EPOCH and current_leader_epoch < epoch:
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
    """Turn UNKNOWN_TOPIC_ID into UNKNOWN_TOPIC_OR_PARTITION, for a client that asked by name. Keep all other codes."""
    return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION if code is ErrorCode.UNKNOWN_TOPIC_ID else code


def current_leader(node: Node, topic_id: UUID | None, partition: int) -> LeaderIdAndEpoch:
    """Return the partition's leader and leader epoch according to the image, or (-1, -1) if they are unknown."""
    image = node.image
    state = None if topic_id is None else image.partition(topic_id, partition)
    if state is None or topic_id is None:
        return NO_LEADER
    presumed = node.presumed_leader(image, image.topics[topic_id], partition)
    if presumed is not None and presumed.broker_id != state.leader:
        return NO_LEADER  # the new leader's epoch is not known here yet
    return LeaderIdAndEpoch(state.leader, state.leader_epoch)


def reachable_leader(node: Node, image: Image, topic: Topic, partition: int, reachable: Collection[int]) -> int:
    """Return the id of the broker to which clients should send the partition's requests.

    Return -1 if the partition has no leader, or if its leader is not among the `reachable` brokers.
    """
    leader = node.lost_contact.leader_to_name(image, topic, partition, serves_readers=True)
    return -1 if leader is None or leader.broker_id not in reachable else leader.broker_id


def node_endpoints(listener: ListenerContext, leaders: Iterable[LeaderIdAndEpoch]) -> list[NodeEndpoint]:
    """Return the addresses at which the clients of this listener reach the given leaders, once for each broker."""
    brokers = listener.context.node.image.brokers
    found = []
    for broker_id in sorted({leader.leader_id for leader in leaders}):
        broker = brokers.get(broker_id)
        endpoint = None if broker is None else listener.endpoint(broker)
        if broker is not None and endpoint is not None:
            found.append(NodeEndpoint(broker_id, endpoint.host, endpoint.port, broker.rack))
    return found
