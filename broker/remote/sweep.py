"""The sweep deletes the files that the store does not need.

No other code of a node deletes in the store. The controller runs it after each checkpoint that it has written.

The sweep decides by the image from which that checkpoint was made, and never by a later image or by a file's age.
Every later image and checkpoint names only files that this image names, or files with a higher number. So a sweep is
safe even if it is slow, or if its controller has been replaced.

Invariant (R3): a file stays if one of the last two checkpoints names it, or if it may still be committed. A file that
another quorum wrote also stays, unless a checkpoint shows that the file was dropped, because a recovered quorum does
not know all commits.

A year of one partition has 100,000 objects, so a sweep does not list the whole store:

1. For each *retired* checkpoint, which is any before the last two, it deletes the files that only this checkpoint
   names, and then the checkpoint. It lists the partitions of deleted topics, and those for which that is cheaper than
   to compare their manifests.
2. It lists the partitions whose listing is due, which happens at least once a day. That finds the files that no
   checkpoint has ever named, and the partitions that have lost a file.
"""

import asyncio
from collections import defaultdict
from collections.abc import Iterable
from contextlib import nullcontext, suppress
from itertools import chain
from typing import Final, NamedTuple
from uuid import UUID

from archive.checkpoints import Checkpoint, checkpoint_key, checkpoint_numbers, read_checkpoint
from archive.lost_index import LOST_FILE
from archive.names import TOPICS_PREFIX, FileKind, PartitionKey, parse_key, parse_topic_folder, topic_prefix
from archive.partition_files import PartitionFiles
from archive.store import Store
from broker.remote.context import Key, RemoteContext
from broker.remote.named_files import Copies, dropped_names, names_in
from broker.remote.uploaded_schedules import unneeded_schedule_files
from broker.steps import Pace, gather, keep, runs
from metadata.image import Image
from metadata.remote.topic_rules import has_remote_storage

RETIRED_AT_ONCE: Final = 10
"""How many retired checkpoints are in memory together."""
PARTITIONS_AT_ONCE: Final = 16
DELETED_AT_ONCE: Final = 1_000
LISTED_AT_ONCE: Final = 1_000
"""How many files one request to a bucket lists."""
SMALL_STORE_REQUESTS: Final = 32
"""A store that this many requests can list is listed whole by every sweep."""
LISTING_PERIOD_S: Final = 20 * 3600.0
"""The longest time until a partition is listed again. The rest of a day is left for a sweep that is late."""
BARRIER_TIMEOUT_S: Final = 5.0


class Swept(NamedTuple):
    deleted_count: int
    foreign_count: int
    """The number of files that another quorum wrote and that were kept although no checkpoint names them."""
    is_last: bool
    """Whether no further sweep is needed, because no topic has remote storage and no file is left to delete."""
    lacking: list[Key]
    """The partitions for which one of the last two checkpoints names a file that the store does not have."""


class Listing(NamedTuple):
    """What the last listing of one partition has found."""

    files_count: int
    next_s: float = 0.0
    """When the partition is to be listed again, by the loop's clock."""
    fingerprint: int | None = None
    """A hash of the partition's files and checkpoints. While it stays the same, no manifest needs to be read."""
    foreign_count: int = 0
    lacks_files: bool = False


