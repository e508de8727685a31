"""The refusals of the registry. Clients branch on their codes, which are those of Confluent's registry."""

from enum import IntEnum
from typing import Final

QUOTED_MAX: Final = 200


class Code(IntEnum):
    """The first three digits are the HTTP status."""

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
    """A refusal: nothing was changed."""

    def __init__(self, code: Code, message: str) -> None:
        super().__init__(message)
        self.code = code
        self.message = message


class MismatchError(Exception):
    """A payload does not fit its schema. `place` is a path of field names and indexes, innermost first."""

    def __init__(self, reason: str, *place: str | int) -> None:
        super().__init__(reason)
        self.reason = reason
        self.place = list(place)

    def __str__(self) -> str:
        steps = (f"[{step}]" if isinstance(step, int) else f".{step}" for step in reversed(self.place))
        path = "".join(steps).removeprefix(".")
        return f"{shorten(path)}: {self.reason}" if path else self.reason


def invalid_schema(message: str) -> RegistryError:
    return RegistryError(Code.INVALID_SCHEMA, f"Invalid schema: {message}")


def shorten(text: str, length_max: int = QUOTED_MAX) -> str:
    """Limit a quote of a client's text."""
    return text if len(text) <= length_max else f"{text[:length_max]}..."
