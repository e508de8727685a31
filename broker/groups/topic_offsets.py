"""An index from each topic to the groups that have offsets of it, including deleted topics whose offsets remain.

Pure. The index finds the groups of a deleted topic without a search through all groups, so that their offsets can be
deleted in steps.
"""

from collections.abc import Iterable
from itertools import chain, islice


class TopicOffsets:
    """Maps each topic to the groups that have offsets of it, whether committed or still under way."""

    def __init__(self) -> None:
        self._groups: dict[str, dict[str, None]] = {}
        self._left_over: dict[str, dict[str, None]] = {}  # the same for deleted topics

    @property
    def topics(self) -> Iterable[str]:
        return self._groups.keys()

    def groups_of(self, topic: str) -> list[str]:
        return list(self._groups.get(topic, ()))

    def add(self, topic: str, group_id: str) -> None:
        self._groups.setdefault(topic, {})[group_id] = None

    def remove(self, topic: str, group_id: str) -> None:
        """Remove the group's entry, if any."""
        groups = self._groups.get(topic)
        if groups is not None:
            groups.pop(group_id, None)
            if not groups:
                del self._groups[topic]

    def delete(self, topics: Iterable[str]) -> None:
        """Mark these topics as deleted. `take_deleted` then returns each once for every group that had its offsets."""
        for topic in topics:
            if (groups := self._groups.pop(topic, None)) is not None:
                self._left_over[topic] = groups | self._left_over.get(topic, {})

    def groups_with_deleted(self, limit: int) -> list[str]:
        """Up to `limit` groups with offsets of deleted topics."""
        return list(dict.fromkeys(islice(chain.from_iterable(self._left_over.values()), limit)))

    def take_deleted(self, group_id: str) -> list[str]:
        """Remove and return the deleted topics of which this group had offsets."""
        topics = [topic for topic, groups in self._left_over.items() if group_id in groups]
        for topic in topics:
            del self._left_over[topic][group_id]
            if not self._left_over[topic]:
                del self._left_over[topic]
        return topics
