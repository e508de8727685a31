"""One call of `send_many`, which gathers a run of messages at a time and writes it.

Invariant: no write is under way while it gathers, so the caller's iterable may block, raise or use the client.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final, NamedTuple

from kraft_log._clock import monotonic, present_clock
from kraft_log.core.producing.partition_writer import REQUEST_BYTES_MAX, REQUEST_RECORDS_MAX
from kraft_log.core.producing.pending_writes import RECORD_OVERHEAD_BYTES, Row
from kraft_log.core.producing.rows import MAY_WRAP_VALUES, to_row
from kraft_log.core.producing.write_plan import RunSize, gathering_s, progress_of
from kraft_log.core.tracing import trace_headers, with_trace
from kraft_log.errors import KraftError, OutcomeUnknown, Progress
from kraft_log.records import Message, to_bytes, to_document, to_headers

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence

    from kraft_log.core.producing.pending_writes import PendingWrite
    from kraft_log.core.requests.session import Session
    from kraft_log.records import Header

    Writes = list[tuple[PendingWrite, Sequence[int]]]
    """The write to each partition of a run, with the indexes of its rows."""

_PLAIN_KEYS: Final = frozenset({bytes, str, type(None)})
_PLAIN_VALUES: Final = frozenset({bytes, str, dict})
_PLAIN_DOCUMENTS: Final = frozenset({bytes, dict})
"""With a schema, a text becomes a JSON string."""


class Gathered(NamedTuple):
    """The messages of one run."""

    rows: list[Row]
    sizes: list[int]
    named: dict[int, int]
    """The partition of each message that names its own, by the message's index."""
    fullness: float
    """The size in usual requests, by the bytes or by the number of records."""


class _LastHeaders:
    """Converts the headers of messages, but only once while the messages share a dict that has not changed."""

    def __init__(self) -> None:
        self._given: object = None
        self._items: list[tuple[str, object]] | None = None
        """What the shared dict has held, if none of that can change in place."""
        self._converted: tuple[list[Header], int] = [], 0

    def convert(self, given: Mapping[str, object]) -> tuple[list[Header], int]:
        """Return the headers, and what they add to `Row.size`."""
        items = None
        if given is self._given and type(given) is dict:
            if (items := [*given.items()]) == self._items:
                return self._converted
            if not _PLAIN_KEYS.issuperset(map(type, given.values())):
                items = None
        headers = to_headers(given)
        size_bytes = 0
        for header in headers:
            size_bytes += len(header.name) + len(header.value or b"")
        self._given = given
        self._items = items
        self._converted = headers, size_bytes
        return self._converted


