"""Applies the commands about brokers: registration, fencing, shutdown, removal (KIP-500, KIP-841, KIP-966).

Invariants: A broker's epoch is the log index of its registration, so it only grows. A registered broker starts fenced
(S10). A broker is unfenced only when no partition lists it as in sync.
"""

from msgspec import UNSET, UnsetType, structs

from metadata import features
from metadata.answers import AnswerWindow, Done, RegistrationAnswer
from metadata.applying.apply_result import ApplyResult
from metadata.applying.failure_entries import without_past_crashes
from metadata.applying.topic_entries import with_default_min_in_sync_replicas
from metadata.bounds import MAX_CONFIGS
from metadata.broker_settings import CLUSTER_WIDE
from metadata.commands import (
    AlterBrokerConfigs,
    BeginControlledShutdown,
    FenceBroker,
    RegisterBroker,
    StoreFileDefaults,
    UnfenceBroker,
    UnregisterBroker,
)
from metadata.delta import NOTHING, Delta
from metadata.file_defaults import most_cautious
from metadata.image import Broker, BrokerMark, Image
from metadata.topic_configs import MIN_IN_SYNC
from wire.errors import ErrorCode, RefusedError


def register(image: Image, index: int, command: RegisterBroker) -> ApplyResult:
    existing = image.brokers.get(command.broker_id)
    if existing is not None and existing.incarnation_id == command.incarnation_id:
        return ApplyResult(image, NOTHING, RegistrationAnswer(index=index, broker_epoch=existing.epoch))
    epoch = -1 if existing is None else existing.epoch
    if epoch != command.expected_broker_epoch:
        raise _stale_epoch(command.broker_id, given=command.expected_broker_epoch, current=epoch)
    if command.metadata_version_max < image.cluster_metadata_version:
        raise RefusedError(
            ErrorCode.UNSUPPORTED_VERSION,
            f"broker {command.broker_id} supports metadata versions up to {command.metadata_version_max}, the cluster "
            f"is at {image.cluster_metadata_version}: run a newer version of this program on it",
        )
    broker = structs.replace(_new_registration(index, command, existing), mark=_mark_of(image, existing))
    after = structs.replace(
        image,
        brokers={**image.brokers, broker.broker_id: broker},
        answers={**image.answers, broker.broker_id: AnswerWindow(broker_epoch=index)},
    )
    return ApplyResult(after, _delta(broker.broker_id), RegistrationAnswer(index=index, broker_epoch=index))


def _mark_of(image: Image, existing: Broker | None) -> BrokerMark | UnsetType:
    """Return the mark that a broker has after it registers.

    A known broker keeps its mark, except for `lost`. From metadata version 4 on, an unknown broker is marked as `new`
    if the cluster has topics.
    """
    if existing is not None:
        return UNSET if existing.mark == "lost" else existing.mark
    return "new" if image.topics and image.cluster_metadata_version >= features.AUTOMATIC_REPAIR else UNSET


def _new_registration(index: int, command: RegisterBroker, existing: Broker | None) -> Broker:
    """Return the broker as this registration describes it, fenced.

    The notes of lost directories and of a crash carry over from `existing`, so that a second restart can't hide them.
    """
    before: tuple[Broker, ...] = () if existing is None else (existing,)
    lost = {d for b in before for d in (*b.lost_directory_ids, *b.directory_ids)} - set(command.directory_ids)
    earlier_crash = UNSET if existing is None else existing.crash
    return Broker(
        broker_id=command.broker_id,
        epoch=index,
        incarnation_id=command.incarnation_id,
        directory_ids=command.directory_ids,
        http=command.http,
        peer=command.peer,
        listeners=command.listeners,
        replication_listener=command.replication_listener,
        rack=command.rack,
        fenced=True,
        in_controlled_shutdown=False,
        clean_shutdown=command.clean_shutdown and all(b.clean_shutdown for b in before),
        lost_directory_ids=tuple(sorted(lost)),
        lost_everything=any(b.lost_everything or _disjoint(b, command) for b in before),
        metadata_version_max=command.metadata_version_max,
        crash=earlier_crash if earlier_crash == "doubtful" else command.crash or earlier_crash,
    )


def _disjoint(before: Broker, command: RegisterBroker) -> bool:
    return bool(before.directory_ids) and set(before.directory_ids).isdisjoint(command.directory_ids)


def unregister(image: Image, index: int, command: UnregisterBroker) -> ApplyResult:
    broker = registered_broker(image, command.broker_id, command.broker_epoch)
    if not broker.fenced:
        raise RefusedError(
            ErrorCode.INVALID_REQUEST, f"broker {broker.broker_id} is online: stop it before it is unregistered"
        )
    holds = [t.name for t in image.topics.values() if any(broker.broker_id in p.replicas for p in t.partitions)]
    if holds:
        raise RefusedError(
            ErrorCode.INVALID_REQUEST,
            f"broker {broker.broker_id} holds replicas of {len(holds)} topics (such as {holds[0]!r}): "
            "drain it first (`kraft partition move`), or delete them",
        )
    after = structs.replace(
        image,
        brokers={b: kept for b, kept in image.brokers.items() if b != broker.broker_id},
        answers={b: kept for b, kept in image.answers.items() if b != broker.broker_id},
        broker_configs={b: kept for b, kept in image.broker_configs.items() if b != broker.broker_id},
        file_defaults={b: kept for b, kept in image.file_defaults.items() if b != broker.broker_id},
    )
    had_configs = broker.broker_id in image.broker_configs or broker.broker_id in image.file_defaults
    delta = Delta(changed_brokers=frozenset((broker.broker_id,)), broker_configs_changed=had_configs)
    return _with_files_minimum(image, after, delta, index)


