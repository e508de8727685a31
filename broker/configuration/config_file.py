"""Reads configuration files, Kafka's `.properties` and `.toml`, into a flat list of settings with their source.

The module does not check the keys. In TOML, the table `[log.segment]` with `bytes = 1` is the setting
`log.segment.bytes=1`.
"""

import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

from broker.configuration.config_values import ConfigError
from broker.configuration.saved_text import BYTE_ORDER_MARK, NotTextError, decode_text

_ESCAPE = re.compile(r"\\(u[0-9a-fA-F]{4}|[^u]|\Z)")
r"""Java refuses a `\u` without four digits. Here it stays as it is, as in `DOMAIN\user`."""
_SECRET_KEY = re.compile(r"\.(password|secret|jaas\.config|keystore\.key|secret\.key|master\.key|registry\.url)$")
_ESCAPED = {"n": "\n", "t": "\t", "r": "\r", "f": "\f"}
_ASSIGNMENT = re.compile(r"(?P<key>(?:[^\s=:\\]|\\.)++)(?P<separator>\s*[=:]\s*|\s*)(?P<value>.*)")
_KEY_ALONE = re.compile(r"[\w-]+(\.[\w-]+)+")
"""Matches a dotted key that stands alone on its line, and so sets an empty value.

Any other line without a separator is refused, but is never shown in the error, because it may be part of a private key.
"""


class Setting(NamedTuple):
    """One setting as text, and its source for error messages."""

    key: str
    value: str
    source: str
    written: str = ""
    """The value as it is written in a properties file, with its escapes. It is empty for other sources."""


def refuse(setting: Setting, reason: str) -> ConfigError:
    """Return the ConfigError for an invalid setting, which names the setting, its source and `reason`."""
    return ConfigError(f"{shown(setting)}: {reason}")


def shown(setting: Setting) -> str:
    """Format a setting and its source for a message. The value is left out if it may contain a secret."""
    is_secret = _SECRET_KEY.search(setting.key) or (setting.key.endswith(".url") and re.search("[@?]", setting.value))
    return f"{setting.key}{'' if is_secret else f'={setting.value}'} ({setting.source})"


def read_config_file(path: Path) -> list[Setting]:
    """All settings of a file, in order; raises ConfigError if it is missing or invalid."""
    text = read_text(path)
    return list(_toml_settings(text, path) if path.suffix.lower() == ".toml" else properties_settings(text, path))


def read_text(path: Path) -> str:
    """Return the text of a configuration file, with Unix newlines, or raise ConfigError.

    A file that is not valid UTF-8 is read as Latin-1, which is Java's encoding, unless it is TOML.
    """
    try:
        return decode_text(path.read_bytes(), or_latin_1=path.suffix.lower() != ".toml")
    except FileNotFoundError:
        raise ConfigError(f"{path}: no such configuration file") from None
    except OSError as error:
        raise ConfigError(f"{path}: can't be read: {error.strerror}") from None
    except NotTextError as error:
        raise ConfigError(f"{path}, {error}") from None


def properties_settings(text: str, path: Path) -> Iterator[Setting]:
    """Parse properties as Java does: `key=value`, `key: value` or `key value`, with escapes in both.

    Values lose the white space around them, as in Kafka.
    """
    for number, statement in _statements(text):
        match = _ASSIGNMENT.fullmatch(statement)
        if match is None or not (match["separator"] or _KEY_ALONE.fullmatch(unescaped(statement))):
            raise ConfigError(f"{path}, line {number}: expected key=value")
        written = match["value"].strip()
        written = written[:-1] if _is_continued(written) else written  # it escaped a space
        yield Setting(unescaped(match["key"]), unescaped(written).strip(), f"{path.name}, line {number}", written)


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
        if following[:1].isspace() and following.strip() and _is_continued(piece.rstrip()):
            piece = piece.rstrip()  # spaces after the backslash can't be seen, and the indentation shows the intent
        if _is_continued(piece):
            pieces += [piece[:-1]] if piece[:-1] else []
        else:
            yield first, "".join([*pieces, piece])
            pieces = []


def _is_continued(line: str) -> bool:
    return (len(line) - len(line.rstrip("\\"))) % 2 == 1


def unescaped(text: str) -> str:
    """Replace Java's escapes in text from a properties file. A character above U+FFFF is written as two escapes."""

    def plain(match: re.Match[str]) -> str:
        code = match[1]
        return chr(int(code[1:], 16)) if len(code) > 1 else _ESCAPED.get(code, code)

    return _ESCAPE.sub(plain, text).encode("utf-16", "surrogatepass").decode("utf-16", "replace")


def escaped(text: str) -> str:
    """Return the text with its backslashes and line ends escaped, for a value in a properties file."""
    return text.replace("\\", "\\\\").replace("\n", "\\n").replace("\r", "\\r")


def with_lines(text: str, lines: list[str]) -> str:
    """The text of a properties file with more lines at its end."""
    before = text.removesuffix("\n")
    ends = "\n\n" if _is_continued(before) else "\n" if before else ""
    return before + ends + "\n".join([*lines, ""])


def _toml_settings(text: str, path: Path) -> Iterator[Setting]:
    import tomllib  # noqa: PLC0415 - only those who write TOML pay for its parser

    try:
        tables = tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        raise ConfigError(f"{path}: not valid TOML: {error}") from None
    yield from _flatten(tables, "", path)


def _flatten(table: Mapping[str, object], prefix: str, path: Path) -> Iterator[Setting]:
    for name, value in table.items():
        if isinstance(value, dict):
            yield from _flatten(value, f"{prefix}{name}.", path)
        else:
            yield Setting(prefix + name, _toml_text(value), path.name)


def _toml_text(value: object) -> str:
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, list):
        return ",".join(_toml_text(item) for item in value)
    return str(value)
