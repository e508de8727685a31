"""Find the error codes of an answer: its own, and those of its topics, partitions, groups and so on.

A function for each message is compiled on first use, since it runs for every answer.
"""

from collections.abc import Callable
from functools import cache
from typing import Final

from wire.schema import Array, Message, Nested, fields_of
from wire.source import Source

CODES: Final = ("error_code", "partition_error_code", "acknowledge_error_code")

Finder = Callable[[Message], list[int]]


def error_codes(answer: Message) -> list[int]:
    """Return every error code but 0, as often as it occurs."""
    return _finder(type(answer))(answer)


@cache
def _finder(message: type[Message]) -> Finder:
    source = Source()
    source.line("codes = []")
    _write(source, message, "message")
    source.line("return codes")
    return source.compile_function("find(message)", title=f"error codes of {message.__name__}")


def _write(source: Source, message: type[Message], expression: str) -> None:
    """Write the lines that look into one struct and those inside it."""
    for field in fields_of(message):
        value = f"{expression}.{field.name}"
        match field.kind:
            case Array(Nested(inner)) if _has_code(inner):
                one = source.local("one")
                with source.block(f"for {one} in {value} or ()"):
                    _write(source, inner, one)
            case Nested(inner) if _has_code(inner):
                with source.block(f"if {value} is not None"):
                    _write(source, inner, value)
            case _ if field.name in CODES:
                with source.block(f"if {value}"):
                    source.line(f"codes.append({value})")


@cache
def _has_code(message: type[Message]) -> bool:
    """Return whether the struct or one inside it has an error code."""
    for field in fields_of(message):
        kind = field.kind.element if isinstance(field.kind, Array) else field.kind
        if field.name in CODES or (isinstance(kind, Nested) and _has_code(kind.message)):
            return True
    return False
