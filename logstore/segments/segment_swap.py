"""Replace segments by the cleaned segment made from them; a crash leaves either the old ones or the new one.

The cleaner writes and syncs `{base}.log.cleaned` and two indexes. The rename to `{base}-{next}.swap` commits the
replacement: recovery completes a `.swap` file, whose name holds the offsets it replaces, and deletes `.cleaned` files.
Then the old files are renamed to `.deleted`, and the new ones get their final names. This relies on the order of
changes within one folder, which journaling file systems keep.
Invariant: no checkpoint names a position in a replaced segment (see `CompactionState.written_point`).

The rest of a shortened segment has a later base offset, and is renamed to `{old base}-{base}.rest`. It counts once the
old log file is gone; while that is there, recovery deletes the rest. A checkpoint may name the old segment, since no
other gets its name: recovery then reads the log from its start.
"""

from __future__ import annotations

import contextlib
import re
from typing import TYPE_CHECKING, Final

from logstore.files.disk import DELETED_SUFFIX
from logstore.segments.aborted_transactions import TXNINDEX_SUFFIX
from logstore.segments.offset_index import OffsetIndex
from logstore.segments.segment import LOG_SUFFIX
from logstore.segments.time_index import TimeIndex

if TYPE_CHECKING:
    from collections.abc import Iterable

    from logstore.storage import Storage

CLEANED_SUFFIX: Final = ".cleaned"
_SWAP: Final = re.compile(r"([0-9]{20})-([0-9]{20})\.swap")
_REST: Final = re.compile(r"([0-9]{20})-([0-9]{20})\.rest")
_INDEX_SUFFIXES: Final = (OffsetIndex.SUFFIX, TimeIndex.SUFFIX)
_SEGMENT_SUFFIXES: Final = (LOG_SUFFIX, TXNINDEX_SUFFIX, *_INDEX_SUFFIXES)


def stem(folder: str, base_offset: int) -> str:
    return f"{folder}/{base_offset:020d}"


def swap_path(folder: str, base_offset: int, next_offset: int) -> str:
    """The path of a cleaned log file that replaces the offsets [base_offset, next_offset)."""
    return f"{stem(folder, base_offset)}-{next_offset:020d}.swap"


def rest_path(folder: str, old_base_offset: int, base_offset: int) -> str:
    """The path of a log file with the batches from `base_offset` on of the segment at `old_base_offset`."""
    return f"{stem(folder, old_base_offset)}-{base_offset:020d}.rest"


def take_place(storage: Storage, folder: str, swap: str, base_offset: int) -> None:
    """Rename a swapped log file and its indexes to their final names; the log rebuilds an index that a crash lost."""
    storage.rename(swap, stem(folder, base_offset) + LOG_SUFFIX)
    for suffix in _INDEX_SUFFIXES:
        path = stem(folder, base_offset) + suffix
        with contextlib.suppress(FileNotFoundError):
            storage.rename(path + CLEANED_SUFFIX, path)


def finish_swaps(storage: Storage, folder: str, names: Iterable[str]) -> bool:
    """Complete the replacements that a crash interrupted, durably; returns whether there were any. Raises OSError."""
    names = set(names)
    found = [(name, int(match[1]), int(match[2])) for name in sorted(names) if (match := _SWAP.fullmatch(name))]
    for name, base_offset, next_offset in found:
        _hide_segments(storage, folder, names, range(base_offset, next_offset))
        take_place(storage, folder, f"{folder}/{name}", base_offset)
    rests = [(name, int(match[1]), int(match[2])) for name in sorted(names) if (match := _REST.fullmatch(name))]
    for name, old_base_offset, base_offset in rests:
        if storage.status(stem(folder, old_base_offset) + LOG_SUFFIX) is not None:
            storage.unlink(f"{folder}/{name}")
        else:
            _hide_segments(storage, folder, names, range(old_base_offset, base_offset))
            take_place(storage, folder, f"{folder}/{name}", base_offset)
    if found or rests:
        storage.fsync_directory(folder)
    return bool(found or rests)


def _hide_segments(storage: Storage, folder: str, names: Iterable[str], base_offsets: range) -> None:
    for name in sorted(names):
        digits, dot, suffix = name.partition(".")
        is_segment = dot + suffix in _SEGMENT_SUFFIXES and len(digits) == 20 and digits.isdigit()
        if is_segment and int(digits) in base_offsets:
            storage.rename(f"{folder}/{name}", f"{folder}/{name}{DELETED_SUFFIX}")
