"""Apply one entry of the metadata log to an image, with the same result on every node and in every later version.

An entry that fails its precondition, or whose command the cluster's metadata version does not allow, is answered with
`Refused`. A proposal that was applied before gets its first answer again.

Invariants: the given image does not change; the new one has `applied_index == index`; a refusal changes nothing else.
"""

from collections.abc import Callable
from hashlib import sha256
from typing import Any, Final
from uuid import UUID

from msgspec import structs

from metadata import bounds, features
from metadata.access.access_state import AccessControl
from metadata.answers import Answer, Done, ProducerIdsAllocated, Refused
from metadata.applying import (
    access_entries,
    broker_entries,
    group_entries,
    history_entries,
    keeping_entries,
    log_loss_entries,
    partition_entries,
    topic_entries,
)
from metadata.applying.apply_result import ApplyResult
from metadata.applying.remote_entries import change_remote
from metadata.commands import (
    AllocateProducerIds,
    AlterAcls,
    AlterBrokerConfigs,
    AlterClientQuotas,
    AlterGroupConfigs,
    AlterTopicConfigs,
    AlterUser,
    BeginControlledShutdown,
    BeginTimeline,
    ChangePartitions,
    ChangeRemote,
    Command,
    CreatePartitions,
    CreateTopic,
    DeleteTopic,
    EndGrowth,
    FenceBroker,
    ForgetLosses,
    MarkBroker,
    Proposal,
    Recover,
    RegisterBroker,
    SetAccessControl,
    SetMetadataVersion,
    SetReplicationThrottle,
    SetTransactionVersion,
    StoreFileDefaults,
    UnfenceBroker,
    UnregisterBroker,
)
from metadata.delta import NOTHING, Delta
from metadata.image import CommandId, Image
from wire.errors import ErrorCode, RefusedError

_FIRST_ERROR_CODES: Final = frozenset(
    {*range(-1, 29), 31, 32, *range(35, 48), 56, 57, 59, *range(68, 73), *range(74, 88), 89, 95, *range(100, 105), 106}
    | {107, 114, 115}
)
INITIAL_TRANSACTION_VERSION: Final = 2
"""The `transaction.version` that a cluster gets when it reaches metadata version 3.

Never change this value, because every release must get the same image from the same log entries.
"""


def apply(image: Image, index: int, proposal: Proposal) -> ApplyResult:
    """Apply the proposal at log index `index`, and return the new image, the delta and the proposer's answer.

    `index` must be above `image.applied_index`.
    """
    assert index > image.applied_index, f"entry {index} applied to an image that is at {image.applied_index}"
    command_id = proposal.command_id
    if command_id is not None:
        first = image.first_answer(command_id)
        if first is not None:
            return ApplyResult(structs.replace(image, applied_index=index), NOTHING, first)
    try:
        _check_version(image, proposal.command)
        applied = _HANDLERS[type(proposal.command)](image, index, proposal.command)
    except RefusedError as error:
        applied = ApplyResult(image, NOTHING, Refused.of(error, index=index))
    if image.cluster_metadata_version < features.UNKNOWN_ERROR_CODES:
        applied = applied._replace(answer=_as_stored_at_first_version(applied.answer))
    after = structs.replace(applied.image, applied_index=index)
    if command_id is not None:
        after = _remember(after, command_id, applied.answer)
    return ApplyResult(after, applied.delta, applied.answer)


def _check_version(image: Image, command: Command) -> None:
    needed = command.METADATA_VERSION
    if image.cluster_metadata_version < needed:
        raise RefusedError(
            ErrorCode.UNSUPPORTED_VERSION,
            f"{type(command).__name__} needs cluster_metadata_version {needed}, the cluster is at "
            f"{image.cluster_metadata_version}: upgrade all nodes, then raise the version",
        )


def _remember(image: Image, command_id: CommandId, answer: Answer) -> Image:
    """Return the image with the answer stored under the command id, so that a repeated proposal gets it again."""
    window = image.answers.get(command_id.broker_id)
    if window is None:
        return image  # the command unregistered its own proposer
    kept = {**image.answers, command_id.broker_id: window.with_answer(command_id.sequence, answer)}
    return structs.replace(image, answers=kept)


def _with_first_timeline(image: Image, command: SetMetadataVersion) -> Image:
    """Begin the first timeline at metadata version 4, and keep its id for good from version 6 on."""
    if command.version >= features.TIMELINES and not image.timelines:
        # Every node must get the same id for the first timeline, so the id is derived from the command's random secret.
        random_bytes = command.secret if isinstance(command.secret, bytes) else b""
        image = history_entries.with_timeline(image, UUID(bytes=sha256(b"timeline" + random_bytes).digest()[:16]))
    if command.version >= features.CLUSTER_HISTORY and image.first_timeline_id is None:
        image = structs.replace(image, first_timeline_id=image.timelines[0].timeline_id)
    return image


