"""What a row of the outbox holds: how a message becomes a row, and how a row becomes an entry of an atomic batch."""

from __future__ import annotations

import datetime as dt
import hashlib
import math
import re
from itertools import starmap
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec import Struct

from kraft_log._durations import in_seconds
from kraft_log.core.access.secret import Secret, SecretBytes
from kraft_log.core.databases.access import link_of, with_blocking
from kraft_log.core.outbox.repeats import count_repeated_row
from kraft_log.core.producing.rows import check_topic, to_row
from kraft_log.core.producing.writers import to_entry
from kraft_log.core.tasks.task_declaration import Declaration  # noqa: TC001 - msgspec reads the annotation
from kraft_log.core.tracing import trace_headers, with_trace
from kraft_log.records import Message

if TYPE_CHECKING:
    from collections.abc import Mapping

    from kraft_log.core.databases.places import Place

ID_HEADER: Final = "__outbox.id"
"""It makes each batch's content unique, so the cluster never takes other rows for a repeat, even after a restore."""
_TOPIC_NAME: Final = re.compile(r"[a-zA-Z0-9._-]{1,249}")
_REF: Final = re.compile(rf"{_TOPIC_NAME.pattern}:outbox:([0-9a-f]{{32}})")
DELAY_S_MAX: Final = 100 * 366 * 86400
_INSERT: Final = """
    INSERT INTO {schema}kraft_outbox (id, status, due_ms, topic, key, key_hash, value, details, error)
    VALUES (:id, :status, coalesce(:at_ms, {now} + :delay_ms), :topic, :key, :key_hash, :value, :details, :error)"""


class Schema(Struct, frozen=True, omit_defaults=True):
    """The schema with which a node encodes a row's value."""

    subject: str
    version: int | None = None
    """None stands for the version that is the latest when the row is sent."""
    is_fallback: bool = False
    """Whether a relay has chosen the version, because the latest one had refused the value."""


class JobQueue(Struct, frozen=True, omit_defaults=True):
    """The queue of a row that is a job. The relay does for it what `enqueue` does without an outbox."""

    wanted: Declaration
    declares: bool = False
    """Whether to declare the queue if the row's topic is missing."""


class Details(Struct, frozen=True, omit_defaults=True):
    """The parts of a row that no statement looks at."""

    headers: list[tuple[str, bytes | None]] = []
    partition: int | None = None
    timestamp: int | None = None
    schema: Schema | None = None
    queue: JobQueue | None = None

    def with_schema(self, schema: Schema) -> Details:
        return msgspec.structs.replace(self, schema=schema)

    def text(self) -> Secret:
        return Secret(msgspec.json.encode(self).decode())


decode_details: Final = msgspec.json.Decoder(Details).decode


class NewRow:
    """A row for the application's transaction. Creating it raises TypeError or ValueError for an invalid message."""

    def __init__(
        self,
        row_id: str,
        topic: str,
        message: Message,
        *,
        delay_s: float | dt.timedelta | None = None,
        at: dt.datetime | None = None,
        schema: Schema | None = None,
        queue: JobQueue | None = None,
    ) -> None:
        if not _TOPIC_NAME.fullmatch(check_topic(topic)):
            raise ValueError(f"a topic's name has 1 to 249 of a-z, A-Z, 0-9, '.', '_' and '-', unlike {topic[:250]!r}")
        row, partition = to_row(message, schema=schema is not None)
        if schema is not None:
            to_entry(topic, Message(row.value), schema=True)  # the value must be JSON
        traced = with_trace(row.headers, trace_headers())
        headers = [(header.name, header.value) for header in traced if header.name != ID_HEADER]
        delay_ms, at_ms = _timing(delay_s, at)
        self.id = row_id
        self._ref = row_ref(topic, row_id)
        self._parameters: Mapping[str, object] = {
            "id": row_id,
            "status": "waiting" if at_ms is None and not delay_ms else "delayed",
            "at_ms": at_ms,
            "delay_ms": delay_ms,
            "topic": topic,
            "key": row.key,
            "key_hash": None if row.key is None else _key_hash(topic, row.key),
            "value": None if row.value is None else SecretBytes(row.value),
            "details": Details(headers, partition, row.timestamp, schema, queue).text(),
            "error": None,
        }

    def insert(self, tx: object, place: Place | None = None) -> str:
        """Insert the row, and return the reference that it has as a job. Without a place, `tx` decides the table.

        The row of a record that an inbox applies again is left out, or is stored as `in_doubt` (P11).
        """
        link = link_of(tx, None if place is None else place.database)
        link.check_rollback()
        prefix = "" if place is None else place.prefix_for(link)
        parameters = self._parameters
        if (repeat := count_repeated_row()) is not None:
            if repeat.doubt is None:
                return self._ref
            parameters = {**parameters, "status": "in_doubt", "error": repeat.doubt}
        try:
            link.execute(_INSERT.replace("{schema}", prefix), parameters)
        except Exception:
            if place is not None:
                place.forget()  # the table may have moved
            raise
        return self._ref

    async def ainsert(self, tx: object, place: Place | None = None) -> str:
        return await with_blocking(tx, lambda blocking: self.insert(blocking, place))


