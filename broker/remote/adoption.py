"""Decides what the metadata takes from a checkpoint when a cluster adopts a topic, or gets its own topic back.

A cluster that has the topic already may have other records at the same offsets and with the same leader epochs. So an
adopted copy comes with the CRC of its last batch, and each leader compares that CRC with its log (R2).

This module only reads the store. Functions raise StoreError and RefusedError.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from msgspec import UNSET

from archive.checkpoints import PartitionCopy, TopicCopy, is_adoptable
from archive.manifests import Entry, Manifest
from archive.names import parse_key, partition_prefix
from archive.partition_files import PartitionFiles
from archive.store import DamagedFileError, MissingFileError, Store
from broker import steps
from broker.errors import StoreConflictError
from broker.peer_questions import IdentifyBatch, LeaderBatch, ask
from broker.remote.context import COMMIT_TIMEOUT_S, RemoteContext
from broker.replication.tiered_records import CopyEnd, is_as_written, is_same_batch
from kraft.errors import QuorumError
from metadata.image import EPOCH_STEP
from metadata.remote.remote_changes import AdoptPartitions
from metadata.remote.remote_state import UNKNOWN_CRC, UNKNOWN_NEWEST_MS, UploadedPartition
from wire.errors import ErrorCode, RefusedError
from wire.record_batch import RecordBatch, iterate_batches

PARTITIONS_AT_ONCE: Final = 4
"""How many partitions of one topic are compared at a time. Each comparison may hold two blocks of about 1 MiB."""


class _Adopted(NamedTuple):
    uploaded: UploadedPartition
    last_crc: int
    replaces: bool = False
    """Whether the adopted copy replaces the copy that the metadata names, even if that copy reaches further."""
    fork_offset: int | None = None
    """The first offset at which the store may have a record that the log's readers did not get, or else None."""


async def adoption_of(
    context: RemoteContext, store: Store, topic: TopicCopy, partitions: Sequence[int], *, next_producer_id: int
) -> AdoptPartitions:
    """Return the change of the metadata by which the cluster adopts these partitions of a checkpoint's topic."""
    adopted: dict[int, _Adopted] = {}
    for some in steps.runs(partitions, PARTITIONS_AT_ONCE):
        files = [PartitionFiles(store, topic.topic_id, partition) for partition in some]
        adopted.update(zip(some, await steps.gather(_adopted(context, each, topic) for each in files), strict=True))
    return AdoptPartitions(
        topic_id=topic.topic_id,
        partitions={partition: taken.uploaded for partition, taken in adopted.items()},
        next_producer_id=next_producer_id,
        last_crcs={partition: taken.last_crc for partition, taken in adopted.items() if taken.last_crc != UNKNOWN_CRC},
        replaces=tuple(partition for partition, taken in adopted.items() if taken.replaces),
        fork_offsets={at: taken.fork_offset for at, taken in adopted.items() if taken.fork_offset is not None} or UNSET,
    )


async def _adopted(context: RemoteContext, files: PartitionFiles, topic: TopicCopy) -> _Adopted:
    """Return what the metadata takes for one partition. A partition that exists is first compared with the copy."""
    key = (files.topic_id, files.partition)
    copy = topic.partitions[files.partition]
    state = context.image.partition(*key)
    own = context.uploaded(key)
    uploaded = _as_uploaded(topic, files.partition, copy, has_log=state is not None)
    if state is None or copy.manifest is None or copy.manifest == own.manifest:
        return _Adopted(uploaded, copy.last_crc)
    try:
        manifest = await files.read_manifest(copy.manifest)
    except (MissingFileError, DamagedFileError):
        # A lost manifest must not block the other topics. The partition's readers will report the file.
        return _Adopted(uploaded, copy.last_crc)
    last_crc = copy.last_crc
    if last_crc == UNKNOWN_CRC:
        last_crc = await _read_last_crc(files, manifest, is_compacted=not is_adoptable(topic))
    replaces = await _is_outdated(files, topic, own, manifest)
    if not is_adoptable(topic):  # for a compacted topic the disks win, so no reader has to go back
        return _Adopted(uploaded, last_crc, replaces)
    if (leader := context.image.leader_of(context.image.topics[files.topic_id], files.partition)) is None:
        # There is no leader to compare with, and this partition must not block the others. So its readers go back to
        # the offset up to which both histories are known to agree.
        return _Adopted(uploaded, last_crc, replaces, own.local_start_offset if replaces else own.next_offset)
    fork_offset = await _find_fork(context, files, leader.broker_id, manifest)
    if fork_offset is not None:
        fork_offset = await _before_transactions(context, files, leader.broker_id, manifest, fork_offset)
    elif last_crc != UNKNOWN_CRC and await _has_other_outcome(context, files, leader.broker_id, manifest):
        # The leader compares only the last batch, which is equal. A CRC that differs makes it give its log up.
        last_crc ^= 1
        fork_offset = await _before_transactions(context, files, leader.broker_id, manifest, manifest.end_offset)
    return _Adopted(uploaded, last_crc, replaces, fork_offset)


