"""Implements `read`: finds where the partitions begin and end, and makes records of the pages that a `Pager` fetches.

Invariant: no record is skipped without an error. A node checks the `Bookmark` before a read from a position (S17).
"""

from __future__ import annotations

import contextlib
import warnings
from collections.abc import Mapping
from itertools import compress
from typing import TYPE_CHECKING, Final, Literal, Protocol, TypeAlias, TypeVar

from kraft_log._hidden_locals import hides_locals
from kraft_log.core.consuming.bookmark import LOSS_MARK, Bookmark
from kraft_log.core.consuming.columns import PartitionColumns, partitions_in
from kraft_log.core.consuming.pager import Pager
from kraft_log.core.consuming.read_positions import NO_END, TOPIC_ID, ReadPositions
from kraft_log.core.consuming.time_spans import TimeSpans, milliseconds_of
from kraft_log.core.producing.rows import application_level
from kraft_log.core.protocol.error_codes import OFFSET_OUT_OF_RANGE, RETRIABLE
from kraft_log.core.protocol.retries import PAUSE_S
from kraft_log.core.requests.session import CALLS, TOPIC_AGE_S
from kraft_log.errors import Refused, Unavailable
from kraft_log.records import check_read_schema

if TYPE_CHECKING:
    import datetime as dt
    from collections.abc import Container

    from kraft_log.api_types import ConsumeRequest
    from kraft_log.core.requests.session import Session
    from kraft_log.records import Record

Start: TypeAlias = "str | int | dt.datetime | Mapping[int, int]"
OtherPartitions: TypeAlias = Literal["earliest", "latest", "skip"]

PAGES_AHEAD_MAX: Final = 2
"""How many pages may be on their way. Each takes a connection and memory, for as long as the application is busy."""

Item = TypeVar("Item")


class Pages(Protocol[Item]):
    """A list that is read from the cluster in pages."""

    async def next_page(self) -> list[Item] | None:
        """Return the next items, which may be none, or None at the end of the list."""


