"""The errors of the schema registry. Their codes are those of Confluent's registry, because clients test for them."""

from enum import IntEnum
from typing import Final

QUOTED_MAX: Final = 200


class Code(IntEnum):
    """An error code of Confluent's registry. The first three digits of a code are its HTTP status."""

    SUBJECT_NOT_FOUND = 40401
    VERSION_NOT_FOUND = 40402
    SCHEMA_NOT_FOUND = 40403
    SUBJECT_SOFT_DELETED = 40404
    SUBJECT_NOT_SOFT_DELETED = 40405
    VERSION_SOFT_DELETED = 40406
    VERSION_NOT_SOFT_DELETED = 40407
    NO_LEVEL = 40408
    NO_MODE = 40409
    INCOMPATIBLE = 409
    INVALID_SCHEMA = 42201
    INVALID_VERSION = 42202
    INVALID_LEVEL = 42203
    INVALID_MODE = 42204
    NOT_PERMITTED = 42205
    STILL_REFERENCED = 42206
    ID_DIFFERS = 42207
    INVALID_SUBJECT = 42208
    TOO_LARGE = 42209

    @property
    def status(self) -> int:
        return int(str(self.value)[:3])


class RegistryError(Exception):
    """The registry has refused a request, and has changed nothing."""

    def __init__(self, code: Code, message: str) -> None:
        super().__init__(message)
        self.code = code
        self.message = message


class MismatchError(Exception):
    """A key or value does not fit its schema.

    `location` is the path to the part that does not fit, as field names and indexes. The innermost step comes first, so
    that each enclosing level can append its own step.
    """

    def __init__(self, reason: str, *location: str | int) -> None:
        super().__init__(reason)
        self.reason = reason
        self.location = list(location)

    def __str__(self) -> str:
        steps = (f"[{step}]" if isinstance(step, int) else f".{step}" for step in reversed(self.location))
        path = "".join(steps).removeprefix(".")
        return f"{shorten(path)}: {self.reason}" if path else self.reason


def invalid_schema(message: str) -> RegistryError:
    return RegistryError(Code.INVALID_SCHEMA, f"Invalid schema: {message}")


def shorten(text: str, length_max: int = QUOTED_MAX) -> str:
    """Shorten a client's text to `length_max` characters and "...", so that an error message can quote it."""
    return text if len(text) <= length_max else f"{text[:length_max]}..."
