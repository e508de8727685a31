"""What the campaigns and tests do with a node's redo log. Of its format they know only where its header ends."""

import contextlib
import os
import random
from collections.abc import Callable
from pathlib import Path

from tests.faults.harness.cluster import Node
from tests.faults.harness.disks.power_failure import PAGE_BYTES, REDO_LOG

SMALLEST_BYTES = 64 << 10
"""This ring has 14 blocks for its writes, so it wraps and fills up all the time."""
ROOMY_BYTES = 16 << 20
"""This ring keeps the entries of a test's load for the whole time until their segments are synced."""
DEFAULT = -1
SIZES_BYTES = (SMALLEST_BYTES, 1 << 20, ROOMY_BYTES, DEFAULT)
HEADER_BYTES = 2 * PAGE_BYTES


def setting(size_bytes: int) -> str:
    return f"log.redo.bytes={size_bytes}"


def campaign_setting(seed: object, size_bytes: int | None) -> str:
    """Return the setting for the size that was asked for, or else for one that the seed draws."""
    return setting(random.Random(f"{seed} redo log").choice(SIZES_BYTES) if size_bytes is None else size_bytes)


def file_of(node: Node) -> Path:
    return node.directory / "data" / REDO_LOG


def has_copy(node: Node, text: str) -> bool:
    """Return whether the node's redo log contains this text."""
    with contextlib.suppress(FileNotFoundError):
        return text.encode() in file_of(node).read_bytes()
    return False


def _shorten(file: Path) -> None:
    os.truncate(file, file.stat().st_size // 2)


def _zero_header(file: Path) -> None:
    with file.open("r+b") as opened:
        opened.write(bytes(HEADER_BYTES))


def _flip_frames(file: Path) -> None:
    """Flip a bit near the start of each block after the header, so that no write is intact."""
    content = bytearray(file.read_bytes())
    for position in range(HEADER_BYTES + 20, len(content), PAGE_BYTES):
        content[position] ^= 1
    file.write_bytes(content)


LOSSES: dict[str, Callable[[Path], None]] = {
    "missing": Path.unlink,
    "shortened": _shorten,
    "without-header": _zero_header,
    "flipped": _flip_frames,
}
"""The ways to lose a redo log. A node must notice each of them."""
