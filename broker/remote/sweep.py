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
URGENT_S: Final = -1.0
"""The due time of a listing that must not wait. It is negative, unlike any time of the loop's clock."""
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


class _DueListing(NamedTuple):
    due_s: float
    key: Key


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
        stored_numbers = await checkpoint_numbers(self._store)
        earlier_numbers = [number for number in stored_numbers if number < self._checkpoint.number]
        retired_numbers = earlier_numbers[:-1]
        kept = [self._checkpoint]
        if earlier_numbers:
            previous = await read_checkpoint(self._store, earlier_numbers[-1])
            kept.append(previous)
        for checkpoint in kept:
            await self._note(checkpoint, self._kept)
        keys = await self._partitions()
        for key in self._listings.keys() - keys:
            del self._listings[key]
        self._retired_count = len(retired_numbers)
        schedule_files = await unneeded_schedule_files(self._store, kept, self._checkpoint.number)
        await self._store.delete(schedule_files)
        for numbers in runs(retired_numbers, RETIRED_AT_ONCE):
            await self._retire(numbers, keys)
        has_topics = any(topic.has_records for checkpoint in kept for topic in checkpoint.topics)
        await self._list_due(keys, lists_all=not has_topics)
        lacking = [key for key, listing in self._listings.items() if listing.lacks_files]
        foreign_count = sum(listing.foreign_count for listing in self._listings.values())
        is_last = self._is_complete and not has_topics
        return Swept(deleted_count=self._deleted_count, foreign_count=foreign_count, is_last=is_last, lacking=lacking)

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
        keys = set(self._kept)
        keys.update((topic_id, index) for topic_id, index in self._listings if self._has_remote_storage(topic_id))
        seen_ids = {topic_id for topic_id, _ in self._listings}

        async def add_partitions(topic_id: UUID) -> None:
            if topic_id in seen_ids and self._has_remote_storage(topic_id):
                keys.update((topic_id, index) for index in range(len(self._image.topics[topic_id].partitions)))
            else:
                names = await self._store.folders(topic_prefix(topic_id))
                keys.update((topic_id, int(name)) for name in names if name.isascii() and name.isdigit())

        folders = await self._store.folders(TOPICS_PREFIX)
        topic_ids = filter(None, map(parse_topic_folder, folders))
        for some in runs(topic_ids, PARTITIONS_AT_ONCE):
            await gather(map(add_partitions, some))
        return keys

    def _has_remote_storage(self, topic_id: UUID) -> bool:
        topic = self._image.topics.get(topic_id)
        return topic is not None and has_remote_storage(topic.configs)

    def _requests_to_list(self, key: Key) -> int:
        """Estimate how many requests a listing takes. Before the first listing, each manifest counts as one file."""
        listing = self._listings.get(key)
        files_count = self._image.remote.partition(*key).number if listing is None else listing.files_count
        return 1 + files_count // LISTED_AT_ONCE

    async def _retire(self, numbers: list[int], keys: set[Key]) -> None:
        """Delete the files that only these retired checkpoints name, and then the checkpoints."""
        for number in numbers:
            with suppress(*LOST_FILE):
                checkpoint = await read_checkpoint(self._store, number)
                await self._note(checkpoint, self._retired)
        deleted_ids = self._topic_ids - self._image.topics.keys()
        deleted = {(topic_id, index) for topic_id, index in keys if topic_id in deleted_ids}
        changed = {key for key, copies in self._retired.items() if not copies.issubset(self._kept.get(key, ()))}
        for some in runs(sorted(changed | deleted), PARTITIONS_AT_ONCE):
            await gather(map(self._retire_partition, some))
        self._retired.clear()
        # The checkpoints go last, because they are the evidence for which files of other quorums were dropped (R3).
        await self._store.delete([checkpoint_key(number) for number in numbers])

    async def _retire_partition(self, key: Key) -> None:
        if key in self._listed and not self._listings[key].foreign_count:
            return  # it has only needed files left
        topic_id, _ = key
        is_in_use = key in self._kept and self._has_remote_storage(topic_id)
        is_listing_costlier = self._requests_to_list(key) > self._retired_count
        if is_in_use and is_listing_costlier:
            with suppress(*LOST_FILE):  # the listing finds out what is lost
                await self._delete_by_name(key)
                return
        await self._sweep_partition(key)

    async def _list_due(self, keys: set[Key], *, lists_all: bool) -> None:
        """List the partitions whose listing is due, until a newer checkpoint waits for its sweep.

        So even the first sweep of a controller, which finds that all are due, does not delay the next deletions.
        """
        lists_all = lists_all or sum(map(self._requests_to_list, keys)) <= SMALL_STORE_REQUESTS
        now_s = self._context.now_s
        unlisted = await Pace().collect(_DueListing(self._listing_due_s(key), key) for key in keys - self._listed)
        due = sorted(listing for listing in unlisted if lists_all or listing.due_s <= now_s)
        for some in runs(due, PARTITIONS_AT_ONCE):
            await gather(self._sweep_partition(listing.key) for listing in some)
            was_urgent = any(listing.due_s < 0 for listing in some)
            if lists_all or was_urgent:
                continue
            latest = self._context.image.remote.checkpoint
            has_newer_checkpoint = latest is not None and latest.number > self._checkpoint.number
            if has_newer_checkpoint:
                return

    def _listing_due_s(self, key: Key) -> float:
        """Return when the partition is to be listed, by the loop's clock."""
        topic_id, _ = key
        listing = self._listings.get(key, Listing(files_count=1))
        is_left_over = not self._has_remote_storage(topic_id) and listing.files_count > listing.foreign_count
        if is_left_over or listing.lacks_files:
            return URGENT_S
        return listing.next_s

    # ---- one partition

    async def _delete_by_name(self, key: Key) -> None:
        """Delete the files that the retired copies name and the kept copies do not, without a listing.

        Raises MissingFileError or DamagedFileError if a kept copy can't be read, and deletes nothing then.
        """
        partition = PartitionFiles(self._store, *key)
        kept = self._kept[key]
        only_retired = self._retired[key] - kept
        committed_number = self._image.remote.partition(*key).number
        names = await dropped_names(partition, kept, only_retired)
        files = await _parsed(partition, names)
        dropped = await keep(lambda file: not self._may_yet_be_committed(file, committed_number), files)
        await self._delete(partition, dropped)
        listing = self._listings.get(key)
        if listing is not None:
            # The count is an estimate, which must fall if a partition shrinks. Each checkpoint has added two files.
            files_count = max(0, listing.files_count + 2 * len(only_retired) - len(dropped))
            self._listings[key] = listing._replace(files_count=files_count)

    async def _sweep_partition(self, key: Key) -> None:
        """List a partition, delete its files that are not needed, and note the result."""
        is_large = self._requests_to_list(key) > 1
        async with self._listing_large if is_large else nullcontext():
            partition = PartitionFiles(self._store, *key)
            names = set[str]()
            pace = Pace()
            async for path in self._store.list(partition.prefix):
                names.add(path.removeprefix(partition.prefix))
                await pace.pause_if_due()
            listing = await self._delete_unnamed(partition, names)
        # Each partition has its own period, so that the listings spread out although the first sweep lists all.
        spread = (partition.topic_id.int + 389 * partition.partition) % 1_000
        share = 0.5 + spread / 2_000
        self._listings[key] = listing._replace(next_s=self._context.now_s + share * LISTING_PERIOD_S)
        self._listed.add(key)

    async def _delete_unnamed(self, partition: PartitionFiles, names: set[str]) -> Listing:
        """Delete those of a partition's listed files that are not needed, and remove them from `names`."""
        key = partition.topic_id, partition.partition
        kept = frozenset(self._kept.get(key, ()))
        retired = frozenset(self._retired.get(key, ()))
        is_gone = await self._is_gone(partition.topic_id)
        committed_number = self._image.remote.partition(*key).number

        def fingerprint() -> int:
            return hash((kept, retired, committed_number, is_gone, frozenset(names)))

        def is_garbage(file: PartitionKey) -> bool:
            if self._is_foreign(file):
                return False
            return is_gone or not self._may_yet_be_committed(file, committed_number)

        before = self._listings.get(key)
        if before is not None and before.fingerprint == fingerprint():
            return before
        try:
            named = await names_in(partition, kept, is_needed=True)
        except LOST_FILE:
            # Any object here may be one that the lost manifest or page names, so all stay (R3).
            self._is_complete = False
            return Listing(len(names), lacks_files=True)
        unnamed_names = await keep(lambda name: name not in named, names)
        unnamed = await _parsed(partition, unnamed_names)
        garbage = await keep(is_garbage, unnamed)
        foreign = await keep(self._is_foreign, unnamed)
        dropped = await self._dropped(partition, foreign, kept, retired) if foreign else []
        await self._delete(partition, [*garbage, *dropped])
        found_named_count = len(names) - len(unnamed_names)
        lacks_files = found_named_count < len(named)
        for some in runs(chain(garbage, dropped), DELETED_AT_ONCE):
            names.difference_update(file.name for file in some)
            await Pace().pause_if_due()
        return Listing(
            len(names),
            fingerprint=None if lacks_files else fingerprint(),
            foreign_count=len(foreign) - len(dropped),
            lacks_files=lacks_files,
        )

    def _is_foreign(self, file: PartitionKey) -> bool:
        """Whether another quorum wrote the file."""
        return file.writer_id != self._image.quorum_id

    def _may_yet_be_committed(self, file: PartitionKey, committed_number: int) -> bool:
        """Whether the file may belong to an upload of this quorum that is still under way (R3).

        Such a file has a higher number than the partition's committed manifest.
        """
        return not self._is_foreign(file) and file.number > committed_number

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
        is_latest = latest is not None and latest.token == self._checkpoint.token
        is_next_announced = image.remote.announced is not None
        if not is_latest or is_next_announced:
            self._is_complete = False
            return False
        return topic_id not in image.topics

    async def _dropped(
        self, partition: PartitionFiles, foreign: list[PartitionKey], kept: Copies, retired: Copies
    ) -> list[PartitionKey]:
        """Return the files among `foreign`, which other quorums wrote, that may be deleted.

        These are the files that a deletion of their topic, retention or a later manifest has dropped.
        """
        is_topic_deleted = partition.topic_id in self._topic_ids and partition.topic_id not in self._image.topics
        if is_topic_deleted:
            return foreign
        manifest_names = [name for name, _ in kept | retired]
        committed_numbers: dict[UUID, int] = {}
        for name in manifest_names:
            manifest = parse_key(partition.prefix + name)
            if manifest is not None:
                known_number = committed_numbers.get(manifest.writer_id, 0)
                committed_numbers[manifest.writer_id] = max(manifest.number, known_number)
        whole_copies = frozenset((name, 0) for name in manifest_names)  # each from offset 0 on
        once_named = await names_in(partition, whole_copies, is_needed=False)

        def is_dropped(file: PartitionKey) -> bool:
            if file.name in once_named:
                return True
            return file.number <= committed_numbers.get(file.writer_id, 0)

        return [file for file in foreign if is_dropped(file)]

    async def _delete(self, partition: PartitionFiles, files: list[PartitionKey]) -> None:
        """Delete these files: first objects, then pages, then manifests.

        In this order an interrupted sweep leaves the files that name the remaining objects, so the next sweep can
        finish.
        """
        for kind in (FileKind.OBJECT, FileKind.PAGE, FileKind.MANIFEST):
            keys_of_kind = (partition.prefix + file.name for file in files if file.kind is kind)
            for keys in runs(keys_of_kind, DELETED_AT_ONCE):
                await self._store.delete(keys)
                self._deleted_count += len(keys)


async def _parsed(partition: PartitionFiles, names: Iterable[str]) -> list[PartitionKey]:
    """Return the parts of these names, without the names that are not Kraft's."""
    files = await Pace().collect(parse_key(partition.prefix + name) for name in names)
    return list(filter(None, files))
