"""Says where in a TOML file something is wrong, and collects all such problems for one error."""

import re
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Final, NamedTuple

import click

from cli.terminal.failure import ExitCode, Failure
from cli.terminal.plain_text import printable
from cli.terminal.rendering import count, json_text
from schemas.errors import RegistryError
from wire.errors import RefusedError

PROBLEMS_SHOWN_MAX: Final = 20
_BARE_KEY: Final = re.compile(r"[A-Za-z0-9_-]+")

Keys = tuple[str | int, ...]
"""The way to a value from the top of its file. A number is an index into an array."""


def key_text(key: str) -> str:
    """Return a key as TOML spells it, with quotes if it needs them."""
    return key if _BARE_KEY.fullmatch(key) else json_text(key)


@dataclass(frozen=True)
class TomlFile:
    path: Path
    text: str

    def line_of(self, keys: Keys) -> int | None:
        """Return the line on which the statement with these keys begins, or else that of the nearest table around."""
        outer = (keys[:length] for length in range(len(keys), 0, -1))
        return next((self._lines[known] for known in outer if known in self._lines), None)

    @cached_property
    def _lines(self) -> dict[Keys, int]:
        """The first line of each key. `tomllib` keeps no lines, so each statement is parsed again by itself."""
        lines: dict[Keys, int] = {}
        table: Keys = ()
        array_lengths: dict[Keys, int] = {}
        for number, statement, document in _statements(self.text):
            if statement.startswith("["):
                table = max(_all_keys(document, ()), key=len)
            if statement.startswith("[["):
                array = table[:-1]
                table = (*array, array_lengths.get(array, 0))
                array_lengths[array] = array_lengths.get(array, 0) + 1
            own = () if statement.startswith("[") else _all_keys(document, table)
            for keys in (*(table[:length] for length in range(1, len(table) + 1)), *own):
                lines.setdefault(keys, number)
        return lines


def _statements(text: str) -> Iterator[tuple[int, str, dict[str, object]]]:
    """Yield the first line, the text and the value of each header and assignment in a valid document."""
    lines = text.split("\n")
    start = 0
    for end, line in enumerate(lines, 1):
        if line.endswith(",") and "#" not in line:
            continue  # the statement continues, and parsing a long array at each of its lines would take long
        statement = "\n".join(lines[start:end]).lstrip()
        try:
            document = tomllib.loads(statement)
        except tomllib.TOMLDecodeError:
            continue
        yield start + 1, statement, document
        start = end


def _all_keys(value: object, keys: Keys) -> Iterator[Keys]:
    yield keys
    if isinstance(value, dict | list):
        for key, inner in value.items() if isinstance(value, dict) else enumerate(value):
            yield from _all_keys(inner, (*keys, key))


class Place(NamedTuple):
    file: TomlFile
    keys: Keys = ()

    def at(self, *keys: str | int) -> "Place":
        return Place(self.file, (*self.keys, *keys))

    def __str__(self) -> str:
        """Return the place in the form `kraft.toml:7: topics.orders.retention.ms`."""
        if not self.keys:
            return str(self.file.path)
        way = "".join(f"[{key}]" if isinstance(key, int) else f".{key_text(key)}" for key in self.keys)
        return f"{self.file.path}:{self.file.line_of(self.keys)}: {way.removeprefix('.')}"


class Problem(NamedTuple):
    place: Place
    text: str
    exit_code: ExitCode


class Problems:
    """Collects the reasons why the files can't be applied. Several threads may use it."""

    def __init__(self, exit_code: ExitCode) -> None:
        """`exit_code` is that of all problems, except for missing permissions."""
        self._exit_code = exit_code
        self._found: list[Problem] = []

    def add(self, place: Place, text: str, *, is_denied: bool = False) -> None:
        self._found.append(Problem(place, text.removesuffix("."), ExitCode.DENIED if is_denied else self._exit_code))

    @contextmanager
    def at(self, place: Place) -> Iterator[None]:
        """Turn a refusal into a problem at this place, which ends the block. An outage still ends the command."""
        try:
            yield
        except (RefusedError, RegistryError, click.UsageError) as refusal:
            self.add(place, printable(refusal.message))
        except Failure as failure:
            if failure.exit_code is ExitCode.UNAVAILABLE:
                raise
            self.add(place, failure.message, is_denied=failure.exit_code is ExitCode.DENIED)

    def check(self) -> None:
        """Raise Failure if there are problems."""
        if not self._found:
            return
        found = sorted(self._found, key=_position)
        lines = [f"{printable(str(problem.place))}: {problem.text}" for problem in found[:PROBLEMS_SHOWN_MAX]]
        if len(found) > PROBLEMS_SHOWN_MAX:
            lines.append(f"and {len(found) - PROBLEMS_SHOWN_MAX:,} more")
        title = f"{count(len(found), 'problem')}, so nothing was changed:"
        raise Failure("\n".join([title, *lines]), max(problem.exit_code for problem in found))


def _position(problem: Problem) -> tuple[Path, int]:
    file, keys = problem.place
    return file.path, file.line_of(keys) or 0
