"""The sweep deletes the files that the store does not need.

No other code of a node deletes in the store. The controller runs it after each checkpoint that it has written.

The sweep decides by the image from which that checkpoint was made, and never by a later image or by a clock. Every
later image and checkpoint names only files that this image names, or files with a higher number. So a sweep is safe
even if it is slow, or if its controller has been replaced.

Invariant (R3): a file stays if one of the last two checkpoints names it, or if it may still be committed. A file that
another quorum wrote also stays, unless a checkpoint shows that the file was dropped, because a recovered quorum does
not know all commits.

The sweep compares the named files with the listed files, so it also finds the partitions that have lost a file.
"""

from collections import defaultdict
from collections.abc import AsyncIterator, Iterable
from contextlib import suppress
from typing import Final, NamedTuple
from uuid import UUID

from archive.checkpoints import Checkpoint, checkpoint_key, checkpoint_numbers, read_checkpoint
from archive.manifests import entries_from
from archive.names import TOPICS_PREFIX, FileKind, PartitionKey, parse_key
from archive.partition_files import PartitionFiles
from archive.store import DamagedFileError, MissingFileError, Store
from broker.remote.context import Key, RemoteContext
from broker.steps import Pace, runs
from metadata.image import Image

RETIRED_AT_ONCE: Final = 10
"""How many retired checkpoints one sweep reads and deletes. All checkpoints before the last two are retired."""
DELETED_AT_ONCE: Final = 1_000
BARRIER_TIMEOUT_S: Final = 5.0

Copies = frozenset[tuple[str, int]]
"""The manifests that some checkpoints name for one partition, each with the start offset from which it is needed."""


class Swept(NamedTuple):
    deleted_count: int
    foreign_count: int
    """The number of files that another quorum wrote and that were kept although no checkpoint names them."""
    is_last: bool
    """Whether no further sweep is needed, because no topic is stored and no file is left to delete."""
    lacking: list[Key]
    """The partitions for which one of the last two checkpoints names a file that the store does not have."""


class Settled(NamedTuple):
    """The result of sweeping one partition.

    The next sweep skips the partition if `fingerprint` shows that its files and its checkpoints are unchanged, unless
    the partition lacks files.
    """

    fingerprint: int
    foreign_count: int
    lacks_files: bool = False


