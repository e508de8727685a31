"""Find out whether a message has many entries in its lists, for much less than it costs to encode the message.

The check runs for every answer, so a function for each message class is generated and compiled on first use. Lists of
values with a constant size, such as numbers, do not count.
"""

from collections.abc import Callable
from typing import Final

from wire.schema import Array, Fixed, Message, Nested, fields_of
from wire.source import Source

Check = Callable[[Message, int], bool]

_CHECKS: Final[dict[type[Message], Check]] = {}


def has_more_entries(message: Message, count: int) -> bool:
    """Return whether the lists of the message, at any depth, have more than `count` entries in all."""
    check = _CHECKS.get(type(message)) or _compile(type(message))
    return check(message, count)


def _compile(message: type[Message]) -> Check:
    source = Source()
    _write(source, message, "message")
    source.line("return False")
    check: Check = source.compile_function("check(message, left)", title=f"entries of {message.__name__}")
    _CHECKS[message] = check
    return check


def _write(source: Source, message: type[Message], expression: str) -> None:
    """Generate the code that counts the list entries of the struct `expression` and of the structs in its lists."""
    for name, kind in _lists_of(message):
        entries = source.local(name)
        with source.block(f"if {entries} := {expression}.{name}"):
            source.line(f"left -= len({entries})")
            with source.block("if left < 0"):
                source.line("return True")
            if isinstance(kind.element, Nested) and _lists_of(kind.element.message):
                entry = source.local("entry")
                with source.block(f"for {entry} in {entries}"):
                    _write(source, kind.element.message, entry)


def _lists_of(message: type[Message]) -> list[tuple[str, Array]]:
    return [
        (field.name, field.kind)
        for field in fields_of(message)
        if isinstance(field.kind, Array) and not isinstance(field.kind.element, Fixed)
    ]
