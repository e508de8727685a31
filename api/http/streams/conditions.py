"""Tests a JSON document against one interpretation (a reading) of a search's expression.

A field whose name has dots matches several steps of the path. A list matches if one of its elements does, and a string
that holds a JSON object is searched as that object. Numbers are compared by their value, with all digits. Invariant: a
condition visits each part of a document at most once, so that its cost does not depend on the expression.
"""

import json
import operator
import re
from collections.abc import Callable, Iterator
from decimal import Decimal
from typing import Final

from api.http.streams.expressions import EQUAL, NUMBER, PRESENT, UNEQUAL, Reading

NO_DOCUMENT: Final = object()
_ORDERS: Final[dict[str, Callable[[Decimal, Decimal], bool]]] = {
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}
_LITERALS: Final = {"true": True, "false": False, "null": None}
_INDEX: Final = re.compile(r"-?[0-9]{1,9}")
# Unlike msgspec, this decoder reads all that producers in Python write: NaN, and halves of surrogate pairs.
_decode: Final = json.JSONDecoder(
    parse_float=str.encode, parse_int=str.encode, parse_constant=str.encode, strict=False
).decode


def parse_document(text: str) -> object:
    """Return the JSON with its numbers as the bytes of their text, or `NO_DOCUMENT`."""
    try:
        return _decode(text)
    except (ValueError, RecursionError):
        return NO_DOCUMENT


class Condition:
    def __init__(self, reading: Reading, *, ignores_case: bool) -> None:
        self._steps, self._operator, value = reading
        self._fold: Callable[[str], str] = str.casefold if ignores_case else str
        self._names = [self._names_from(at) for at in range(len(self._steps))]
        self._indexes = [int(step) if step and _INDEX.fullmatch(step) else None for step in self._steps]
        self._text = self._fold(value)
        self._number = _number_of(value)
        self._other = _LITERALS.get(value.lower(), NO_DOCUMENT)
        """The searched value as true, false, null, a list or an object; `NO_DOCUMENT` if it is none of these."""
        if value.startswith(("[", "{")):
            self._other = parse_document(value)
        self.texts = [step for step, index in zip(self._steps, self._indexes, strict=True) if step and index is None][
            -1:
        ]
        """Texts that occur in every document that meets the condition, for a quick test before parsing."""
        self.digits = ""
        """Digits that occur in every such document too, perhaps with a decimal point between them."""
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
        """Return the names that lead on from this step, and the step after each."""
        names, joined = {}, []
        for following, step in enumerate(self._steps[at:], at + 1):
            if step is None:
                break
            joined.append(step)
            names[self._fold(".".join(joined))] = following
        return names

    def _values_in(self, document: object) -> Iterator[object]:
        """Yield what the path leads to; of a list also the elements."""
        pending, end = [(document, 0)], len(self._steps)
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
        if at < len(self._steps):
            if (index := self._indexes[at]) is not None:
                return [(elements[index], at + 1)] if -len(elements) <= index < len(elements) else []
            at += self._steps[at] is None
        return [(element, at) for element in elements]

    def _members(self, members: dict[str, object], at: int) -> list[tuple[object, int]]:
        if self._steps[at] is None:
            return [(member, at + 1) for member in members.values()]
        names, fold = self._names[at], self._fold
        return [(member, following) for name, member in members.items() if (following := names.get(fold(name)))]


def _number_of(value: object) -> Decimal | None:
    """Return the number that a JSON number or a string holds."""
    text = value.decode() if isinstance(value, bytes) else value
    return Decimal(text) if isinstance(text, str) and NUMBER.fullmatch(text) else None
