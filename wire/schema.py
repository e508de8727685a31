"""The vocabulary for declaring Kafka's messages: one class for each message, with the versions of each field.

    class FetchPartition(Message, frozen=True):
        partition: Int32 = 0
        current_leader_epoch: Annotated[Int32, since(9)] = -1
        replica_directory_id: Annotated[UUID, since(17), tag(0)] = NO_UUID

Fields are declared in their order on the wire, with Kafka's names and defaults. If a version lacks a field, the decoded
message has the field's default. An integer needs a type with a width, such as `Int8`. A field of the type `X | None` is
nullable in all its versions, unless `nullable(since=...)` names the first such version. An invalid declaration raises
TypeError when the message is first used. Messages are immutable, so do not change a list after passing it to a message.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache
from types import NoneType, UnionType
from typing import Annotated, Any, ClassVar, Final, NamedTuple, TypeVar, Union, get_args, get_origin, get_type_hints
from uuid import UUID

from msgspec import Struct, structs
from msgspec import field as msgspec_field

NO_UUID: Final = UUID(int=0)  # Kafka's "no topic id" and "no directory id"

Buffer = bytes | bytearray | memoryview

_Word = TypeVar("_Word")


class Versions(NamedTuple):
    """The first and the last version of a request, response or header, and its first flexible version (KIP-482)."""

    first: int
    last: int
    flexible_from: int

    def is_flexible(self, version: int) -> bool:
        return version >= self.flexible_from


class Message(Struct, frozen=True, gc=False):
    """The base class of requests, responses, headers, and the structs inside them.

    A class that is not nested in another message sets `wire_versions`.
    """

    wire_versions: ClassVar[Versions]


# ---- types and annotations of a declaration


@dataclass(frozen=True, slots=True)
class Fixed:
    """The kind of a field with a constant size, such as an integer. `code` is its format for the `struct` module."""

    code: str


@dataclass(frozen=True, slots=True)
class Text:
    """A UTF-8 string."""


@dataclass(frozen=True, slots=True)
class Blob:
    """The kind of a field with opaque bytes, which the decoder copies out of the frame."""


@dataclass(frozen=True, slots=True)
class RecordBatches:
    """The kind of a field with record batches, which the decoder returns as a view of the frame, without a copy."""


@dataclass(frozen=True, slots=True)
class Array:
    element: "Kind"


@dataclass(frozen=True, slots=True)
class Nested:
    message: type[Message]


Kind = Fixed | Text | Blob | RecordBatches | Array | Nested


@dataclass(frozen=True, slots=True)
class Legacy:
    """Marks a field that keeps the old, non-flexible encoding in all versions, like the request header's client_id."""


@dataclass(frozen=True, slots=True)
class Present:
    first: int
    last: int


@dataclass(frozen=True, slots=True)
class Tag:
    number: int


@dataclass(frozen=True, slots=True)
class NullableFrom:
    version: int


EVER: Final = 1 << 15  # above every version, which is an int16
NEVER: Final = EVER

Int8 = Annotated[int, Fixed("b")]
Int16 = Annotated[int, Fixed("h")]
UInt16 = Annotated[int, Fixed("H")]
Int32 = Annotated[int, Fixed("i")]
Int64 = Annotated[int, Fixed("q")]
Float64 = Annotated[float, Fixed("d")]
Records = Annotated[Buffer, RecordBatches()]
RecordsInParts = Annotated[Buffer | Sequence[Buffer], RecordBatches()]  # decodes to one memoryview

LEGACY: Final = Legacy()


def since(version: int) -> Present:
    """Declare that a field is present from `version` on."""
    return Present(version, EVER)


def until(version: int) -> Present:
    """Declare that a field is present up to and including `version`."""
    return Present(0, version)


def between(first: int, last: int) -> Present:
    """Declare that a field is present from version `first` to version `last`, both included."""
    return Present(first, last)


def tag(number: int) -> Tag:
    """Declare a tagged field (KIP-482), which is left out on the wire if it has its default value."""
    return Tag(number)


def nullable(*, since: int) -> NullableFrom:
    """Declare that a field may be null only from version `since` on."""
    return NullableFrom(since)


