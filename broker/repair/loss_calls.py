"""The calls of `kraft partition repair`, and its refusals. The response to each call is None while the callee works."""

from collections.abc import Collection
from typing import Literal, NamedTuple, TypeVar
from uuid import UUID

from msgspec import Struct

from broker.calls.broker_calls import BrokerCalls
from broker.calls.messages import BrokerCall
from logstore.damage_repair import LostRange
from metadata.image import Image
from wire.errors import NEEDS_OPERATOR, ErrorCode, RefusedError

Result = TypeVar("Result")
LossKind = Literal["batches", "version", "end"]
"""What an acceptance does: give up a gap's batches, fill the gap with another version of them, or truncate the log."""


class IntactExtent(Struct, frozen=True, kw_only=True):
    """How far a replica's log is intact, if its inner gaps are ignored."""

    broker_id: int
    is_stopped: bool
    start_offset: int
    intact_end_offset: int
    last_epoch: int
    """The leader epoch of the last record before `intact_end_offset`."""
    end_offset: int
    gaps: tuple[tuple[int, int], ...]
    """The offset and the next offset of its first inner gaps."""
    is_compacted: bool


class Survey(Struct, frozen=True):
    """What is left after all replicas have tried to repair themselves. `loss` is the first thing to decide on."""

    partition_epoch: int
    damaged_ids: tuple[int, ...]
    loss: LostRange | None = None
    may_revive_values: bool = False
    kind: LossKind = "batches"
    source_ids: tuple[int, ...] = ()
    """The replica whose log is kept (`end`), or those with a usable (`version`) or an unusable (`batches`) version."""
    ignored_ids: tuple[int, ...] = ()
    """The replicas that have not responded, and that the operator has named as lost."""
    later_gaps: tuple[tuple[int, int], ...] = ()
    extents: tuple[IntactExtent, ...] = ()


class AcceptedLoss(NamedTuple):
    """The loss of an earlier survey, which an operator has confirmed. It is sent as an array of three numbers."""

    partition_epoch: int
    offset: int
    next_offset: int


class RepairPartition(BrokerCall[Survey | None], frozen=True):
    """Asks a leader for a `Survey`. Any node responds for a partition without a leader."""

    topic_id: UUID
    partition: int
    accepted: AcceptedLoss | None = None
    """The loss that is to be accepted first."""
    kind: LossKind = "batches"
    lost_ids: tuple[int, ...] = ()
    """The nodes that are gone for good."""


class RepairReplica(BrokerCall[int | None], frozen=True):
    """Asks a replica to try a repair now, and for the number of offsets that stay damaged."""

    topic_id: UUID
    partition: int


class MeasureReplica(BrokerCall[IntactExtent | None], frozen=True):
    """Asks a replica to try a repair now, and how far its log is intact."""

    topic_id: UUID
    partition: int


class GiveUpBatches(BrokerCall[bool | None], frozen=True):
    topic_id: UUID
    partition: int
    applied_index: int
    leader_id: int
    loss: LostRange


async def ask_until_done(calls: BrokerCalls, broker_id: int, call: BrokerCall[Result | None]) -> Result:
    while (result := await calls.call(broker_id, call)) is None:
        pass  # each call waits for some time
    return result


def conflict(message: str) -> RefusedError:
    """Return the refusal that no client retries. The route turns it into 409."""
    return RefusedError(NEEDS_OPERATOR, message)


def changed(name: str) -> RefusedError:
    return conflict(f"the replicas of {name} have changed meanwhile: repeat the command")


def just_changed(name: str) -> RefusedError:
    """Return the refusal for a change that needs no new confirmation, so that clients retry."""
    return RefusedError(ErrorCode.REPLICA_NOT_AVAILABLE, f"the replicas of {name} have just changed: retry")


def silence_text(name: str, broker_ids: Collection[int]) -> str:
    return f"node {min(broker_ids)} does not say which batches of {name} it has: start it, or check its disk"


def running_ids(image: Image, broker_ids: Collection[int]) -> set[int]:
    """Return the nodes that still send heartbeats. None of them counts as lost, because it may only be slow."""
    return {broker_id for broker_id in broker_ids if broker_id in image.brokers and not image.brokers[broker_id].fenced}


def gone_ids(image: Image, *, silent_ids: set[int], lost_ids: Collection[int]) -> set[int]:
    """Return the silent nodes that nobody waits for: the operator has named them as lost, and they have stopped."""
    named_ids = silent_ids.intersection(lost_ids)
    return named_ids - running_ids(image, named_ids)


def lost_advice(image: Image, broker_ids: Collection[int]) -> str:
    advice = f". If it is gone for good, add --lost {','.join(map(str, sorted(broker_ids)))}"
    if running := running_ids(image, broker_ids):
        return f"{advice}. That applies only to a stopped node, and node {min(running)} is still running"
    return advice
