"""The types of the records that are sent and read, and the conversion of Python values to a record's bytes."""

from __future__ import annotations

import datetime as dt  # noqa: TC003 - msgspec and tools read the types of fields at run time
import json
import re
from collections import deque
from collections.abc import Mapping  # noqa: TC003 - inspect.signature(Message) evaluates the annotations
from typing import Any, Final, Literal, NamedTuple, TypeAlias, TypeVar, overload

import msgspec
from msgspec import Struct, field

from kraft_log._hidden_locals import hide_locals
from kraft_log._json_unions import decoder_of

T = TypeVar("T")
_decode_json: Final = msgspec.json.Decoder().decode
_SCHEMA_MARK: Final = b"\0"
SCHEMA_PREFIX_BYTES: Final = 5
"""A value that was encoded with a schema begins with the mark, and the schema's id in four bytes."""


class Message(Struct, frozen=True):
    """A record to write, for `send` or `send_many`. Value, key and the values of headers are converted as in `send`."""

    value: object
    key: object = None
    headers: Mapping[str, object] | None = None
    partition: int | None = None
    """The partition to write to. By default the key determines it, or the client chooses it if there is no key."""
    timestamp: int | None = None
    """The record's time in milliseconds since the epoch. By default it is the time at which a node gets the record."""


class Receipt(NamedTuple):
    """The topic, partition and offset of a record that was written. Every in-sync replica has the record on disk.

    The offset is -1 in the rare case that the client retried the write so late that the leader had forgotten it.
    """

    topic: str
    partition: int
    offset: int


class ScheduledMessage(Struct, frozen=True):
    """A record and its time for `schedule_many`. The fields are the arguments of `schedule`."""

    value: object
    key: object = None
    headers: Mapping[str, object] | None = None
    partition: int | None = None
    id: str | None = None
    delay_s: float | dt.timedelta | None = None
    at: dt.datetime | None = None
    every_s: float | dt.timedelta | None = None
    cron: str | None = None
    timezone: str | dt.tzinfo | None = None
    deduplication_id: str | None = None


class Schedule(Struct, frozen=True, kw_only=True, gc=False):
    """A record that the cluster has stored, and will write to its topic later."""

    topic: str
    id: str
    """The schedule's id within its topic, by which you can replace or cancel it."""
    due: dt.datetime
    """The schedule's next time, in UTC."""
    every_s: float | None = None
    cron: str | None = None
    timezone: str | None = None
    is_replacement: bool = False
    """Whether this call of `schedule` has replaced a pending schedule, which will write no further record."""
    is_duplicate: bool = False
    """Whether this call has stored nothing because of its `deduplication_id`. `due` is the first schedule's time."""
    missed_count: int = 0
    """How many records a repeating schedule has skipped, because a later time was already due."""
    obstacle: str | None = None
    """Why the record is not written although it is due, or None. The cluster keeps retrying."""
    ref: str | None = None
    """The job's reference for `job_state` and `cancel_job`, if this call of `schedule` had a `deduplication_id`."""


class Header(Struct, gc=False, frozen=True):
    """A header of a record."""

    name: str
    value: bytes | None


