"""Finds the files that checkpoints name for one partition, by reading their manifests and pages."""

from collections.abc import Set as AbstractSet
from contextlib import suppress
from typing import NamedTuple

from msgspec.structs import astuple, replace

from archive.lost_index import LOST_FILE
from archive.manifests import Entry, entries_from
from archive.partition_files import PartitionFiles

Copies = AbstractSet[tuple[str, int]]
"""The manifests that some checkpoints name for one partition, each with the start offset from which it is needed."""


class _Named(NamedTuple):
    """What one copy's manifest names directly: itself and its own objects, and its pages from their needed offsets."""

    names: set[str]
    pages: set[Entry]


async def names_in(partition: PartitionFiles, copies: Copies, *, is_needed: bool) -> set[str]:
    """Return the names of the manifests, pages and objects of these copies.

    With `is_needed`, a missing or damaged manifest or page raises its error. Otherwise such a file names only itself,
    because an earlier sweep may have deleted it.
    """
    manifests = await _read_manifests(partition, copies, is_needed=is_needed)
    return await _with_pages(partition, manifests, frozenset(), is_needed=is_needed)


async def dropped_names(partition: PartitionFiles, kept: Copies, retired: Copies) -> set[str]:
    """Return the names that the retired copies have and the kept copies lack. Raises if a kept file can't be read.

    A page that all copies share is not read. Within one copy an offset has only one object, so no copy names the
    objects of that page anywhere else.
    """
    needed = await _read_manifests(partition, kept, is_needed=True)
    former = await _read_manifests(partition, retired, is_needed=False)
    shared = set.intersection(*(named.pages for named in (*needed, *former)))
    once_named = await _with_pages(partition, former, shared, is_needed=False)
    return once_named - await _with_pages(partition, needed, shared, is_needed=True)


async def _read_manifests(partition: PartitionFiles, copies: Copies, *, is_needed: bool) -> list[_Named]:
    found = []
    for name, start_offset in sorted(copies):
        found.append(named := _Named({name}, set()))
        with suppress(*(() if is_needed else LOST_FILE)):
            manifest = await partition.read_manifest(name)
            named.names.update(entry.name for entry in entries_from(manifest.objects, start_offset))
            pages = entries_from(manifest.pages, start_offset)
            named.pages.update(replace(page, base_offset=max(start_offset, page.base_offset)) for page in pages)
    return found


async def _with_pages(
    partition: PartitionFiles, manifests: list[_Named], skipped: AbstractSet[Entry], *, is_needed: bool
) -> set[str]:
    """Return the names in these manifests and in their pages, except the `skipped` pages."""
    names = {name for named in manifests for name in named.names}
    for page in sorted({page for named in manifests for page in named.pages} - skipped, key=astuple):
        names.add(page.name)
        with suppress(*(() if is_needed else LOST_FILE)):
            names.update(entry.name for entry in await partition.read_page(page))
    return names
