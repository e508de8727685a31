"""Fetches the pages of a read without a group, for `read` and for `kraft consume`.

The partitions that are behind take turns. One with many unread records gets a page of its own, and those with few share
a page. After each round, a poll asks for the other partitions without waiting. Once one page can hold all unread
records, each request is a poll of all partitions. If another page is refused, a poll follows at once.

While the caller works on a page, the next request is already at the node. It changes nothing until its page is needed,
and only a success counts. So an error comes after the earlier records, and is never an outdated one. A far cluster is
asked for larger pages, and for several pages at a time.

Invariant (X1): a partition's records come in their order, and the pager skips none. It raises if the topic is recreated
or another cluster's, and has a node check the `Bookmark` whenever a response shows a new log loss (S17).
"""

from __future__ import annotations

from http import HTTPStatus
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, Literal, NamedTuple, TypeAlias

from kraft_log._clock import monotonic
from kraft_log.core.consuming.bookmark import LOSS_MARK
from kraft_log.core.consuming.columns import COLUMNS, partition_in, partitions_in
from kraft_log.core.consuming.read_positions import MAY_BE_RECREATED, TOPIC_ID
from kraft_log.core.links.sizes import TARGET_S, TransferSize
from kraft_log.core.protocol.error_codes import DAMAGED, TOPIC_NOT_FOUND
from kraft_log.core.protocol.retries import ABOVE_QUOTA
from kraft_log.core.requests.session import CALLS
from kraft_log.errors import KraftError, Refused, Unavailable

if TYPE_CHECKING:
    from collections.abc import Callable

    from kraft_log.api_types import ConsumeRequest
    from kraft_log.core.consuming.bookmark import Bookmark
    from kraft_log.core.consuming.columns import Columns, PartitionColumns
    from kraft_log.core.consuming.instance import Cluster
    from kraft_log.core.consuming.read_positions import ReadPositions
    from kraft_log.core.consuming.time_spans import TimeSpans
    from kraft_log.core.protocol.calls import Answer, Call, Options
    from kraft_log.core.requests.requester import EarlyAttempt

PAGE_BYTES: Final = 2**20
PAGE_RECORDS: Final = 10_000
PAGE_PARTITIONS: Final = 200
FAR_PAGE_BYTES_MAX: Final = 4 * 2**20
AT_ONCE_MAX: Final = 16
"""The most requests of one read that are on their way at a time."""
_ONCE: Final[Options] = {"retry": False, "patient": True, "_retry_after_429": True}
"""For a request that is not retried when a node says that its partition fails, so that it holds up no other."""


class Part(NamedTuple):
    """The records of one partition in a page, which may be none, and the offset at which the partition continues."""

    partition: int
    columns: Columns
    are_wanted: list[bool] | None
    """For each record, whether it lies in the read's range. None means that all do."""
    next_offset: int


_Kind: TypeAlias = Literal["backlog", "poll", "side poll"]
"""A side poll leaves out partitions that may have records. It is not retried, so that it does not delay them."""


class _Request(NamedTuple):
    offsets: dict[int, int]
    call: Call[Any]
    kind: _Kind
    leader_of: tuple[str, int] | None = None
    early: EarlyAttempt[Any] | None = None


