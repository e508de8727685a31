"""`GET .../records:stream`: sends the records of a topic or a partition as they arrive, for browsers and `curl -N`.

An error before the first byte is an HTTP error (but see `try_again_reply`). After the first byte, the last event says
why the stream ends. A change of leader does not end a stream, unless this node can't reach the leader (L6). The stream
waits for a client that reads slowly, and reads nothing more from the log meanwhile.

Invariant: the position in an event is the end of what has been sent, so a stream that resumes there neither skips nor
repeats a record. If the topic is deleted, the last position is `earliest`, which is right for a new topic. A
stream that resumes with the id of another topic's event reports a gap, and starts there too (S17).
"""

import asyncio
import traceback
from collections.abc import Callable
from contextlib import aclosing, suppress
from typing import Annotated, Any, Final, NamedTuple

from aiohttp import web
from msgspec import Meta, field, structs

from api.http.access.needs import READ_TOPIC
from api.http.access.quotas import READS, ClientQuota
from api.http.access.rights import client_rights
from api.http.protocol import sending
from api.http.protocol.errors import RETRIABLE, TOPIC_NOT_FOUND, ApiError, bad_request
from api.http.protocol.fields import TimestampField
from api.http.protocol.in_flight import request_bytes
from api.http.protocol.media import EVENT_STREAM, NDJSON, negotiate
from api.http.protocol.query import AnyText
from api.http.protocol.sending import check_connected
from api.http.reads.answer_records import AnswerRecords
from api.http.reads.batch_records import RecordRuns
from api.http.reads.leader_reads import EARLIEST, LATEST, READ_ERRORS, Batches
from api.http.reads.record_columns import RecordColumns
from api.http.reads.record_forms import ReadFormat, ValueBytesField, form_for
from api.http.reads.record_rendering import DecodedForm, FetchedRecord, Form
from api.http.reads.record_shapes import JsonShape
from api.http.reads.schema_decoding import RecordDecoder
from api.http.reads.tails import PIECE_BYTES, TAILS
from api.http.reads.time_spans import time_range
from api.http.routing.context import Context, context_of
from api.http.routing.declaration import Details, route
from api.http.routing.overload import claim_of, take_slot
from api.http.routing.path_templates import PARTITION, TOPIC
from api.http.routing.paths import ABOUT_TOPIC_ID, check_topic_id, find_partition, topic_id_header
from api.http.streams import events
from api.http.streams.events import LAST_EVENT_ID, LAST_EVENT_ID_PARAMETER, last_event_id, position_in
from api.http.streams.positions import (
    Offsets,
    check_partitions_count,
    find_offsets,
    parse_offsets,
    text_around,
    text_of,
)
from api.http.streams.reader import Piece, StreamGap, StreamReader
from api.http.streams.search import SEARCHES, SLICE_BYTES, batches_to_parse, count_records, select
from api.http.streams.search_query import SearchQuery, filter_of
from broker.search.record_filter import RecordFilter
from metadata.image import Topic
from metadata.integers import MAX_INT32, MAX_INT64
from runtime.background.client_tasks import current_flow, current_request, pause
from runtime.background.work_queue import LATE_S
from wire.records import Record

HEARTBEAT_S: Final = 15.0
PROGRESS_S: Final = 1.0
END_S: Final = 1.0
"""How long a stream waits for a slow client to take its last event."""
QUOTA_POLL_INTERVAL_S: Final = 1.0
RECORDS_AT_ONCE: Final = 200
FINISHED: Final = "finished"
DRAINING: Final = "node stops"
_EVENT: Final = FetchedRecord | events.StreamEvent