def store_file_defaults(image: Image, index: int, command: StoreFileDefaults) -> ApplyResult:
    files = dict(image.file_defaults)
    for stated in command.files:
        files[registered_broker(image, stated.broker_id, stated.broker_epoch).broker_id] = dict(stated.values)
    if files == image.file_defaults:
        return ApplyResult(image, NOTHING, Done(index=index))
    after = structs.replace(image, file_defaults=files)
    return _with_files_minimum(image, after, Delta(broker_configs_changed=True), index)


def _with_files_minimum(before: Image, after: Image, delta: Delta, index: int) -> ApplyResult:
    """Finish an entry that has changed `file_defaults`: adapt the partitions if their minimum has changed (S3)."""
    minimum = _files_minimum(after)
    if minimum is not None and minimum != _files_minimum(before):
        after, partitions = with_default_min_in_sync_replicas(after, minimum)
        delta = structs.replace(delta, changed_partitions=partitions)
    return ApplyResult(after, delta, Done(index=index))


def _files_minimum(image: Image) -> int | None:
    """Return the files' default of `min.insync.replicas`, or None if none is stated or a dynamic one overrides it."""
    if not image.file_defaults or MIN_IN_SYNC in image.broker_configs.get(CLUSTER_WIDE, {}):
        return None
    return int(most_cautious(MIN_IN_SYNC, image.file_defaults.values()))


def alter_configs(image: Image, index: int, command: AlterBrokerConfigs) -> ApplyResult:
    broker_id = command.broker_id
    if broker_id != CLUSTER_WIDE and broker_id not in image.brokers:
        raise RefusedError(ErrorCode.BROKER_ID_NOT_REGISTERED, f"broker_id {broker_id} is not registered")
    before = image.broker_configs.get(broker_id, {})
    configs = {name: value for name, value in before.items() if name not in command.deleted_configs}
    configs.update(command.set_configs)
    if len(configs) > MAX_CONFIGS:
        raise RefusedError(ErrorCode.INVALID_CONFIG, f"{len(configs)} configs: at most {MAX_CONFIGS} can be set")
    if configs == before:
        return ApplyResult(image, NOTHING, Done(index=index))
    others = {b: kept for b, kept in image.broker_configs.items() if b != broker_id}
    after = structs.replace(image, broker_configs={**others, broker_id: configs} if configs else others)
    delta = Delta(broker_configs_changed=True)
    if isinstance(command.min_in_sync_replicas, int):
        after, partitions = with_default_min_in_sync_replicas(after, command.min_in_sync_replicas)
        delta = structs.replace(delta, changed_partitions=partitions)
    return ApplyResult(after, delta, Done(index=index))


def fence(image: Image, index: int, command: FenceBroker) -> ApplyResult:
    broker = registered_broker(image, command.broker_id, command.broker_epoch)
    fenced = broker if broker.fenced else structs.replace(broker, fenced=True, is_fenced_early=command.is_early)
    return _replace_broker(image, index, broker, fenced)


def unfence(image: Image, index: int, command: UnfenceBroker) -> ApplyResult:
    broker = registered_broker(image, command.broker_id, command.broker_epoch)
    if broker.fenced and (name := _still_in_sync(image, broker.broker_id)) is not None:
        raise RefusedError(
            ErrorCode.INELIGIBLE_REPLICA,
            f"broker {broker.broker_id} is still in the in-sync replicas of topic {name!r}",
        )
    unfenced = without_past_crashes(structs.replace(image, brokers={broker.broker_id: unfenced_broker(broker)}))
    return _replace_broker(image, index, broker, unfenced.brokers[broker.broker_id])


def unfenced_broker(broker: Broker) -> Broker:
    """Return the broker as it is once unfenced, without its notes of a crash and of lost directories."""
    return structs.replace(
        broker, fenced=False, is_fenced_early=UNSET, clean_shutdown=True, lost_directory_ids=(), lost_everything=False
    )


def begin_controlled_shutdown(image: Image, index: int, command: BeginControlledShutdown) -> ApplyResult:
    broker = registered_broker(image, command.broker_id, command.broker_epoch)
    return _replace_broker(image, index, broker, structs.replace(broker, in_controlled_shutdown=True))


def _still_in_sync(image: Image, broker_id: int) -> str | None:
    for topic in image.topics.values():
        for partition in topic.partitions:
            if broker_id in partition.in_sync_replicas:
                return topic.name
    return None


def _replace_broker(image: Image, index: int, before: Broker, after: Broker) -> ApplyResult:
    if before == after:
        return ApplyResult(image, NOTHING, Done(index=index))
    changed = structs.replace(image, brokers={**image.brokers, after.broker_id: after})
    return ApplyResult(changed, _delta(after.broker_id), Done(index=index))


def registered_broker(image: Image, broker_id: int, epoch: int) -> Broker:
    """Return the broker if it has this epoch. Raises RefusedError(BROKER_ID_NOT_REGISTERED | STALE_BROKER_EPOCH)."""
    broker = image.brokers.get(broker_id)
    if broker is None:
        raise RefusedError(ErrorCode.BROKER_ID_NOT_REGISTERED, f"broker_id {broker_id} is not registered")
    if broker.epoch != epoch:
        raise _stale_epoch(broker_id, given=epoch, current=broker.epoch)
    return broker


def _stale_epoch(broker_id: int, *, given: int, current: int) -> RefusedError:
    return RefusedError(
        ErrorCode.STALE_BROKER_EPOCH,
        f"broker_epoch {given} of broker {broker_id} is not its current one ({current}): it has registered again",
    )


def _delta(broker_id: int) -> Delta:
    return Delta(changed_brokers=frozenset((broker_id,)))
