"""The topics to which the members of a group subscribe.

Pure. Most members of a group have the same subscription, so each distinct one is kept once, and the work on topics does
not grow with the number of members.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple
from uuid import UUID

from metadata.image import Image

Names = frozenset[str]
Partition = tuple[UUID, int]
"""By topic id, so that a topic that is created again has other partitions (S17)."""


class TopicSize(NamedTuple):
    topic_id: UUID
    partitions_count: int


Topics = Mapping[str, TopicSize]
"""By name, in alphabetical order."""


class Subscriptions:
    __slots__ = ("_counts", "_shared", "_topics", "names_bytes")

    def __init__(self) -> None:
        self._shared: dict[Names, Names] = {}
        self._counts: Counter[Names] = Counter()
        self._topics: Counter[str] = Counter()
        self.names_bytes = 0
        """The size of the distinct subscriptions."""

    def __contains__(self, names: Names) -> bool:
        return names in self._shared

    @property
    def topic_names(self) -> Collection[str]:
        """The topics of all members, whether they exist or not."""
        return self._topics.keys()

    @property
    def names_count(self) -> int:
        """Of all distinct subscriptions together."""
        return sum(map(len, self._shared))

    def add(self, names: Names) -> Names:
        """Count a member's subscription; returns the equal set that the member should keep in its place."""
        shared = self._shared.setdefault(names, names)
        self._counts[shared] += 1
        if self._counts[shared] == 1:
            self._topics.update(shared)
            self.names_bytes += sum(map(len, shared))
        return shared

    def remove(self, names: Names) -> None:
        self._counts[names] -= 1
        if not self._counts[names]:
            del self._counts[names], self._shared[names]
            self.names_bytes -= sum(map(len, names))
            for name in names:
                self._topics[name] -= 1
                if not self._topics[name]:
                    del self._topics[name]

    def existing_topics(self, image: Image) -> Topics:
        """The subscribed topics that exist; a new assignment is due when they differ from those of the last one."""
        topics = filter(None, map(image.topic, sorted(self._topics)))
        return {topic.name: TopicSize(topic.topic_id, len(topic.partitions)) for topic in topics}


def by_topic(partitions: Iterable[Partition]) -> dict[UUID, list[int]]:
    """The partitions as messages and records list them, each topic's in ascending order."""
    topics: dict[UUID, list[int]] = {}
    for topic_id, index in partitions:
        topics.setdefault(topic_id, []).append(index)
    for indexes in topics.values():
        indexes.sort()
    return topics
