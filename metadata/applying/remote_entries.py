"""Applies the commands about tiered storage: manifests, start offsets, checkpoints and a take-over.

Invariants: A partition's manifest number never falls (R3). The start of its replicas' local logs never passes a record
unless the store has that record or retention has deleted it (R1).
"""

from collections.abc import Mapping
from uuid import UUID

from msgspec import UNSET
from msgspec.structs import replace

from metadata.answers import Done
from metadata.applying.apply_result import ApplyResult
from metadata.applying.log_loss_entries import with_forks, with_log_losses, with_loss
from metadata.commands import ChangeRemote
from metadata.delta import NOTHING, Delta
from metadata.image import Image, Topic
from metadata.remote.remote_changes import (
    AdoptPartitions,
    AnnounceCheckpoint,
    ConfirmCheckpoint,
    EndSweeps,
    NewManifest,
    NewManifestWithCrc,
    NewStart,
    SeeStore,
    StorePartitions,
)
from metadata.remote.remote_state import NOTHING_UPLOADED, UNKNOWN_CRC, RemoteState, UploadedPartition
from metadata.remote.topic_rules import compaction_refusal, has_remote_storage, is_compacted


def change_remote(image: Image, index: int, command: ChangeRemote) -> ApplyResult:
    """Apply a change of `RemoteState`. A change whose precondition fails has no effect, but is answered `Done` too."""
    remote = image.remote
    match change := command.change:
        case AdoptPartitions():
            return _adopt(image, index, change)
        case StorePartitions():
            remote = _with_changes(image, change)
        case SeeStore(broker_id=broker_id, sees=sees):
            with_same_store = (set(remote.brokers_with_same_store) - {broker_id}) | ({broker_id} if sees else set())
            remote = replace(remote, brokers_with_same_store=tuple(sorted(with_same_store)))
        case AnnounceCheckpoint(expected=expected, announced=announced) if expected == remote.checkpoint:
            if remote.announced is None or remote.announced.number != announced.number:
                remote = replace(remote, announced=announced)
        case ConfirmCheckpoint() if change.checkpoint == remote.announced:
            remote = _with_checkpoint(image, change)
        case EndSweeps() if change.checkpoint == remote.checkpoint:
            remote = replace(remote, is_swept=True)
    if remote is image.remote:
        return ApplyResult(image, NOTHING, Done(index=index))
    return ApplyResult(replace(image, remote=remote), Delta(remote_changed=True), Done(index=index))


def _with_changes(image: Image, command: StorePartitions) -> RemoteState:
    changed: dict[UUID, dict[int, UploadedPartition]] = {}
    crcs: dict[UUID, dict[int, int]] = {}
    for change in command.changes:
        topic = image.topics.get(change.topic_id)
        state = image.partition(change.topic_id, change.partition)
        if (
            topic is None
            or state is None
            or state.leader_epoch != change.leader_epoch
            or not has_remote_storage(topic.configs)
        ):
            continue
        if topic.topic_id not in changed:
            changed[topic.topic_id] = dict(image.remote.topics.get(topic.topic_id, {}))
        partitions = changed[topic.topic_id]
        uploaded = partitions.get(change.partition, NOTHING_UPLOADED)
        if isinstance(change, NewManifest):
            partitions[change.partition] = _with_manifest(uploaded, change)
            if partitions[change.partition] is not uploaded:
                last_crc = change.last_crc if isinstance(change, NewManifestWithCrc) else UNKNOWN_CRC
                crcs.setdefault(topic.topic_id, {})[change.partition] = last_crc
        else:
            with_same_store = image.remote.brokers_with_same_store
            may_free = not is_compacted(topic.configs) and set(state.replicas) <= set(with_same_store)
            partitions[change.partition] = _with_start(uploaded, change, may_free=may_free)
    if not changed:
        return image.remote
    return _with_crcs(replace(image.remote, topics={**image.remote.topics, **changed}), crcs)


def _with_crcs(remote: RemoteState, changed: Mapping[UUID, Mapping[int, int]]) -> RemoteState:
    """Return the state with the `changed` CRCs of last batches, and without the CRCs of topics that it does not have.

    UNKNOWN_CRC removes a partition's entry. The field is left out while it is empty, so that nodes of metadata version
    4 can read the snapshot.
    """
    crcs = dict(remote.last_crcs or {})
    for topic_id, partitions in changed.items():
        merged = {**crcs.get(topic_id, {}), **partitions}
        crcs[topic_id] = {partition: crc for partition, crc in merged.items() if crc != UNKNOWN_CRC}
    kept = {topic_id: known for topic_id, known in crcs.items() if known and topic_id in remote.topics}
    return replace(remote, last_crcs=kept or UNSET)


