"""The two formats of a stream: Server-Sent Events, and lines of JSON.

In Server-Sent Events a record is an event without a name, so that a browser's `onmessage` gets it. All other events
have a name. The `id` of an event is the stream's offsets after that event, followed by `@` and a short form of the
topic's id. A browser sends it back as `Last-Event-ID`, and can send nothing else about the topic.
Every event has data, even if it only states the position: common libraries forget the id of an event without data, and
others deliver such an event as an empty message.

In lines of JSON a record looks as in a fetch, and every other event is an object with `event` and `id`. An empty line
keeps the connection open.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, Literal, Protocol

import msgspec
from msgspec import UNSET, UnsetType

from api.http.protocol.answers import Answer
from api.http.reads.leader_reads import EARLIEST

if TYPE_CHECKING:
    from uuid import UUID

    from aiohttp import web

    from api.http.reads.record_rendering import FetchedRecord

_encode: Final = msgspec.json.Encoder().encode
RETRY_MS: Final = 1000
"""How long a browser should wait before it reconnects to a stream."""
LAST_EVENT_ID: Final = "Last-Event-ID"
LAST_EVENT_ID_PARAMETER: Final = "lastEventId"
HEADERS: Final = {"Cache-Control": "no-store", "X-Accel-Buffering": "no"}
"""The headers of every stream, which keep proxies from caching or buffering it."""


class StreamEvent(Answer):
    """An event of a stream that is not a record: its start, a gap, the progress of a search, or its end."""

    event: Literal["start", "gap", "progress", "end"] | UnsetType = UNSET
    """The kind of event, in a stream of JSON lines.

    A `gap` means that a partition can't be read at the moment, or that it continues at another offset. Without
    `partition_id`, it means that the topic was recreated, and is read from its start.
    """
    id: str | UnsetType = UNSET
    """The next offset of each partition, in a stream of JSON lines."""
    reason: Literal["finished", "node stops", "try again", "error"] | UnsetType = UNSET
    """Why the stream ends. Only an `end` event has this field."""
    error_code: int | UnsetType = UNSET
    message: str | UnsetType = UNSET
    missing_topic: str | UnsetType = UNSET
    """The topic's name, if the stream ends because it was deleted."""
    cause: str | UnsetType = UNSET
    """Why a record can't be read: `too_large` or `malformed`."""
    partition_id: int | UnsetType = UNSET
    next_offset: int | UnsetType | None = UNSET
    """The offset at which the partition continues after a gap, or null while the partition can't be read."""
    offset: int | UnsetType = UNSET
    earliest_offset: int | UnsetType = UNSET
    latest_offset: int | UnsetType = UNSET
    searched_records: int | UnsetType = UNSET
    remaining_records: int | UnsetType | None = UNSET
    """How many offsets a search has left, or null while a partition can't be read."""
    unanswered_partition_ids: list[int] | UnsetType = UNSET
    """The partitions that could not be read when the stream ended. Only an `end` event has this field, if any."""


class EventFormat(Protocol):
    """Encodes the records and the other events of a stream. A `position` is the text of the stream's offsets."""

    def begin(self, position: str) -> bytes: ...
    def heartbeat(self, position: str, /) -> bytes: ...
    def records(self, records: list[FetchedRecord], around: tuple[str, str], /) -> bytes:
        """Encode records of one partition.

        `around` is the text of the stream's position before and after that partition's offset, so that each record can
        get the whole position as its id.
        """

    def event(self, name: str, content: dict[str, Any], position: str) -> bytes: ...


def _mark_of(topic_id: UUID) -> str:
    return f"@{topic_id.hex[-8:]}"


def position_in(event_id: str, topic_id: UUID) -> tuple[str, bool]:
    """Return the position in an event's id, and whether the id is of another topic. The position is then `earliest`."""
    position, separator, _ = event_id.partition("@")
    if separator and not event_id.endswith(_mark_of(topic_id)):
        return EARLIEST, True
    return position, False


class ServerSentEvents:
    def __init__(self, topic_id: UUID | None) -> None:
        """Without `topic_id`, the positions are used as ids as they are."""
        self._mark = "" if topic_id is None else _mark_of(topic_id)

    def begin(self, position: str) -> bytes:
        return b"retry: %d\n%b" % (RETRY_MS, self.event("start", {}, position))

    def heartbeat(self, position: str) -> bytes:
        return self.event("heartbeat", {}, position)

    def records(self, records: list[FetchedRecord], around: tuple[str, str]) -> bytes:
        before = around[0].encode()
        after = (around[1] + self._mark).encode()
        return b"".join(
            b"id: %b%d%b\ndata: %b\n\n" % (before, record.offset + 1, after, _encode(record)) for record in records
        )

    def event(self, name: str, content: dict[str, Any], position: str) -> bytes:
        return b"event: %b\nid: %b\ndata: %b\n\n" % (name.encode(), (position + self._mark).encode(), _encode(content))


class Lines:
    def begin(self, position: str) -> bytes:
        return self.event("start", {}, position)

    def heartbeat(self, _: str) -> bytes:
        return b"\n"

    def records(self, records: list[FetchedRecord], _: tuple[str, str]) -> bytes:
        return b"".join(_encode(record) + b"\n" for record in records)

    def event(self, name: str, content: dict[str, Any], position: str) -> bytes:
        return _encode({"event": name, "id": position, **content}) + b"\n"


def last_event_id(request: web.Request) -> str:
    """Return the position at which a client resumes, or "" if it sent none.

    The header wins over the query, because a browser reconnects with the same URL and a newer header.
    """
    return request.headers.get(LAST_EVENT_ID) or request.query.get(LAST_EVENT_ID_PARAMETER, "")


def try_again_event(error: dict[str, Any], position: str, *, retry_ms: int) -> bytes:
    """Return a complete stream of Server-Sent Events that only reports a temporary error and ends.

    A browser reconnects after `retry_ms`, and then asks for `position` again.
    """
    return b"retry: %d\n%b" % (
        retry_ms,
        ServerSentEvents(None).event("end", {"reason": "try again", **error}, position),
    )