class StreamQuery(SearchQuery):
    offset: (
        Annotated[str, Meta(pattern="^(earliest|latest|[0-9]+)(,(earliest|latest|[0-9]+))*(@[0-9a-f]{8})?$")] | None
    ) = None
    """Where to start: `latest` (the default), `earliest`, an offset for each partition as in `6,0`, or an `id`.

    With `until`, the default is `earliest`.
    """
    timestamp: TimestampField | None = None
    """Start at the first records with this timestamp or a later one, in ms since the epoch, instead of at offsets."""
    timeout: Annotated[int, Meta(ge=0)] | None = None
    """End the stream after this many ms without a new record. 0 ends it at the end of the log.

    By default a stream does not end.
    """
    max_records: Annotated[int, Meta(ge=1)] | None = None
    """End the stream after this many records."""
    format: ReadFormat = "auto"
    """How keys and values are written. A record that does not fit the format is skipped, with a `gap` event.

    With `json`, a key that is not JSON is written as with `auto`.

    `schema` decodes keys and values that were written with a schema to JSON, and a search then tests that JSON.
    """
    search_decoded: bool = False
    """Search the JSON of keys and values that were written with a schema, but send them as `format` says."""
    max_value_bytes: ValueBytesField | None = None
    """Cut each key and value to this many bytes. If one is cut, its full length is given in `size`."""
    topic_id: str | None = None
    """Refuse with 404 unless the topic has this id, so that a stream never resumes in a recreated topic."""
    last_event_id: AnyText | None = field(default=None, name=LAST_EVENT_ID_PARAMETER)
    """The same as the header `Last-Event-ID`, for libraries that send it in the query. The header overrides it."""


class StreamOptions(NamedTuple):
    event_format: events.EventFormat
    form: Form
    max_records: int
    timeout_s: float | None
    """The stream ends after this long without a new record, or never if this is None."""
    wanted: RecordFilter | None
    """The filter of a search, or None if the stream sends all records."""
    decoder: RecordDecoder | None
    sends_decoded: bool
    """Whether the records are sent as the decoder returns them. Otherwise it only serves the search."""
    is_recreated: bool
    """Whether the client has resumed with a position in another topic of this name."""


class _EndedError(Exception):
    """Ends a stream normally. The exception's argument is the `reason` of the stream's last event."""


_STREAM: Final[Details] = {
    "headers": {events.LAST_EVENT_ID: "The `id` of the last event that the client has: the stream continues there."},
    "example": {"offset": "earliest", "timeout": 0},
    "answers": {200: {EVENT_STREAM: _EVENT, NDJSON: _EVENT}},
    "answer_headers": ABOUT_TOPIC_ID,
    "errors": {416: READ_ERRORS[416]},
    "quota": READS,
    "is_stream": True,
}
"""What the routes for a topic and for a partition have in common."""


@route("GET", TOPIC + "/records:stream", "streamRecords", needs=READ_TOPIC, **_STREAM)
async def stream_topic(request: web.Request, context: Context, topic: Topic, query: StreamQuery) -> web.StreamResponse:
    """Follow or search the records of a topic.

    Sends records as they are written, as Server-Sent Events or as lines of JSON.
    """
    return await _stream(request, context, topic, query)


@route("GET", PARTITION + "/records:stream", "streamPartitionRecords", needs=READ_TOPIC, **_STREAM)
async def stream_partition(
    request: web.Request, context: Context, topic: Topic, query: StreamQuery
) -> web.StreamResponse:
    """Follow or search the records of a partition.

    Sends records as they are written, as Server-Sent Events or as lines of JSON.
    """
    return await _stream(request, context, topic, query)


