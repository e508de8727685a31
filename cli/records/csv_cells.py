"""How `kraft consume --format csv` spells a cell, and how `kraft produce --input csv` reads such a file back.

Invariant: `restored` returns exactly what `spelled` was given. So a text that already looks escaped gets an
apostrophe too, and a text that looks like the spelling of bytes is spelled as bytes. The module is pure.
"""

import base64
import re
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

EXACT_HEADER_START: Final = '"topic_name"'
"""How an export with `--exact-cells` begins. The quotes mean nothing to other readers, and tell the import that the
file's apostrophes belong to its values."""
_FORMULA: Final = re.compile(r"[\t\r]|\s*[=+\-@\uff1d\uff0b\uff0d\uff20].", re.DOTALL)
"""Matches a cell that a spreadsheet would run as a formula. In East Asia, the full-width signs begin formulas too."""
_NUMBER: Final = re.compile(r" *[+-][\d.,]*\d\.?([eE][+-]?\d+)?%? *", re.ASCII)
_BYTES: Final = re.compile(r'\{"base64": "((?:[A-Za-z0-9+/]{4})*+(?:[A-Za-z0-9+/]{2}[A-Za-z0-9+/=]=)?)"\}')
_MAY_CHANGE: Final = re.compile(r"""\0(?:['\s=+\-@\uff1d\uff0b\uff0d\uff20]|\{"base64")""")
"""Matches, after a NUL, the start of every cell that `spelled` changes, and of some others."""


def spelled(content: bytes, *, is_exact: bool) -> tuple[str, bool]:
    """Return the cell for a key, a value or a field, and whether it has got an apostrophe.

    The cell is `{"base64": ...}` if the bytes are not UTF-8, or contain a NUL, at which pandas would truncate it.
    """
    if b"\0" not in content:
        with suppress(UnicodeDecodeError):
            text = content.decode()
            if not is_exact and _needs_apostrophe(text):
                return f"'{text}", True
            if not _BYTES.fullmatch(text):
                return text, False
    return f'{{"base64": "{base64.b64encode(content).decode()}"}}', False


def plain_texts(contents: Sequence[bytes]) -> list[str] | None:
    """Return the contents as text if `spelled` would surely leave each as it is, and otherwise None."""
    try:
        joined = b"\0".join([b"", *contents]).decode()
    except UnicodeDecodeError:
        return None
    texts = joined.split("\0")[1:]
    return texts if len(texts) == len(contents) and not _MAY_CHANGE.search(joined) else None


def restored(cell: str, *, is_exact: bool) -> bytes:
    """Return the content of a cell that `spelled` has made."""
    if not is_exact and cell.startswith("'") and _needs_apostrophe(cell):
        return cell[1:].encode()
    if (encoded := _BYTES.fullmatch(cell)) is not None:
        return base64.b64decode(encoded[1])
    return cell.encode()


def _needs_apostrophe(text: str) -> bool:
    bare = text.lstrip("'")
    return bool(_FORMULA.match(bare)) and not _NUMBER.fullmatch(bare)
