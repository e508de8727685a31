"""Encode and decode proposals, requests, answers and snapshots: a format version, then MessagePack.

The decoders check every value against the bounds of its type. A command has at most `MAX_COMMAND_BYTES`, so that it
fits into one entry of the quorum's log.
"""

import struct
from collections.abc import Iterator
from typing import Any, Final, TypeVar
from uuid import UUID

import msgpack
import msgspec
from msgspec import UNSET, Struct, UnsetType

from metadata import bounds
from metadata.access.access_state import NO_ACCESS_STATE, StoredAccess
from metadata.answers import AdminAnswer, AnswerWindow
from metadata.commands import Proposal
from metadata.image import (
    EARLIER_SESSION_TIMEOUT_MS,
    LATEST_METADATA_VERSION,
    Broker,
    Configs,
    DeletedEpochs,
    Image,
    LossNotice,
    Timelines,
    Topic,
)
from metadata.remote.remote_state import NO_REMOTE_STATE, RemoteState
from metadata.requests import Envelope
from wire.errors import ErrorCode, RefusedError

FORMAT_VERSION: Final = 1
SNAPSHOT_MAGIC: Final = b"KMSN"
SNAPSHOT_FORMAT_VERSION: Final = 1
SNAPSHOT_HEADER: Final = struct.Struct(">4sHQ")
"""Magic, format version, length of the body in bytes. The quorum's snapshot file adds a checksum."""

_T = TypeVar("_T")


class MalformedMetadataError(ValueError):
    """The bytes have another format version, are truncated, or hold a value out of bounds."""


class LaterVersionError(MalformedMetadataError):
    """The snapshot has a later metadata version than this release knows."""

    def __init__(self, version: int) -> None:
        super().__init__(
            f"a snapshot of metadata version {version}; this release reads up to {LATEST_METADATA_VERSION}"
        )
        self.version = version


