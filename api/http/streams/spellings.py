"""Makes the spellings of stored bytes in which a search looks for its texts: as stored, and with JSON escapes undone.

The bytes may be one value or many whole batches. Invariants: if a spelling of a JSON value contains a text, then a
spelling of the value's batch contains the text too. The work is linear in the number of bytes, whatever the texts are.
"""

import json
import re
from collections.abc import Iterable
from typing import Final

LEVELS_MAX: Final = 3
"""How many times escapes are undone at most. JSON inside a string of other JSON is escaped twice, and so on."""
_SHORT_ESCAPES: Final = dict(zip(b'"\\/\b\f\n\r\t', ('"', r"\\", *"/bfnrt"), strict=True))
_decode: Final = json.JSONDecoder(strict=False).decode


class Spellings:
    def __init__(self, texts: Iterable[bytes], *, ignores_case: bool) -> None:
        """Prepare for a search for all of `texts`.

        Short escapes that can't be a part of these texts are not undone, and letters beyond ASCII are folded only if
        the texts have such letters. That saves work.
        """
        wanted = b" ".join(texts)
        escapes = "|".join(["u[0-9a-fA-F]{4}", *(short for octet, short in _SHORT_ESCAPES.items() if octet in wanted)])
        self._escape = re.compile(rf"\\(?:{escapes})".encode())
        self._other_backslash = re.compile(rf"\\(?!{escapes})")
        self._ignores_case = ignores_case
        self._folds_unicode = _has_case_beyond_ascii(wanted)

    def of(self, data: bytes) -> list[bytes]:
        """Return the bytes as they are, and again after each level of JSON escapes is undone. All are case-folded.

        As in `fold`, the case is folded only if the search ignores case.
        """
        found = [self.fold(data)]
        while len(found) <= LEVELS_MAX and b"\\" in data and self._escape.search(data):
            data = self._unescape(data)
            found.append(self.fold(data))
        return found

    def fold(self, data: bytes) -> bytes:
        """Return the bytes with their case folded if the search ignores case, and otherwise unchanged."""
        if not self._ignores_case:
            return data
        return data.decode(errors="replace").casefold().encode() if self._folds_unicode else data.lower()

    def _unescape(self, data: bytes) -> bytes:
        """Undo one level of JSON escapes, by decoding all the bytes as the content of one JSON string.

        Plain quotes are kept. A backslash that begins no escape of interest is replaced by a zero byte.
        """
        text = data.decode(errors="replace").replace("\\\\", "\\u005c").replace('\\"', '"')
        text = self._other_backslash.sub("\0", text).replace('"', '\\"')
        unescaped: str = _decode(f'"{text}"')
        return unescaped.encode(errors="replace")


def _has_case_beyond_ascii(text: bytes) -> bool:
    try:
        return any(letter.lower() != letter.upper() for letter in text.decode() if not letter.isascii())
    except UnicodeDecodeError:
        return False
