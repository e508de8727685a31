"""Find the error codes in an answer, at its top level and in its topics, partitions, groups and so on.

The search runs for every answer, so a function for each message class is generated and compiled on first use.
"""

from collections.abc import Callable
from functools import cache
from typing import Final

from wire.schema import Array, Message, Nested, fields_of
from wire.source import Source

CODES: Final = ("error_code", "partition_error_code", "acknowledge_error_code")

Finder = Callable[[Message], list[int]]


def error_codes(answer: Message) -> list[int]:
    """Return all error codes in an answer except 0. A code that occurs several times is listed each time."""
    return _finder(type(answer))(answer)


@cache
def _finder(message: type[Message]) -> Finder:
    source = Source()
    source.line("codes = []")
    _write(source, message, "message")
    source.line("return codes")
    return source.compile_function("find(message)", title=f"error codes of {message.__name__}")


def _write(source: Source, message: type[Message], expression: str) -> None:
    """Generate the code that collects the error codes of the struct `expression` and of the structs inside it."""
    for field in fields_of(message):
        value = f"{expression}.{field.name}"
        match field.kind:
            case Array(Nested(inner)) if _has_code(inner):
                element = source.local("element")
                with source.block(f"for {element} in {value} or ()"):
                    _write(source, inner, element)
            case Nested(inner) if _has_code(inner):
                with source.block(f"if {value} is not None"):
                    _write(source, inner, value)
            case _ if field.name in CODES:
                with source.block(f"if {value}"):
                    source.line(f"codes.append({value})")


@cache
def _has_code(message: type[Message]) -> bool:
    """Return whether this struct, or any struct inside it, has a field for an error code."""
    for field in fields_of(message):
        kind = field.kind.element if isinstance(field.kind, Array) else field.kind
        if field.name in CODES or (isinstance(kind, Nested) and _has_code(kind.message)):
            return True
    return False
