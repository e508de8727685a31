"""Implements `read`: reads a topic's committed records page by page, without a group.

Invariant: the records of a partition come in their order, and no record is skipped without an error. `ReadPositions`
follows them, so a reader raises if the topic is recreated, or another cluster has another topic of that name (S17).
A node checks the `Bookmark` before a read from a position, and whenever a response shows a new log loss.

While the application works on a page, the request for the next page is already at the node. That request changes
nothing in the reader until the application asks for its page, and only a successful answer is used. After any failure
the reader asks again at that moment, so an error comes after the earlier records, and is never an outdated one.

Partitions with few records share a page. A far cluster is asked for larger pages, and for several pages at a time.
"""

from __future__ import annotations

import contextlib
import math
import warnings
from collections import deque
from collections.abc import Mapping
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, Literal, NamedTuple, Protocol, TypeAlias, TypeVar

from kraft_log._clock import monotonic
from kraft_log._hidden_locals import hides_locals
from kraft_log.core.consuming.bookmark import LOSS_MARK, Bookmark
from kraft_log.core.consuming.columns import COLUMNS, PartitionColumns, partition_in, partitions_in
from kraft_log.core.consuming.read_positions import MAY_BE_RECREATED, NO_END, TOPIC_ID, ReadPositions
from kraft_log.core.consuming.time_spans import TimeSpans, milliseconds_of
from kraft_log.core.links.sizes import TransferSize
from kraft_log.core.producing.rows import application_level
from kraft_log.core.protocol.error_codes import OFFSET_OUT_OF_RANGE, RETRIABLE, TOPIC_NOT_FOUND
from kraft_log.core.protocol.retries import PAUSE_S
from kraft_log.core.requests.session import CALLS, TOPIC_AGE_S
from kraft_log.errors import Refused, Unavailable
from kraft_log.records import check_read_schema

if TYPE_CHECKING:
    import datetime as dt
    from collections.abc import Container

    from kraft_log.api_types import ConsumeRequest
    from kraft_log.core.access.addresses import Server
    from kraft_log.core.protocol.calls import Answer, Call
    from kraft_log.core.requests.requester import EarlyAttempt
    from kraft_log.core.requests.session import Session
    from kraft_log.records import Record

Start: TypeAlias = "str | int | dt.datetime | Mapping[int, int]"
OtherPartitions: TypeAlias = Literal["earliest", "latest", "skip"]

PAGE_BYTES: Final = 2**20
PAGE_RECORDS: Final = 10_000
PAGE_PARTITIONS: Final = 200
FAR_PAGE_BYTES_MAX: Final = 4 * 2**20
FAR_PAGES_AHEAD: Final = 2
"""How many pages, of different partitions, are on their way over a long and fast link."""

Item = TypeVar("Item")


class Pages(Protocol[Item]):
    """A list that is read from the cluster in pages."""

    async def next_page(self) -> list[Item] | None:
        """Return the next items, which may be none, or None at the end of the list."""


class _PageRequest(NamedTuple):
    partitions: list[int]
    """The partitions of the page. It is empty with `follow`, where each page is for all partitions."""
    call: Call[Any]
    leader_of: tuple[str, int] | None = None
    early: EarlyAttempt[Server] | None = None