def empty() -> Any:
    """Declare that the default of an array field is a new empty list."""
    return msgspec_field(default_factory=list)


# ---- reading a declaration


@dataclass(frozen=True, slots=True)
class Field:
    name: str
    kind: Kind
    first: int
    last: int
    nullable_from: int
    tag: int | None
    is_legacy: bool
    default: object

    def is_present(self, version: int) -> bool:
        return self.first <= version <= self.last

    def is_nullable(self, version: int) -> bool:
        return version >= self.nullable_from


@cache
def fields_of(message: type[Message]) -> tuple[Field, ...]:
    """Return the fields that a message has in any of its versions, in their order on the wire."""
    hints = get_type_hints(message, include_extras=True)
    return tuple(_field(info, hints[info.name]) for info in structs.fields(message))


def fields_in(message: type[Message], version: int) -> tuple[Field, ...]:
    """Return the fields that a message has in `version`, in their order on the wire."""
    return tuple(field for field in fields_of(message) if field.is_present(version))


def min_bytes(kind: Kind, version: int, *, flexible: bool, is_nullable: bool = False) -> int:
    """Return the smallest size that a value of this kind can have on the wire.

    The decoder uses it to check an array's count against the remaining bytes.
    """
    match kind:
        case Fixed(code):
            return FIXED_BYTES[code]
        case Text():
            return 1 if flexible else 2
        case Blob() | RecordBatches() | Array():
            return 1 if flexible else 4
        case Nested(message):
            if is_nullable:
                return 1
            present = [field for field in fields_in(message, version) if field.tag is None]
            # In a flexible version, a struct ends with at least one byte for the number of its tagged fields.
            return flexible + sum(
                min_bytes(field.kind, version, flexible=flexible, is_nullable=field.is_nullable(version))
                for field in present
            )


NUMBERS: Final = "bhiqd"  # the codes of `struct` whose arrays are packed at once
FIXED_BYTES: Final = {"b": 1, "?": 1, "h": 2, "H": 2, "i": 4, "q": 8, "d": 8, "16s": 16}

_PLAIN: Final[dict[object, Kind]] = {str: Text(), bytes: Blob(), bool: Fixed("?"), UUID: Fixed("16s")}


def _field(info: structs.FieldInfo, hint: object) -> Field:
    base, words = _unwrap(hint)
    present = _word(words, Present) or Present(0, EVER)
    nullable_from = EVER + 1
    if get_origin(base) in {Union, UnionType} and NoneType in get_args(base) and not _has_kind(words):
        rest = [member for member in get_args(base) if member is not NoneType]
        narrowed = _word(words, NullableFrom)
        nullable_from = narrowed.version if narrowed else 0
        base, more = _unwrap(Union[tuple(rest)])  # noqa: UP007 - the members are known only here
        words = (*words, *more)
    tagged = _word(words, Tag)
    return Field(
        name=info.name,
        kind=_kind(base, words, info.name),
        first=present.first,
        last=present.last,
        nullable_from=nullable_from,
        tag=tagged.number if tagged else None,
        is_legacy=_word(words, Legacy) is not None,
        default=[] if info.default_factory is list else info.default,
    )


def _unwrap(hint: object) -> tuple[Any, tuple[object, ...]]:
    if get_origin(hint) is Annotated:
        base, *words = get_args(hint)
        return base, tuple(words)
    return hint, ()


def _kind(base: Any, words: tuple[object, ...], name: str) -> Kind:
    for word in words:
        if isinstance(word, (Fixed, RecordBatches)):
            return word
    if base in _PLAIN:
        return _PLAIN[base]
    if get_origin(base) is list:
        (element,) = get_args(base)
        return Array(_kind(*_unwrap(element), name))
    if isinstance(base, type) and issubclass(base, Message):
        return Nested(base)
    raise TypeError(f"{name}: {base!r} is no type of the Kafka protocol")


def _has_kind(words: tuple[object, ...]) -> bool:
    return any(isinstance(word, (Fixed, RecordBatches)) for word in words)


def _word(words: tuple[object, ...], cls: type[_Word]) -> _Word | None:
    return next((word for word in words if isinstance(word, cls)), None)