class Sweep:
    """One pass over the store after a checkpoint, which deletes the files that are not needed.

    The caller keeps `settled` from one sweep to the next, so that unchanged partitions are skipped. `run` raises
    StoreError, and as `MetadataQuorum.barrier` does.
    """

    def __init__(
        self, context: RemoteContext, store: Store, checkpoint: Checkpoint, image: Image, settled: dict[Key, Settled]
    ) -> None:
        self._context = context
        self._store = store
        self._checkpoint = checkpoint
        self._image = image
        self._settled = settled
        self._kept: defaultdict[Key, set[tuple[str, int]]] = defaultdict(set)
        self._retired: defaultdict[Key, set[tuple[str, int]]] = defaultdict(set)
        self._topic_ids: set[UUID] = set()
        """The ids of the topics in any checkpoint that this sweep has read, whether kept or retired."""
        self._deleted_count = 0
        self._is_complete = True
        self._pace = Pace()

    async def run(self) -> Swept:
        earlier = [number for number in await checkpoint_numbers(self._store) if number < self._checkpoint.number]
        retired = earlier[:-1]
        kept = [self._checkpoint, *[await read_checkpoint(self._store, number) for number in earlier[-1:]]]
        for checkpoint in kept:
            await self._note(checkpoint, self._kept)
        for number in retired[:RETIRED_AT_ONCE]:
            with suppress(MissingFileError, DamagedFileError):
                await self._note(await read_checkpoint(self._store, number), self._retired)
        before = dict(self._settled)
        self._settled.clear()
        async for key, files in _by_partition(self._store):
            self._settled[key] = await self._sweep_partition(key, files, before.get(key))
        # Retired checkpoints go last, because they are the evidence for which files of other quorums were dropped.
        await self._store.delete([checkpoint_key(number) for number in retired[:RETIRED_AT_ONCE]])
        has_topics = any(topic.has_records for checkpoint in kept for topic in checkpoint.topics)
        is_last = self._is_complete and not has_topics and len(retired) <= RETIRED_AT_ONCE
        lacking = [key for key in self._kept if key not in self._settled or self._settled[key].lacks_files]
        foreign_count = sum(settled.foreign_count for settled in self._settled.values())
        return Swept(self._deleted_count, foreign_count, is_last, lacking)

    async def _note(self, checkpoint: Checkpoint, copies: defaultdict[Key, set[tuple[str, int]]]) -> None:
        for topic in checkpoint.topics:
            self._topic_ids.add(topic.topic_id)
            for index, copy in enumerate(topic.partitions):
                if copy.manifest is not None:
                    copies[topic.topic_id, index].add((copy.manifest, copy.start_offset))
            await self._pace.pause_if_due()

    async def _sweep_partition(self, key: Key, files: list[PartitionKey], before: Settled | None) -> Settled:
        kept, retired = frozenset(self._kept.get(key, ())), frozenset(self._retired.get(key, ()))
        is_gone = await self._is_gone(key[0])
        number = self._image.remote.partition(*key).number
        state = kept, retired, number, is_gone
        if before is not None and not before.lacks_files and before.fingerprint == _fingerprint(state, files):
            return before
        partition = PartitionFiles(self._store, *key)
        try:
            named = await self._names(partition, kept, is_needed=True)
        except (MissingFileError, DamagedFileError):
            # Any object here may be one that the lost manifest or page names, so all stay (R3).
            self._is_complete = False
            return Settled(0, 0, lacks_files=True)
        unnamed = [one for one in files if one.name not in named]
        own_id = self._image.quorum_id
        # A file with a higher number than the committed manifest may belong to an upload that is still under way.
        garbage = [one for one in unnamed if one.writer_id == own_id and (is_gone or one.number <= number)]
        foreign = [one for one in unnamed if one.writer_id != own_id]
        dropped = await self._dropped(partition, foreign, kept, retired) if foreign else []
        await self._delete(partition, [*garbage, *dropped])
        deleted = {*garbage, *dropped}
        fingerprint = _fingerprint(state, (file for file in files if file not in deleted))
        return Settled(fingerprint, len(foreign) - len(dropped), lacks_files=len(files) - len(unnamed) < len(named))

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
        once_named = await self._names(partition, frozenset((name, 0) for name, _ in kept | retired), is_needed=False)
        return [one for one in foreign if one.name in once_named or one.number <= numbers.get(one.writer_id, 0)]

    async def _names(self, partition: PartitionFiles, copies: Copies, *, is_needed: bool) -> set[str]:
        """Return the names of the manifests, pages and objects of these copies.

        With `is_needed`, a missing or damaged manifest or page raises its error. Otherwise such a file is skipped,
        because an earlier sweep may have deleted it.
        """
        names: set[str] = set()
        pages = set()
        for name, start_offset in sorted(copies):
            names.add(name)
            with suppress(*(() if is_needed else (MissingFileError, DamagedFileError))):
                manifest = await partition.read_manifest(name)
                names.update(entry.name for entry in entries_from(manifest.objects, start_offset))
                for page in entries_from(manifest.pages, start_offset):
                    first_offset = max(start_offset, page.base_offset)
                    if (page.name, first_offset) not in pages:
                        pages.add((page.name, first_offset))
                        names.add(page.name)
                        with suppress(*(() if is_needed else (MissingFileError, DamagedFileError))):
                            names.update(
                                one.name for one in entries_from(await partition.read_page(page), first_offset)
                            )
        return names

    async def _delete(self, partition: PartitionFiles, files: list[PartitionKey]) -> None:
        """Delete these files: first objects, then pages, then manifests.

        In this order an interrupted sweep leaves the files that name the remaining objects, so the next sweep can
        finish.
        """
        for kind in (FileKind.OBJECT, FileKind.PAGE, FileKind.MANIFEST):
            for keys in runs((partition.prefix + one.name for one in files if one.kind is kind), DELETED_AT_ONCE):
                await self._store.delete(keys)
                self._deleted_count += len(keys)


def _fingerprint(state: object, files: Iterable[PartitionKey]) -> int:
    return hash((state, frozenset(one.name for one in files)))


async def _by_partition(store: Store) -> AsyncIterator[tuple[Key, list[PartitionKey]]]:
    """List the store, and yield each partition's key together with all of that partition's files."""
    files: list[PartitionKey] = []
    pace = Pace()
    async for key in store.list(TOPICS_PREFIX):
        if (found := parse_key(key)) is None:
            continue
        if files and (found.topic_id, found.partition) != (files[0].topic_id, files[0].partition):
            yield (files[0].topic_id, files[0].partition), files
            files = []
        files.append(found)
        await pace.pause_if_due()
    if files:
        yield (files[0].topic_id, files[0].partition), files
