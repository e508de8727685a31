"""Makes text from users safe to show on a terminal. Names of groups, clients and so on may contain any character.

All text that a command writes to stdout or stderr passes through `for_display` (see `output.py`), so no command can
forget to escape it. `for_display` keeps line ends and tabs, because it can't know whether Kraft or a user wrote them. A
name inside a line or a table must therefore also pass through `printable`, whose result cannot move the cursor, change
colours or end a line.
"""

import re
import unicodedata
from typing import Final

import click

_PLAIN: Final = re.compile(rb"[\n\t -~]*")
_LINE_PARTS: Final = re.compile(r"[^\n\t]+")
_STYLE: Final = re.compile(r"(\x1b\[[0-9;]*m)")
_CONTROL: Final = re.compile("[\x00-\x08\x0b-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ud80d\ud81b]")
"""Control characters, and the characters that separate lines or change the direction of text. The escapes of the latter
are also valid in JSON."""
_OWN_CONTROLS: Final = {chr(0xD80D): "\r", chr(0xD81B): "\x1b"}
"""Stand-ins for the control characters of Kraft's own output. They are halves of surrogate pairs, which UTF-8 can't
encode, so no name or message from a cluster, a file or the command line contains them."""


def for_display(text: str) -> str:
    r"""Return the text with its control characters replaced by escapes such as `\x1b`. Line ends and tabs stay.

    Sequences that were marked with `own_controls` become real control characters again.
    """
    return _CONTROL.sub(lambda match: _OWN_CONTROLS.get(match[0]) or printable(match[0]), text)


def own_controls(sequence: str) -> str:
    """Mark a control sequence as Kraft's own, so that `for_display` passes it to the terminal unescaped.

    The sequence must not contain any text from users.
    """
    for stand_in, control in _OWN_CONTROLS.items():
        sequence = sequence.replace(control, stand_in)
    return sequence


def styled(text: str, *, colour: str | None = None, bold: bool = False) -> str:
    """Return the text in a colour or in bold. Control characters inside it are still escaped when it is written."""
    before, after = click.style("\n", fg=colour, bold=bold or None).split("\n")
    return own_controls(before) + text + own_controls(after)


def printable(text: str) -> str:
    r"""Return the text with escapes such as `\x1b` in place of control characters and others that are not shown."""
    if text.isprintable():
        return text
    return "".join(
        character if character.isprintable() else character.encode("unicode_escape").decode() for character in text
    )


def printable_lines(content: bytes) -> bytes:
    r"""Return the bytes as UTF-8 text in which all unprintable characters except line ends and tabs are escaped.

    Bytes that are not valid UTF-8 become escapes such as `\xff`.
    """
    if _PLAIN.fullmatch(content):
        return content
    return _LINE_PARTS.sub(lambda part: printable(part[0]), content.decode(errors="backslashreplace")).encode()


def width_of(text: str) -> int:
    """Return how many terminal columns the text takes. A wide character takes two, and a combining accent none."""
    if text.isascii():
        return len(text)
    wide = sum(unicodedata.east_asian_width(character) in "WF" for character in text)
    return len(text) + wide - sum(unicodedata.combining(character) > 0 for character in text)


def fit(text: str, columns: int) -> str:
    """Pad the text with blanks, or shorten it and append two dots, so that it takes exactly `columns` columns."""
    if width_of(text) > columns:
        while text and width_of(text) > columns - 2:
            text = text[:-1]
        text += ".."
    return text + " " * (columns - width_of(text))


def clip(line: str, columns: int) -> str:
    """Truncate a line that may contain colour codes to `columns` visible columns.

    All colour codes are kept, also those in the dropped part, so that the code that resets the colour is not lost.
    """
    if len(line) <= columns and line.isascii():
        return line
    pieces = _STYLE.split(line)  # every other one is a colour
    for index in range(0, len(pieces), 2):
        text = pieces[index][: 4 * columns]
        while width_of(text) > columns:
            text = text[:-1]
        pieces[index] = text
        columns -= width_of(text)
    return "".join(pieces)
