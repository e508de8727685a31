"""What nodes ask each other over the peer link: for a recovery (S22, V9), and about their directories' places (R6).

Unlike calls between brokers these need no registration. Their first byte distinguishes them from requests to the
controller. A node of an older release does not know that byte, and refuses them.
"""

from typing import Final, TypeVar
from uuid import UUID

import msgspec
from msgspec import Struct

from broker.place.node_place import Placement
from kraft.errors import OutcomeUnknown
from kraft.generations import Standing
from kraft.quorum import MetadataQuorum
from metadata import bounds
from metadata.answers import OutcomeUnknownAnswer, Refused
from metadata.deciding.recovery_plan import NodeLogs, RecoveryReport
from wire.errors import ErrorCode, RefusedError

FORMAT: Final = b"\x02"


class ListLogs(Struct, frozen=True, kw_only=True, tag=True):
    """Ask a node for `NodeLogs`. With `stops_leading` it takes no more records until it has registered again."""

    stops_leading: bool = False


class ListStanding(Struct, frozen=True, tag=True):
    """Ask a node for its `Standing` in the quorum."""


class RunRecovery(Struct, frozen=True, kw_only=True, tag=True):
    """Ask the controller to recover; answered with a `RecoveryReport`."""

    dry_run: bool
    lost: tuple[bounds.BrokerIdField, ...] | None = None
    """The nodes that the operator has named as lost."""


class BeginGeneration(RunRecovery, frozen=True, kw_only=True, tag=True):
    """Ask the best survivor of a lost majority to recover. `lost` may be None in a dry run only."""


class IdentifyBatch(Struct, frozen=True, kw_only=True, tag=True):
    """Ask a partition's leader which batch it has at or after an offset; answered with `LeaderBatch`."""

    topic_id: UUID
    partition: bounds.CountField
    offset: bounds.LogIndexField


class BatchIdentity(Struct, frozen=True, kw_only=True, array_like=True):
    """Two batches with the same identity come from the same append."""

    base_offset: int
    next_offset: int
    leader_epoch: int
    crc: int


class LeaderBatch(Struct, frozen=True, kw_only=True, tag=True):
    """`batch` is None if the leader has none that can be read."""

    log_start_offset: int
    batch: BatchIdentity | None


class AskPlacement(Struct, frozen=True, kw_only=True, tag=True):
    """Ask a voter whether its directory has moved. With `adopts` it then takes the present place for the right one."""

    adopts: bool = False


class PlacementReply(Struct, frozen=True, kw_only=True, tag=True):
    placement: Placement


Question = AskPlacement | ListLogs | ListStanding | RunRecovery | BeginGeneration | IdentifyBatch
Reply = PlacementReply | NodeLogs | Standing | RecoveryReport | LeaderBatch | Refused | OutcomeUnknownAnswer

_Reply = TypeVar("_Reply", PlacementReply, NodeLogs, Standing, RecoveryReport, LeaderBatch)
_encoder: Final = msgspec.msgpack.Encoder(uuid_format="bytes")


def encode(value: Question | Reply) -> bytes:
    return FORMAT + _encoder.encode(value)


def decode_question(payload: bytes) -> Question:
    """Raises RefusedError(INVALID_REQUEST)."""
    try:
        question: Question = msgspec.msgpack.decode(payload[1:], type=Question)
    except (msgspec.MsgspecError, ValueError) as error:
        raise RefusedError(ErrorCode.INVALID_REQUEST, f"malformed question: {error}") from None
    return question


async def ask(
    quorum: MetadataQuorum, node_id: int, question: Question, kind: type[_Reply], *, timeout_s: float
) -> _Reply:
    """A node's reply. Raises as `MetadataQuorum.request`, or the node's refusal: UNSUPPORTED_VERSION from an older
    release.
    """
    payload = await quorum.request(node_id, encode(question), timeout_s=timeout_s)
    if not payload.startswith(FORMAT):
        raise RefusedError(ErrorCode.UNSUPPORTED_VERSION, f"node {node_id} runs an older release: upgrade or stop it")
    try:
        reply: Reply = msgspec.msgpack.decode(payload[1:], type=Reply)
    except (msgspec.MsgspecError, ValueError) as error:
        raise OutcomeUnknown(f"malformed reply of node {node_id}: {error}") from None
    if isinstance(reply, Refused):
        raise reply.error()
    if not isinstance(reply, kind):
        raise OutcomeUnknown(reply.message if isinstance(reply, OutcomeUnknownAnswer) else "unexpected reply")
    return reply
