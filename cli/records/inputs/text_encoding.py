"""The option `--encoding`, and the messages that lead to it and to `-D`.

Records are bytes, and are never changed unless the operator asks for it. `advice` suggests the option that asks for it.
"""

import codecs

import click

from cli.records.inputs.needed_options import CORRECTED
from kraft_log.core.access.saved_text import encoding_of


def check_encoding(_: click.Context, __: click.Parameter, name: str | None) -> str | None:
    """Check the name of a text encoding; a callback for `click.option`."""
    if name is None:
        return None
    try:
        "a".encode(name)  # Python also knows codecs that are not for text, such as hex
    except (LookupError, UnicodeError):
        raise click.BadParameter(f"{name} is not a known encoding, such as utf-8, utf-16 or cp1252.") from None
    return name


def other_encodings(encoding: str) -> list[str]:
    """Return the choices after a line has turned out not to be text in this encoding."""
    return [CORRECTED, "--encoding cp1252"] if encoding == "utf-8" else [CORRECTED]


def not_text(encoding: str) -> str:
    """Return the refusal of a line or a file that can't be decoded, without its subject."""
    return (
        f"is not text in {encoding}: name the input's encoding, such as --encoding cp1252 for Excel in Western Europe "
        "and America, or utf-16-le for UTF-16 without a byte-order mark"
    )


def advice(first: bytes, delimiter: bytes | None, encoding: str | None) -> str | None:
    """Return a hint at `--encoding` or `-D` if the input's first record seems to need it, and otherwise None.

    `delimiter` is the delimiter that ended the record, or None if the record is a whole file.
    """
    if encoding is None and (marked := encoding_of(first)) != "utf-8":
        return f"the record begins like text in {marked.upper()}: --encoding {marked} converts it to UTF-8"
    if encoding is None and delimiter == b"\n" and b"\0" in first:
        return "the first line has zero bytes: if the input is text, name its encoding, such as --encoding utf-16-le"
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
