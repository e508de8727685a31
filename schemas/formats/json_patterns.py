r"""Translate a JSON Schema's regular expressions into a syntax that the backtracking engine of jsonschema-rs reads.

Schemas are written for JavaScript or Java, but the library's engines have Rust's syntax. They refuse `[\w-.]` and
`\Q..\E`. In a pattern that looks ahead, they also let `\d` and `\w` match the digits and letters of all scripts. So the
translation spells out every character class as ranges of code points. It leaves it to the engine to refuse a pattern
that is invalid in every dialect.
"""

import re
from typing import Final, TypeAlias

from schemas.errors import invalid_schema
from schemas.formats.parsed import quote

Ranges: TypeAlias = list[tuple[int, int]]
"""Ranges of code points. Each range is a pair of its first and its last code point."""

_LAST: Final = 0x10FFFF
_ANY: Final = r"[\x{0}-\x{10ffff}]"
_BLANKS: Final = "\t\t  \xa0\xa0\u1680\u1680\u2000\u200a\u202f\u202f\u205f\u205f\u3000\u3000"
_SHORTHANDS: Final = {"d": "09", "w": "09AZ__az", "h": _BLANKS, "s": f"{_BLANKS}\n\r\u2028\u2029\ufeff\ufeff"}
r"""The characters that `\d`, `\w`, `\h` and `\s` match. Each two characters are the first and the last of a range."""
_JAVA_PROPERTIES: Final = {
    "alnum": "09AZaz",
    "blank": "\t\t  ",
    "digit": "09",
    "graph": "!~",
    "print": " ~",
    "punct": "!/:@[`{~",
    "xdigit": "09AFaf",
    "inbasiclatin": "\x00\x7f",
    "inlatin1supplement": "\x80\xff",
    "incombiningdiacriticalmarks": "\u0300\u036f",
    "ingreek": "\u0370\u03ff",
    "incyrillic": "\u0400\u04ff",
    "inhebrew": "\u0590\u05ff",
    "inarabic": "\u0600\u06ff",
    "inhiragana": "\u3040\u309f",
    "inkatakana": "\u30a0\u30ff",
    "incjkunifiedideographs": "\u4e00\u9fff",
}
_CONTROLS: Final = {"a": 7, "b": 8, "t": 9, "n": 10, "v": 11, "f": 12, "r": 13, "e": 27}
_OUTSIDE_CLASSES: Final = {
    r"\b": r"\b",
    r"\Z": r"(?=\n?\z)",
    r"\R": r"(?:\r\n|[\n-\r\x{85}\x{2028}\x{2029}])",
    "[^]": _ANY,
    "{": r"\{",
    "}": r"\}",
    "]": r"\]",
}

_ESCAPE: Final = (
    r"\\(?:u[dD][89abAB]\w\w\\u[dD][c-fC-F]\w\w|[uxpP]\{[^}]*\}|u[0-9a-fA-F]{4}|x[0-9a-fA-F]{2}"
    r"|0[0-3]?[0-7]{0,2}|[cpP][A-Za-z]|k<\w+>|.)"
)
_INNER_CLASS: Final = r"\[(?:\\.|[^\[\]\\])++\]"
_TOKEN: Final = re.compile(
    rf"{_ESCAPE}|\(\?P?<\w+>|\(\?[a-zA-Z]*|\{{\d+(?:,\d*)?\}}|\[\^\](?![^\[]*\])"
    # In Java a class may have classes in it. If the brackets do not pair up, `[` is a character, as in JavaScript.
    rf"|\[\^?+\]?+(?:\\.|[^\[\]\\]|{_INNER_CLASS})*+\]|\[(?:\\.|[^\]\\])++\]|.",
    re.DOTALL,
)
_CLASS_TOKEN: Final = re.compile(rf"{_ESCAPE}|{_INNER_CLASS}|&&(?=\[)|.", re.DOTALL)
_QUOTED: Final = re.compile(r"\\Q(.*?)(?:\\E|\Z)|\\.", re.DOTALL)


def translate(pattern: str) -> str:
    """Return a JavaScript or Java pattern in the syntax of the backtracking engine.

    Raise RegistryError if the pattern has Java's flag U, because the translation would change the pattern's meaning.
    """
    unquoted = _QUOTED.sub(lambda match: match[0] if match[1] is None else _literal(match[1]), pattern)
    groups: list[str] = []
    pieces = []
    for token in _TOKEN.findall(unquoted):
        piece = token
        if token == "(" or (token.startswith("(?") and token.endswith(">")):  # noqa: S105 - no secret
            groups.append(token.partition("<")[2])
            piece = "("  # the engine refuses a reference by name, and one by number if any group has a name
        elif token.startswith(r"\k<") and token[3:] in groups:
            piece = rf"(?:\{groups.index(token[3:]) + 1})"
        elif token.startswith("(?") and "U" in token:
            raise invalid_schema(rf"the pattern {quote(pattern)} has the flag U: write \p{{L}} for all letters")
        elif token in _OUTSIDE_CLASSES:
            piece = _OUTSIDE_CLASSES[token]
        elif len(token) > 1 and token[0] == "[":
            piece = _class(token)
        elif len(token) > 1 and token[0] == "\\" and not isinstance(meaning := _meaning(token), str):
            piece = _bracketed(_spelled([(meaning, meaning)] if isinstance(meaning, int) else meaning))
        pieces.append(piece)
    # The library refuses an atomic group, but it leaves a pattern alone once it has met a look-ahead. So a pattern
    # with an atomic group gets an empty look-ahead at its start.
    return ("(?=)" if "(?>" in pattern else "") + "".join(pieces)


