"""Finds the files of the tables that a user names, and the columns that Hive-style folders such as `year=2025` give."""

import json
import math
import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple
from urllib.parse import unquote

import pyarrow as pa

from cli.terminal.failure import ExitCode, Failure
from cli.terminal.plain_text import printable

_NULL: Final = "__HIVE_DEFAULT_PARTITION__"
_TABLE_LOGS: Final = {"_delta_log": "Delta Lake", ".hoodie": "Hudi"}
_EXPORTED: Final = re.compile(r"part-(?P<topic_id>.+)-\d+-\d{20}\.parquet")
_INTEGER: Final = re.compile(r"-?\d{1,19}", re.ASCII)


class InputPath(NamedTuple):
    path: Path
    texts: Mapping[str, str | None]
    """The columns that its folders give, as text."""


def find_files(arguments: Sequence[str]) -> list[InputPath]:
    """Return each file once, in the order of the arguments, and within a folder by name. Raise Failure."""
    found: dict[Path, Path] = {}
    for argument in arguments:
        try:
            paths = list(_files_in(Path(argument), ()))
        except OSError as error:
            raise Failure(printable(f"{error.filename or argument}: {error.strerror}"), ExitCode.USAGE) from None
        if not paths:
            raise Failure(printable(f"the folder {argument} has no files"), ExitCode.USAGE)
        for path in paths:
            found.setdefault(path.resolve(), path)
    _check_topic_ids(list(found.values()))
    return [InputPath(path, {} if _EXPORTED.fullmatch(path.name) else _texts_of(path)) for path in found.values()]


def _files_in(path: Path, outer: tuple[Path, ...]) -> Iterator[Path]:
    """Yield the path, or the files below it. `outer` has the folders that lead to it, to which a link may lead back."""
    path.stat()
    if not path.is_dir():
        yield path
    elif path.resolve() not in outer:
        for entry in sorted(path.iterdir(), key=_natural_order):
            if entry.name in _TABLE_LOGS:
                problem = f"{path} is a table of {_TABLE_LOGS[entry.name]}, whose files have deleted rows too"
                raise Failure(printable(f"{problem}: write its rows to plain Parquet files first"))
            if not entry.name.startswith((".", "_")) or ("=" in entry.name and not entry.name.startswith(".")):
                yield from _files_in(entry, (*outer, path.resolve()))


def _natural_order(path: Path) -> list[Any]:
    """Return a key that sorts `data_2` before `data_10`."""
    return [int(part) if at % 2 else part for at, part in enumerate(re.split(r"([0-9]+)", path.name))]


def _check_topic_ids(paths: Sequence[Path]) -> None:
    """Refuse exported files of several topics, or of a topic that was recreated (X5)."""
    examples = {found["topic_id"]: path for path in paths if (found := _EXPORTED.fullmatch(path.name))}
    if len(examples) > 1:
        first, second, *_ = examples.values()
        raise Failure(
            printable(
                f"{first} and {second} have different topic ids, so their offsets do not say which record is newer. "
                "Import each topic id by itself, the oldest first: name its files as FOLDER/part-ID-*"
            ),
            ExitCode.CONFLICT,
        )


def _texts_of(path: Path) -> dict[str, str | None]:
    pairs = (part.partition("=") for part in path.parent.parts)
    try:
        return {
            _unquote(name): None if text == _NULL else _unquote(text) for name, mark, text in pairs if name and mark
        }
    except UnicodeError:
        raise Failure(printable(f"{path}: the name of a folder is not UTF-8")) from None


def _unquote(text: str) -> str:
    return unquote(text.encode(), errors="strict")


def path_columns(paths: Sequence[InputPath], kinds: Mapping[str, str]) -> list[dict[str, pa.Scalar]]:
    """Return for each file the columns of its path. `kinds` has the kind of each field of the values' schema.

    A column without such a field has numbers or booleans only if all its texts are written like those of JSON.
    """
    texts = defaultdict[str, set[str]](set)
    for path in paths:
        for name, text in path.texts.items():
            texts[name].update(() if text is None else [text])
    chosen = {name: kinds.get(name) or _common_kind(own) for name, own in texts.items()}
    return [{name: _scalar(text, chosen[name]) for name, text in path.texts.items()} for path in paths]


def _common_kind(texts: set[str]) -> str:
    for kind in ("integer", "boolean", "float"):
        scalars = {text: _scalar(text, kind) for text in texts}
        if all(json.dumps(scalar.as_py()) == text for text, scalar in scalars.items()):
            return kind
    return "string"


def _scalar(text: str | None, kind: str) -> pa.Scalar:
    """Return a value of this kind, or else the text, which a schema then takes or refuses."""
    if text is None:
        return pa.scalar(None)
    with suppress(ValueError, OverflowError):
        if kind == "integer" and _INTEGER.fullmatch(text):
            return pa.scalar(int(text), pa.int64())
        if kind == "boolean" and text.lower() in ("true", "false"):
            return pa.scalar(text.lower() == "true")
        if kind == "float" and math.isfinite(float(text)):
            return pa.scalar(float(text))
    return pa.scalar(text)