class Reader:
    """The state of one call of `read`. It looks up where the partitions begin and end at the first `next_page`."""

    def __init__(
        self,
        session: Session,
        topic: str,
        start: Start,
        partition: int | None,
        *,
        end: dt.datetime | None,
        others: OtherPartitions | None,
        follow: bool,
        schema: bool,
    ) -> None:
        check_read_schema(schema)
        stored = Bookmark.parse(start) if isinstance(start, str) else None
        if stored is not None:
            start = stored.offsets = _offsets_within(stored, partition, others)
        if (
            start not in ("earliest", "latest")
            and not isinstance(start, int | Mapping)
            and not hasattr(start, "timestamp")
        ):
            kinds = "'earliest', 'latest', a whole position, a datetime, an offset or offsets"
            raise ValueError(f"start must be {kinds}, not {start!r}")
        if others not in (None, "earliest", "latest", "skip"):
            raise ValueError(f"other_partitions must be 'earliest', 'latest' or 'skip', not {others!r}")
        if others is not None and not isinstance(start, Mapping):
            raise ValueError(f"other_partitions needs start={{partition: offset}}, not start={start!r}")
        if end is not None and not hasattr(end, "timestamp"):
            raise ValueError(f"end must be a datetime, not {end!r}")
        if end is not None and follow:
            raise ValueError("end and follow exclude each other, because a record of any time may be written later")
        self._start_ms = None if isinstance(start, str | int | Mapping) else max(0, milliseconds_of(start))
        spans = None if end is None else TimeSpans(topic, self._start_ms or 0, milliseconds_of(end))
        if end is not None and milliseconds_of(end) < (self._start_ms or 0):
            raise ValueError(f"end={end} is before start={start}")
        self._session = session
        self._topic = topic
        self._start = start
        self._others = others
        self._is_resumed = stored is not None
        self._warns_of_others = (others, partition, stored) == (None, None, None) and isinstance(start, int | Mapping)
        self._only = partition
        self._follows = follow
        self._has_begun = False
        self._positions = ReadPositions(spans)
        self._bookmark = stored or Bookmark()
        if stored is None or others is not None or partition is not None:
            names_partitions = self._others_start is None and isinstance(start, int | Mapping)
            self._bookmark.covers_all = partition is None and not names_partitions
        self._pager = Pager(session, topic, self._positions, self._bookmark, schema=schema)
        self._first_loss_mark = 0
        self._unread: set[int] = set()
        """The partitions that are to be read from their oldest record, and whose first page has not been read yet.

        If retention deletes records of such a partition meanwhile, the reader moves to the new start without an error.
        """
        self._page: list[Record] | None = None
        """A page that has been read but not returned yet. It is kept here so that a cancelled call loses no record."""

    @hides_locals
    async def next_page(self) -> list[Record] | None:
        """Return the next records, which may be an empty list. Returns None once all partitions are at their end."""
        if self._page is None:
            self._page = await self._read_page()
            if self._page:
                await self._pager.ask_ahead(PAGES_AHEAD_MAX)
        page, self._page = self._page, None
        return page

    def position(self, left_count: int) -> str | None:
        """Return the position before the last `left_count` records of the page that `next_page` has returned."""
        if self._positions.spans is not None:
            raise ValueError("a read with end has no position, because it skips the records of other times")
        if not self._bookmark.offsets:
            return None
        self._bookmark.hand_out(left_count + len(self._page or ()))
        return self._bookmark.text()

    @property
    def _others_start(self) -> Literal["earliest", "latest"] | None:
        return None if self._others == "skip" else self._others

    async def _read_page(self) -> list[Record] | None:
        if not self._has_begun:
            await self._begin()
        self._bookmark.hand_out(0)
        if self._follows:
            await self._add_new_partitions()
        elif self._positions.is_finished:
            return None
        try:
            parts = await self._pager.next_page(int(TOPIC_AGE_S * 1000) if self._follows else 0)
        except Refused as error:
            partition = error.details.get("partition_id", -1)
            if error.code != OFFSET_OUT_OF_RANGE or partition not in self._unread:
                raise
            self._positions.move(partition, error.details["earliest_offset"])
            self._bookmark.add(partition, (), error.details["earliest_offset"])
            return []
        page: list[Record] = []
        for part in parts:
            records = part.columns.records(self._topic, part.partition)
            if part.are_wanted is not None:
                records = list(compress(records, part.are_wanted))
            if part.columns or self._follows:  # otherwise the page may just have had no room for the partition
                self._unread.discard(part.partition)
            self._bookmark.add(part.partition, records, part.next_offset)
            page += records
        if not page and self._positions.outages:
            await self._session.runtime.sleep(PAUSE_S)
        return page

    async def _add_new_partitions(self) -> None:
        """Follow the partitions that were added to the topic too, unless the caller reads only some partitions.

        All their records are new, so the reader raises if some of them are deleted already.
        """
        if self._bookmark.covers_all:
            for partition in range(len(self._positions.offsets), await self._session.size(self._topic)):
                self._positions.begin(partition, 0, range(NO_END))
                self._bookmark.offsets[partition] = 0
        elif self._warns_of_others:
            await self._warn_of_others(self._positions.offsets)

    async def _begin(self) -> None:
        """Find the start and the end of each partition that is to be read."""
        positions = self._positions
        positions.topic_id = None
        self._unread = set()
        bookmark = self._bookmark
        if self._is_resumed:
            partitions_count = await self._pager.check_bookmark(0)
            if bookmark.covers_all and self._others is None:  # every record of an added partition is new
                self._start = dict.fromkeys(range(partitions_count), 0) | bookmark.offsets
        ranges: dict[int, range] = {}
        if self._others_start is not None:
            ranges |= await self._ranges_from(self._others_start)
        if self._start or self._others_start is None:
            topic_id = positions.topic_id
            ranges |= await self._ranges_from(self._start)
            # If the ids differ, the first page finds the topic recreated.
            positions.topic_id = topic_id or positions.topic_id
        if self._warns_of_others:
            self._session.forget_size(self._topic)
            await self._warn_of_others(ranges)
        self._pager.check_topic_id(bookmark.topic_id if self._is_resumed else None)
        bookmark.topic_id = positions.topic_id
        if self._first_loss_mark and not self._is_resumed:
            await self._pager.check_bookmark(self._first_loss_mark)  # it has no offsets yet, and only learns the epochs
        for partition, readable in ranges.items():
            wanted = range(readable.start, NO_END) if self._follows else readable
            positions.begin(partition, readable.start, wanted, readable.stop)
            bookmark.offsets[partition] = readable.start
        self._has_begun = True

    async def _warn_of_others(self, named: Container[int]) -> None:
        """Warn once if the topic has partitions that `start` does not name, because their records are left out."""
        size = await self._session.size(self._topic)
        if omitted := [str(partition) for partition in range(size) if partition not in named]:
            warnings.warn(
                f"read leaves out these partitions of topic {self._topic}, because start has no offset for them: "
                f"{', '.join(omitted)}. With start={{partition: offset}}, pass other_partitions='earliest' to read "
                "them too, or other_partitions='skip' to leave them out without this warning.",
                stacklevel=application_level(),
            )
            self._warns_of_others = False

    async def _ranges_from(self, start: Start) -> dict[int, range]:
        """Return the readable offsets of the partitions that `start` covers, with a read of only one record."""
        request: ConsumeRequest = {"max_poll_records": 1, "fetch_max_bytes": 1}
        if start == "earliest":
            request["from_beginning"] = True
        elif isinstance(start, Mapping) and start:
            request["offsets"] = [{"partition_id": partition, "offset": offset} for partition, offset in start.items()]
        elif isinstance(start, int):
            if self._only is None and await self._session.size(self._topic) > 1:
                raise ValueError("an offset belongs to one partition: name it, or give start={partition: offset}")
            request["offsets"] = [{"partition_id": self._only or 0, "offset": start}]
        elif isinstance(start, Mapping):
            raise ValueError("start names no partition: pass other_partitions='earliest' to read all of them")
        elif self._start_ms is not None and not isinstance(start, str):
            request["timestamp"] = self._start_ms
        while self._pager.note_errors(parts := await self._locate(request)) != parts:
            await self._session.runtime.sleep(PAUSE_S)
        ranges = {}
        for part in parts:
            first = part.records.first_offset if part.records else part.next_offset
            ranges[part.partition_id] = range(first, part.last_stable_offset)
            (self._unread.add if start == "earliest" else self._unread.discard)(part.partition_id)
        return ranges

    async def _locate(self, request: ConsumeRequest) -> list[PartitionColumns]:
        """Make the first read, and then ask only for the offsets of each partition that it has failed to read.

        An isolated leader refuses a read at a partition's end, which must not keep the reader from the others.
        """
        answer = await self._session.request(self._pager.consume_call(request, 0, self._only))
        parts = partitions_in(answer)
        self._positions.topic_id = answer.headers.get(TOPIC_ID)
        self._first_loss_mark = int(answer.headers.get(LOSS_MARK, 0))
        offsets = {wanted["partition_id"]: str(wanted["offset"]) for wanted in request.get("offsets") or ()}
        timestamp = request.get("timestamp")
        usual: str | None = None
        if timestamp is None:
            usual = "earliest" if request.get("from_beginning") else "latest"
        for part in parts:
            if part.error_code == RETRIABLE:
                offset = offsets.get(part.partition_id, usual)
                call = CALLS.fetch_records(
                    self._topic, part.partition_id, offset=offset, timestamp=timestamp, max_bytes=0
                )
                with contextlib.suppress(Unavailable):
                    headers = (await self._session.request(call, retry=False, _retry_after_429=True)).headers
                    part.next_offset = int(headers["stream-next-offset"])
                    part.error_code = None
                    part.last_stable_offset = int(headers.get("last-stable-offset", headers["high-watermark"]))
        return parts


def _offsets_within(stored: Bookmark, partition: int | None, others: OtherPartitions | None) -> dict[int, int]:
    """Return the offsets of a position, or only that of `partition`."""
    if partition is None:
        return stored.offsets
    if partition in stored.offsets:
        return {partition: stored.offsets[partition]}
    if others in (None, "skip"):
        raise ValueError(f"the position has no offset for partition {partition}: pass other_partitions='earliest'")
    return {}
