"""The calls with which a node takes part in the atomic batches of all nodes.

Every node serves them from its start, so this module imports the rest of the package only when a call needs it.
"""

from functools import partial
from typing import Annotated, Any, Final

from msgspec import Meta, Struct, field

from api.http.consumers.instances import Instances
from api.http.protocol.fields import OffsetField, PartitionField
from api.http.routing.context import Context
from api.http.routing.coordinating import GROUP_ID_LENGTH_MAX
from broker.appends.transaction_calls import AppendInTransaction, AwaitStable, append_in_transaction, await_stable
from broker.calls.messages import BrokerCall
from broker.producer import Producer

PARTITIONS_MAX: Final = 1_000
"""The limit is low because each record of the coordinator's log names all partitions of its transaction."""

GroupName = Annotated[str, Meta(min_length=1, max_length=GROUP_ID_LENGTH_MAX)]


class ConsumedRange(Struct, forbid_unknown_fields=True, frozen=True):
    """What the client has read of a partition."""

    topic_name: str
    partition_id: PartitionField
    start: OffsetField = field(name="from")
    """The offset of the first record, or the group's committed offset."""
    end: OffsetField = field(name="to")
    """The offset to commit: the next one to read."""


class ConsumedOffsets(Struct, forbid_unknown_fields=True, frozen=True):
    """Offsets of a consumer instance, which are committed together with the records."""

    consumer_group_id: GroupName
    instance_id: str
    partitions: Annotated[list[ConsumedRange], Meta(min_length=1, max_length=PARTITIONS_MAX)]


class OffsetsRefusal(Struct, frozen=True):
    """An `ApiError` for the client."""

    status: int
    error_code: int
    message: str
    details: dict[str, Any]


class CommitConsumed(BrokerCall[OffsetsRefusal | None], frozen=True):
    """Answered when the offsets are pending in the group's log."""

    transactional_id: str
    producer: Producer
    principal: str
    offsets: ConsumedOffsets


def serve_calls(context: Context, instances: Instances) -> None:
    """Take part in the atomic batches of all nodes, as a leader and as the coordinator of groups."""
    serve = context.node.calls.incoming.serve
    serve(AppendInTransaction, partial(append_in_transaction, context.node, context.in_flight))
    serve(AwaitStable, partial(await_stable, context.node))
    serve(CommitConsumed, partial(_commit_consumed, context, instances))


async def _commit_consumed(context: Context, instances: Instances, asked: CommitConsumed) -> OffsetsRefusal | None:
    from api.http.atomic.offsets import commit_consumed  # noqa: PLC0415 - see the module's docstring

    return await commit_consumed(context, instances, asked)
