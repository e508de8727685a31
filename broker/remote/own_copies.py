"""Repairs a cluster's own copies when it takes its store back from another owner, such as a rehearsal.

The other owner has copied the compacted topics under new ids, and its sweep has deleted the old files. The sweep has
also deleted each manifest that the owner replaced by a longer manifest. This cluster's metadata still names these
files, so without a repair its uploads could never go on.

A topic that the other owner has deleted can't be repaired if its records had left the disks. The take-over names it.
"""

from contextlib import suppress
from itertools import compress
from typing import Final

from msgspec.structs import replace

from archive.checkpoints import Checkpoint
from archive.manifests import Manifest
from archive.names import Writer, parse_key
from archive.partition_files import PartitionFiles
from archive.store import DamagedFileError, MissingFileError, Store
from broker import steps
from broker.remote.adoption import batch_before
from broker.remote.context import Key, RemoteContext
from broker.remote.uploads import manifest_change
from broker.replication.tiered_records import CopyEnd, is_same_batch
from metadata.bounds import MAX_CHANGES_PER_COMMAND
from metadata.remote.remote_changes import NewManifest, StorePartitions
from metadata.remote.remote_state import UploadedPartition
from wire.errors import ErrorCode, RefusedError

PARTITIONS_AT_ONCE: Final = 16


async def repair_own_copies(context: RemoteContext, store: Store, checkpoint: Checkpoint) -> None:
    """Replace each copy that the metadata names but that has lost files, unless `checkpoint` has the same manifest.

    `checkpoint` is the other owner's checkpoint. Raises StoreError, and as `RemoteContext.commit` does.
    """
    image = context.image
    named = {
        (topic.topic_id, partition): copy.manifest
        for topic in checkpoint.topics
        for partition, copy in enumerate(topic.partitions)
    }
    doubted = [
        (topic_id, partition)
        for topic_id, partitions in image.remote.topics.items()
        for partition, uploaded in partitions.items()
        if uploaded.has_records and uploaded.manifest != named.get((topic_id, partition))
    ]
    changes: list[NewManifest] = []
    for keys in steps.runs(doubted, PARTITIONS_AT_ONCE):
        changes += filter(None, await steps.gather(_repair(context, store, key, named.get(key)) for key in keys))
    for some in steps.runs(changes, MAX_CHANGES_PER_COMMAND):
        await context.commit(StorePartitions(changes=tuple(some)))
    # The quorum ignores a change without an error if the partition's leader epoch has changed meanwhile.
    if any(context.uploaded((change.topic_id, change.partition)).number < change.number for change in changes):
        raise RefusedError(ErrorCode.LEADER_NOT_AVAILABLE, "a tiered partition has a new leader: run this again")


async def find_swept_records(context: RemoteContext, store: Store, checkpoint: Checkpoint) -> dict[Key, int]:
    """Find the partitions that the checkpoint has no copy of, and whose freed records the store has deleted.

    Return for each the offset at which its records on the disks begin. Raises StoreError.
    """

    async def is_swept(key: Key) -> bool:
        own = context.uploaded(key)
        files = PartitionFiles(store, *key)
        try:
            await files.check_presence(await files.read_manifest(own.manifest or ""), own.start_offset)
        except (MissingFileError, DamagedFileError):
            return True
        return False

    image = context.image
    kept = {topic.topic_id for topic in checkpoint.topics if topic.has_records}
    doubted = [
        (topic_id, partition)
        for topic_id, partitions in image.remote.topics.items()
        if topic_id not in kept and topic_id in image.topics
        for partition, uploaded in sorted(partitions.items())
        if uploaded.is_freed and uploaded.manifest is not None
    ]
    swept: list[Key] = []
    for keys in steps.runs(doubted, PARTITIONS_AT_ONCE):
        swept += compress(keys, await steps.gather(map(is_swept, keys)))
    return {key: context.uploaded(key).local_start_offset for key in swept}


async def _repair(context: RemoteContext, store: Store, key: Key, other_name: str | None) -> NewManifest | None:
    """Return the change that replaces one partition's copy, or None if the copy is intact or can't be replaced.

    `other_name` is the partition's manifest in the other owner's checkpoint.
    """
    image = context.image
    files = PartitionFiles(store, *key)
    own = context.uploaded(key)
    state = image.partition(*key)
    if state is None or own.manifest is None or image.quorum_id is None:
        return None
    with suppress(MissingFileError, DamagedFileError):
        await files.check_presence(await files.read_manifest(own.manifest), own.start_offset)
        return None
    last_crc = image.remote.last_crc(*key)
    if not own.is_freed:  # the disks have all records, so the leader just copies them again
        draft = files.empty_manifest(number=own.number + 1, offset=own.start_offset)
        name = None
    elif other_name is not None and (part := await _own_part(files, other_name, own, last_crc)) is not None:
        draft = replace(part, number=own.number + 1, last_leader_epoch=own.last_leader_epoch, last_crc=last_crc)
        writer = Writer(image.quorum_id, lambda bits: context.node.machine.new_id().int % (1 << bits))
        name = await files.put_manifest(draft, writer)
    else:
        return None  # its readers wait, and health names the missing file (R4)
    return manifest_change(draft, name, leader_epoch=state.leader_epoch, expected_number=own.number)


async def _own_part(files: PartitionFiles, name: str, own: UploadedPartition, last_crc: int) -> Manifest | None:
    """Return the other owner's manifest `name`, shortened to the objects that this cluster had uploaded.

    Return None if that manifest does not begin with this cluster's objects. In that case, either no object ends where
    this cluster's copy ended, or the object that ends there was written later and has another last batch. With the same
    last batch, the other owner has only written the object or its page again after a trim.
    """
    with suppress(MissingFileError, DamagedFileError):
        other = await files.read_manifest(name)
        pages = tuple(page for page in other.pages if page.end_offset <= own.end_offset)
        offset = pages[-1].end_offset if pages else other.start_offset
        objects = tuple(
            [entry async for entry in files.objects_from(other, offset) if entry.end_offset <= own.end_offset]
        )
        if pages or objects:
            last = (*pages, *objects)[-1]
            key = parse_key(files.prefix + last.name)
            is_own = key is not None and key.number <= own.number
            if not is_own and (batch := await batch_before(files, other, own.end_offset)) is not None:
                is_own = is_same_batch(batch, CopyEnd(own.end_offset, own.last_leader_epoch, last_crc))
            if last.end_offset == own.end_offset and is_own:
                return replace(other, end_offset=own.end_offset, pages=pages, objects=objects)
    return None
