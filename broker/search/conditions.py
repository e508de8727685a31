"""Tests a JSON document against one reading of a search's expression, which is one way to interpret it.

A field whose name has dots matches several steps of the path. A list matches if one of its elements matches. A string
that holds a JSON object is searched as that object. Numbers are compared by their exact value.

Invariant: a condition visits each part of a document at most once, so that its cost does not depend on the expression.
"""

import json
import operator
import re
from collections.abc import Callable, Iterator
from decimal import Decimal
from typing import Final

from broker.search.expressions import EQUAL, NUMBER, PRESENT, UNEQUAL, Reading

NO_DOCUMENT: Final = object()
"""Stands for text that is not JSON. None can't do that, because it is the JSON value null."""
_ORDERS: Final[dict[str, Callable[[Decimal, Decimal], bool]]] = {
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}
_LITERALS: Final = {"true": True, "false": False, "null": None}
_INDEX: Final = re.compile(r"-?[0-9]{1,9}")
# Unlike msgspec, this decoder reads everything that Python producers write, including NaN and lone surrogates.
_decode: Final = json.JSONDecoder(
    parse_float=str.encode, parse_int=str.encode, parse_constant=str.encode, strict=False
).decode


def parse_document(text: str) -> object:
    """Parse JSON text, or return `NO_DOCUMENT` if it is not JSON.

    Each number is returned as the bytes of its text, so that it keeps all its digits and differs from a string.
    """
    try:
        return _decode(text)
    except (ValueError, RecursionError):
        return NO_DOCUMENT


class Condition:
    """One reading of a search's expression, prepared for testing many documents with `is_met_by`."""

    def __init__(self, reading: Reading, *, ignores_case: bool) -> None:
        self._steps, self._operator, value = reading
        self._fold: Callable[[str], str] = str.casefold if ignores_case else str
        self._names = [self._names_from(at) for at in range(len(self._steps))]
        self._indexes = [int(step) if step and _INDEX.fullmatch(step) else None for step in self._steps]
        self._text = self._fold(value)
        self._number = _number_of(value)
        self._other = _LITERALS.get(value.lower(), NO_DOCUMENT)
        """The searched value, parsed as JSON, if it is true, false, null or (see below) any list or object.

        For other values, such as a text or a number, this is `NO_DOCUMENT`.
        """
        if value.startswith(("[", "{")):
            self._other = parse_document(value)
        self.texts = [step for step, index in zip(self._steps, self._indexes, strict=True) if step and index is None][
            -1:
        ]
        """Texts that every matching document contains. A document that lacks one of them need not be parsed."""
        self.digits = ""
        """Digits that every matching document contains in this order, perhaps with a decimal point between them."""
        if self._operator == EQUAL and self._number is not None:
            self.digits = "".join(map(str, self._number.as_tuple().digits)).strip("0")
        elif self._operator == EQUAL and self._other is NO_DOCUMENT:
            self.texts.append(value)

    def is_met_by(self, document: object) -> bool:
        values = self._values_in(document)
        if self._operator == EQUAL:
            return any(map(self._equals, values))
        if self._operator in (UNEQUAL, PRESENT):
            found = list(values)
            return bool(found) and (self._operator == PRESENT or not any(map(self._equals, found)))
        assert self._number is not None
        order = _ORDERS[self._operator]
        return any(number is not None and order(number, self._number) for number in map(_number_of, values))

    def _equals(self, value: object) -> bool:
        if isinstance(value, str):
            return self._fold(value) == self._text
        if isinstance(value, bytes):
            return _number_of(value) == self._number if self._number is not None else self._equals(value.decode())
        return value == self._other

    def _names_from(self, at: int) -> dict[str, int]:
        """Return the field names that match the path from step `at` on, each with the index of the step after it.

        There can be several, because a name with dots, such as `a.b`, matches several steps.
        """
        names = {}
        joined = []
        for following, step in enumerate(self._steps[at:], at + 1):
            if step is None:
                break
            joined.append(step)
            names[self._fold(".".join(joined))] = following
        return names

    def _values_in(self, document: object) -> Iterator[object]:
        """Yield every value in the document that the path leads to. For a list, also yield its elements."""
        pending = [(document, 0)]
        end = len(self._steps)
        while pending:
            part, at = pending.pop()
            if at == end:
                yield part
            if isinstance(part, list):
                pending += self._elements(part, at)
            elif isinstance(part, dict) and at < end:
                pending += self._members(part, at)
            elif isinstance(part, str) and at < end and part.startswith("{"):
                pending.append((parse_document(part), at))

    def _elements(self, elements: list[object], at: int) -> list[tuple[object, int]]:
        """Return the elements of a list that the path leads into at step `at`, each with the index of its next step."""
        if at < len(self._steps):
            if (index := self._indexes[at]) is not None:
                return [(elements[index], at + 1)] if -len(elements) <= index < len(elements) else []
            # A wildcard step is used up by the list. A name is not, and is looked for in each element.
            at += self._steps[at] is None
        return [(element, at) for element in elements]

    def _members(self, members: dict[str, object], at: int) -> list[tuple[object, int]]:
        if self._steps[at] is None:
            return [(member, at + 1) for member in members.values()]
        names = self._names[at]
        fold = self._fold
        return [(member, following) for name, member in members.items() if (following := names.get(fold(name)))]


def _number_of(value: object) -> Decimal | None:
    """Return the number that a JSON number or a string holds, or None if the value is no number."""
    text = value.decode() if isinstance(value, bytes) else value
    return Decimal(text) if isinstance(text, str) and NUMBER.fullmatch(text) else None