def _as_uploaded(topic: TopicCopy, partition: int, copy: PartitionCopy, *, has_log: bool) -> UploadedPartition:
    named = None if copy.manifest is None else parse_key(partition_prefix(topic.topic_id, partition) + copy.manifest)
    return UploadedPartition(
        number=0 if named is None else named.number,
        manifest=copy.manifest,
        start_offset=copy.start_offset,
        end_offset=copy.end_offset,
        last_leader_epoch=copy.last_leader_epoch,
        size_bytes=copy.size_bytes,
        local_start_offset=0 if has_log or not is_adoptable(topic) else copy.end_offset,
        freed_newest_ms=UNKNOWN_NEWEST_MS,
        first_leader_epoch=copy.leader_epoch + EPOCH_STEP,
    )


async def _read_last_crc(files: PartitionFiles, manifest: Manifest, *, is_compacted: bool) -> int:
    """Read the CRC of the manifest's last batch from the store, for a checkpoint that does not have it.

    Release 0.2.0 recorded no CRC, and none is recorded for a batch that the cleaner has changed. The result may be
    UNKNOWN_CRC, except for a compacted log. That log always gets some value, because a mismatch only makes the leader
    copy the log again.
    """
    with suppress(MissingFileError, DamagedFileError):
        batch = await batch_before(files, manifest, manifest.end_offset)
        if batch is not None and (is_compacted or is_as_written(batch)):
            return batch.crc
    return 0 if is_compacted else UNKNOWN_CRC


async def _find_fork(context: RemoteContext, files: PartitionFiles, leader_id: int, manifest: Manifest) -> int | None:
    """Return the first uploaded offset at which the leader's log has another record or no record, or else None.

    Groups and queues that have read beyond that offset must go back, or they would skip the store's records (G4). Two
    histories never meet again, so a binary search finds the offset. The end of a shorter log counts too, because
    clients may write and read there before the leader gives its log up.
    """

    async def is_shared(offset: int) -> bool:
        answer = await _ask_leader(context, files, leader_id, offset)
        if (own := answer.batch) is None:
            return offset < answer.log_start_offset
        with suppress(MissingFileError, DamagedFileError):
            uploaded = await batch_before(files, manifest, offset + 1)
            if uploaded is not None and is_as_written(uploaded):
                return is_same_batch(uploaded, CopyEnd(own.next_offset, own.leader_epoch, own.crc))
        return True  # the store has no batch to compare, for example because the topic was once compacted

    low = manifest.start_offset
    high = manifest.end_offset - 1
    if high < low or await is_shared(high):
        return None
    while low < high:
        middle = (low + high) // 2
        low, high = (middle + 1, high) if await is_shared(middle) else (low, middle)
    return low


async def _has_other_outcome(context: RemoteContext, files: PartitionFiles, leader_id: int, manifest: Manifest) -> bool:
    """Return whether a transaction that spans the store's end is committed in the store or the log, but not in both.

    The store knows the outcome of such a transaction, although it does not have the marker. If a log with another
    outcome continued the copy, records would appear or vanish for readers as soon as they left the disks (R2).

    Raise StoreConflictError if the store has aborted a transaction that is still open in the log. It may yet commit,
    and giving the log up for that would set records aside that both histories share.
    """
    end_offset = manifest.end_offset
    answer = await _ask_leader(context, files, leader_id, end_offset, with_transactions=True)
    start_offset = max(manifest.start_offset, answer.log_start_offset)
    if start_offset >= end_offset or (aborted := await _uploaded_aborts(files, manifest, end_offset)) is None:
        return False
    disputed = aborted.keys() ^ answer.uncommitted_offsets
    # A side that lacks a transaction's first record may not know that transaction, so such a difference proves nothing.
    if disputed and min(disputed) >= start_offset:
        return True
    if undecided := aborted.keys() & answer.open_offsets:
        name = f"{context.image.topics[files.topic_id].name}-{files.partition}"
        producer_id = aborted[min(undecided)]
        raise StoreConflictError(
            f"the transaction of producer {producer_id} is still open in {name}, but remote storage has it as aborted. "
            "Run this again when it has ended. Its timeout ends it, and so does kraft transaction abort with the id "
            "that kraft transaction list shows. If no coordinator knows it, kraft status names the command that ends it"
        )
    return False


