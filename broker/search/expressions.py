"""Parses the expression of a search for a field or a header: a path, an operator and a value, as in `items[0].sku: A1`.

People type expressions as they know them from JSON, jq or JSONPath. An expression can be ambiguous, because a colon may
belong to a name, and quotes or spaces may belong to the value. It then has several readings, and a record matches if
any reading does. Further syntax of other query languages is refused, because a search for it as plain text
would silently find nothing.
"""

import json
import re
from itertools import islice
from typing import Final, NamedTuple

PATH_CHARACTERS_MAX: Final = 500
STEPS_MAX: Final = 32
READINGS_MAX: Final = 3
"""How many of an expression's first colons are each tried as its operator."""

EQUAL: Final = "="
UNEQUAL: Final = "!="
PRESENT: Final = ""
NUMBER: Final = re.compile(r"[+-]?(?:[0-9]++(?:\.[0-9]*+)?|\.[0-9]++)(?:[eE][+-]?[0-9]{1,9})?")

_QUOTED: Final = r"""(?:"(?:[^"\\]|\\.)*+"|'[^']*+'|“[^”]*+”)"""
_OPERATOR: Final = re.compile(rf"(?<![^\s.\[]){_QUOTED}|(:|!==?|<>|[<>]=?|=[<>~]|={{1,3}})")
_SYNONYMS: Final = {":": EQUAL, "==": EQUAL, "===": EQUAL, "!==": UNEQUAL, "<>": UNEQUAL}
_COMPARISON: Final = re.compile(rf"([<>]=?|!?=)\s*({NUMBER.pattern})")
_NAME: Final = r"""(?!['“])[^.\[\]"(){}*?|~^!]++"""
_STEP: Final = re.compile(rf"\.?\[\s*({_QUOTED}|-?[0-9]+|\*?)\s*\]|\.({_QUOTED}|\*|{_NAME})")
_NEXT_NAME: Final = r"""[^\s,;:=<>0-9][^\s,;:=<>]*+\s*+"""
_SECOND_CONDITION: Final = re.compile(
    rf"\s(?:AND|OR)\s|&&|\|\||\s(?i:and|or)\s++{_NEXT_NAME}[:=<>]"
    rf"|[\s,;]{_NEXT_NAME}(?:[<>]=?\s*+-?[0-9]|:[^\s/]|[=!]=)|[,;] {_NEXT_NAME}:"
)
_SECOND_ASSIGNMENT: Final = re.compile(rf"[\s,;]{_NEXT_NAME}=")
_PATTERN: Final = re.compile(r"^\*|\*$|[0-9]\.\.[0-9]|^[\[{]\S++ TO ")


class Reading(NamedTuple):
    """One way to interpret an expression: a path, an operator and the value to compare with."""

    steps: tuple[str | None, ...]
    """The field names and list indexes of the path. None is a wildcard, which matches any field or element."""
    operator: str
    """The comparison: `EQUAL`, `UNEQUAL` or `PRESENT`, or one of `<`, `<=`, `>` and `>=` if the value is a number."""
    value: str


class CriterionError(Exception):
    """A criterion of a search is invalid. `problem` continues a sentence that begins with the criterion's name."""

    def __init__(self, parameter: str, problem: str) -> None:
        super().__init__(f"{parameter} {problem}")
        self.parameter = parameter
        self.problem = problem


class _NotUnderstoodError(Exception):
    """An expression can't be parsed. The exception's argument is the reason, which is shown to the client."""


def parse_expression(expression: str, *, parameter: str, example: str, may_be_name: bool = False) -> list[Reading]:
    """Return all readings of an expression. Raises CriterionError if it has none.

    The error's message names `parameter` and shows `example`. With `may_be_name`, a path without an operator is
    accepted too, and tests whether the field is present.
    """
    operators = (found for found in _OPERATOR.finditer(expression, 0, PATH_CHARACTERS_MAX) if found[1])
    readings: list[Reading] = []
    try:
        for found in islice(operators, READINGS_MAX):
            readings.append(_reading(expression[: found.start()], found[1], expression[found.end() :]))
            if found[1] != ":":
                break
        if may_be_name and not readings and len(expression) <= PATH_CHARACTERS_MAX:
            readings.append(Reading(_steps(expression), PRESENT, ""))
    except _NotUnderstoodError as error:
        if not readings:
            raise _refusal(parameter, str(error), example) from None
    if not readings:
        where = f" in its first {PATH_CHARACTERS_MAX} characters" if len(expression) > PATH_CHARACTERS_MAX else ""
        raise _refusal(parameter, f"it has no operator between a field and a value{where}", example)
    path, colon, value = expression.partition(":")
    if colon and path.count(".") < STEPS_MAX:
        # The last reading takes every character literally, including quotes and spaces.
        readings.append(Reading(tuple(path.split(".")), EQUAL, value))
    return list(dict.fromkeys(readings))


def _refusal(parameter: str, reason: str, example: str) -> CriterionError:
    return CriterionError(parameter, f"is not understood: {reason}. Give one condition, as in {example}")


def _reading(path: str, operator: str, value: str) -> Reading:
    # A line that was copied from formatted JSON may end with a comma.
    steps = _steps(path)
    value = value.strip().removesuffix(",")
    if operator == ":" and (compared := _COMPARISON.fullmatch(value)):
        operator, value = compared.groups()
    if operator in ("=>", "=<", "=~"):
        raise _NotUnderstoodError(f"{operator} is not an operator: use : = != < <= > >=")
    if re.fullmatch(_QUOTED, value):
        value = _unquote(value)
    elif _SECOND_CONDITION.search(value) or (operator != ":" and _SECOND_ASSIGNMENT.search(value)):
        raise _NotUnderstoodError("it seems to have two conditions; if that is one value, put it in quotes")
    elif value.startswith(('"', "'", "“")):
        raise _NotUnderstoodError("the value begins with a quote, and does not end with it")
    elif _PATTERN.search(value):
        raise _NotUnderstoodError("there are no wildcards or ranges; if that is the value, put it in quotes")
    operator = _SYNONYMS.get(operator, operator)
    if operator not in (EQUAL, UNEQUAL) and not NUMBER.fullmatch(value):
        raise _NotUnderstoodError(f"{operator} compares numbers, and {value[:64]!r} is none")
    return Reading(steps, operator, value)


def _steps(path: str) -> tuple[str | None, ...]:
    path = path.strip()
    if not path or path.lower().startswith("not "):
        raise _NotUnderstoodError("it must begin with a name")
    if path[:2] in ("$.", "$["):
        path = path[1:]
    elif path[0] != ".":
        path = f".{path}"
    steps: list[str | None] = []
    position = 0
    while position < len(path):
        found = _STEP.match(path, position)
        if found is None:
            raise _NotUnderstoodError(f"{path[position:][:64]!r} is not a step of a path; put such a name in quotes")
        step = found[1] or found[2] or "*"
        position = found.end()
        if step == "*":
            steps.append(None)
        elif step[0] in "\"'“":
            steps.append(_unquote(step))
        else:
            steps.append(step)
    if len(steps) > STEPS_MAX:
        raise _NotUnderstoodError(f"the path has more than {STEPS_MAX} steps")
    return tuple(steps)


def _unquote(text: str) -> str:
    if text[0] != '"':
        return text[1:-1]
    try:
        unquoted: str = json.loads(text, strict=False)
    except ValueError:
        raise _NotUnderstoodError("a backslash in double quotes must be an escape of JSON; use single quotes") from None
    return unquoted
