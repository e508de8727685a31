"""Fills a disk to its last byte."""

import contextlib
from pathlib import Path

MIB = 1 << 20


def occupy(ballast: Path) -> None:
    """Take every free byte of the disk."""
    with ballast.open("wb", buffering=0) as file, contextlib.suppress(OSError):
        while file.write(bytes(MIB // 16)):
            pass
