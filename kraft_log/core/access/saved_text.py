"""Decodes text files as editors and shells save them: with a byte-order mark, in UTF-16, with any line ends."""

import codecs
from typing import Final

BYTE_ORDER_MARK: Final = "\ufeff"
_ENCODINGS: Final = {  # UTF-32 first, since its mark begins like that of UTF-16
    codecs.BOM_UTF32_LE: "utf-32",
    codecs.BOM_UTF32_BE: "utf-32",
    codecs.BOM_UTF16_LE: "utf-16",
    codecs.BOM_UTF16_BE: "utf-16",
    codecs.BOM_UTF8: "utf-8-sig",
}


class NotTextError(ValueError):
    """The bytes are no text in an encoding that can be recognised."""

    def __init__(self, line: int) -> None:
        super().__init__(f"line {line}: not a text file in UTF-8: save it as such")


def decode_text(content: bytes, *, or_latin_1: bool = False) -> str:
    """Decode a file's content by its byte-order mark, or else as UTF-8, and return the text with Unix newlines.

    With `or_latin_1`, content that has no mark and is not valid UTF-8 is read as Latin-1. Raise NotTextError if the
    content can't be decoded. That includes UTF-16 without a mark, which would otherwise pass for UTF-8 with a NUL
    beside each letter.
    """
    marked = next((name for mark, name in _ENCODINGS.items() if content.startswith(mark)), None)
    try:
        text = content.decode(marked or "utf-8")
    except UnicodeDecodeError as error:
        if marked is not None or not or_latin_1:
            raise NotTextError(1 + content.count(b"\n", 0, error.start)) from None
        text = content.decode("latin-1")
    text = text.replace("\r\n", "\n").replace("\r", "\n")
    if (position := text.find("\0")) >= 0:
        raise NotTextError(1 + text.count("\n", 0, position))
    return text.lstrip(BYTE_ORDER_MARK)
