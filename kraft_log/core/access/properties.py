"""Reads the syntax of Java's properties files. Nodes use it too, so that a line means the same in every file."""

import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

from kraft_log.core.access.saved_text import BYTE_ORDER_MARK, NotTextError, decode_text

_ESCAPE = re.compile(r"\\(u[0-9a-fA-F]{4}|[^u]|\Z)")
r"""Java refuses a `\u` without four digits. Here it stays as it is, as in `DOMAIN\user`."""
_ESCAPED = {"n": "\n", "t": "\t", "r": "\r", "f": "\f"}
_ASSIGNMENT = re.compile(r"(?P<key>(?:[^\s=:\\]|\\.)++)(?P<separator>\s*[=:]\s*|\s*)(?P<value>.*)")
_KEY_ALONE = re.compile(r"[\w-]+(\.[\w-]+)+")
"""Matches a dotted key that stands alone on its line, and so sets an empty value.

Any other line without a separator is refused, but is never shown in the error, because it may be part of a private key.
"""


class Property(NamedTuple):
    key: str
    value: str
    line: int
    written: str
    """The value with its escapes."""


def read_text(path: Path) -> str:
    """Return the text of a configuration file, with Unix newlines, or raise ValueError.

    A file that is not valid UTF-8 is read as Latin-1, which is Java's encoding, unless it is TOML.
    """
    try:
        return decode_text(path.read_bytes(), or_latin_1=path.suffix.lower() != ".toml")
    except FileNotFoundError as error:
        raise ValueError(f"{path}: no such configuration file") from error
    except OSError as error:
        raise ValueError(f"{path}: can't be read: {error.strerror}") from error
    except NotTextError as error:
        raise ValueError(f"{path}, {error}") from None


def refuse(problem: str) -> None:
    raise ValueError(problem)


def parse_properties(text: str, path: Path, on_flaw: Callable[[str], None] = refuse) -> Iterator[Property]:
    """Parse properties as Java does: `key=value`, `key: value` or `key value`, with escapes in both.

    Values lose the white space around them, as in Kafka. A malformed line is skipped unless `on_flaw` raises.
    """
    for number, statement in _statements(text):
        match = _ASSIGNMENT.fullmatch(statement)
        if match is None or not (match["separator"] or _KEY_ALONE.fullmatch(unescaped(statement))):
            on_flaw(f"{path}, line {number}: expected key=value")
            continue
        written = match["value"].strip()
        written = written[:-1] if is_continued(written) else written  # it escaped a space
        yield Property(unescaped(match["key"]), unescaped(written).strip(), number, written)


def _statements(text: str) -> Iterator[tuple[int, str]]:
    """Yield each statement of a properties file with the number of its first line.

    Comments and blank lines are skipped, and lines that a backslash continues are joined.
    """
    lines = text.split("\n")  # splitlines() would also split at characters that Latin-1 has
    pieces: list[str] = []
    first = 0
    for number, (line, following) in enumerate(zip([*lines, ""], [*lines[1:], "", ""], strict=True), start=1):
        piece = line.lstrip(BYTE_ORDER_MARK).lstrip()  # files that were joined have a mark each
        if not pieces and (not piece or piece[0] in "#!"):
            continue
        first = first if pieces else number
        if following[:1].isspace() and following.strip() and is_continued(piece.rstrip()):
            piece = piece.rstrip()  # spaces after the backslash can't be seen, and the indentation shows the intent
        if is_continued(piece):
            pieces += [piece[:-1]] if piece[:-1] else []
        else:
            yield first, "".join([*pieces, piece])
            pieces = []


def is_continued(line: str) -> bool:
    return (len(line) - len(line.rstrip("\\"))) % 2 == 1


def unescaped(text: str) -> str:
    """Replace Java's escapes in text from a properties file. A character above U+FFFF is written as two escapes."""

    def plain(match: re.Match[str]) -> str:
        code = match[1]
        return chr(int(code[1:], 16)) if len(code) > 1 else _ESCAPED.get(code, code)

    return _ESCAPE.sub(plain, text).encode("utf-16", "surrogatepass").decode("utf-16", "replace")
