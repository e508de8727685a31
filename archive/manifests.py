"""A manifest: the objects of one partition, in the order of their offsets and without gaps (R2).

Each full 1,000 entries move to a page, a file of its own that never changes. So a manifest stays small, and a change
rewrites only the manifest. An object counts only once a manifest names it.
"""

from bisect import bisect_right
from collections.abc import Sequence
from typing import Final
from uuid import UUID

from msgspec import Struct

from archive.names import FileName

PAGE_ENTRIES: Final = 1_000


class Entry(Struct, frozen=True, array_like=True, gc=False):
    """An object, or a page of objects, for the offsets [base_offset, end_offset). `size_bytes` counts only batches."""

    name: FileName
    base_offset: int
    end_offset: int
    size_bytes: int
    newest_ms: int
    head_bytes: int = 0
    """Of an object."""
    stored_ms: int = 0
    """When a node stored the object; retention counts from then if `newest_ms` is missing or far ahead."""


class Page(Struct, frozen=True, kw_only=True):
    topic_id: UUID
    partition: int
    objects: tuple[Entry, ...]


class Manifest(Struct, frozen=True, kw_only=True):
    """The records [start_offset, end_offset). The objects of `pages` come first, then `objects`.

    The first object may begin below the start. The first page may list objects that end below the start: they are
    not named any more, and the page's entry leaves them out.
    """

    topic_id: UUID
    partition: int
    number: int
    """Counts the partition's manifests, from 1."""
    start_offset: int
    end_offset: int
    last_leader_epoch: int = -1
    """Of the last batch that was stored; -1 if there was none."""
    last_crc: int = -1
    """In a cluster's store, of the batch that ends at `end_offset`; -1 if it is not known or was compacted."""
    pages: tuple[Entry, ...] = ()
    objects: tuple[Entry, ...] = ()

    @property
    def size_bytes(self) -> int:
        return sum(entry.size_bytes for entry in (*self.pages, *self.objects))


def entries_from(entries: Sequence[Entry], offset: int) -> tuple[Entry, ...]:
    """Those that end after `offset`."""
    return tuple(entries[bisect_right(entries, offset, key=lambda entry: entry.end_offset) :])


def page_entry(name: str, objects: Sequence[Entry]) -> Entry:
    size_bytes, newest_ms = sum(one.size_bytes for one in objects), max(one.newest_ms for one in objects)
    return Entry(name, objects[0].base_offset, objects[-1].end_offset, size_bytes, newest_ms)


def is_gapless(entries: Sequence[Entry], start_offset: int, end_offset: int) -> bool:
    """Whether the entries stand for every offset of [start_offset, end_offset), each for its own."""
    if not entries:
        return start_offset == end_offset
    ends = [entry.end_offset for entry in entries]
    follow = [entry.base_offset for entry in entries[1:]] == ends[:-1]
    return follow and entries[0].base_offset <= start_offset <= end_offset == ends[-1]