class _Binary(Struct, gc=False, tag_field="type", tag="BINARY"):
    data: bytes


class _Document(Struct, gc=False):
    data: msgspec.Raw
    subject: str
    schema_version: int | None


class _Header(Struct, gc=False):
    name: str
    value: bytes | None


class Entry(Struct, gc=False, omit_defaults=True):
    """An entry of an atomic batch. Its bytes become base64 in the encoder, which is several times as fast as Python."""

    topic_name: str
    headers: list[_Header]
    key: _Binary | None = None
    value: _Binary | _Document | None = None
    partition_id: int | None = None
    timestamp: int | None = None


class ClaimedRow(Struct, frozen=True, gc=False):
    """A row of the batch that a relay sends."""

    number: int
    id: str
    topic: str
    key: bytes | None
    value: bytes | None
    details: Details

    def entry(self, schema_versions: Mapping[str, int]) -> Entry:
        """Return the row's entry, which is the same in every relay."""
        details = self.details
        schema = details.schema
        headers = [*starmap(_Header, details.headers), _Header(ID_HEADER, self.id.encode())]
        key = None if self.key is None else _Binary(self.key)
        value: _Binary | _Document | None
        if self.value is None:
            value = None
        elif schema is None:
            value = _Binary(self.value)
        else:
            version = schema.version or schema_versions.get(schema.subject)
            value = _Document(msgspec.json.decode(self.value, type=msgspec.Raw), schema.subject, version)
        return Entry(self.topic, headers, key, value, details.partition, details.timestamp)


def row_ref(topic: str, row_id: str) -> str:
    return f"{topic}:outbox:{row_id}"


def row_id_of(ref: str) -> str | None:
    """Return the id of the row that a job's reference names, or None if it is not a reference of an outbox."""
    found = _REF.fullmatch(ref)
    return None if found is None else found[1]


def _key_hash(topic: str, key: bytes) -> int:
    digest = hashlib.sha256(topic.encode() + b" " + key).digest()
    return int.from_bytes(digest[:8], signed=True)


def _timing(delay_s: float | dt.timedelta | None, at: dt.datetime | None) -> tuple[int, int | None]:
    """Return the delay in ms, and the time `at` in ms since 1970."""
    if at is not None:
        if delay_s is not None:
            raise ValueError("a row has one time: give either delay_s or at")
        if not isinstance(at, dt.datetime) or at.utcoffset() is None:
            raise ValueError(f"at must be a datetime with a time zone, such as datetime(..., tzinfo=UTC), not {at!r}")
        return 0, math.ceil(at.timestamp() * 1000)
    seconds = 0 if delay_s is None else in_seconds(delay_s)
    if isinstance(seconds, bool) or not isinstance(seconds, int | float) or not 0 <= seconds <= DELAY_S_MAX:
        raise ValueError(f"delay_s must be a number of seconds or a timedelta, from 0 to 100 years, not {delay_s!r}")
    return math.ceil(seconds * 1000), None
