"""The first bytes of packed files. Dividing such a file at its bytes 0x0A would give garbage."""

from collections.abc import Iterable
from typing import Final

COMPRESSIONS: Final = {
    b"\x1f\x8b\x08": "gzip",
    b"\x28\xb5\x2f\xfd": "zstd",
    b"\x50\x2a\x4d\x18": "zstd",  # as pzstd writes it
    b"\xfd7zXZ\0": "xz",
    b"\x04\x22\x4d\x18": "lz4",
    **{b"BZh%d1AY&SY" % level: "bzip2" for level in range(1, 10)},
}
"""Maps the first bytes of a compressed file to the program that unpacks it with `-dc`."""
ZIP_MAGIC: Final = b"PK\x03\x04"


def compression_of(head: bytes) -> str | None:
    """Return the program that has compressed a file with these first bytes, or None."""
    return next((program for magic, program in COMPRESSIONS.items() if head.startswith(magic)), None)


def may_become_magic(head: bytes, magics: Iterable[bytes]) -> bool:
    """Return whether further bytes could complete one of `magics`, so that `head` is too short to judge."""
    return any(magic != head and magic.startswith(head) for magic in magics)