class _Snapshot(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The image as a snapshot stores it, without the indexes of topic names, which are built again on loading."""

    cluster_id: bounds.ClusterIdField
    cluster_metadata_version: bounds.VersionField
    applied_index: bounds.LogIndexField
    topics: tuple[Topic, ...]
    brokers: tuple[Broker, ...]
    answers: dict[bounds.BrokerIdField, AnswerWindow]
    next_producer_id: bounds.ProducerIdField
    replication_throttle_bytes_per_s: bounds.BytesPerSecondField | None
    broker_configs: dict[bounds.OptionalBrokerIdField, Configs] = {}
    group_configs: dict[bounds.GroupIdField, Configs] | UnsetType = UNSET
    """The groups' settings. The field is left out while no group has any, as always before metadata version 4."""
    access: StoredAccess | UnsetType = UNSET
    """Users, ACLs and quotas. Left out before metadata version 2, because older nodes refuse unknown fields."""
    transaction_version: bounds.VersionField | UnsetType = UNSET
    """The level of `transaction.version`. The field is left out before metadata version 3."""
    timelines: Timelines | UnsetType = UNSET
    quorum_id: UUID | UnsetType = UNSET
    remote: RemoteState | UnsetType = UNSET
    first_voters_count: bounds.CountField | UnsetType = UNSET
    """The fields from `timelines` to here are left out before metadata version 4."""
    losses: tuple[LossNotice, ...] | UnsetType = UNSET
    session_timeout_ms: bounds.MillisecondsField | UnsetType = UNSET
    """This field and `losses` are left out before metadata version 5."""
    first_timeline_id: UUID | UnsetType = UNSET
    """The field is left out before metadata version 6."""
    deleted_epochs: DeletedEpochs | UnsetType = UNSET
    """The field is left out before metadata version 8."""
    file_defaults: dict[bounds.BrokerIdField, Configs] | UnsetType = UNSET
    """The field is left out before metadata version 13."""


_encoder = msgspec.msgpack.Encoder(uuid_format="bytes")
_proposals = msgspec.msgpack.Decoder(Proposal)
_envelopes = msgspec.msgpack.Decoder(Envelope)
_answers: msgspec.msgpack.Decoder[AdminAnswer] = msgspec.msgpack.Decoder(AdminAnswer)
_snapshot_fields: dict[str, msgspec.msgpack.Decoder[Any]] = {
    field.name: msgspec.msgpack.Decoder(field.type) for field in msgspec.structs.fields(_Snapshot)
}
_snapshot_items: dict[str, msgspec.msgpack.Decoder[Any]] = {
    "topics": msgspec.msgpack.Decoder(Topic),
    "brokers": msgspec.msgpack.Decoder(Broker),
}
"""The decoders for the items of those snapshot fields that are decoded one item at a time."""


def encode_proposal(proposal: Proposal) -> bytes:
    """Encode a proposal as a log entry. Raises RefusedError(POLICY_VIOLATION) if it exceeds `MAX_COMMAND_BYTES`.

    Raises RefusedError(INVALID_REQUEST) for a value out of bounds, because no node could read such an entry, and all
    nodes would stop.
    """
    try:
        data = _encode(proposal)
        # Only decoding checks the bounds of the fields.
        decode_proposal(data)
    except (MalformedMetadataError, UnicodeEncodeError) as error:
        raise RefusedError(ErrorCode.INVALID_REQUEST, f"a value that the cluster cannot store: {error}") from None
    if len(data) > bounds.MAX_COMMAND_BYTES:
        raise RefusedError(
            ErrorCode.POLICY_VIOLATION,
            f"the change is {len(data)} bytes as one atomic command of the metadata log, more than the limit of "
            f"{bounds.MAX_COMMAND_BYTES} bytes: ask for fewer partitions at a time",
        )
    return data


def decode_proposal(data: bytes) -> Proposal:
    """Decode a log entry; raises MalformedMetadataError, which is fatal for the node."""
    return _decode(_proposals, data, "proposal")


def encode_request(envelope: Envelope) -> bytes:
    """Encode a request for the peer link; raises RefusedError(INVALID_REQUEST) for text that is not UTF-8."""
    try:
        return _encode(envelope)
    except UnicodeEncodeError as error:
        raise RefusedError(ErrorCode.INVALID_REQUEST, f"a text that the cluster cannot store: {error}") from None


def decode_request(data: bytes) -> Envelope:
    """Decode a request from the peer link; raises RefusedError(INVALID_REQUEST)."""
    try:
        return _decode(_envelopes, data, "request")
    except MalformedMetadataError as error:
        raise RefusedError(ErrorCode.INVALID_REQUEST, str(error)) from None


def encode_answer(answer: AdminAnswer) -> bytes:
    """Encode an answer for the peer link."""
    return _encode(answer)


def decode_answer(data: bytes) -> AdminAnswer:
    """Decode an answer from the peer link; raises MalformedMetadataError."""
    return _decode(_answers, data, "answer")


def encode_snapshot(image: Image) -> bytes:
    """Encode the whole image."""
    body = _encoder.encode(
        _Snapshot(
            cluster_id=image.cluster_id,
            cluster_metadata_version=image.cluster_metadata_version,
            applied_index=image.applied_index,
            topics=tuple(image.topics.values()),
            brokers=tuple(image.brokers.values()),
            answers=dict(image.answers),
            next_producer_id=image.next_producer_id,
            replication_throttle_bytes_per_s=image.replication_throttle_bytes_per_s,
            broker_configs=dict(image.broker_configs),
            group_configs=dict(image.group_configs) or UNSET,
            access=StoredAccess.of(image.access) if image.access.secret else UNSET,
            transaction_version=image.transaction_version if image.has_transactions else UNSET,
            timelines=image.timelines or UNSET,
            quorum_id=image.quorum_id or UNSET,
            first_timeline_id=image.first_timeline_id or UNSET,
            remote=UNSET if image.remote == NO_REMOTE_STATE else image.remote,
            first_voters_count=image.first_voters_count or UNSET,
            losses=image.losses or UNSET,
            deleted_epochs=image.deleted_epochs or UNSET,
            file_defaults=dict(image.file_defaults) or UNSET,
            session_timeout_ms=(
                UNSET if image.session_timeout_ms == EARLIER_SESSION_TIMEOUT_MS else image.session_timeout_ms
            ),
        )
    )
    return SNAPSHOT_HEADER.pack(SNAPSHOT_MAGIC, SNAPSHOT_FORMAT_VERSION, len(body)) + body


def decode_snapshot(data: bytes) -> Image:
    """Decode an image; raises MalformedMetadataError."""
    if len(data) < SNAPSHOT_HEADER.size:
        raise MalformedMetadataError(f"a metadata snapshot has at least {SNAPSHOT_HEADER.size} bytes, not {len(data)}")
    magic, version, length = SNAPSHOT_HEADER.unpack_from(data)
    if magic != SNAPSHOT_MAGIC or version != SNAPSHOT_FORMAT_VERSION:
        raise MalformedMetadataError(
            f"not a metadata snapshot of format {SNAPSHOT_FORMAT_VERSION} (magic {magic!r}, format {version}): "
            "written by another version of this program"
        )
    body = memoryview(data)[SNAPSHOT_HEADER.size :]
    if len(body) != length:
        raise MalformedMetadataError(f"a metadata snapshot of {length} bytes, but {len(body)} were read")
    parts = _decode_snapshot_body(body)
    return Image.of(
        parts.cluster_id,
        parts.cluster_metadata_version,
        applied_index=parts.applied_index,
        topics=parts.topics,
        brokers=parts.brokers,
        answers=parts.answers,
        next_producer_id=parts.next_producer_id,
        replication_throttle_bytes_per_s=parts.replication_throttle_bytes_per_s,
        broker_configs=parts.broker_configs,
        group_configs=None if parts.group_configs is UNSET else parts.group_configs,
        access=parts.access.state() if isinstance(parts.access, StoredAccess) else NO_ACCESS_STATE,
        transaction_version=parts.transaction_version if isinstance(parts.transaction_version, int) else 0,
        timelines=() if parts.timelines is UNSET else parts.timelines,
        quorum_id=None if parts.quorum_id is UNSET else parts.quorum_id,
        first_timeline_id=None if parts.first_timeline_id is UNSET else parts.first_timeline_id,
        remote=NO_REMOTE_STATE if parts.remote is UNSET else parts.remote,
        first_voters_count=parts.first_voters_count or 0,
        losses=parts.losses or (),
        deleted_epochs=parts.deleted_epochs or (),
        file_defaults=parts.file_defaults or None,
        session_timeout_ms=parts.session_timeout_ms or EARLIER_SESSION_TIMEOUT_MS,
    )


def _decode_snapshot_body(body: memoryview) -> _Snapshot:
    """Decode topics and brokers one at a time, so that an error names the item."""
    unpacker = msgpack.Unpacker(max_buffer_size=max(len(body), 1))
    unpacker.feed(body)

    def following() -> memoryview:
        start = unpacker.tell()
        unpacker.skip()
        return body[start : unpacker.tell()]

    def items(name: str) -> Iterator[Any]:
        for number in range(unpacker.read_array_header()):
            yield _decode_value(_snapshot_items[name], following(), f"snapshot: item {number} of {name}")

    values: dict[str, Any] = {}
    try:
        for _ in range(unpacker.read_map_header()):
            name = unpacker.unpack()
            if name in _snapshot_items:
                values[name] = tuple(items(name))
            else:
                values[name] = _decode_value(_snapshot_fields[name], following(), f"snapshot: {name}")
            # The version comes before the topics and brokers. It is checked at once, because their new fields would
            # otherwise be refused with an error that does not name the real cause.
            if name == "cluster_metadata_version" and values[name] > LATEST_METADATA_VERSION:
                raise LaterVersionError(values[name])
        parts = _Snapshot(**values)
    except MalformedMetadataError:
        raise
    except (KeyError, TypeError, ValueError, msgpack.UnpackException) as error:
        raise MalformedMetadataError(f"malformed snapshot: {error or type(error).__name__}") from None
    if unpacker.tell() != len(body):
        raise MalformedMetadataError(f"malformed snapshot: {len(body) - unpacker.tell()} bytes follow its end")
    return parts


def _encode(value: Struct) -> bytes:
    return bytes((FORMAT_VERSION,)) + _encoder.encode(value)


def _decode(decoder: msgspec.msgpack.Decoder[_T], data: bytes, what: str) -> _T:
    if not data or data[0] != FORMAT_VERSION:
        raise MalformedMetadataError(f"not a {what} of format {FORMAT_VERSION}, but {bytes(data[:1])!r}")
    return _decode_value(decoder, memoryview(data)[1:], what)


def _decode_value(decoder: msgspec.msgpack.Decoder[_T], data: memoryview, what: str) -> _T:
    try:
        return decoder.decode(data)
    except (msgspec.DecodeError, ValueError, RecursionError) as error:  # ValueError: text that is not UTF-8
        raise MalformedMetadataError(f"malformed {what}: {error}") from None
