"""The formats of a stream: Server-Sent Events and lines of JSON.

Server-Sent Events: a record is an event without a name, so that `onmessage` gets it; other events have one. Each has
the offsets after it as its `id`, which browsers send back as `Last-Event-ID`; an event of an id alone only sets that.
Lines: a record as in a fetch; other events are objects with `event` and `id`. An empty line keeps the connection open.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, Literal, Protocol

import msgspec
from msgspec import UNSET, UnsetType

from api.http.protocol.answers import Answer
from api.http.protocol.media import EVENT_STREAM, NDJSON

if TYPE_CHECKING:
    from api.http.reads.record_rendering import FetchedRecord

_encode: Final = msgspec.json.Encoder().encode
RETRY_MS: Final = 1000
"""How long a browser waits before it connects again."""
LAST_EVENT_ID: Final = "Last-Event-ID"
HEADERS: Final = {"Cache-Control": "no-store", "X-Accel-Buffering": "no"}
"""Of every stream, so that proxies neither keep nor delay it."""


class StreamEvent(Answer):
    """What a stream says besides records, as the document declares it."""

    event: Literal["start", "gap", "progress", "end"] | UnsetType = UNSET
    """In lines. A `gap` is a partition that is not read now or goes on at another offset."""
    id: str | UnsetType = UNSET
    """In lines: the next offset of each partition."""
    reason: Literal["finished", "node stops", "try again", "error"] | UnsetType = UNSET
    """Why the stream ends."""
    error_code: int | UnsetType = UNSET
    message: str | UnsetType = UNSET
    partition_id: int | UnsetType = UNSET
    next_offset: int | UnsetType | None = UNSET
    """Where the partition goes on; null while it cannot be read."""
    offset: int | UnsetType = UNSET
    earliest_offset: int | UnsetType = UNSET
    latest_offset: int | UnsetType = UNSET
    searched_records: int | UnsetType = UNSET
    remaining_records: int | UnsetType = UNSET


class EventFormat(Protocol):
    def begin(self, position: str) -> bytes: ...
    def heartbeat(self, position: str, /) -> bytes: ...
    def records(self, records: list[FetchedRecord], around: tuple[str, str], /) -> bytes:
        """`around`: the text of the position before and after the offset of the records' partition."""

    def event(self, name: str, content: dict[str, Any], position: str) -> bytes: ...


class ServerSentEvents:
    def begin(self, position: str) -> bytes:
        return f"retry: {RETRY_MS}\nid: {position}\n\n".encode()

    def heartbeat(self, position: str) -> bytes:
        return f"id: {position}\n\n".encode()

    def records(self, records: list[FetchedRecord], around: tuple[str, str]) -> bytes:
        before, after = around[0].encode(), around[1].encode()
        return b"".join(
            b"id: %b%d%b\ndata: %b\n\n" % (before, record.offset + 1, after, _encode(record)) for record in records
        )

    def event(self, name: str, content: dict[str, Any], position: str) -> bytes:
        return b"event: %b\nid: %b\ndata: %b\n\n" % (name.encode(), position.encode(), _encode(content))


class Lines:
    def begin(self, position: str) -> bytes:
        return self.event("start", {}, position)

    def heartbeat(self, _: str) -> bytes:
        return b"\n"

    def records(self, records: list[FetchedRecord], _: tuple[str, str]) -> bytes:
        return b"".join(_encode(record) + b"\n" for record in records)

    def event(self, name: str, content: dict[str, Any], position: str) -> bytes:
        return _encode({"event": name, "id": position, **content}) + b"\n"


FORMATS: Final[dict[str, EventFormat]] = {EVENT_STREAM: ServerSentEvents(), NDJSON: Lines()}


def try_again_event(error: dict[str, Any], position: str, *, retry_ms: int) -> bytes:
    """Return a whole stream of Server-Sent Events, after which a browser asks for `position` again."""
    return b"retry: %d\n%b" % (retry_ms, ServerSentEvents().event("end", {"reason": "try again", **error}, position))
