"""`kraft backup --keep`: after a complete checkpoint, deletes old checkpoints and the files that no checkpoint needs.

Invariant (R7): every checkpoint that exists has all its files, even if the deletion is interrupted or other backups run
at the same time. A killed command would leave a lock behind, so the order of the steps ensures this instead:

- Checkpoints are deleted before files. The next run deletes the files that an interrupted run has left.
- Only files that were listed before the new checkpoint was written are deleted. A backup that had begun by then can't
  write its checkpoint any more, and the files of a later backup are not in the list.
- A later backup may continue the copies of an old checkpoint. `backup_run.publish` explains why that is noticed.
- No file is deleted unless every checkpoint of the last listing could still be read.

The second step needs a store that honours conditional writes. A backup warns if its store does not.

Invariant (R8): a checkpoint is deleted only if a later complete checkpoint continues it. So the last checkpoint of
another cluster stays, and so does the last checkpoint of a history that this cluster has left.
"""

from collections import defaultdict
from dataclasses import dataclass, field
from typing import Final, NamedTuple
from uuid import UUID

from msgspec.structs import replace

from archive.checkpoints import Checkpoint, checkpoint_key, checkpoint_numbers
from archive.completeness import is_complete
from archive.histories import continues
from archive.manifests import Entry, entries_from
from archive.names import TOPICS_PREFIX, FileKind, PartitionKey, parse_key, partition_prefix
from archive.partition_files import PartitionFiles
from archive.store import DamagedFileError, MissingFileError, Store, StoreError, missing_file, truncated_file
from broker.steps import runs
from cli.backups.backup_run import WRITER
from cli.backups.checkpoint_history import read_checkpoints
from cli.backups.earlier_backups import covers
from cli.backups.workers import run_jobs
from cli.terminal.failure import Failure

DELETED_AT_ONCE: Final = 1_000


class Partition(NamedTuple):
    topic_id: UUID
    number: int


class UsedManifest(NamedTuple):
    """A manifest that a checkpoint uses: its file name, and the first offset needed from it."""

    name: str
    start_offset: int


Copies = defaultdict[Partition, set[UsedManifest]]
"""The manifests that some checkpoints use, by partition."""


class Keep(NamedTuple):
    """The value of `--keep`: either the number of complete checkpoints to keep, or the age up to which to keep them."""

    complete_count: int | None = None
    age_ms: int | None = None


class LostTopic(NamedTuple):
    """A deleted topic that no remaining checkpoint has."""

    name: str
    last_number: int
    """The number of the last checkpoint that had the topic."""


@dataclass
class Deletion:
    """The checkpoints and files that `--keep` has deleted, or the checkpoints that it plans to delete."""

    checkpoints: list[int] = field(default_factory=list)
    lost_topics: list[LostTopic] = field(default_factory=list)
    spared: list[int] = field(default_factory=list)
    """The expired checkpoints that stay, because each is the last of a history that this cluster does not continue."""
    files_count: int = 0
    size_bytes: int = 0
    failure: str | None = None
    """The error that stopped the deletion early, or None."""


async def plan_deletion(store: Store, newest: Checkpoint, keep: Keep) -> Deletion:
    """Return the checkpoints that `keep` allows to delete, given the complete checkpoint `newest`. Raises StoreError.

    If `keep` is a number, only complete checkpoints of this history with the same `--topics` count. So neither a week
    of failures nor frequent backups of a few topics push out good checkpoints. An age is measured back from the time of
    `newest`, so only the cluster's clock matters.
    """
    deletion = Deletion()
    complete_count = 1
    kept_ids = {topic.topic_id for topic in newest.topics}
    expired_topics: dict[UUID, LostTopic] = {}
    successors = [newest]
    earlier = [number for number in reversed(await checkpoint_numbers(store)) if number < newest.number]
    async for number, older in read_checkpoints(store, earlier):
        if isinstance(older, StoreError):
            raise _unreadable(older)
        is_alike = _has_same_scope(older, newest)
        if keep.age_ms is not None:
            has_expired = older.created_ms < newest.created_ms - keep.age_ms
        else:
            has_expired = complete_count >= (keep.complete_count or 1)
        # A backup of the whole cluster may delete checkpoints of any pattern, and any other backup only its own.
        may_delete = is_alike or _is_of_whole_cluster(newest)
        is_due = has_expired and may_delete
        if is_due and _is_superseded(older, successors):
            deletion.checkpoints.insert(0, number)
            for topic in older.topics:
                expired_topics.setdefault(topic.topic_id, LostTopic(topic.name, number))
        else:
            if is_due:
                deletion.spared.insert(0, number)
            counts_towards_keep = is_alike and is_complete(older) and continues(newest, older)
            if counts_towards_keep:
                complete_count += 1
            kept_ids.update(topic.topic_id for topic in older.topics)
        if is_complete(older):
            successors.append(replace(older, topics=(), groups={}, sections={}))  # these parts can be large
    deletion.lost_topics = [topic for topic_id, topic in expired_topics.items() if topic_id not in kept_ids]
    return deletion