def _literal(text: str) -> str:
    return "".join(rf"\x{{{ord(character):x}}}" for character in text)


def _meaning(token: str) -> int | Ranges | str:
    """Return what a character or an escape matches: one code point, or ranges of code points.

    Return the token itself if it is unknown here, so that the engine interprets or refuses it.
    """
    if len(token) == 1 or not (token[1].isascii() and token[1].isalnum()):
        return ord(token[-1])
    letter = token[1]
    rest = token[2:].strip("{}")
    if letter in "pP":
        pairs = _JAVA_PROPERTIES.get(re.sub(r"[ _-]", "", rest).lower())
    else:
        pairs = _SHORTHANDS.get(letter.lower())
    if pairs is not None:
        ranges = sorted((ord(first), ord(last)) for first, last in zip(pairs[::2], pairs[1::2], strict=True))
        return _complement(ranges) if letter.isupper() else ranges
    if letter in "ux" and re.fullmatch(r"[0-9a-fA-F]{1,6}", rest):
        return int(rest, 16)
    if letter == "u" and re.fullmatch(r"[0-9a-fA-F]{4}\\u[0-9a-fA-F]{4}", rest):
        return ord(bytes.fromhex(rest.replace(r"\u", "")).decode("utf-16-be"))
    if letter == "0":
        return int(token[1:], 8)
    return ord(rest) % 32 if letter == "c" and rest else _CONTROLS.get(letter, token)


def _complement(ranges: Ranges) -> Ranges:
    firsts = [0, *(last + 1 for _, last in ranges)]
    lasts = [*(first - 1 for first, _ in ranges), _LAST]
    return [(first, last) for first, last in zip(firsts, lasts, strict=True) if first <= last]


def _spelled(ranges: Ranges) -> str:
    """Return the ranges as the text between the brackets of a character class.

    Surrogate code points are left out, because the engine refuses them in a pattern, and no text contains them.
    """
    text = ""
    for first, last in ranges:
        begins_in_gap = 0xD800 <= first <= 0xDFFF
        ends_in_gap = 0xD800 <= last <= 0xDFFF
        if not (begins_in_gap and ends_in_gap):
            text += rf"\x{{{0xE000 if begins_in_gap else first:x}}}-\x{{{0xD7FF if ends_in_gap else last:x}}}"
    return text


def _bracketed(inside: str, *, is_negated: bool = False) -> str:
    """Return the character class with this content. An empty class matches nothing, or everything if it is negated."""
    if not inside:
        return _ANY if is_negated else f"[^{_ANY[1:]}"
    return f"[^{inside}]" if is_negated else f"[{inside}]"


def _class(text: str) -> str:
    """Translate a character class, which `text` has with its brackets.

    The library does not support nested classes, so these become alternatives. Java's intersection `&&` becomes a
    look-ahead.
    """
    is_negated = text.startswith("[^")
    waiting: list[str] = _CLASS_TOKEN.findall(text[1 + is_negated : -1])[::-1]
    inside = ""
    inner_classes = list[str]()
    conditions = ""
    while waiting:
        piece = waiting.pop()
        if piece == "&&":
            conditions += f"(?={'|'.join([_bracketed(inside), *inner_classes])})"
            inside = ""
            inner_classes = []
        elif len(piece) > 1 and piece[0] == "[":
            inner_classes.append(_class(piece))
        elif isinstance(meaning := _meaning(piece), int):
            inside += _spelled([(meaning, _end_of_range(waiting, meaning))])
        else:  # after a class such as \w, the next `-` is a character
            inside += meaning if isinstance(meaning, str) else _spelled(meaning)
    if not conditions and not inner_classes:
        return _bracketed(inside, is_negated=is_negated)
    choice = f"(?:{conditions}(?:{'|'.join([_bracketed(inside), *inner_classes])}))"
    return f"(?:(?!{choice}){_ANY})" if is_negated else choice


def _end_of_range(waiting: list[str], first: int) -> int:
    """Return the last code point of the range that begins with `first`, or `first` itself if no range begins there.

    `waiting` has the remaining tokens of the class in reverse order. The `-` and the range's end are removed from it.
    """
    if len(waiting) > 1 and waiting[-1] == "-":
        end = waiting[-2]
        if (len(end) == 1 or end[0] == "\\") and isinstance(last := _meaning(end), int):
            del waiting[-2:]
            return last
    return first
