"""A cache of topics and of this broker's replicas of them, for frequent requests such as Produce and Fetch.

A look-up of an unknown topic raises RefusedError. Invariant: the cache is cleared with each new image, so the first
request after a deletion or a change of leader already sees that change (S7).
"""

from collections.abc import Callable
from uuid import UUID

from broker.replication.replica import Replica
from broker.schemas.validation import validation_of
from metadata.image import Image, Topic
from metadata.topic_names import is_internal
from wire.errors import ErrorCode, RefusedError


def topic_by_name(image: Image, name: str) -> Topic:
    """Return the topic with this name, or raise RefusedError(UNKNOWN_TOPIC_OR_PARTITION)."""
    topic = image.topic(name)
    if topic is None:
        raise RefusedError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "the topic does not exist")
    return topic


def topic_by_id(image: Image, topic_id: UUID) -> Topic:
    """Return the topic with this id, or raise RefusedError(UNKNOWN_TOPIC_ID).

    The id of a deleted topic stays unknown even if a new topic has the same name (S17).
    """
    topic = image.topics.get(topic_id)
    if topic is None:
        raise RefusedError(ErrorCode.UNKNOWN_TOPIC_ID, "no topic has this id, or it was deleted")
    return topic


class LedTopic:
    """A cached topic, with the replicas of its partitions that were looked up so far."""

    __slots__ = ("_find", "_replicas", "is_internal", "topic", "validation")

    def __init__(self, topic: Topic, find: Callable[[UUID, int], Replica]) -> None:
        self.topic = topic
        self.is_internal = is_internal(topic)
        self.validation = validation_of(topic)
        self._find = find
        self._replicas: dict[int, Replica] = {}

    def replica(self, partition: int) -> Replica:
        """Return this broker's replica of the partition, which may be a follower. Raises as `Reconciler.replica`."""
        replica = self._replicas.get(partition)
        if replica is None or not replica.is_leader:
            replica = self._replicas[partition] = self._find(self.topic.topic_id, partition)
        return replica


class LedReplicas:
    """The cache of the current image's topics, by name or id. It exists because hashing a topic id is slow."""

    __slots__ = ("_find", "_image", "_seen", "_topics")

    def __init__(self, *, image: Callable[[], Image], find: Callable[[UUID, int], Replica]) -> None:
        self._image = image
        self._find = find
        self._seen: Image | None = None
        self._topics: dict[UUID | str, LedTopic] = {}

    def topic(self, key: UUID | str) -> LedTopic:
        image = self._image()
        if image is not self._seen:
            self._seen = image
            self._topics.clear()
        known = self._topics.get(key)
        if known is None:
            topic = topic_by_id(image, key) if isinstance(key, UUID) else topic_by_name(image, key)
            known = self._topics[key] = LedTopic(topic, self._find)
        return known