async def _stream(request: web.Request, context: Context, topic: Topic, query: StreamQuery) -> web.StreamResponse:
    is_whole = "partition" not in request.match_info
    media_type = negotiate(request, EVENT_STREAM, NDJSON)
    check_topic_id(topic, query.topic_id)
    partitions = list(range(len(topic.partitions))) if is_whole else [find_partition(request, topic)]
    if is_whole:
        check_partitions_count(topic)
    last_id, is_recreated = position_in(last_event_id(request), topic.topic_id)
    if not last_id and query.offset is not None:
        position, is_recreated = position_in(query.offset, topic.topic_id)
        query = structs.replace(query, offset=position)
    offsets, timestamp_ms = _parse_start(last_id, query, partitions)
    times = None if query.until is None else time_range(query.timestamp, query.until)
    if times is not None and not last_id and query.offset is None and timestamp_ms is None:
        offsets = dict.fromkeys(partitions, EARLIEST)
    form = form_for(topic.name, query.format, query.max_value_bytes)
    decode = form.decode if isinstance(form, DecodedForm) else None
    decodes = query.format == "schema" or (query.search_decoded and query.is_search)
    options = StreamOptions(
        event_format=_event_format(topic, media_type),
        form=form,
        max_records=query.max_records or MAX_INT64,
        timeout_s=None if query.timeout is None else query.timeout / 1000,
        wanted=filter_of(query, decode, is_stored=not decodes, times=times) if query.is_search else None,
        decoder=RecordDecoder(context.node.schemas) if decodes else None,
        sends_decoded=query.format == "schema",
        is_recreated=is_recreated,
    )
    is_resumed = bool(last_id)
    offsets = await find_offsets(
        context, topic, offsets, query.isolation, timestamp_ms=timestamp_ms, is_resumed=is_resumed
    )
    answer = web.StreamResponse(headers={"Content-Type": media_type, **events.HEADERS, **topic_id_header(topic)})
    # A stream can be interrupted at any point, so its connection can't be used for another request.
    answer.force_close()
    with claim_of(request, request.app[SEARCHES].slots) as claim:
        if query.is_search:
            await take_slot(claim, LATE_S)
        await answer.prepare(request)
        if request.method != "HEAD":
            tails = request.app[TAILS]
            reader = StreamReader(
                context, tails, topic, offsets, isolation=query.isolation, grows=is_whole, times=times
            )
            await RecordStream(request, answer, reader, topic, options, on_wait=claim.free).run()
    await answer.write_eof()
    return answer


def _event_format(topic: Topic, media_type: str) -> events.EventFormat:
    if media_type == NDJSON:
        return events.Lines()
    return events.ServerSentEvents(topic.topic_id)


def _parse_start(last_id: str, query: StreamQuery, partitions: list[int]) -> tuple[Offsets, int | None]:
    """Return the offsets at which the stream starts, and the timestamp to start at instead, if the client gave one.

    The last event's id, which a client sends when it reconnects, overrides `offset` and `timestamp`. With `until`,
    `timestamp` is a bound of the search too, so `offset` may come with it, and then decides the start.
    """
    if query.offset is not None and query.timestamp is not None and query.until is None:
        raise bad_request("offset and timestamp are both given: leave one out")
    if last_id:
        return parse_offsets(last_id, partitions, name=LAST_EVENT_ID, may_lack=True), None
    offsets = parse_offsets(query.offset or LATEST, partitions, name="offset", may_lack=False)
    return offsets, query.timestamp if query.offset is None else None


class _NoMemoryError(Exception):
    """The records of a piece need a turn. The stream drops them, and reads them again when it has that turn."""

    def __init__(self, size_bytes: int) -> None:
        super().__init__(size_bytes)
        self.size_bytes = size_bytes


