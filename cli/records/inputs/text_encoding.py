"""Deals with byte-order marks, CRLF and encodings other than UTF-8, as editors and shells write them.

Records are bytes, and are never changed unless the operator asks for it. `advice` suggests the option that asks for it,
and `Converter` implements `--encoding`.
"""

import codecs
from typing import Final

import click

from wire.file_magics import UTF_16_MARKS

BYTE_ORDER_MARK: Final = "\ufeff"
_MARK: Final = "\udfff"
"""Stands for bytes that can't be decoded. It is half of a surrogate pair, so no valid input decodes to it."""


def _mark(error: UnicodeError) -> tuple[str, int]:
    assert isinstance(error, UnicodeDecodeError), "only decoders use it"
    return _MARK, error.end


codecs.register_error("kraft.mark", _mark)


def check_encoding(_: click.Context, __: click.Parameter, name: str | None) -> str | None:
    """Check the name of a text encoding; a callback for `click.option`."""
    if name is None:
        return None
    try:
        "a".encode(name)  # Python also knows codecs that are not for text, such as hex
    except (LookupError, UnicodeError):
        raise click.BadParameter(f"{name} is not a known encoding, such as utf-8, utf-16 or cp1252.") from None
    return name


def advice(first: bytes, delimiter: bytes | None, encoding: str | None) -> str | None:
    """Return a hint at `--encoding` or `-D` if the input's first record seems to need it, and otherwise None.

    `delimiter` is the delimiter that ended the record, or None if the record is a whole file.
    """
    if first.startswith(UTF_16_MARKS) and encoding is None:
        return "the records are pieces of UTF-16: --encoding utf-16 converts them to UTF-8"
    for name, zeros, letters in (("utf-16-le", first[1::2], first[::2]), ("utf-16-be", first[::2], first[1::2])):
        if encoding is None and len(first) >= 4 and not any(zeros) and all(letters):
            return f"the records look like pieces of UTF-16: --encoding {name} converts them to UTF-8"
    found = []
    options = []
    if first.startswith(codecs.BOM_UTF8) and encoding is None:
        found.append("a byte-order mark")
        options.append("--encoding utf-8")
    if first.endswith(b"\r") and delimiter == b"\n":
        ends_with_crlf = first.count(b"\r") == 1
        found.append("the CR of each CRLF" if ends_with_crlf else "CRs, which end its lines")
        options.append(r"-D '\r\n'" if ends_with_crlf else r"-D '\r'")
    if not found:
        return None
    return f"the records keep {' and '.join(found)}: {' '.join(options)} drops {'both' if len(found) > 1 else 'it'}"


class Converter:
    """Converts text to UTF-8 piece by piece, and drops a byte-order mark at its start."""

    def __init__(self, encoding: str) -> None:
        self.is_broken = False
        """Whether a piece had bytes that can't be decoded. `convert` has then returned only the text before them."""
        self.encoding = encoding
        self._decoder = codecs.getincrementaldecoder(encoding)("kraft.mark")
        self._at_start = True

    def convert(self, piece: bytes) -> bytes:
        """Convert the next piece; an empty one ends the text."""
        text = self._decoder.decode(piece, final=not piece)
        if self._at_start and text:
            text = text.removeprefix(BYTE_ORDER_MARK)
            self._at_start = False
        try:
            return text.encode()
        except UnicodeEncodeError as error:
            self.is_broken = True
            return text[: error.start].encode()