async def _uploaded_aborts(files: PartitionFiles, manifest: Manifest, offset: int) -> dict[int, int] | None:
    """Return the producer id of each transaction that is open at `offset` and aborted in the store, by first offset.

    The result is None if the object at that offset is missing or damaged.
    """
    with suppress(MissingFileError, DamagedFileError):
        if (entry := await _object_before(files, manifest, min(offset + 1, manifest.end_offset))) is not None:
            aborts = (await files.read_head(entry)).aborts
            return {
                abort.first_offset: abort.producer_id
                for abort in aborts
                if abort.first_offset < offset <= abort.marker_offset
            }
    return None


async def _before_transactions(
    context: RemoteContext, files: PartitionFiles, leader_id: int, manifest: Manifest, fork_offset: int
) -> int:
    """Return `fork_offset`, moved back to the start of any transaction that only the store has committed.

    A transaction that was open at the fork has its first records in both histories, but can end differently in each.
    If the log has aborted it, readers have passed over records that the store serves as committed (G4). A transaction
    that is still open counts too, because it may be aborted before the leader gives its log up.
    """
    answer = await _ask_leader(context, files, leader_id, fork_offset, with_transactions=True)
    if first_offsets := set(answer.uncommitted_offsets):
        first_offsets.difference_update(await _uploaded_aborts(files, manifest, fork_offset) or ())
    # A commit below the partition's start would be out of range, and a consumer might then jump to the end.
    start_offset = max(manifest.start_offset, context.uploaded((files.topic_id, files.partition)).start_offset)
    return min([fork_offset, *(max(first_offset, start_offset) for first_offset in first_offsets)])


async def _ask_leader(
    context: RemoteContext, files: PartitionFiles, leader_id: int, offset: int, *, with_transactions: bool = False
) -> LeaderBatch:
    question = IdentifyBatch(
        topic_id=files.topic_id, partition=files.partition, offset=offset, with_transactions=with_transactions
    )
    try:
        return await ask(context.node.quorum, leader_id, question, LeaderBatch, timeout_s=COMMIT_TIMEOUT_S)
    except QuorumError:
        raise RefusedError(
            ErrorCode.LEADER_NOT_AVAILABLE,
            "a tiered partition has no leader to compare with remote storage: try again",
        ) from None


async def _is_outdated(files: PartitionFiles, topic: TopicCopy, own: UploadedPartition, adopted: Manifest) -> bool:
    """Return whether the manifest that the metadata names is lost, or has another history than `adopted`.

    Raises StoreConflictError if records of that other history have left the disks, because the take-over could not set
    those records aside (S21).
    """
    if own.manifest is None or not own.has_records:
        return False
    try:
        manifest = await files.read_manifest(own.manifest)
    except (MissingFileError, DamagedFileError):
        return True  # the store's last owner has swept it
    if await _are_equal_up_to(files, manifest, adopted, min(own.end_offset, adopted.end_offset)):
        return False
    freed_offset = min(own.local_start_offset, adopted.end_offset)
    if own.is_freed and not await _are_equal_up_to(files, manifest, adopted, freed_offset):
        raise StoreConflictError(
            f"{topic.name}-{files.partition} has other records than the checkpoint in remote storage, and some of them "
            "have left the disks, so they can't be set aside. After a rehearsal, keep them with --after-rehearsal. "
            "Otherwise back them up to another URL, and delete them with "
            f"`kraft topic trim {topic.name} -p {files.partition} -o {own.local_start_offset}`"
        )
    return True


async def _are_equal_up_to(files: PartitionFiles, first: Manifest, second: Manifest, end_offset: int) -> bool:
    """Return whether two copies have the same records below `end_offset`, judging by the last batch below it.

    If the batches can't be compared, the copies count as equal.
    """
    if max(first.start_offset, second.start_offset) >= end_offset:
        return True
    with suppress(MissingFileError, DamagedFileError):
        if await _object_before(files, first, end_offset) == await _object_before(files, second, end_offset):
            return True
        batch = await batch_before(files, first, end_offset)
        other = await batch_before(files, second, end_offset)
        if batch is not None and other is not None and is_as_written(batch) and is_as_written(other):
            return is_same_batch(batch, CopyEnd(other.next_offset, other.partition_leader_epoch, other.crc))
    return True


async def _object_before(files: PartitionFiles, manifest: Manifest, end_offset: int) -> Entry | None:
    return await anext(files.objects_from(manifest, end_offset - 1), None)


async def batch_before(files: PartitionFiles, manifest: Manifest, end_offset: int) -> RecordBatch | None:
    """Download and return the uploaded batch with the offset `end_offset - 1`, or None if compaction had removed it."""
    if (entry := await _object_before(files, manifest, end_offset)) is None:
        return None
    head = await files.read_head(entry)
    if not (blocks := head.blocks[head.block_index(end_offset - 1) :][:1]):
        return None
    batches = iterate_batches(await files.read_blocks(entry, blocks))
    return next((batch for batch in batches if batch.base_offset < end_offset <= batch.next_offset), None)
