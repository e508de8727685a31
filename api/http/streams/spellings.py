"""The spellings of stored bytes in which a search looks for its texts: as they are, and without the escapes of JSON.

The bytes may be one value or many whole batches. Invariants: a text that a JSON value has in one of its spellings is
in one of the spellings of its batch too; the work is linear in the bytes, whatever the texts are.
"""

import json
import re
from collections.abc import Iterable
from typing import Final

LEVELS_MAX: Final = 3
"""JSON in a string of other JSON is escaped twice."""
_SHORT_ESCAPES: Final = dict(zip(b'"\\/\b\f\n\r\t', ('"', r"\\", *"/bfnrt"), strict=True))
_decode: Final = json.JSONDecoder(strict=False).decode


class Spellings:
    def __init__(self, texts: Iterable[bytes], *, ignores_case: bool) -> None:
        """`texts`: all that is searched. Escapes and letters that cannot be a part of them cost no work."""
        wanted = b" ".join(texts)
        escapes = "|".join(["u[0-9a-fA-F]{4}", *(short for octet, short in _SHORT_ESCAPES.items() if octet in wanted)])
        self._escape = re.compile(rf"\\(?:{escapes})".encode())
        self._other_backslash = re.compile(rf"\\(?!{escapes})")
        self._ignores_case = ignores_case
        self._folds_unicode = _has_case_beyond_ascii(wanted)

    def of(self, data: bytes) -> list[bytes]:
        """Return the spellings of the bytes, each in one case if the search ignores it."""
        found = [self.fold(data)]
        while len(found) <= LEVELS_MAX and b"\\" in data and self._escape.search(data):
            data = self._unescape(data)
            found.append(self.fold(data))
        return found

    def fold(self, data: bytes) -> bytes:
        """Return the bytes in one case if the search ignores it, else as they are."""
        if not self._ignores_case:
            return data
        return data.decode(errors="replace").casefold().encode() if self._folds_unicode else data.lower()

    def _unescape(self, data: bytes) -> bytes:
        """Read the bytes as the inside of one JSON string. Quotes stay, and other backslashes are replaced."""
        text = data.decode(errors="replace").replace("\\\\", "\\u005c").replace('\\"', '"')
        text = self._other_backslash.sub("\0", text).replace('"', '\\"')
        unescaped: str = _decode(f'"{text}"')
        return unescaped.encode(errors="replace")


def _has_case_beyond_ascii(text: bytes) -> bool:
    try:
        return any(letter.lower() != letter.upper() for letter in text.decode() if not letter.isascii())
    except UnicodeDecodeError:
        return False
