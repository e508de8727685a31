"""Remembers the offsets at which this broker has lately told consumers to begin, by client id. Pure.

A Kafka consumer without a commit asks the leader where to begin, and never tells its coordinator. Yet that decides
whether the partition's old records wait for it, as with `auto.offset.reset=earliest`, or not, as with `latest`.
An HTTP consumer lives at its coordinator, and notes its start there.

Some clients ask for both ends of the log, and several programs may have the same client id. The highest offset counts
then, so that a doubt delays an alert until the next record, and does not raise a false one.
"""

from collections import OrderedDict
from typing import Final
from uuid import UUID

KEPT_MS: Final = 120_000
OFFSETS_MAX: Final = 20_000
CLIENT_ID_CHARACTERS_MAX: Final = 100


class StartOffsets:
    def __init__(self) -> None:
        self._told: OrderedDict[tuple[UUID, int, str], tuple[int, float]] = OrderedDict()
        """The offset and the time by topic id, partition and client id, the oldest first."""

    def note(self, topic_id: UUID, partition: int, client_id: str, offset: int, now_ms: float) -> None:
        earlier = self.find(topic_id, partition, client_id, now_ms)
        if earlier is not None and earlier > offset:
            return
        key = (topic_id, partition, client_id[:CLIENT_ID_CHARACTERS_MAX])
        self._told[key] = (offset, now_ms)
        self._told.move_to_end(key)
        if len(self._told) > OFFSETS_MAX:
            self._told.popitem(last=False)

    def find(self, topic_id: UUID, partition: int, client_id: str, now_ms: float) -> int | None:
        told = self._told.get((topic_id, partition, client_id[:CLIENT_ID_CHARACTERS_MAX]))
        if told is None:
            return None
        offset, told_ms = told
        return offset if now_ms - told_ms <= KEPT_MS else None
