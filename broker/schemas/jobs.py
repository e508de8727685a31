"""What a node asks of its worker processes, and their results: MessagePack, each after its length (int32)."""

from typing import Final, Generic, Literal, TypeAlias, TypeVar

from msgspec import Raw, Struct

from schemas.model import Definition, Level

LENGTH_BYTES: Final = 4
CPU_S_MAX: Final = 3.0
"""Of one job. Jobs with many items end early, and return the results so far."""
MEMORY_BYTES_MAX: Final = 1024 * 1024 * 1024

Result = TypeVar("Result")


class Job(Struct, Generic[Result], frozen=True, tag=True):
    """A subclass names the type of its result."""


class Analysis(Struct, frozen=True):
    digest: bytes
    """Of the canonical form."""
    text: str
    descriptor: bytes


class Analyse(Job[Analysis], frozen=True):
    definition: Definition


class Normalise(Job[bytes], frozen=True):
    """The result is the digest of the schema's normal form."""

    definition: Definition


class Compare(Job[list[list[str]]], frozen=True):
    """Check that a schema may be registered. The result has its problems with each of the first of `others`."""

    definition: Definition
    others: list[Definition]
    level: Level


Conversion: TypeAlias = Literal["encode", "decode", "validate"]


class Mismatch(Struct, frozen=True, array_like=True):
    reason: str


class Convert(Job[list[bytes | Mismatch]], frozen=True):
    """The result has the converted bytes of each of the first items, or why it does not fit."""

    conversion: Conversion
    definition: Definition
    items: list[bytes]
    is_v2: bool = False


class JobAnswer(Struct, frozen=True, array_like=True):
    result: Raw
    code: int = 0
    """Of a refusal; -1 if the machine lacks something, so that another attempt may succeed."""
    message: str = ""


AnyJob: TypeAlias = Analyse | Normalise | Compare | Convert
