"""A manifest lists the objects of one partition, in the order of their offsets and without gaps (R2).

An object is part of the partition's copy only once a manifest names it.

Whenever a manifest has 1,000 entries of objects, they move to a page, which is a separate file that never changes. So a
manifest stays small, and a change rewrites only the manifest.
"""

from bisect import bisect_right
from collections.abc import Sequence
from typing import Final
from uuid import UUID

from msgspec import UNSET, Struct, UnsetType

from archive.names import FileName

PAGE_ENTRIES: Final = 1_000
SHORTENING_INTERVAL_MS: Final = 24 * 3_600_000
"""The least time between two rewrites of a copy's first object, because some programs trim all the time (E1)."""
LARGE_COPY_BYTES: Final = 1 << 20
LARGE_RENEWAL_INTERVAL_MS: Final = 24 * 3_600_000


class Entry(Struct, frozen=True, array_like=True, gc=False):
    """A manifest's entry for the object, or the page of objects, that covers the offsets [base_offset, end_offset).

    `size_bytes` counts only the batches, without any head.
    """

    name: FileName
    base_offset: int
    end_offset: int
    size_bytes: int
    newest_ms: int
    head_bytes: int = 0
    """The size of the head with which an object's file begins. It is 0 in the entry of a page."""
    stored_ms: int = 0
    """The wall time of the object's upload, or of the last backup that has compared it with the log and reused it.

    Retention counts from it if `newest_ms` is missing or far ahead.
    """


class Page(Struct, frozen=True, kw_only=True):
    topic_id: UUID
    partition: int
    objects: tuple[Entry, ...]


class Manifest(Struct, frozen=True, kw_only=True):
    """The list of the objects that hold a partition's records [start_offset, end_offset).

    The objects of `pages` come first, and then `objects`. The first object may begin below `start_offset`. The file of
    the first page may also list objects that end below `start_offset`. Such objects are not part of the manifest, and
    the page's entry does not cover them.
    """

    topic_id: UUID
    partition: int
    number: int
    """The manifest's number among the manifests of its partition, which begin at 1."""
    start_offset: int
    end_offset: int
    last_leader_epoch: int = -1
    """The leader epoch of the last batch that was uploaded, or -1 if there was no batch."""
    last_crc: int = -1
    """The CRC of the batch that ends at `end_offset`.

    It is set only in a cluster's own store, and is -1 if it is not known or if the batch was compacted.
    """
    pages: tuple[Entry, ...] = ()
    objects: tuple[Entry, ...] = ()
    shortened_ms: int | UnsetType = UNSET
    """When a backup has last rewritten the first object. Nodes never set it, and releases before 0.8.0 ignore it."""
    basis_offset: int | UnsetType = UNSET
    """The end of the log's basis when a node began this copy, if the log was no longer compacted by then.

    The copy then has none of the records that compaction had removed. Releases before 0.14.0 ignore and drop it.
    """
    damaged: tuple[tuple[int, int], ...] | UnsetType = UNSET
    """The (offset, next offset) of each range that was damaged in the log. A backup has placeholders there."""

    @property
    def size_bytes(self) -> int:
        return sum(entry.size_bytes for entry in (*self.pages, *self.objects))

    @property
    def has_trimmed_records(self) -> bool:
        """Whether the first object begins below `start_offset`."""
        entries = self.pages or self.objects
        return bool(entries) and entries[0].base_offset < self.start_offset


def renewal_age_ms(lag_ms: int, size_bytes: int) -> int:
    """Return the age at which a compacted partition's copy is renewed, so that removed values leave it too.

    `lag_ms` is `max.compaction.lag.ms`. A large copy waits at least a day, for which the two days of E1 leave room.
    """
    return lag_ms if size_bytes < LARGE_COPY_BYTES else max(lag_ms, LARGE_RENEWAL_INTERVAL_MS)


def entries_from(entries: Sequence[Entry], offset: int) -> tuple[Entry, ...]:
    """Return the entries that end after `offset`. `entries` must be in the order of their offsets."""
    ended_count = bisect_right(entries, offset, key=lambda entry: entry.end_offset)
    return tuple(entries[ended_count:])


def page_entry(name: str, objects: Sequence[Entry]) -> Entry:
    size_bytes = sum(entry.size_bytes for entry in objects)
    newest_ms = max(entry.newest_ms for entry in objects)
    return Entry(name, objects[0].base_offset, objects[-1].end_offset, size_bytes, newest_ms)


def is_gapless(entries: Sequence[Entry], start_offset: int, end_offset: int) -> bool:
    """Return whether the entries cover [start_offset, end_offset) without a gap and without an overlap."""
    if not entries:
        return start_offset == end_offset
    ends = [entry.end_offset for entry in entries]
    follow = [entry.base_offset for entry in entries[1:]] == ends[:-1]
    return follow and entries[0].base_offset <= start_offset <= end_offset == ends[-1]