def _with_manifest(uploaded: UploadedPartition, change: NewManifest) -> UploadedPartition:
    """Return the partition's state with the new manifest, or `uploaded` itself if the change does not apply.

    The change must expect the current manifest number, and raise it. A fresh copy must not replace records that may be
    only in the store.
    """
    if not change.expected_number == uploaded.number < change.number or (change.is_fresh_copy and uploaded.is_freed):
        return uploaded
    if change.is_fresh_copy:
        uploaded = NOTHING_UPLOADED
    return replace(
        uploaded,
        number=change.number,
        manifest=change.manifest,
        start_offset=max(uploaded.start_offset, change.start_offset),
        end_offset=change.end_offset,
        last_leader_epoch=change.last_leader_epoch,
        size_bytes=change.size_bytes,
    )


def _with_start(uploaded: UploadedPartition, change: NewStart, *, may_free: bool) -> UploadedPartition:
    uploaded = replace(uploaded, start_offset=max(uploaded.start_offset, change.start_offset))
    if not (may_free and uploaded.local_start_offset < change.local_start_offset <= uploaded.end_offset):
        return uploaded
    newest_ms = max(uploaded.freed_newest_ms if uploaded.is_freed else -1, change.freed_newest_ms)
    return replace(uploaded, local_start_offset=change.local_start_offset, freed_newest_ms=newest_ms)


def _with_checkpoint(image: Image, change: ConfirmCheckpoint) -> RemoteState:
    remote = replace(
        image.remote, checkpoint=change.checkpoint, checkpoint_ms=change.created_ms, announced=None, is_swept=False
    )
    if not change.is_new_store:
        return remote
    topics = {topic_id: uploaded for topic_id, uploaded in remote.topics.items() if topic_id in image.topics}
    return _with_crcs(replace(remote, topics=topics, brokers_with_same_store=()), {})


def _adopt(image: Image, index: int, change: AdoptPartitions) -> ApplyResult:
    """Enter a take-over's uploaded partitions into the image, where they are newer or the change replaces them."""
    known = image.remote.topics.get(change.topic_id, {})
    replaced = set(change.replaces or ())
    newer = {
        partition: replace(adopted, number=max(adopted.number, own.number))
        for partition, adopted in change.partitions.items()
        if (own := known.get(partition, NOTHING_UPLOADED)) is NOTHING_UPLOADED
        or (adopted.next_offset, adopted.number) > (own.next_offset, own.number)
        or partition in replaced
    }
    remote = replace(image.remote, topics={**image.remote.topics, change.topic_id: {**known, **newer}})
    crcs = {partition: (change.last_crcs or {}).get(partition, UNKNOWN_CRC) for partition in newer}
    after = replace(
        image,
        remote=_with_crcs(remote, {change.topic_id: crcs}),
        next_producer_id=max(image.next_producer_id, change.next_producer_id),
    )
    after = with_loss(after, index, "take-over", {change.topic_id: newer})
    topic = image.topics.get(change.topic_id)
    if topic is None:
        return ApplyResult(after, Delta(remote_changed=True), Done(index=index))
    partitions = tuple(
        replace(
            state,
            leader_epoch=max(state.leader_epoch + 1, newer[partition].first_leader_epoch),
            partition_epoch=state.partition_epoch + 1,
        )
        if partition in newer
        else state
        for partition, state in enumerate(topic.partitions)
    )
    changed = frozenset(partition for partition in newer if partition < len(partitions))
    topic = with_log_losses(image, replace(topic, partitions=partitions), sorted(changed))
    topic = with_forks(topic, {at: offset for at, offset in (change.fork_offsets or {}).items() if at in changed})
    after = replace(after, topics={**image.topics, topic.topic_id: topic})
    delta = Delta(remote_changed=True, changed_partitions={topic.topic_id: changed} if changed else {})
    return ApplyResult(after, delta, Done(index=index))


def after_new_configs(remote: RemoteState, topic: Topic, configs: Mapping[str, str]) -> RemoteState:
    """Return the state of tiered storage after the topic has got the settings `configs`.

    If the topic stops using remote storage, only its manifest numbers remain. They are raised, so that an upload that
    is under way can't be committed if the topic uses it again. Raises RefusedError(INVALID_CONFIG) if the settings
    would compact a topic whose records may be only in the store.
    """
    if has_remote_storage(topic.configs) and not has_remote_storage(configs):
        indexes = range(len(topic.partitions))
        emptied = {at: UploadedPartition(number=remote.partition(topic.topic_id, at).number + 1) for at in indexes}
        remote = without_topic(remote, topic.topic_id)
        return replace(remote, topics={**remote.topics, topic.topic_id: emptied})
    if is_compacted(configs) and remote.is_freed(topic.topic_id):
        raise compaction_refusal(topic.name)
    return remote


def without_topic(remote: RemoteState, topic_id: UUID) -> RemoteState:
    if topic_id not in remote.topics:
        return remote
    others = {other: uploaded for other, uploaded in remote.topics.items() if other != topic_id}
    return _with_crcs(replace(remote, topics=others), {})