class Reader:
    """The state of one call of `read`. It looks up where the partitions begin and end at the first `next_page`."""

    _ahead: tuple[_PageRequest, ...] = ()
    """The requests for the next pages that have been sent. Their partitions are the first ones of `_behind`."""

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
        self._schema = schema
        self._has_begun = False
        self._positions = ReadPositions(spans)
        self._bookmark = stored or Bookmark()
        if stored is None or others is not None or partition is not None:
            names_partitions = self._others_start is None and isinstance(start, int | Mapping)
            self._bookmark.covers_all = partition is None and not names_partitions
        self._first_loss_mark = 0
        self._unread: set[int] = set()
        """The partitions that are to be read from their oldest record, and whose first page has not been read yet.

        If retention deletes records of such a partition meanwhile, the reader moves to the new start without an error.
        """
        self._behind: deque[int] = deque()
        """The partitions that have not reached their end yet, in the order they are read. Empty with `follow`."""
        self._read_alone: set[int] = set()
        """The partitions that have failed in a shared page. A request of their own retries or raises the failure."""
        self._page_size = TransferSize(least=PAGE_BYTES, most=FAR_PAGE_BYTES_MAX)
        self._record_bytes = 1_000.0
        """The average size of a record in the last page, or a guess."""
        self._has_more = False
        """With `follow`: whether the last answer has shown records that the reader has not got yet."""
        self._page: list[Record] | None = None
        """A page that has been read but not returned yet. It is kept here so that a cancelled call loses no record."""

    def __del__(self) -> None:
        """Cancel the requests for the next pages when the application drops the iterator, as `break` does."""
        self._cancel_ahead()

    def _cancel_ahead(self) -> None:
        ahead, self._ahead = self._ahead, ()
        for request in ahead:
            if request.early is not None:
                request.early.sent.cancel()

    @hides_locals
    async def next_page(self) -> list[Record] | None:
        """Return the next records, which may be an empty list. Returns None once all partitions are at their end."""
        if self._page is None:
            try:
                self._page = await self._read_page()
            finally:
                if not self._page:  # the same partitions may be next again, so the later requests are out of turn
                    self._cancel_ahead()
            if self._page:
                await self._ask_ahead()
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

    async def _ask_ahead(self) -> None:
        """Send the requests for the next pages, if the cluster has more records and no partition is failing."""
        pages_max = FAR_PAGES_AHEAD if self._behind and self._page_size.bytes > PAGE_BYTES else 1
        while len(self._ahead) < pages_max and not self._positions.outages:
            asked_count = sum(len(request.partitions) for request in self._ahead)
            if asked_count == len(self._behind) and not self._has_more:
                return
            request = self._next_request(asked_count)
            early = await self._session.send_early(request.call, request.leader_of, may_connect=pages_max > 1)
            if early is None:
                return
            self._ahead += (request._replace(early=early),)
            await early.sent.let_leave()

    def _next_request(self, asked_count: int = 0) -> _PageRequest:
        """Return the request for the page after those that cover the first `asked_count` partitions of `_behind`."""
        page_bytes = self._page_size.bytes
        if not self._behind:
            request = _request_from(self._positions.offsets, page_bytes)
            return _PageRequest([], self._consume_call(request, int(TOPIC_AGE_S * 1000)))
        positions: dict[int, int] = {}
        left_count = min(PAGE_RECORDS, page_bytes / self._record_bytes)
        for partition in islice(self._behind, asked_count, asked_count + PAGE_PARTITIONS):
            left_count -= math.inf if partition in self._read_alone else self._positions.left_count(partition)
            if positions and left_count < 0:
                break
            positions[partition] = self._positions.offsets[partition]
        if self._schema or len(positions) > 1:
            return _PageRequest(list(positions), self._consume_call(_request_from(positions, page_bytes), 0))
        [(partition, position)] = positions.items()
        call = CALLS.fetch_records(self._topic, partition, offset=str(position), max_bytes=page_bytes)
        return _PageRequest([partition], call._replace(accept=COLUMNS), (self._topic, partition))

    async def _request_page(self, request: _PageRequest) -> Answer:
        """Return the answer with the next page, from the request that was sent early if that has succeeded."""
        early = self._ahead[0].early if self._ahead else None
        self._ahead = self._ahead[1:]
        try:
            answer = await self._session.request(request.call, request.leader_of, early)
        finally:
            if early is not None:
                early.sent.cancel()
        self._check_topic_id(answer.headers.get(TOPIC_ID))
        if (loss_mark := int(answer.headers.get(LOSS_MARK, 0))) > self._bookmark.loss_mark:
            await self._check_bookmark(loss_mark)
            self._cancel_ahead()  # these pages, and this one, may have records from before the loss
            return await self._request_page(request)
        if self._session.is_far:
            self._page_size.note(len(answer.body), answer.download_s)
        return answer

    async def _check_bookmark(self, loss_mark: int) -> int:
        """Raise Refused unless the offsets still mean the same records. Return the topic's number of partitions."""
        call = CALLS.check_position(self._topic, self._bookmark.check_request(loss_mark))
        checked = await self._session.ask(call._replace(is_write=False))
        self._bookmark.on_checked(checked)
        return len(checked["leader_epochs"])

    def _check_topic_id(self, topic_id: str | None) -> None:
        if not self._positions.is_of_topic(topic_id):
            message = (
                f"topic {self._topic} was deleted and recreated, or is another cluster's now: the offsets of this read "
                "do not apply to it, so begin a new read"
            )
            raise Refused(message, 404, {"error_code": TOPIC_NOT_FOUND, "message": message}) from None

    @property
    def _others_start(self) -> Literal["earliest", "latest"] | None:
        return None if self._others == "skip" else self._others

    async def _read_page(self) -> list[Record] | None:
        if not self._has_begun:
            await self._begin()
        self._bookmark.hand_out(0)
        try:
            if self._behind:
                return await self._read_behind()
            if (spans := self._positions.spans) is not None and spans.due:
                await self._find_span(spans)
                return []
            return await self._read_new() if self._follows else None
        except Refused as error:
            if error.code in MAY_BE_RECREATED:
                self._check_topic_id((await self._session.ask(CALLS.get_topic(self._topic))).get("topic_id"))
            partition = error.details.get("partition_id", self._behind[0] if self._behind else -1)
            if error.code != OFFSET_OUT_OF_RANGE or partition not in self._unread:
                raise
            self._positions.move(partition, error.details["earliest_offset"])
            self._bookmark.add(partition, (), error.details["earliest_offset"])
            if partition not in self._positions.offsets:
                self._behind.remove(partition)
            return []

    async def _find_span(self, spans: TimeSpans) -> None:
        partition = next(iter(spans.due))
        self._positions.take_span(partition, await self._session.ask(spans.call(partition)))
        if partition in self._positions.offsets:
            self._behind.append(partition)

    async def _begin(self) -> None:
        """Find the start and the end of each partition that is to be read."""
        positions = self._positions
        positions.topic_id = None
        self._unread = set()
        bookmark = self._bookmark
        if self._is_resumed:
            partitions_count = await self._check_bookmark(0)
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
        self._check_topic_id(bookmark.topic_id if self._is_resumed else None)
        bookmark.topic_id = positions.topic_id
        if self._first_loss_mark and not self._is_resumed:
            await self._check_bookmark(self._first_loss_mark)  # it has no offsets yet, and only learns the epochs
        for partition, wanted in ranges.items():
            positions.begin(partition, wanted.start, wanted)
            bookmark.offsets[partition] = wanted.start
        if not self._follows:
            self._behind.extend(positions.offsets)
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
        """Return the offsets to read in the partitions that `start` covers, with a read of only one record."""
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
        while not self._are_readable(parts := await self._locate(request)):
            await self._session.runtime.sleep(PAUSE_S)
        ranges = {}
        for part in parts:
            first = part.records.first_offset if part.records else part.next_offset
            ranges[part.partition_id] = range(first, NO_END if self._follows else part.last_stable_offset)
            (self._unread.add if start == "earliest" else self._unread.discard)(part.partition_id)
        return ranges

    async def _locate(self, request: ConsumeRequest) -> list[PartitionColumns]:
        """Make the first read, and then ask only for the offsets of each partition that it has failed to read.

        An isolated leader refuses a read at a partition's end, which must not keep the reader from the others.
        """
        answer = await self._session.request(self._consume_call(request, 0))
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

    async def _read_behind(self) -> list[Record]:
        """Read a page of the next partitions that have not reached their ends."""
        request = self._ahead[0] if self._ahead else self._next_request()
        if len(request.partitions) > 1:
            return await self._read_together(request)
        [partition] = request.partitions
        position = self._positions.offsets[partition]
        end = self._positions.wanted[partition].stop
        answer = await self._request_page(request)
        part = partitions_in(answer)[0] if self._schema else partition_in(answer)
        following = part.next_offset
        if following <= position:  # a new leader has not learnt yet how much is committed
            self._note_failure(partition, f"partition {self._topic}-{partition} does not reach offset {end} any more")
            await self._session.runtime.sleep(PAUSE_S)
            return []
        self._note_record_size(answer, len(part.records))
        return self._take_turn(partition, part)

    async def _read_together(self, request: _PageRequest) -> list[Record]:
        """Read a page of several partitions. Any partition that fails in it is read alone from then on."""
        try:
            answer = await self._request_page(request)
        except Refused:
            self._read_alone.update(request.partitions)
            return []
        parts = {part.partition_id: part for part in partitions_in(answer)}
        offsets = self._positions.offsets
        moved = {at for at, part in parts.items() if part.error_code is None and part.next_offset > offsets[at]}
        self._read_alone.update(at for at, part in parts.items() if part.error_code is not None or not moved)
        self._note_record_size(answer, sum(len(part.records) for part in parts.values()))
        records: list[Record] = []
        for partition in request.partitions:
            if partition in moved:
                records += self._take_turn(partition, parts[partition])
            else:
                self._behind.rotate(-1)
        return records

    def _note_record_size(self, answer: Answer, records_count: int) -> None:
        if records_count:
            self._record_bytes = len(answer.body) / records_count

    def _take_turn(self, partition: int, part: PartitionColumns) -> list[Record]:
        """Move the first partition of `_behind` past `part`, and return the records before the partition's end."""
        assert partition == self._behind[0]
        records = part.records.records(self._topic, partition)
        following = part.next_offset
        end = self._advance(partition, following).stop
        self._behind.popleft()
        if partition in self._positions.offsets:
            self._behind.append(partition)
        if (spans := self._positions.spans) is not None:
            records = [record for record in records if record.timestamp in spans.times]
        if following > end:
            records = [record for record in records if record.offset < end]
        self._bookmark.add(partition, records, min(following, end))
        return records

    async def _read_new(self) -> list[Record]:
        """Wait for the next records of any partition. This is how a reader with `follow` reads.

        Partitions that were added to the topic are read too, unless the caller reads only some partitions. All their
        records are new, so the reader raises if some of them are deleted already.
        """
        if self._bookmark.covers_all:
            for partition in range(len(self._positions.offsets), await self._session.size(self._topic)):
                self._positions.begin(partition, 0, range(NO_END))
                self._bookmark.offsets[partition] = 0
        elif self._warns_of_others:
            await self._warn_of_others(self._positions.offsets)
        was_early = bool(self._ahead)
        parts = partitions_in(await self._request_page(self._next_request()))
        if was_early and any(part.error_code is not None for part in parts):
            return []  # the failure may be over by now, so the next request decides
        is_complete = self._are_readable(parts)
        records: list[Record] = []
        for part in parts:
            if part.error_code is None:
                some = part.records.records(self._topic, part.partition_id)
                records += some
                self._advance(part.partition_id, part.next_offset)
                self._bookmark.add(part.partition_id, some, part.next_offset)
        self._has_more = any(part.next_offset < part.last_stable_offset for part in parts)
        if not records and not is_complete:
            await self._session.runtime.sleep(PAUSE_S)
        return records

    def _consume_call(self, request: ConsumeRequest, wait_ms: int) -> Call[Any]:
        partition: int | Literal["-"] = "-" if self._only is None else self._only
        call = CALLS.consume_records(
            self._topic, partition, request, timeout=wait_ms, format="schema" if self._schema else None
        )
        return call._replace(is_write=False, accept=COLUMNS)

    def _advance(self, partition: int, next_offset: int) -> range:
        self._unread.discard(partition)
        return self._positions.advance(partition, next_offset)

    def _are_readable(self, parts: list[PartitionColumns]) -> bool:
        """Return whether no partition is failing at present.

        Raises Refused for a lasting error, such as damage, and Unavailable if a partition has failed for the whole
        timeout.
        """
        for part in parts:
            if part.error_code is None:
                self._positions.outages.pop(part.partition_id, None)
            elif part.error_code == RETRIABLE:
                self._note_failure(part.partition_id, part.message)
            else:
                error = Refused(
                    part.message, part.error_code // 100, {"error_code": part.error_code, "message": part.message}
                )
                error.details.update({"partition_id": part.partition_id, "next_offset": part.next_offset})
                raise error
        return not self._positions.outages

    def _note_failure(self, partition: int, message: str) -> None:
        now_s = monotonic()
        if self._positions.note_outage(partition, message, now_s):
            self._session.change_node()
        if now_s > self._positions.outages[partition].since_s + self._session.timeout_s:
            raise Unavailable(message)


def _offsets_within(stored: Bookmark, partition: int | None, others: OtherPartitions | None) -> dict[int, int]:
    """Return the offsets of a position, or only that of `partition`."""
    if partition is None:
        return stored.offsets
    if partition in stored.offsets:
        return {partition: stored.offsets[partition]}
    if others in (None, "skip"):
        raise ValueError(f"the position has no offset for partition {partition}: pass other_partitions='earliest'")
    return {}


def _request_from(positions: Mapping[int, int], page_bytes: int) -> ConsumeRequest:
    return {
        "offsets": [{"partition_id": partition, "offset": offset} for partition, offset in positions.items()],
        "max_poll_records": PAGE_RECORDS,
        "fetch_max_bytes": page_bytes,
    }
