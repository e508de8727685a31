"""Replace segments by a compacted or shortened copy, so that a crash leaves either the old segments or the copy.

Compaction takes these steps, which rely on the file system to keep the order of changes within one folder, as
journaling file systems do:
1. The cleaner writes and syncs `{base}.log.cleaned` and two indexes. Recovery deletes `.cleaned` files.
2. The log file is renamed to `{base}-{next}.swap`. This commits the replacement, because recovery completes a `.swap`
   file, whose name has the offsets that it replaces.
3. The old files are renamed to `.deleted`, and the new files get their final names.

Invariant: no checkpoint names a position in a segment that compaction replaces (see `CompactionState.written_point`).

Shortening copies the last part of a segment, which is called the rest and has a later base offset. The rest is renamed
to `{old base}-{base}.rest`. Recovery deletes the rest if the old log file still exists, and otherwise completes the
replacement. In this case a checkpoint may name the old segment, because no other segment gets that name. Recovery then
scans the log from its start.
"""

from __future__ import annotations

import contextlib
import re
from typing import TYPE_CHECKING, Final

from logstore.files.deletion import DELETED_SUFFIX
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
    """Return the temporary path of a cleaned log file that replaces the offsets [base_offset, next_offset)."""
    return f"{stem(folder, base_offset)}-{next_offset:020d}.swap"


def rest_path(folder: str, old_base_offset: int, base_offset: int) -> str:
    """Return the temporary path of a shortened copy of the segment that begins at `old_base_offset`.

    The copy has that segment's batches from `base_offset` on.
    """
    return f"{stem(folder, old_base_offset)}-{base_offset:020d}.rest"


def rename_to_final(storage: Storage, folder: str, swap: str, base_offset: int) -> None:
    """Rename the log file `swap` and its `.cleaned` indexes to their final names.

    A missing index is skipped, because a segment rebuilds an index that was lost in a crash.
    """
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
        rename_to_final(storage, folder, f"{folder}/{name}", base_offset)
    rests = [(name, int(match[1]), int(match[2])) for name in sorted(names) if (match := _REST.fullmatch(name))]
    for name, old_base_offset, base_offset in rests:
        if storage.status(stem(folder, old_base_offset) + LOG_SUFFIX) is not None:
            storage.unlink(f"{folder}/{name}")
        else:
            _hide_segments(storage, folder, names, range(old_base_offset, base_offset))
            rename_to_final(storage, folder, f"{folder}/{name}", base_offset)
    if found or rests:
        storage.fsync_directory(folder)
    return bool(found or rests)


def _hide_segments(storage: Storage, folder: str, names: Iterable[str], base_offsets: range) -> None:
    for name in sorted(names):
        digits, dot, suffix = name.partition(".")
        is_segment = dot + suffix in _SEGMENT_SUFFIXES and len(digits) == 20 and digits.isdigit()
        if is_segment and int(digits) in base_offsets:
            storage.rename(f"{folder}/{name}", f"{folder}/{name}{DELETED_SUFFIX}")
