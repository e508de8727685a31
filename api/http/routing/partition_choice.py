"""Chooses the partitions of records: by their keys, or one partition for all of a request's records without keys.

Records without keys stay together, because a batch costs as much as a single record. The next request gets the next
partition that has a leader, as with Kafka's sticky partitioner (KIP-480). Small requests that arrive together count as
one request (`writes/joined_writes.py`). A key maps to the same partition as in Kafka's Java client.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kraft_log.core.partitioner import partitions_for_keys

if TYPE_CHECKING:
    from collections.abc import Sequence

    from metadata.image import Image, Topic
    from wire.record_batch import RecordFields

TOPICS_MAX: Final = 10_000


class PartitionChoice:
    def __init__(self) -> None:
        self._last_chosen: dict[str, int] = {}
        """The partition that was last chosen for each topic. The key is the name, which hashes faster than the id."""

    def next_partition(self, image: Image, topic: Topic) -> int:
        """Return the topic's next partition that has a leader, round robin. Return any partition if none has one."""
        count = len(topic.partitions)
        first = self._last_chosen.get(topic.name, -1) + 1
        if len(self._last_chosen) >= TOPICS_MAX:
            # This drops the entries of deleted topics. The other topics merely start again at partition 0.
            self._last_chosen.clear()
        for candidate in range(first, first + count):
            if image.leader_of(topic, candidate % count) is not None:
                self._last_chosen[topic.name] = candidate % count
                return candidate % count
        return first % count

    def assign(
        self, image: Image, topic: Topic, records: Sequence[RecordFields], named: Sequence[int | None]
    ) -> list[int]:
        """Return the partition of each record.

        `named` has the partition that the client named for each record, or None. A named partition is returned
        unchecked, so the caller must check that it exists.
        """
        keys = [
            key for (key, _, _, _), wanted in zip(records, named, strict=True) if wanted is None and key is not None
        ]
        by_key = iter(partitions_for_keys(keys, len(topic.partitions)))
        unkeyed: int | None = None
        assigned: list[int] = []
        for (key, _, _, _), wanted in zip(records, named, strict=True):
            if wanted is not None:
                assigned.append(wanted)
            elif key is not None:
                assigned.append(next(by_key))
            else:
                if unkeyed is None:
                    unkeyed = self.next_partition(image, topic)
                assigned.append(unkeyed)
        return assigned


def are_unkeyed(records: Sequence[RecordFields]) -> bool:
    return all(record[0] is None for record in records)


def indexes_by_partition(assigned: list[int]) -> dict[int, list[int]]:
    """Group the indexes of the records by partition, in their order. `assigned` has each record's partition."""
    groups: dict[int, list[int]] = {partition: [] for partition in dict.fromkeys(assigned)}
    for index, partition in enumerate(assigned):
        groups[partition].append(index)
    return groups
