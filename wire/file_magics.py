"""Recognises files that are not text by their first bytes. Dividing such a file at its bytes 0x0A gives garbage."""

import re
from collections.abc import Iterable
from typing import Final, NamedTuple


class BinaryFile(NamedTuple):
    """A kind of file that has no lines."""

    description: str
    """What the file is, as the end of a sentence such as "the input is ..."."""
    unpacker: str | None = None
    """The command that prints the contents of such a file, which it reads from its standard input."""


_COMPRESSIONS: Final = {
    b"\x1f\x8b\x08": "gzip",
    b"\x28\xb5\x2f\xfd": "zstd",
    b"\x50\x2a\x4d\x18": "zstd",  # as pzstd writes it
    b"\xfd7zXZ\0": "xz",
    b"\x04\x22\x4d\x18": "lz4",
    **{b"BZh%d1AY&SY" % level: "bzip2" for level in range(1, 10)},
}
"""Maps the first bytes of a compressed file to the program that unpacks it with `-dc`."""
PARQUET: Final = BinaryFile("a Parquet file")
AVRO: Final = BinaryFile("an Avro file")
ZIP: Final = BinaryFile("a workbook or another ZIP file")
OFFICE: Final = BinaryFile("a workbook or another Office file")
TAR: Final = BinaryFile("a tar archive", "tar -xOf -")
_FILES: Final = {
    b"PAR1\x15": PARQUET,
    b"Obj\x01": AVRO,
    b"PK\x03\x04": ZIP,
    b"\xd0\xcf\x11\xe0": OFFICE,
    **{magic: BinaryFile(f"compressed with {program}", f"{program} -dc") for magic, program in _COMPRESSIONS.items()},
}
MAGICS: Final = tuple(_FILES)
_TAR_HEADER: Final = re.compile(rb"(?s).{256}\0ustar[\0 ]")
_TAR_HEADER_BYTES: Final = 263


def binary_file_of(head: bytes) -> BinaryFile | None:
    """Return the kind of a file with these first bytes, or None if it may be text."""
    if _TAR_HEADER.match(head):
        return TAR
    return next((kind for magic, kind in _FILES.items() if head.startswith(magic)), None)


def compression_of(head: bytes) -> str | None:
    """Return the program that has compressed a file with these first bytes, or None."""
    return next((program for magic, program in _COMPRESSIONS.items() if head.startswith(magic)), None)


def may_become_magic(head: bytes, magics: Iterable[bytes]) -> bool:
    """Return whether further bytes could complete one of `magics`, so that `head` is too short to judge."""
    return any(magic != head and magic.startswith(head) for magic in magics)


def may_become_tar(head: bytes) -> bool:
    """Return whether `head` is too short to tell it from a tar archive. A complete line is never such a start."""
    return len(head) < _TAR_HEADER_BYTES and b"\n" not in head
