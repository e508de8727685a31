"""Decodes the text files of users: by the encoding that they name, or else by a byte-order mark, or else as UTF-8.

Nothing is guessed, because a wrong guess would change the text without an error.
"""

import codecs
from typing import Final

BYTE_ORDER_MARK: Final = "\ufeff"
MARKED_ENCODINGS: Final = {  # UTF-32 first, since its mark begins like that of UTF-16
    codecs.BOM_UTF32_LE: "utf-32",
    codecs.BOM_UTF32_BE: "utf-32",
    codecs.BOM_UTF16_LE: "utf-16",
    codecs.BOM_UTF16_BE: "utf-16",
    codecs.BOM_UTF8: "utf-8",
}
_UNDECODABLE: Final = "\udfff"
"""Stands for bytes that can't be decoded. It is half of a surrogate pair, so no valid input decodes to it."""


def _replace_undecodable(error: UnicodeError) -> tuple[str, int]:
    assert isinstance(error, UnicodeDecodeError), "only decoders use it"
    return _UNDECODABLE, error.end


codecs.register_error("kraft.undecodable", _replace_undecodable)


class NotTextError(ValueError):
    """The bytes are no text in an encoding that can be recognised."""

    def __init__(self, line: int) -> None:
        super().__init__(f"line {line}: not a text file in UTF-8: save it as such")


def encoding_of(head: bytes) -> str:
    """Return the encoding that the byte-order mark of a text with these first bytes names, or else UTF-8."""
    return next((name for mark, name in MARKED_ENCODINGS.items() if head.startswith(mark)), "utf-8")


class Converter:
    """Converts text to UTF-8 piece by piece, and drops a byte-order mark at its start."""

    def __init__(self, encoding: str) -> None:
        self.is_broken = False
        """Whether a piece had bytes that can't be decoded. `convert` has then returned only the text before them."""
        self.encoding = encoding
        self._decoder = codecs.getincrementaldecoder(encoding)("kraft.undecodable")
        self._at_start = True

    def convert(self, piece: bytes, *, is_last: bool = False) -> bytes:
        """Convert the next piece. An empty piece is always the last."""
        try:
            text = self._decoder.decode(piece, final=is_last or not piece)
        except UnicodeError:  # utf-16 and utf-32 need a mark, which tells the order of the bytes
            text = _UNDECODABLE
        if self._at_start and text:
            text = text.removeprefix(BYTE_ORDER_MARK)
            self._at_start = False
        try:
            return text.encode()
        except UnicodeEncodeError as error:
            self.is_broken = True
            return text[: error.start].encode()


def decode_text(content: bytes, *, or_latin_1: bool = False) -> str:
    """Return the text of a whole file, with Unix newlines.

    With `or_latin_1`, content that has no mark and is not valid UTF-8 is read as Latin-1. Raise NotTextError if the
    content can't be decoded. That includes UTF-16 without a mark, which would otherwise pass for UTF-8 with a NUL
    beside each letter.
    """
    converter = Converter(encoding_of(content))
    converted = converter.convert(content, is_last=True)
    if converter.is_broken and or_latin_1 and not content.startswith(tuple(MARKED_ENCODINGS)):
        converter = Converter("latin-1")
        converted = converter.convert(content, is_last=True)
    text, nul, _ = converted.decode().replace("\r\n", "\n").replace("\r", "\n").partition("\0")
    if converter.is_broken or nul:
        raise NotTextError(1 + text.count("\n"))
    return text.lstrip(BYTE_ORDER_MARK)
