"""Finds the offset that a point of `-o` names in a partition, such as a time or "three records before the end"."""

from __future__ import annotations

from collections import deque
from http import HTTPStatus
from typing import TYPE_CHECKING, Final, Literal

from cli.client.http_client import RequestFailure
from kraft_log.core.protocol.error_codes import DAMAGED

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cli.terminal.offsets import Point
    from kraft_log.api import Api
    from kraft_log.api_types import PartitionData

PAGE_RECORDS: Final = 20_000


def is_unreadable_offset(failure: RequestFailure) -> bool:
    """Return whether a fetch was refused because the record at its offset is damaged or does not exist."""
    return failure.error_code == DAMAGED or failure.status == HTTPStatus.REQUESTED_RANGE_NOT_SATISFIABLE


class PointOffsets:
    """Looks up points in the partitions of one topic. Any thread may use it."""

    def __init__(self, api: Api, topic: str, isolation: Literal["read_uncommitted"] | None) -> None:
        self._api = api
        self._topic = topic
        self._isolation = isolation

    def offset_of(self, point: Point, entry: PartitionData, bounds: tuple[int, int]) -> int:
        """Return the point's offset in a partition whose readable records lie within `bounds`."""
        partition = entry["partition_id"]
        earliest, latest = bounds
        if point.kind == "offset":
            return point.value
        if point.kind == "timestamp":
            return self._api.list_partition_offsets(
                self._topic, partition, timestamp=point.value, isolation=self._isolation
            )["offset"]
        if point.kind == "end" and point.value < 0 and entry.get("has_transactions"):
            return self._count_back(partition, bounds, -point.value)
        return max(earliest, min(latest, (earliest if point.kind == "start" else latest) + point.value))

    def _count_back(self, partition: int, bounds: tuple[int, int], count: int) -> int:
        """Return where the last `count` records begin, in a log where markers and aborted records use up offsets."""
        earliest, end = bounds
        window = count
        while end - count > earliest:
            start = max(earliest, end - window)
            offsets = deque(self._record_offsets(partition, start, end), maxlen=count)
            if len(offsets) == count:
                return offsets[0]
            end = start
            count = count - len(offsets)
            window = 2 * window
        return earliest

    def _record_offsets(self, partition: int, start: int, end: int) -> Iterator[int]:
        """Yield the offsets of the readable records from `start` up to `end`.

        Damaged or deleted records are skipped silently, because the consumer reports them later.
        """
        while start < end:
            try:
                page = self._api.fetch_records(
                    self._topic,
                    partition,
                    offset=str(start),
                    max_records=min(end - start, PAGE_RECORDS),
                    max_value_bytes=1,
                    isolation=self._isolation,
                )
            except RequestFailure as failure:
                if not is_unreadable_offset(failure):
                    raise
                error = failure.document
                following = error["next_offset"] if "next_offset" in error else error["earliest_offset"]
            else:
                yield from (record["offset"] for record in page["records"] if record["offset"] < end)
                following = page["next_offset"]
            start = following if following > start else end