class Sweep:
    """One pass over the store after a checkpoint, which deletes the files that are not needed.

    The caller keeps `listings` from one sweep to the next. `run` raises StoreError, and as `MetadataQuorum.barrier`
    does.
    """

    def __init__(
        self, context: RemoteContext, store: Store, checkpoint: Checkpoint, image: Image, listings: dict[Key, Listing]
    ) -> None:
        self._context = context
        self._store = store
        self._checkpoint = checkpoint
        self._image = image
        self._listings = listings
        self._kept: defaultdict[Key, set[tuple[str, int]]] = defaultdict(set)
        self._retired: defaultdict[Key, set[tuple[str, int]]] = defaultdict(set)
        """The copies of the retired checkpoints that are being handled."""
        self._retired_count = 0
        self._topic_ids: set[UUID] = set()
        """The ids of the topics in any checkpoint that this sweep has read, whether kept or retired."""
        self._listed: set[Key] = set()
        self._listing_large = asyncio.Lock()
        """Large partitions are listed one at a time, because all their names are in memory meanwhile."""
        self._deleted_count = 0
        self._is_complete = True

    async def run(self) -> Swept:
        earlier = [number for number in await checkpoint_numbers(self._store) if number < self._checkpoint.number]
        kept = [self._checkpoint, *[await read_checkpoint(self._store, number) for number in earlier[-1:]]]
        for checkpoint in kept:
            await self._note(checkpoint, self._kept)
        keys = await self._partitions()
        for key in self._listings.keys() - keys:
            del self._listings[key]
        self._retired_count = len(earlier[:-1])
        await self._store.delete(await unneeded_schedule_files(self._store, kept, self._checkpoint.number))
        for numbers in runs(earlier[:-1], RETIRED_AT_ONCE):
            await self._retire(numbers, keys)
        has_topics = any(topic.has_records for checkpoint in kept for topic in checkpoint.topics)
        await self._list_due(keys, lists_all=not has_topics)
        lacking = [key for key, listing in self._listings.items() if listing.lacks_files]
        foreign_count = sum(listing.foreign_count for listing in self._listings.values())
        return Swept(self._deleted_count, foreign_count, self._is_complete and not has_topics, lacking)

    async def _note(self, checkpoint: Checkpoint, copies: defaultdict[Key, set[tuple[str, int]]]) -> None:
        pace = Pace()
        for topic in checkpoint.topics:
            self._topic_ids.add(topic.topic_id)
            for index, copy in enumerate(topic.partitions):
                if copy.manifest is not None:
                    copies[topic.topic_id, index].add((copy.manifest, copy.start_offset))
            await pace.pause_if_due()

    # ---- which partitions

    async def _partitions(self) -> set[Key]:
        """Return the partitions that may have files.

        The store is asked for a topic's partitions if the image can't tell, or if no earlier sweep has seen the topic.
        """
        keys = {*self._kept, *(key for key in self._listings if self._has_remote_storage(key[0]))}
        seen_ids = {topic_id for topic_id, _ in self._listings}

        async def add_partitions(topic_id: UUID) -> None:
            if topic_id in seen_ids and self._has_remote_storage(topic_id):
                keys.update((topic_id, index) for index in range(len(self._image.topics[topic_id].partitions)))
            else:
                names = await self._store.folders(topic_prefix(topic_id))
                keys.update((topic_id, int(name)) for name in names if name.isascii() and name.isdigit())

        topic_ids = filter(None, map(parse_topic_folder, await self._store.folders(TOPICS_PREFIX)))
        for some in runs(topic_ids, PARTITIONS_AT_ONCE):
            await gather(map(add_partitions, some))
        return keys

    def _has_remote_storage(self, topic_id: UUID) -> bool:
        return (topic := self._image.topics.get(topic_id)) is not None and has_remote_storage(topic.configs)

    def _requests_to_list(self, key: Key) -> int:
        """Estimate how many requests a listing takes. Before the first listing, each manifest counts as one file."""
        listing = self._listings.get(key)
        files_count = self._image.remote.partition(*key).number if listing is None else listing.files_count
        return 1 + files_count // LISTED_AT_ONCE

    async def _retire(self, numbers: list[int], keys: set[Key]) -> None:
        """Delete the files that only these retired checkpoints name, and then the checkpoints."""
        for number in numbers:
            with suppress(*LOST_FILE):
                await self._note(await read_checkpoint(self._store, number), self._retired)
        deleted_ids = self._topic_ids - self._image.topics.keys()
        changed = [key for key, copies in self._retired.items() if not copies <= self._kept.get(key, set())]
        for some in runs(sorted({*changed, *(key for key in keys if key[0] in deleted_ids)}), PARTITIONS_AT_ONCE):
            await gather(map(self._retire_partition, some))
        self._retired.clear()
        # The checkpoints go last, because they are the evidence for which files of other quorums were dropped (R3).
        await self._store.delete([checkpoint_key(number) for number in numbers])

    async def _retire_partition(self, key: Key) -> None:
        if key in self._listed and not self._listings[key].foreign_count:
            return  # it has only needed files left
        if key in self._kept and self._has_remote_storage(key[0]) and self._requests_to_list(key) > self._retired_count:
            with suppress(*LOST_FILE):  # the listing finds out what is lost
                await self._delete_by_name(key)
                return
        await self._sweep_partition(key)

    async def _list_due(self, keys: set[Key], *, lists_all: bool) -> None:
        """List the partitions whose listing is due, until a newer checkpoint waits for its sweep.

        So even the first sweep of a controller, which finds that all are due, does not delay the next deletions.
        """
        lists_all = lists_all or sum(map(self._requests_to_list, keys)) <= SMALL_STORE_REQUESTS

        def due_s(key: Key) -> float:
            listing = self._listings.get(key, Listing(files_count=1))
            is_left_over = not self._has_remote_storage(key[0]) and listing.files_count > listing.foreign_count
            return -1.0 if is_left_over or listing.lacks_files else listing.next_s

        now_s = self._context.now_s
        due_times = await Pace().collect((due_s(key), key) for key in keys - self._listed)
        due = sorted(due_time for due_time in due_times if lists_all or due_time[0] <= now_s)
        for some in runs(due, PARTITIONS_AT_ONCE):
            await gather(self._sweep_partition(key) for _, key in some)
            latest = self._context.image.remote.checkpoint
            if not lists_all and some[0][0] >= 0 and latest is not None and latest.number > self._checkpoint.number:
                return

    # ---- one partition

    async def _delete_by_name(self, key: Key) -> None:
        """Delete the files that the retired copies name and the kept copies do not, without a listing.

        Raises MissingFileError or DamagedFileError if a kept copy can't be read, and deletes nothing then.
        """
        partition = PartitionFiles(self._store, *key)
        kept = self._kept[key]
        retired = self._retired[key]
        number = self._image.remote.partition(*key).number
        own_id = self._image.quorum_id
        files = await _parsed(partition, await dropped_names(partition, kept, retired - kept))
        dropped = await keep(lambda file: file.writer_id != own_id or file.number <= number, files)
        await self._delete(partition, dropped)
        if (listing := self._listings.get(key)) is not None:
            # The count is an estimate, which must fall if a partition shrinks. Each checkpoint has added two files.
            files_count = max(0, listing.files_count + 2 * len(retired - kept) - len(dropped))
            self._listings[key] = listing._replace(files_count=files_count)

    async def _sweep_partition(self, key: Key) -> None:
        """List a partition, delete its files that are not needed, and note the result."""
        async with self._listing_large if self._requests_to_list(key) > 1 else nullcontext():
            partition = PartitionFiles(self._store, *key)
            names = set[str]()
            pace = Pace()
            async for path in self._store.list(partition.prefix):
                names.add(path.removeprefix(partition.prefix))
                await pace.pause_if_due()
            listing = await self._delete_unnamed(partition, names)
        # Each partition has its own period, so that the listings spread out although the first sweep lists all.
        share = 0.5 + (key[0].int + 389 * key[1]) % 1_000 / 2_000
        self._listings[key] = listing._replace(next_s=self._context.now_s + share * LISTING_PERIOD_S)
        self._listed.add(key)

    async def _delete_unnamed(self, partition: PartitionFiles, names: set[str]) -> Listing:
        """Delete those of a partition's listed files that are not needed, and remove them from `names`."""
        key = partition.topic_id, partition.partition
        kept = frozenset(self._kept.get(key, ()))
        retired = frozenset(self._retired.get(key, ()))
        is_gone = await self._is_gone(key[0])
        number = self._image.remote.partition(*key).number
        state = kept, retired, number, is_gone
        if (before := self._listings.get(key)) is not None and before.fingerprint == hash((state, frozenset(names))):
            return before
        try:
            named = await names_in(partition, kept, is_needed=True)
        except LOST_FILE:
            # Any object here may be one that the lost manifest or page names, so all stay (R3).
            self._is_complete = False
            return Listing(len(names), lacks_files=True)
        unnamed_names = await keep(lambda name: name not in named, names)
        unnamed = await _parsed(partition, unnamed_names)
        own_id = self._image.quorum_id
        # A file with a higher number than the committed manifest may belong to an upload that is still under way.
        garbage = await keep(lambda file: file.writer_id == own_id and (is_gone or file.number <= number), unnamed)
        foreign = await keep(lambda file: file.writer_id != own_id, unnamed)
        dropped = await self._dropped(partition, foreign, kept, retired) if foreign else []
        await self._delete(partition, [*garbage, *dropped])
        lacks_files = len(names) - len(unnamed_names) < len(named)
        for some in runs(chain(garbage, dropped), DELETED_AT_ONCE):
            names.difference_update(file.name for file in some)
            await Pace().pause_if_due()
        return Listing(
            len(names),
            fingerprint=None if lacks_files else hash((state, frozenset(names))),
            foreign_count=len(foreign) - len(dropped),
            lacks_files=lacks_files,
        )

    async def _is_gone(self, topic_id: UUID) -> bool:
        """Return whether the topic is certainly deleted, so that this quorum's unnamed files of it may all be deleted.

        A topic that neither the sweep's image nor a checkpoint has may just be new. Its files were listed already, so
        an up-to-date image has the topic unless it is deleted. Even then a later checkpoint could name the topic, so
        the answer is True only if no later checkpoint was announced.
        """
        if topic_id in self._image.topics:
            return False
        if topic_id in self._topic_ids:
            return True
        await self._context.node.quorum.barrier(timeout_s=BARRIER_TIMEOUT_S)
        image = self._context.image
        latest = image.remote.checkpoint
        if image.remote.announced is not None or latest is None or latest.token != self._checkpoint.token:
            self._is_complete = False
            return False
        return topic_id not in image.topics

    async def _dropped(
        self, partition: PartitionFiles, foreign: list[PartitionKey], kept: Copies, retired: Copies
    ) -> list[PartitionKey]:
        """Return the files among `foreign`, which other quorums wrote, that may be deleted.

        These are the files that a deletion of their topic, retention or a later manifest has dropped.
        """
        if partition.topic_id in self._topic_ids and partition.topic_id not in self._image.topics:
            return foreign
        numbers: dict[UUID, int] = {}
        for name, _ in kept | retired:
            if (manifest := parse_key(partition.prefix + name)) is not None:
                numbers[manifest.writer_id] = max(manifest.number, numbers.get(manifest.writer_id, 0))
        once_named = await names_in(partition, frozenset((name, 0) for name, _ in kept | retired), is_needed=False)
        return [file for file in foreign if file.name in once_named or file.number <= numbers.get(file.writer_id, 0)]

    async def _delete(self, partition: PartitionFiles, files: list[PartitionKey]) -> None:
        """Delete these files: first objects, then pages, then manifests.

        In this order an interrupted sweep leaves the files that name the remaining objects, so the next sweep can
        finish.
        """
        for kind in (FileKind.OBJECT, FileKind.PAGE, FileKind.MANIFEST):
            for keys in runs((partition.prefix + file.name for file in files if file.kind is kind), DELETED_AT_ONCE):
                await self._store.delete(keys)
                self._deleted_count += len(keys)


async def _parsed(partition: PartitionFiles, names: Iterable[str]) -> list[PartitionKey]:
    """Return the parts of these names, without the names that are not Kraft's."""
    return list(filter(None, await Pace().collect(parse_key(partition.prefix + name) for name in names)))