def _set_metadata_version(image: Image, index: int, command: SetMetadataVersion) -> ApplyResult:
    if image.cluster_metadata_version != command.expected_version:
        raise RefusedError(
            ErrorCode.UNSUPPORTED_VERSION,
            f"the cluster is at metadata version {image.cluster_metadata_version}, not at the expected "
            f"{command.expected_version}: read the version and retry",
        )
    if command.version <= command.expected_version:
        raise RefusedError(
            ErrorCode.UNSUPPORTED_VERSION,
            f"version {command.version} is not above {command.expected_version}: metadata versions only rise",
        )
    behind = sorted(b.broker_id for b in image.brokers.values() if b.metadata_version_max < command.version)
    if behind:
        raise RefusedError(
            ErrorCode.UNSUPPORTED_VERSION,
            f"brokers {behind} do not support metadata version {command.version}: upgrade them first",
        )
    access = image.access
    if not access.secret:
        if not isinstance(command.secret, bytes):
            raise RefusedError(ErrorCode.INVALID_REQUEST, f"metadata version {command.version} needs a secret")
        control = (
            AccessControl.OFF if image.topics else None
        )  # a cluster in use stays open until its operator closes it
        access = structs.replace(access, secret=command.secret, control=control)
    after = structs.replace(image, cluster_metadata_version=command.version, access=access)
    if after.has_transactions and not image.has_transactions:
        after = structs.replace(after, transaction_version=INITIAL_TRANSACTION_VERSION)
    after = _with_first_timeline(after, command)
    if command.first_voters_count:
        session_ms = command.session_timeout_ms or image.session_timeout_ms
        after = structs.replace(after, first_voters_count=command.first_voters_count, session_timeout_ms=session_ms)
    skips_from = features.SOLE_VOTER_PRODUCER_ID_SKIP if command.first_voters_count == 1 else features.PRODUCER_ID_SKIP
    if command.first_voters_count and command.version >= skips_from:
        # A sole voter may be the first node of a grown cluster that has lost its disk and forms a second quorum (V14).
        # Its producers will go on in the older cluster. If their ids were in use there, their batches would pass for
        # retries and be dropped (S13). Any new cluster may also take the address of a lost one, and get its producers.
        after = history_entries.with_skipped_producer_ids(after)
    delta = Delta(
        metadata_version_changed=True,
        access_changed=access is not image.access,
        transaction_version_changed=after.transaction_version != image.transaction_version,
    )
    return ApplyResult(after, delta, Done(index=index))


def _set_transaction_version(image: Image, index: int, command: SetTransactionVersion) -> ApplyResult:
    after = structs.replace(image, transaction_version=command.version)
    delta = Delta(transaction_version_changed=command.version != image.transaction_version)
    return ApplyResult(after, delta, Done(index=index))


def _allocate_producer_ids(image: Image, index: int, command: AllocateProducerIds) -> ApplyResult:
    broker_entries.registered_broker(image, command.broker_id, command.broker_epoch)
    first = image.next_producer_id
    after = structs.replace(image, next_producer_id=first + bounds.PRODUCER_IDS_A_BLOCK)
    return ApplyResult(after, NOTHING, ProducerIdsAllocated(index=index, first_producer_id=first))


def _set_replication_throttle(image: Image, index: int, command: SetReplicationThrottle) -> ApplyResult:
    if image.replication_throttle_bytes_per_s == command.bytes_per_s:
        return ApplyResult(image, NOTHING, Done(index=index))
    after = structs.replace(image, replication_throttle_bytes_per_s=command.bytes_per_s)
    return ApplyResult(after, Delta(replication_throttle_changed=True), Done(index=index))


_HANDLERS: Final[dict[type, Callable[[Image, int, Any], ApplyResult]]] = {
    RegisterBroker: broker_entries.register,
    UnregisterBroker: broker_entries.unregister,
    FenceBroker: broker_entries.fence,
    UnfenceBroker: broker_entries.unfence,
    BeginControlledShutdown: broker_entries.begin_controlled_shutdown,
    CreateTopic: topic_entries.create,
    DeleteTopic: topic_entries.delete,
    AlterTopicConfigs: topic_entries.alter_configs,
    CreatePartitions: topic_entries.create_partitions,
    ChangePartitions: partition_entries.change_partitions,
    SetMetadataVersion: _set_metadata_version,
    AllocateProducerIds: _allocate_producer_ids,
    SetReplicationThrottle: _set_replication_throttle,
    AlterBrokerConfigs: broker_entries.alter_configs,
    StoreFileDefaults: broker_entries.store_file_defaults,
    AlterGroupConfigs: group_entries.alter_configs,
    ChangeRemote: change_remote,
    AlterUser: access_entries.alter_user,
    AlterAcls: access_entries.alter_acls,
    AlterClientQuotas: access_entries.alter_client_quotas,
    SetAccessControl: access_entries.set_access_control,
    SetTransactionVersion: _set_transaction_version,
    BeginTimeline: history_entries.begin_timeline,
    MarkBroker: keeping_entries.mark_broker,
    EndGrowth: keeping_entries.end_growth,
    ForgetLosses: log_loss_entries.forget_losses,
    Recover: history_entries.recover,
}


def _as_stored_at_first_version(answer: Answer) -> Answer:
    """Version 1 has stored no other error codes, and a replay of its entries must give the images of its snapshots."""
    if isinstance(answer, Refused) and answer.code not in _FIRST_ERROR_CODES:
        return structs.replace(answer, code=ErrorCode.INVALID_REQUEST)
    return answer