class RecordStream:
    """Sends one stream to its client: the records, the gaps, heartbeats and a last event."""

    def __init__(
        self,
        request: web.Request,
        answer: web.StreamResponse,
        reader: StreamReader,
        topic: Topic,
        options: StreamOptions,
        *,
        on_wait: Callable[[], None],
    ) -> None:
        """`on_wait` is called before each wait for new records, for a slow client or for the client's quota."""
        self._on_wait = on_wait
        self._request = request
        self._searches = request.app[SEARCHES]
        self._answer = answer
        self._reader = reader
        self._topic = topic
        self._options = options
        self._format = options.event_format
        self._context: Context = context_of(request)
        self._quota = ClientQuota(self._context.node.quota_usage, client_rights().identity, request)
        self._now_s = asyncio.get_running_loop().time
        self._sent_s = self._active_s = self._progress_s = self._now_s()
        self._left = options.max_records
        self._searched_records = 0
        self._owes_pause = False
        self._held = request_bytes()
        self._unwritten = memoryview(b"")
        """The rest of the events that are being written. Any other event must come after it."""
        self._charged_bytes = 0
        """The bytes of a search's current slice that were charged to the client's quota and have not been sent.

        Sending uses them up first, so that the client is not charged twice for the same records.
        """

    async def run(self) -> None:
        """Send records until the stream ends, and then send an `end` event with the reason."""
        if (request := current_request()) is not None:
            request.favoured_steps = 0
        try:
            with self._context.interruptions.interruptible(client_rights()):
                await self._copy()
        except _EndedError as ended:
            why: dict[str, Any] = {"reason": str(ended)}
        except ApiError as error:
            why = {"reason": "try again" if error.error_code == RETRIABLE else "error", **error.body()}
        except ConnectionError as error:
            self._unwritten = memoryview(b"")
            traceback.clear_frames(error.__traceback__)  # they hold the records, in a cycle with the failed task
            raise
        finally:
            self._reader.close()
        if self._options.wanted is not None:
            why |= self._progress()
        if self._reader.unanswered:
            why["unanswered_partition_ids"] = self._reader.unanswered
        position = EARLIEST if why.get("error_code") == TOPIC_NOT_FOUND else self._position
        try:
            async with asyncio.timeout(END_S):
                await self._write(b"".join((self._unwritten, self._format.event("end", why, position))))
        except TimeoutError:
            raise ConnectionResetError("the client does not read the end of its stream") from None

    @property
    def _position(self) -> str:
        return text_of(self._reader.offsets)

    async def _copy(self) -> None:
        await self._send(self._format.begin(self._position))
        if self._options.is_recreated:
            message = f"topic {self._topic.name!r} was deleted and recreated: the stream starts at its first record"
            content = {"error_code": TOPIC_NOT_FOUND, "message": message}
            await self._send(self._format.event("gap", content, self._position))
        while True:
            await self._copy_next()
            if self._owes_pause:
                self._owes_pause = False
                await self._wait_for_quota()

    async def _copy_next(self) -> None:
        is_search = self._options.wanted is not None
        found = await (self._read_slice() if is_search else self._reader.read(PIECE_BYTES, min(self._left, MAX_INT32)))
        if found is None:
            await self._wait()
        elif isinstance(found, StreamGap):
            await self._send_gap(found)
        else:
            searched_records = self._searched_records
            try:
                self._hold(len(found.batches.data))
                await (self._search(found) if is_search else self._send_piece(found))
            except _NoMemoryError as lack:
                self._searched_records = searched_records
                self._reader.postpone(found.partition, lack.size_bytes)
        self._held.set_answer_unchecked(0)

    def _hold(self, size_bytes: int) -> None:
        """Count at least so many bytes until the piece is sent. Raises `_NoMemoryError` if they are not free."""
        if size_bytes <= self._held.answer_bytes:
            return
        if size_bytes <= sending.LARGE_BYTES:
            self._held.set_answer_unchecked(size_bytes)
        elif not self._held.try_set_answer(size_bytes):
            raise _NoMemoryError(size_bytes)

    # -- records ----------------------------------------------------------------------------------------------------

    async def _send_piece(self, piece: Piece) -> None:
        """Send the first records of a piece, and move the position past them.

        This may stop inside a batch: when the work for one answer is used up, and at a record that can't be read.
        """
        at, batches = piece
        if not await self._send_all(at, batches):
            await self._parse_and_send(at, batches)

    def _new_answer(self, max_records: int) -> AnswerRecords:
        in_flight = self._context.in_flight
        decoder = self._options.decoder
        return AnswerRecords(in_flight, max_records=min(max_records, MAX_INT32), max_bytes=MAX_INT32, decoder=decoder)

    async def _send_all(self, at: int, batches: Batches) -> bool:
        """Send the records and return True, unless they must be parsed first: to search, decode or skip some."""
        if self._options.wanted is not None or self._options.decoder is not None:
            return False
        taken = self._new_answer(self._left)
        try:
            records, following = await taken.take(batches, JsonShape(self._topic.name, at, self._options.form))
        except ApiError:
            return False
        self._hold(taken.size_bytes)
        for start in range(0, len(records), RECORDS_AT_ONCE):
            some = records[start : start + RECORDS_AT_ONCE]
            await self._send_built(at, some, some[-1].offset + 1)
        self._reader.offsets[at] = following
        return True

    async def _parse_and_send(self, at: int, batches: Batches) -> None:
        wanted = self._options.wanted
        taken = self._new_answer(self._left if wanted is None else MAX_INT32)
        try:
            runs, following = await taken.parse(batches)
            self._hold(taken.size_bytes)
            if wanted is not None and self._options.decoder is None:
                runs = await select(runs, wanted, self._searches)
        except ApiError as error:
            if (gap := self._reader.on_error(at, error)) is not None:
                await self._send_gap(gap)
            return
        if self._options.decoder is None:
            await self._send_runs(at, runs)
        else:
            stored = {record.offset: record for _, records in runs for record in records}
            async with aclosing(self._options.decoder.decode_all(self._topic.name, runs)) as portions:
                async for some in portions:
                    found = some if wanted is None else await select(some, wanted, self._searches)
                    await self._send_runs(at, found if self._options.sends_decoded else _as_stored(found, stored))
        self._reader.offsets[at] = following

    async def _send_runs(self, at: int, runs: RecordRuns) -> None:
        for timestamp_type, records in runs:
            for start in range(0, len(records), RECORDS_AT_ONCE):
                await self._send_records(at, [(timestamp_type, records[start : start + RECORDS_AT_ONCE])])

    async def _send_records(self, at: int, runs: RecordRuns) -> None:
        """Send records of one batch. A record that does not fit the format is skipped, with a `gap` event."""
        [(timestamp_type, records)] = runs
        shape = JsonShape(self._topic.name, at, self._options.form)
        while records:
            records = records[: self._left]
            try:
                sent = shape.build(RecordColumns.of([(timestamp_type, records)]))
            except ApiError as error:
                following = self._reader.offsets[at] = error.details["next_offset"]
                await self._send_gap(StreamGap(at, following, error))
            else:
                following = records[len(sent)].offset if len(sent) < len(records) else records[-1].offset + 1
                await self._send_built(at, sent, following)
            records = [record for record in records if record.offset >= following]

    async def _send_built(self, at: int, records: list[FetchedRecord], following: int) -> None:
        """Send these records, and move the partition's position to `following`."""
        data = self._format.records(records, text_around(self._reader.offsets, at))
        self._reader.offsets[at] = following
        self._left -= len(records)
        self._active_s = self._now_s()
        await self._send(data)
        if not self._left:
            raise _EndedError(FINISHED)

    async def _send_gap(self, gap: StreamGap) -> None:
        content = {**gap.error.body(), "partition_id": gap.partition, "next_offset": gap.next_offset}
        await self._send(self._format.event("gap", content, self._position))

    # -- search -----------------------------------------------------------------------------------------------------

    async def _read_slice(self) -> Piece | StreamGap | None:
        await self._wait_for_quota()
        found = await self._reader.read(self._quota.bound_read(SLICE_BYTES))
        self._quota.charge_read(self._reader.scanned_bytes)
        self._reader.scanned_bytes = 0
        return found

    async def _search(self, piece: Piece) -> None:
        """Send the records of a piece that match the search, and move the position past all that was searched."""
        at, batches = piece
        assert self._options.wanted is not None
        self._quota.charge_read(len(batches.data))
        self._charged_bytes = len(batches.data)
        self._searched_records += count_records(batches)
        check_connected(self._request)
        hits = await batches_to_parse(batches.data, self._options.wanted, self._searches)
        check_connected(self._request)
        for batch in hits:
            # A large batch takes several rounds. The search can't leave the rest to its next read, as a stream without
            # a filter does, because it moves the position past the whole piece.
            rest = structs.replace(batches, data=batch.buffer, next_offset=batch.next_offset)
            while rest.has_moved:
                check_connected(self._request)
                await self._send_piece(Piece(at, rest))
                rest = structs.replace(rest, start_offset=self._reader.offsets[at])
        self._reader.offsets[at] = batches.next_offset
        if self._now_s() - self._progress_s >= PROGRESS_S:
            self._progress_s = self._now_s()
            await self._send(self._format.event("progress", self._progress(), self._position))
        self._check_draining()

    def _progress(self) -> dict[str, int | None]:
        offsets = self._reader.offsets
        ends = self._reader.end_offsets.items()
        left = sum(max(end - offset, 0) for at, end in ends if isinstance(offset := offsets[at], int))
        return {
            "searched_records": self._searched_records,
            "remaining_records": None if self._reader.unanswered else left,
        }

    # -- the connection ---------------------------------------------------------------------------------------------

    async def _wait(self) -> None:
        """Wait for more records, and send a heartbeat if one is due. Raises `_EndedError` at the timeout or a drain."""
        self._on_wait()
        now_s = self._now_s()
        timeout_s = self._options.timeout_s
        wait_s = self._sent_s + HEARTBEAT_S - now_s
        if timeout_s is not None and not self._reader.is_unsettled:
            idle_s = self._active_s + timeout_s - now_s
            if idle_s <= 0 and (unanswered := self._reader.unanswered):
                message = f"the partitions {unanswered} can't be read now: resume at this event's id later"
                raise ApiError(503, RETRIABLE, message)
            if idle_s <= 0:
                raise _EndedError(FINISHED)
            wait_s = min(wait_s, idle_s)
        if wait_s > 0:
            await self._context.poll(self._until_change(wait_s))
        self._check_draining()
        await self._keep_alive()

    async def _until_change(self, wait_s: float) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(wait_s):
                await self._reader.wait()

    async def _keep_alive(self) -> None:
        if self._now_s() - self._sent_s >= HEARTBEAT_S:
            await self._send(self._format.heartbeat(self._position))

    async def _send(self, data: bytes) -> None:
        """Send data, then wait until the client has read enough of it and is within its quota again.

        If the wait is interrupted, the rest of the data is sent before the last event.
        """
        self._sent_s = self._now_s()
        writing = asyncio.ensure_future(
            self._write(data) if len(data) > sending.PIECE_BYTES else self._answer.write(data)
        )
        try:
            # This starts the write, and lets other requests run.
            await pause()
            if not writing.done():
                if self._held.turn_bytes:  # the stream keeps the batch, its records and their text
                    self._held.turn.on_sending(current_flow(), copies=3)
                self._on_wait()
                await self._context.poll(_finish(writing))
            if writing.done():
                writing.result()
        finally:
            writing.cancel()
        self._check_draining()
        self._charged_bytes -= len(data)
        if self._charged_bytes < 0:
            self._quota.charge_read(-self._charged_bytes)
            self._charged_bytes = 0
            # Other readers must not wait for this client's quota, so a stream ends its turn first.
            self._owes_pause = self._held.turn_bytes > 0
            if not self._owes_pause:
                await self._wait_for_quota()

    async def _write(self, data: bytes) -> None:
        """Write large data in pieces, because the connection would keep copies of all that it is given."""
        self._unwritten = memoryview(data)
        while self._unwritten:
            check_connected(self._request)
            piece = self._unwritten[: sending.PIECE_BYTES]
            self._unwritten = self._unwritten[sending.PIECE_BYTES :]
            await self._answer.write(piece)
            await asyncio.sleep(0)
        self._unwritten = memoryview(b"")

    async def _wait_for_quota(self) -> None:
        while pause_ms := self._quota.charge_read(0):
            self._on_wait()
            await self._context.poll(asyncio.sleep(min(pause_ms / 1000, QUOTA_POLL_INTERVAL_S)))
            self._check_draining()
            check_connected(self._request)
            if self._now_s() - self._sent_s >= HEARTBEAT_S:
                self._sent_s = self._now_s()
                await self._answer.write(self._format.heartbeat(self._position))

    def _check_draining(self) -> None:
        if self._context.is_draining:
            raise _EndedError(DRAINING)


def _as_stored(decoded: RecordRuns, stored: dict[int, Record]) -> RecordRuns:
    return [(timestamp_type, [stored[record.offset] for record in records]) for timestamp_type, records in decoded]


async def _finish(writing: asyncio.Future[None]) -> None:
    await writing