class Record(Struct, gc=False):
    """A record that was read from a topic. Its key and value are bytes, and `text` and `json` decode the value."""

    topic: str = ""
    partition: int = field(default=0, name="partition_id")
    offset: int = 0
    timestamp: int = 0
    """The record's time in milliseconds since the epoch."""
    key: bytes | None = None
    value: bytes | None = None
    all_headers: tuple[Header, ...] = field(default=(), name="headers")
    """All headers in their order. Unlike `headers`, it keeps every value of a name that occurs more than once."""

    @property
    def headers(self) -> dict[str, bytes | None]:
        """The record's headers by name. If a name occurs more than once, its last value counts."""
        return {header.name: header.value for header in self.all_headers}

    @property
    def text_headers(self) -> dict[str, str]:
        """The headers as text, for libraries that expect HTTP's headers, such as those that check a signature.

        A header whose value is null is left out, and bytes that are not UTF-8 become U+FFFD.
        """
        return {name: value.decode(errors="replace") for name, value in self.headers.items() if value is not None}

    @property
    def text(self) -> str:
        """The value decoded as UTF-8. Raises ValueError if the value is null or is not valid UTF-8."""
        try:
            if self.value is None:
                raise self._invalid(" is null, not text")
            return self.value.decode()
        except ValueError as error:
            hide_locals(error)
            raise

    @overload
    def json(self) -> Any: ...
    @overload
    def json(self, model: type[T]) -> T: ...
    @overload
    def json(self, model: object) -> Any: ...
    def json(self, model: Any = Any) -> Any:
        """Parse the value as JSON, and return the result. A null value gives None. Raises ValueError if it is invalid.

            record = next(kraft.read("orders"))
            print(record.json())  # {'item': 'tea', 'cents': 250}

        With a `model` (a dataclass, a TypedDict, or a class of msgspec or Pydantic), the value is checked against that
        class and converted to it. In a union of classes, a tag such as `type: Literal["paid"]` chooses the class.
        Without a tag, exactly one class must accept the value and know all its fields.
        """
        content = b"null" if self.value is None else self.value
        try:  # `hides_locals` would double the time of a call
            try:
                return _decode_json(content) if model is Any else decoder_of(model)(content)
            except msgspec.DecodeError as error:
                reason: str | None = _schema_advice(content) or str(error)
            except ValueError:  # Pydantic's error, which applications catch by its class
                if (reason := _schema_advice(content)) is None:
                    raise
            raise self._invalid(f": {reason}") from None  # noqa: TRY301 - this frame has the value too
        except BaseException as error:
            hide_locals(error)
            raise

    def _invalid(self, problem: str) -> ValueError:
        return ValueError(f"the value at offset {self.offset} of {self.topic}-{self.partition}{problem}")


def schema_id_of(content: bytes) -> int | None:
    """Return the schema's id if the value has the prefix of a schema, and otherwise None."""
    if len(content) < SCHEMA_PREFIX_BYTES or not content.startswith(_SCHEMA_MARK):
        return None
    return int.from_bytes(content[1:SCHEMA_PREFIX_BYTES]) or None


def _schema_advice(content: bytes) -> str | None:
    """Return how to read a value that has the prefix of a schema, or None for another value."""
    if (schema_id := schema_id_of(content)) is None:
        return None
    return (
        f"it is not JSON, but begins like a value that was encoded with the schema of id {schema_id}. To get such "
        "values as JSON, pass schema=True to read, consume or work, or --decode to kraft work."
    )


class Job(Record, gc=False, kw_only=True):
    """A record of a queue, which is locked for this worker."""

    delivery_count: int = 1
    """How often the job has been delivered to a worker, including this time. It is 1 at the first delivery."""
    is_last_delivery: bool = False
    """Whether this is the job's last attempt. If it fails, the job goes to the dead-letter queue."""
    has_lock: bool = True
    """Whether this worker still has the job's lock. A handler that runs for long should check it from time to time.

    Once it is False, another worker may run the job too.
    """
    is_overdue: bool = False
    """Whether the job has run past its time limit. The handler should then give up by raising an exception."""
    is_stopping: bool = False
    """Whether the worker is shutting down, after a signal or because its event `stop` is set.

    A long job can then save its progress, and raise `Retry(delay_s=0, uses_delivery=False)`.
    """
    is_cancelled: bool = False
    """Whether someone has cancelled the running job. The handler should then give up by raising an exception.

    The job gets no further delivery. If the handler returns, the job is accepted.
    """


class JobStatus(Struct, frozen=True):
    """What the cluster knows about the job that a reference names."""

    state: Literal[
        "scheduled", "waiting", "running", "delayed", "dead", "finished", "cancelled", "discarded", "gone", "unknown"
    ]
    """A `scheduled` job is not due yet, and a `delayed` job waits for its retry.

    A `finished` job has succeeded, and a `cancelled` job was ended by a cancel of its reference. A `discarded` job has
    ended without success, and has no dead letter that waits. A `gone` job has left no record, as after its retention.
    For `discarded`, `gone` and `unknown`, `note` says why.
    """
    delivery_count: int | None = None
    """How often an unfinished or dead job has been delivered."""
    error: str | None = None
    """The last error of an unfinished or dead job, if the client may read the queue's dead letters."""
    is_cancelled: bool = False
    """Whether the job is `cancelled`, or is still `running` although it was asked to end.

    A partition remembers its last 200 cancelled jobs that have ended.
    """
    note: str | None = None
    """What the job waits for besides a free worker, or what its state means."""


CancelOutcome: TypeAlias = Literal["cancelled", "requested", "finished", "dead", "discarded", "gone", "unknown"]
"""What a cancel has done. The last five are the states of a job that it has left alone."""