def _is_of_whole_cluster(checkpoint: Checkpoint) -> bool:
    return checkpoint.access is not None


def _has_same_scope(older: Checkpoint, newest: Checkpoint) -> bool:
    """Whether both checkpoints have the same `--topics`, and both or neither are of the whole cluster."""
    if older.pattern != newest.pattern:
        return False
    return _is_of_whole_cluster(older) == _is_of_whole_cluster(newest)


def _is_superseded(older: Checkpoint, successors: list[Checkpoint]) -> bool:
    """Whether one of these later complete checkpoints covers the topics of `older` and continues it (R8)."""
    return any(covers(later, older.pattern) and continues(later, older) for later in successors)


def _unreadable(error: StoreError) -> StoreError:
    return StoreError(f"{error}; it is not known which files that checkpoint needs, until you move it away")


class Pruning:
    """Carries out `--keep`. Call `list_files` just before the new checkpoint is written, and `delete` afterwards."""

    def __init__(self, store: Store, keep: Keep) -> None:
        self._store = store
        self._keep = keep
        self._sizes: dict[str, int] = {}
        self._done = Deletion()

    async def list_files(self) -> None:
        try:
            self._sizes = await self._store.sizes(TOPICS_PREFIX)
        except StoreError as error:
            self._done.failure = str(error)

    async def delete(self, newest: Checkpoint) -> Deletion:
        """Delete the expired checkpoints and the files that are not needed any more, and return what was deleted.

        An error of the store is not raised, but returned in `failure`. Raises Failure if `newest` itself lacks a file.
        """
        if self._done.failure is not None:
            return self._done
        try:
            needed_by_newest = await self._checked_files_of(newest)
            candidates = self._sizes.keys() - needed_by_newest
            plan = await plan_deletion(self._store, newest, self._keep)
            await self._delete_checkpoints(plan)
            unneeded = await self._without_needed(candidates)
            await self._delete_files(unneeded)
        except StoreError as error:
            self._done.failure = str(error)
        return self._done

    async def _checked_files_of(self, newest: Checkpoint) -> set[str]:
        """Return the keys of all files that the new checkpoint needs. Raises Failure if one is missing or truncated.

        The check comes before any deletion, because this checkpoint is about to replace the older checkpoints.
        """
        copies: Copies = defaultdict(set)
        _note_copies(newest, copies)
        needed: set[str] = set()

        async def check(partition: Partition) -> None:
            needed_sizes = await self._files_of(partition, copies[partition])
            for file_key, size_bytes in needed_sizes.items():
                if file_key not in self._sizes:
                    raise missing_file(self._store, file_key)
                if self._sizes[file_key] < size_bytes:
                    raise truncated_file(self._store, file_key, size_bytes)
                needed.add(file_key)

        try:
            await run_jobs(list(copies), check)
        except (DamagedFileError, MissingFileError) as error:
            message = f"checkpoint {newest.number} can't be restored, so nothing was deleted: {error}; back up again"
            raise Failure(message) from None
        return needed

    async def _without_needed(self, keys: set[str]) -> set[str]:
        """Return the keys that are safe to delete: files that a backup wrote, and that no existing checkpoint needs."""
        copies = await self._copies_in_use()
        candidates = _written_by_backups(keys - _manifest_keys(copies))
        unneeded = set(candidates)

        async def spare(partition: Partition) -> None:
            try:
                needed = await self._files_of(partition, copies[partition])
            except (DamagedFileError, MissingFileError):
                # Any file of the partition may belong to the unreadable manifest, so all are kept until that manifest's
                # checkpoint has expired.
                unneeded.difference_update(key for key, file in candidates.items() if _partition_of(file) == partition)
            else:
                unneeded.difference_update(needed)

        # If only manifests of a partition are candidates, as when it has only grown, nothing has to be read, because
        # the checkpoints name the needed manifests directly.
        partitions = {_partition_of(file) for file in candidates.values() if file.kind is not FileKind.MANIFEST}
        await run_jobs(partitions, spare)
        return unneeded

    async def _copies_in_use(self) -> Copies:
        """Return the manifests that the existing checkpoints use. Raises StoreError if a checkpoint is unreadable."""
        copies: Copies = defaultdict(set)
        numbers = await checkpoint_numbers(self._store)
        read_count = 0
        async for _, checkpoint in read_checkpoints(self._store, numbers):
            if isinstance(checkpoint, StoreError):
                raise _unreadable(checkpoint)
            _note_copies(checkpoint, copies)
            read_count += 1
        if read_count < len(numbers):
            # A checkpoint that is newer than the listing may have replaced the missing one, and use its files (R7).
            raise StoreError("another backup has just deleted a checkpoint, so the files are left to the next run")
        return copies

    async def _files_of(self, partition: Partition, copies: set[UsedManifest]) -> dict[str, int]:
        """Return the key of each file that these copies of a partition need, with the least size that it must have."""
        files = PartitionFiles(self._store, partition.topic_id, partition.number)
        sizes: dict[str, int] = {}
        pages: dict[Entry, tuple[Entry, ...]] = {}
        for name, start_offset in copies:
            manifest = await files.read_manifest(name)
            sizes[name] = 0
            objects = list(entries_from(manifest.objects, start_offset))
            for page in entries_from(manifest.pages, start_offset):
                if page not in pages:
                    pages[page] = await files.read_page(page)
                sizes[page.name] = 0
                objects += entries_from(pages[page], start_offset)
            sizes |= {entry.name: entry.head_bytes + entry.size_bytes for entry in objects}
        return {files.prefix + name: size_bytes for name, size_bytes in sizes.items()}

    async def _delete_checkpoints(self, plan: Deletion) -> None:
        self._done.spared = plan.spared
        # The oldest go first, because a store that protects files for a time refuses only the younger ones.
        for number in plan.checkpoints:
            await self._store.delete([checkpoint_key(number)])
            self._done.checkpoints.append(number)
            self._done.lost_topics += [topic for topic in plan.lost_topics if topic.last_number == number]

    async def _delete_files(self, keys: set[str]) -> None:
        for some in runs(sorted(keys), DELETED_AT_ONCE):
            await self._store.delete(some)
            self._done.files_count += len(some)
            self._done.size_bytes += sum(self._sizes[key] for key in some)


def _note_copies(checkpoint: Checkpoint, copies: Copies) -> None:
    for topic in checkpoint.topics:
        for index, copy in enumerate(topic.partitions):
            if copy.manifest is not None:
                copies[Partition(topic.topic_id, index)].add(UsedManifest(copy.manifest, copy.start_offset))


def _manifest_keys(copies: Copies) -> set[str]:
    keys: set[str] = set()
    for partition, manifests in copies.items():
        prefix = partition_prefix(partition.topic_id, partition.number)
        keys.update(prefix + manifest.name for manifest in manifests)
    return keys


def _written_by_backups(keys: set[str]) -> dict[str, PartitionKey]:
    """Return the keys of the objects, pages and manifests that a backup wrote, each with its parts."""
    files: dict[str, PartitionKey] = {}
    for key in keys:
        file = parse_key(key)
        if file is not None and file.writer_id == WRITER.writer_id:
            files[key] = file
    return files


def _partition_of(file: PartitionKey) -> Partition:
    return Partition(file.topic_id, file.partition)
