"""Tracks the topics to which the members of a group are subscribed.

Pure. Most members of a group have the same subscription. So each distinct subscription is kept only once, and the work
on topics does not grow with the number of members.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple
from uuid import UUID

from metadata.image import Image

Names = frozenset[str]
Partition = tuple[UUID, int]
"""A topic id and a partition number. With the id, a topic that is created again has other partitions (S17)."""


class TopicSize(NamedTuple):
    topic_id: UUID
    partitions_count: int


Topics = Mapping[str, TopicSize]
"""The id and the number of partitions of each topic, by name and in alphabetical order."""


class Subscriptions:
    """The distinct subscriptions in one group, with the number of members that have each."""

    __slots__ = ("_counts", "_shared", "_topics", "names_bytes")

    def __init__(self) -> None:
        self._shared: dict[Names, Names] = {}
        self._counts: Counter[Names] = Counter()
        self._topics: Counter[str] = Counter()
        self.names_bytes = 0
        """The total length of the topic names in all distinct subscriptions."""

    def __contains__(self, names: Names) -> bool:
        return names in self._shared

    @property
    def topic_names(self) -> Collection[str]:
        """The names of all topics to which any member is subscribed, including topics that do not exist."""
        return self._topics.keys()

    @property
    def names_count(self) -> int:
        """The total number of topic names in all distinct subscriptions."""
        return sum(map(len, self._shared))

    def add(self, names: Names) -> Names:
        """Add a member's subscription. Return an equal, shared set, which the member should keep instead of `names`."""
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
        """Return the subscribed topics that exist, with their sizes. A change of the result needs a new assignment."""
        topics = filter(None, map(image.topic, sorted(self._topics)))
        return {topic.name: TopicSize(topic.topic_id, len(topic.partitions)) for topic in topics}


def by_topic(partitions: Iterable[Partition]) -> dict[UUID, list[int]]:
    """Group the partition numbers by topic id, in ascending order, as messages and records list them."""
    topics: dict[UUID, list[int]] = {}
    for topic_id, index in partitions:
        topics.setdefault(topic_id, []).append(index)
    for indexes in topics.values():
        indexes.sort()
    return topics