class JobCounts(NamedTuple):
    """How many deliveries one call of `work` has ended in each way. A job that has lost its lock is not counted."""

    accepted: int
    released: int
    """The deliveries that have failed or raised `Retry`, even a last one, after which the job is a dead letter."""
    rejected: int


def real_type(kind: type) -> Any:
    """Return `datetime` or `date` for freezegun's subclass of it, which msgspec refuses, or else the same type."""
    return kind.__mro__[1] if kind.__module__ == "freezegun.api" and hasattr(kind, "isoformat") else kind


def unfrozen(value: Any) -> Any:
    """Return a datetime or date of freezegun as a real one with the same JSON, and any other value as it is."""
    return value if (kind := real_type(type(value))) is type(value) else kind.fromisoformat(value.isoformat())


def _as_builtins(value: object) -> object:
    if (real := unfrozen(value)) is not value:
        return real
    if hasattr(value, "model_dump"):  # Pydantic, whose schemas and parsers use the aliases too
        return value.model_dump(mode="json", by_alias=True)
    raise TypeError(f"a {type(value).__name__} can't be written as JSON: convert it, or send bytes")


def _floats_of(value: object) -> object:
    """Return the fields of a Pydantic model before they become JSON, or the items of a deque among them."""
    if isinstance(value, deque):
        return list(value)
    return value.model_dump() if hasattr(value, "model_dump") else None


_encode_json: Final = msgspec.json.Encoder(enc_hook=_as_builtins).encode
_pack: Final = msgspec.msgpack.Encoder(enc_hook=_floats_of).encode
_PACKED_NOT_FINITE: Final = re.compile(rb"\xcb[\x7f\xff][\xf0-\xff]")
"""Matches the start of a float in MessagePack whose exponent has all bits set, and seldom other bytes."""


def _has_non_finite_float(value: object) -> bool:
    """Return whether a value that msgspec can encode is NaN or infinite, or has such a part."""
    try:
        if not _PACKED_NOT_FINITE.search(_pack(value)):  # many times faster than the exact test
            return False
    except OverflowError:  # an integer that only JSON can hold
        pass
    builtins = msgspec.to_builtins(value, enc_hook=_floats_of)
    try:
        json.dumps(builtins, allow_nan=False, skipkeys=True)
    except ValueError:
        return True
    return False


def to_bytes(value: object) -> bytes | None:
    """Return bytes as they are, text as UTF-8, None as None, and anything else as JSON.

    Raise ValueError for NaN and infinity, which the encoder would write as null.
    """
    if value is None or type(value) is bytes:
        return value
    if isinstance(value, str):
        return value.encode()
    if type(value) is not dict and isinstance(value, bytes | bytearray | memoryview):
        return bytes(value)  # a copy, since the caller may reuse its buffer
    document = _encode_json(value)
    if document.find(b"null") >= 0 and _has_non_finite_float(value):  # `in` takes several times as long
        raise ValueError('JSON can\'t store NaN or infinity: pass None instead, or a text such as "NaN" or "Infinity"')
    return document


def to_document(value: object) -> bytes | None:
    """Convert a value to the JSON that a node encodes with a schema. A `str` becomes a JSON string, and bytes stay."""
    return _encode_json(value) if isinstance(value, str) else to_bytes(value)


def check_write_schema(schema: object) -> None:
    """Raise TypeError unless this is a valid argument `schema` of a call that writes."""
    if not isinstance(schema, bool | str) or schema == "":
        raise TypeError(f"schema must be True, False or the name of a subject, not {schema!r:.100}")


def check_read_schema(schema: object) -> None:
    """Raise TypeError unless this is a valid argument `schema` of a call that reads."""
    if not isinstance(schema, bool):
        raise TypeError(f"schema must be True or False, because each record names its own, not {schema!r:.100}")


def to_headers(headers: Mapping[str, object] | None) -> list[Header]:
    """Convert a mapping to headers with values in bytes. Raises TypeError for a name that is not a `str`."""
    if not headers:
        return []
    if not hasattr(headers, "items"):
        raise TypeError(f"headers must be a dict from names to values, not a {type(headers).__name__}")
    converted = []
    for name, value in headers.items():
        if not isinstance(name, str):
            raise TypeError(f"the name of a header must be a str, not {name!r}")
        name.encode()  # a lone surrogate must fail this message alone, not the request that it shares with others
        converted.append(Header(name, value if type(value) is bytes else to_bytes(value)))
    return converted