class BulkSend:
    """The state of one call of `send_many`."""

    def __init__(
        self, session: Session, write_run: Callable[[Gathered], Awaitable[Writes]], *, schema: bool | str
    ) -> None:
        self.written_count = 0
        self.has_failed = False
        self._session = session
        self._write_run = write_run
        self._schema = schema
        self._trace = trace_headers()
        self._last_headers = _LastHeaders()
        self._run_size = RunSize()
        self._begin_run()

    def _begin_run(self) -> None:
        self._rows: list[Row] = []
        self._sizes: list[int] = []
        self._named: dict[int, int] = {}
        self._size = 0
        self._first_s = math.inf
        self._due_s = -math.inf
        self._step = min(1.0, self._run_size.scale)
        """The fullness at which `gather` returns next."""

    @property
    def _fullness(self) -> float:
        return max(self._size / REQUEST_BYTES_MAX, len(self._rows) / REQUEST_RECORDS_MAX)

    def gather(self, messages: Iterable[object]) -> bool:
        """Take messages until it is time to call `advance` and return True, or return False when there are no more."""
        rows = self._rows
        sizes = self._sizes
        total = self._size
        bytes_max = self._step * REQUEST_BYTES_MAX
        count_max = self._step * REQUEST_RECORDS_MAX
        due_s = self._due_s
        plain_values = _PLAIN_DOCUMENTS if self._schema else _PLAIN_VALUES
        trace = self._trace
        convert_headers = self._last_headers.convert
        clock = present_clock()
        try:
            for message in messages:
                # The first two branches spare the usual messages several calls, and give the same rows as `to_row`.
                if type(message) is bytes:
                    row = Row(message)
                    size = len(message) + RECORD_OVERHEAD_BYTES
                elif (
                    type(message) is Message
                    and message.partition is None
                    and message.timestamp is None
                    and type(key := message.key) in _PLAIN_KEYS
                    and type(value := message.value) in plain_values
                ):
                    value_bytes = value if type(value) is bytes else to_bytes(value)
                    key_bytes = key if type(key) is bytes else to_bytes(key)
                    row = Row(value_bytes, key_bytes)
                    size = len(value_bytes or b"") + len(key_bytes or b"") + RECORD_OVERHEAD_BYTES
                    if message.headers is not None:
                        row.headers, headers_bytes = convert_headers(message.headers)
                        size += headers_bytes
                else:
                    row = self._to_row(message)
                    size = row.size
                if trace:
                    row.headers = with_trace(row.headers, trace)
                    size = row.size
                rows.append(row)
                sizes.append(size)
                total += size
                if total >= bytes_max or len(rows) >= count_max or clock() >= due_s:
                    return True
            return False
        finally:
            self._size = total

    def _to_row(self, message: object) -> Row:
        if not isinstance(message, MAY_WRAP_VALUES):
            return Row(to_document(message) if self._schema else to_bytes(message))
        row, partition = to_row(message if isinstance(message, Message) else Message(message), schema=self._schema)
        if partition is not None:
            self._named[len(self._rows)] = partition
        return row

    async def advance(self) -> None:
        """Write the gathered messages if their run is full or has waited long enough. Raises as `write` does."""
        now_s = monotonic()
        fullness = self._fullness
        scale = self._run_size.scale
        self._first_s = min(self._first_s, now_s)
        self._due_s = self._first_s + gathering_s(fullness)
        if fullness >= scale or now_s >= self._due_s:
            await self.write()
            return
        self._step = min(int(fullness) + 1, scale)
        if fullness >= 1 and self._session.runtime.can_await:
            await self._session.runtime.sleep(0)  # the iterable need not await anything that lets other tasks run

    async def write(self) -> None:
        """Write the gathered messages. Raises KraftError, whose `progress` says which messages were written."""
        run = Gathered(self._rows, self._sizes, self._named, self._fullness)
        if not run.rows:
            return
        first = self.written_count
        began_s = monotonic()
        self.has_failed = True
        try:
            writes = await self._write_run(run)
        except KraftError as error:
            error.progress = Progress(first)
            raise
        if errors := [write.error for write, _ in writes if write.error is not None]:
            # An unknown outcome takes precedence, because the other errors promise that nothing has changed.
            worst = next((error for error in errors if isinstance(error, OutcomeUnknown)), errors[0])
            progress = _progress(writes, range(first, first + len(run.rows)))
            worst.add_note(f"send_many has written the first {progress.written_count} messages: see error.progress")
            if isinstance(worst, KraftError):
                worst.progress = progress
            raise worst
        self.written_count += len(run.rows)
        self.has_failed = False
        if not self._schema:  # a node encodes only one request's worth at a time
            seconds = monotonic() - began_s
            self._run_size.note(self._session, fullness=run.fullness, partitions_count=len(writes), seconds=seconds)
        self._begin_run()


def _progress(writes: Writes, numbers: Sequence[int]) -> Progress:
    written = {numbers[index] for write, own in writes for index in own[: write.written_count]}
    doubtful = [numbers[index] for write, own in writes for index in own[write.written_count :][: write.doubtful_count]]
    return progress_of(numbers, written, doubtful)
