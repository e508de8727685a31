"""The jobs that a node sends to its worker processes, and their results.

Each job and each answer is sent as its length (int32), followed by MessagePack.
"""

from typing import Final, Generic, Literal, TypeAlias, TypeVar

from msgspec import Raw, Struct

from schemas.model import Definition, Level
from schemas.value_types import SchemaTypes

LENGTH_BYTES: Final = 4
CPU_S_MAX: Final = 3.0
"""The CPU time that one job may take before the kernel ends the worker. A job with many items stops much earlier, and
returns the results that it has so far."""

Result = TypeVar("Result")


class Job(Struct, Generic[Result], frozen=True, tag=True):
    """The base class of the jobs for a worker process. The type parameter is the type of the job's result."""


class Analysis(Struct, frozen=True):
    digest: bytes
    """The SHA-256 digest of the schema's canonical form."""
    text: str
    descriptor: bytes


class Analyse(Job[Analysis], frozen=True):
    definition: Definition


class Normalise(Job[bytes], frozen=True):
    """Asks for the SHA-256 digest of the schema's normal form, which other spellings of the schema share."""

    definition: Definition


class DeriveTypes(Job[SchemaTypes], frozen=True):
    definition: Definition


class Compare(Job[list[list[str]]], frozen=True):
    """Checks that a schema may be registered, and compares it with `others` at the compatibility `level`.

    The result has a list of problems for each of `others`. It covers only the first of them if the job stops early.
    """

    definition: Definition
    others: list[Definition]
    level: Level


Conversion: TypeAlias = Literal["encode", "decode", "validate", "check_whole"]


class Mismatch(Struct, frozen=True, array_like=True):
    reason: str


class Convert(Job[list[bytes | Mismatch]], frozen=True):
    """Encodes, decodes or validates payloads with one schema.

    The result has the converted bytes or a `Mismatch` for each item. It covers only the first items if the job stops
    early.
    """

    conversion: Conversion
    definition: Definition
    items: list[bytes]
    is_v2: bool = False


class JobAnswer(Struct, frozen=True, array_like=True):
    result: Raw
    code: int = 0
    """0 for a success, or the registry's error code. -1 means that the machine has failed, so a retry may succeed."""
    message: str = ""


AnyJob: TypeAlias = Analyse | Normalise | DeriveTypes | Compare | Convert
