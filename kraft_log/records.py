"""What is sent and what is read, and how Python's values become the bytes of a record."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeVar, overload

import msgspec
from msgspec import Struct, field

if TYPE_CHECKING:
    from collections.abc import Mapping

T = TypeVar("T")


class Message(Struct, frozen=True):
    """A record for `send_many`. Value, key and the values of headers are converted as in `send`."""

    value: object
    key: object = None
    headers: Mapping[str, object] | None = None
    partition: int | None = None
    """By default the key chooses it."""
    timestamp: int | None = None
    """Milliseconds since the epoch; by default the time at which a node gets the record."""


class Receipt(NamedTuple):
    """Where a record is. Every in-sync replica has it on disk."""

    topic: str
    partition: int
    offset: int


class Header(Struct, gc=False, frozen=True):
    """A header of a record."""

    name: str
    value: bytes | None


class Record(Struct, gc=False, kw_only=True):
    """A record in a topic."""

    topic: str = ""
    partition: int = field(default=0, name="partition_id")
    offset: int = 0
    timestamp: int = 0
    """Milliseconds since the epoch."""
    key: bytes | None = None
    value: bytes | None = None
    all_headers: tuple[Header, ...] = field(default=(), name="headers")
    """In their order, for the rare producer that repeats a name."""

    @property
    def headers(self) -> dict[str, bytes | None]:
        """The last value of each name."""
        return {header.name: header.value for header in self.all_headers}

    @property
    def text(self) -> str:
        """The value as UTF-8; raises ValueError if it is null or no text."""
        if self.value is None:
            raise ValueError(f"the value at offset {self.offset} of {self.topic}-{self.partition} is null, not text")
        return self.value.decode()

    @overload
    def json(self) -> Any: ...
    @overload
    def json(self, model: type[T]) -> T: ...
    def json(self, model: Any = Any) -> Any:
        """Parse the value as JSON; a null value is None. Raises ValueError.

        With a `model` (a dataclass, a TypedDict, a class of msgspec or Pydantic) the value is checked and converted.
        """
        content = b"null" if self.value is None else self.value
        if hasattr(model, "model_validate_json"):
            return model.model_validate_json(content)
        try:
            return msgspec.json.decode(content, type=model)
        except msgspec.DecodeError as error:
            raise ValueError(f"the value at offset {self.offset} of {self.topic}-{self.partition}: {error}") from None


class Job(Record, gc=False, kw_only=True):
    """A record of a queue, which is locked for this worker."""

    delivery_count: int = 1
    """1 the first time."""
    is_last_delivery: bool = False
    """If this delivery fails, the job goes to the dead letters."""
    has_lock: bool = True
    """Becomes False when the lock is lost, so that another worker may run the job. A long handler can check it."""


def _as_builtins(value: object) -> object:
    if hasattr(value, "model_dump"):  # Pydantic, whose schemas and parsers use the aliases too
        return value.model_dump(mode="json", by_alias=True)
    raise TypeError(f"a {type(value).__name__} can't be written as JSON: convert it, or send bytes")


_encode_json: Final = msgspec.json.Encoder(enc_hook=_as_builtins).encode


def to_bytes(value: object) -> bytes | None:
    """Return bytes as they are, text as UTF-8, None as None, and anything else as JSON."""
    if value is None or type(value) is bytes:
        return value
    if isinstance(value, str):
        return value.encode()
    if isinstance(value, bytes | bytearray | memoryview):
        return bytes(value)  # a copy, since the caller may reuse its buffer
    return _encode_json(value)


def to_document(value: object) -> bytes | None:
    """Return the JSON that a schema is to encode. Text is a JSON string here, and bytes are JSON already."""
    return _encode_json(value) if isinstance(value, str) else to_bytes(value)


def to_headers(headers: Mapping[str, object] | None) -> list[Header]:
    """Convert the values, and refuse a name that is no text."""
    if not headers:
        return []
    for name in headers:
        if not isinstance(name, str):
            raise TypeError(f"the name of a header must be a str, not {name!r}")
        name.encode()  # a lone surrogate must fail this message alone, not the request that it shares with others
    return [Header(name, to_bytes(value)) for name, value in headers.items()]