class Pager:
    """Reads one topic from `positions`, and moves them. After an error, the caller may move them and continue."""

    _ahead: tuple[_Request, ...] = ()
    """The requests for the next pages that have been sent."""

    def __init__(
        self,
        cluster: Cluster,
        topic: str,
        positions: ReadPositions,
        bookmark: Bookmark,
        *,
        schema: bool,
        isolation: Literal["read_uncommitted"] | None = None,
        on_outage: Callable[[int, str], None] | None = None,
    ) -> None:
        """`on_outage` gets each partition that begins to fail, and the reason. Only damage then raises for a partition.

        Without it, any lasting error raises Refused, and an outage raises Unavailable after the cluster's timeout.
        """
        self.is_recreated = False
        """Whether the pager has raised because the topic has another id than its positions."""
        self._cluster = cluster
        self._topic = topic
        self._positions = positions
        self._bookmark = bookmark
        self._format: Literal["schema"] | None = "schema" if schema else None
        self._isolation = isolation
        self._on_outage = on_outage
        self._suspects: set[int] = set()
        """The partitions with a lasting error in the last page. The next request raises it, unless it has passed."""
        self._turns_count = 0
        """How many partitions have had their turn since the last round."""
        self._page_size = TransferSize(least=PAGE_BYTES // 4, first=PAGE_BYTES, most=FAR_PAGE_BYTES_MAX)
        self._record_bytes = 1_000.0
        """The average size of a record in the last page, or a guess."""
        self._at_once = 1
        """How many pages the link carries well at a time. On a thin link, more connections only starve each other."""

    def __del__(self) -> None:
        """Cancel the requests for the next pages when the application drops its iterator, as `break` does."""
        self._cancel_ahead()

    def _cancel_ahead(self) -> None:
        ahead, self._ahead = self._ahead, ()
        for request in ahead:
            _cancel(request.early)

    async def next_page(self, wait_ms: int, max_records: int | None = None, only: int | None = None) -> list[Part]:
        """Return the next records of all partitions or of `only`. If none is behind, wait up to `wait_ms` for one.

        `max_records` is the most records that the caller wants. It is only a hint, so the caller may get more.
        """
        try:
            if self._positions.spans is not None:
                await self._find_spans(self._positions.spans, only)
            offsets = self._positions.offsets_of(only)
            if not all(request.offsets.items() <= offsets.items() for request in self._ahead):
                self._cancel_ahead()
            return await self._read(self._next_request(wait_ms, max_records, only), only) if offsets else []
        except BaseException:
            self._cancel_ahead()
            raise

    async def ask_ahead(self, pages_max: int, max_records: int | None = None, only: int | None = None) -> None:
        """Send the requests for up to `pages_max` next pages, as far as the cluster is known to have records."""
        at_once = min(pages_max, self._at_once)
        while len(self._ahead) < at_once and not self._suspects:
            request = self._request_for_behind(max_records, only)
            if request is None or (request.kind == "poll" and self._positions.outages):
                return
            early = await self._cluster.send_early(request.call, request.leader_of, may_connect=at_once > 1)
            if early is None:
                return
            self._ahead += (request._replace(early=early),)
            await early.sent.let_leave()

    def _next_request(self, wait_ms: int, max_records: int | None, only: int | None) -> _Request:
        """Return the request for the next page. If it was sent early, it no longer counts as ahead."""
        offsets = self._positions.offsets_of(only)
        if suspects := {partition: offsets[partition] for partition in self._suspects if partition in offsets}:
            return self._consume_request(suspects, "side poll", 0, max_records)
        request = self._ahead[0] if self._ahead else self._request_for_behind(max_records, only)
        if request is None:
            return self._consume_request(offsets, "poll", wait_ms, max_records)
        behind = self._positions.behind
        if request.kind == "backlog" and self._turns_count >= len(behind):
            if others := {partition: offset for partition, offset in offsets.items() if partition not in behind}:
                return self._consume_request(others, "side poll", 0, max_records)
            self._turns_count = 0
        self._ahead = self._ahead[1:]
        return request

    def _request_for_behind(self, max_records: int | None, only: int | None) -> _Request | None:
        """Return the request for the next partitions that are behind and not asked for yet, or None if none is."""
        positions = self._positions
        behind = positions.behind.keys() if only is None else positions.behind.keys() & {only}
        asked = {partition for request in self._ahead for partition in request.offsets}
        offsets: dict[int, int] = {}
        room_count = min(PAGE_RECORDS, self._page_size.bytes / self._record_bytes)
        for partition in islice((partition for partition in behind if partition not in asked), PAGE_PARTITIONS):
            room_count -= positions.unread_count(partition)
            if offsets and room_count < 0:
                break
            offsets[partition] = positions.offsets[partition]
        if not offsets:
            return None
        holds_all = room_count >= 0 and len(offsets) == len(behind)
        wants_few = max_records is not None and max_records < PAGE_RECORDS
        if holds_all or wants_few:
            return None if asked else self._consume_request(positions.offsets_of(only), "poll", 0, max_records)
        if len(offsets) > 1:
            return self._consume_request(offsets, "backlog", 0, max_records)
        [(partition, offset)] = offsets.items()
        call = CALLS.fetch_records(
            self._topic,
            partition,
            offset=str(offset),
            max_bytes=self._page_size.bytes,
            format=self._format,
            isolation=self._isolation,
        )
        return _Request(offsets, call._replace(accept=COLUMNS), "backlog", (self._topic, partition))

    def _consume_request(self, offsets: dict[int, int], kind: _Kind, wait_ms: int, max_records: int | None) -> _Request:
        body: ConsumeRequest = {
            "offsets": [{"partition_id": partition, "offset": offset} for partition, offset in offsets.items()],
            "max_poll_records": min(PAGE_RECORDS, max_records or PAGE_RECORDS),
            "fetch_max_bytes": self._page_size.bytes,
        }
        return _Request(dict(offsets), self.consume_call(body, wait_ms), kind)

    def consume_call(self, body: ConsumeRequest, wait_ms: int, only: int | None = None) -> Call[Any]:
        """Return the call that reads several partitions as columns."""
        partition: int | Literal["-"] = "-" if only is None else only
        call = CALLS.consume_records(
            self._topic, partition, body, timeout=wait_ms, format=self._format, isolation=self._isolation
        )
        return call._replace(is_write=False, accept=COLUMNS)

    async def _read(self, request: _Request, only: int | None) -> list[Part]:
        try:
            answer = await self._send(request)
        except KraftError as error:
            if request.kind == "backlog" and error.status not in (None, ABOVE_QUOTA):  # these used up the timeout
                # A leader may be gone. The poll waits for all its partitions at once, instead of one after another.
                self._positions.behind.clear()
                self._cancel_ahead()
                return await self._read(self._consume_request(self._positions.offsets_of(only), "poll", 0, None), only)
            if error.code in MAY_BE_RECREATED:
                self.check_topic_id((await self._ask(CALLS.get_topic(self._topic))).get("topic_id"))
            if request.kind != "side poll" or not self._is_outage(error):
                raise
            self._suspects.clear()
            if "partition_id" in error.details:
                self.note_outage(error.details["partition_id"], str(error))
            parts = []
        else:
            parts = self._take(request, answer)
        self._turns_count = (self._turns_count + len(request.offsets)) if request.kind == "backlog" else 0
        return parts

    async def _send(self, request: _Request) -> Answer:
        """Return the answer, once it is known to be from the logs to which the positions belong."""
        options: Options = {**_ONCE, "retry": request.kind == "poll"}
        try:
            answer = await self._cluster.request(request.call, request.leader_of, request.early, **options)
        finally:
            _cancel(request.early)
        self.check_topic_id(answer.headers.get(TOPIC_ID))
        if (loss_mark := int(answer.headers.get(LOSS_MARK, 0))) > self._bookmark.loss_mark:
            self._cancel_ahead()  # these pages, and this one, may have records from before the loss
            await self.check_bookmark(loss_mark)
            return await self._send(request._replace(early=None))
        return answer

    async def _ask(self, call: Call[Any]) -> Any:
        return (await self._cluster.request(call, patient=True)).document()

    async def _find_spans(self, spans: TimeSpans, only: int | None) -> None:
        """Move each partition that has finished a span to its next one. A failing one waits until none is behind."""
        positions = self._positions
        due = list(spans.due if only is None else spans.due.keys() & {only})
        if positions.behind and only is None:
            due = [partition for partition in due if partition not in positions.outages]
        sent: dict[int, EarlyAttempt[Any] | None] = {}
        try:
            for index, partition in enumerate(due):
                for later in due[len(sent) : index + AT_ONCE_MAX]:
                    sent[later] = await self._cluster.send_early(spans.call(later))
                try:
                    answer = await self._cluster.request(spans.call(partition), None, sent[partition], **_ONCE)
                except KraftError as error:
                    # Damage counts as an outage too, because a caller can skip damage only within a span.
                    is_of_node = (error.status or 0) >= HTTPStatus.INTERNAL_SERVER_ERROR
                    is_reported = is_of_node and self._on_outage is not None
                    if not (is_reported or self._is_outage(error)):
                        raise
                    self.note_outage(partition, str(error))
                else:
                    positions.take_span(partition, answer.document())
        finally:
            for early in sent.values():
                _cancel(early)

    async def check_bookmark(self, loss_mark: int) -> int:
        """Raise Refused unless the offsets still mean the same records. Return the topic's number of partitions."""
        call = CALLS.check_position(self._topic, self._bookmark.check_request(loss_mark))
        checked = await self._ask(call._replace(is_write=False))
        self._bookmark.on_checked(checked)
        return len(checked["leader_epochs"])

    def check_topic_id(self, topic_id: str | None) -> None:
        """Raise Refused if the positions belong to a topic with another id."""
        if not self._positions.is_of_topic(topic_id):
            self.is_recreated = True
            message = (
                f"topic {self._topic} was deleted and recreated, or is another cluster's now: the offsets of this read "
                "do not apply to it, so begin a new read"
            )
            raise Refused(message, 404, {"error_code": TOPIC_NOT_FOUND, "message": message}) from None

    def note_outage(self, partition: int, reason: str) -> None:
        """Note that a partition can't be read at present, and try another node if that lasts."""
        outages = self._positions.outages
        if self._on_outage is not None and partition not in outages:
            self._on_outage(partition, reason)
        now_s = monotonic()
        if self._positions.note_outage(partition, reason, now_s):
            self._cluster.change_node()
        if self._on_outage is None and now_s > outages[partition].since_s + self._cluster.timeout_s:
            raise Unavailable(reason)

    def note_errors(self, parts: list[PartitionColumns]) -> list[PartitionColumns]:
        """Note the errors in a response, and return the other parts. A lasting error raises when it repeats."""
        suspects = set()
        for part in parts:
            if part.error_code is None:
                continue
            if self._is_outage(error := part.error()):
                self.note_outage(part.partition_id, part.message)
            elif part.partition_id in self._suspects:
                raise error
            else:
                suspects.add(part.partition_id)
        self._suspects = suspects
        return [part for part in parts if part.error_code is None]

    def _is_outage(self, error: KraftError) -> bool:
        is_of_node = (error.status or 0) >= HTTPStatus.INTERNAL_SERVER_ERROR and error.code != DAMAGED
        return is_of_node and (isinstance(error, Unavailable) or self._on_outage is not None)

    def _take(self, request: _Request, answer: Answer) -> list[Part]:
        """Move the positions past the answer's records, and return these. If it raises, no position has moved."""
        if request.leader_of is None:
            found = partitions_in(answer)
        else:
            found = [partition_in(answer)]
            found[0].partition_id = request.leader_of[1]
        self._adapt_to(answer, sum(len(part.records) for part in found))
        positions = self._positions
        readable = self.note_errors(found)
        if any(part.next_offset > request.offsets[part.partition_id] for part in readable):
            return list(map(self._advance, readable))
        parts = []
        for part in readable:
            partition = part.partition_id
            if positions.has_had_end(partition):  # a new leader has not learnt yet how much is committed
                end = positions.wanted[partition].stop
                self.note_outage(partition, f"partition {self._topic}-{partition} does not reach offset {end} any more")
            else:
                parts.append(self._advance(part))
                positions.behind.pop(partition, None)  # so that the next poll waits
        return parts

    def _advance(self, part: PartitionColumns) -> Part:
        positions = self._positions
        columns = part.records
        readable_end = part.last_stable_offset if self._isolation is None else part.high_watermark
        wanted = positions.advance(part.partition_id, part.next_offset, readable_end)
        offsets = columns.all_offsets()
        are_wanted = None
        if positions.spans is not None:
            times = positions.spans.times
            are_wanted = [at in wanted and ms in times for at, ms in zip(offsets, columns.timestamps, strict=True)]
        elif offsets and (offsets[0] < wanted.start or offsets[-1] >= wanted.stop):
            are_wanted = [at in wanted for at in offsets]
        return Part(part.partition_id, columns, are_wanted, min(part.next_offset, wanted.stop))

    def _adapt_to(self, answer: Answer, records_count: int) -> None:
        """Choose the size and the number of the next pages."""
        if records_count:
            self._record_bytes = len(answer.body) / records_count
        if self._cluster.is_far:
            self._page_size.note(len(answer.body), answer.download_s)
        is_quick = self._cluster.is_far and answer.download_s < TARGET_S
        self._at_once = min(AT_ONCE_MAX, self._at_once + 1) if is_quick else max(1, self._at_once - 1)


def _cancel(early: EarlyAttempt[Any] | None) -> None:
    if early is not None:
        early.sent.cancel()
