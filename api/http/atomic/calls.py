"""The call with which an atomic batch commits a consumer's offsets at the coordinator of its group."""

from typing import Annotated, Any, Final

from msgspec import Meta, Struct, field

from api.http.forwarding.coordinating import GROUP_ID_LENGTH_MAX
from api.http.protocol.fields import OffsetField, PartitionField
from broker.calls.messages import BrokerCall
from broker.producer import Producer

PARTITIONS_MAX: Final = 1_000
"""How many partitions an atomic batch may write to, and for how many it may commit offsets.

The limit is low because each record of the coordinator's log names all partitions of its transaction.
"""

GroupName = Annotated[str, Meta(min_length=1, max_length=GROUP_ID_LENGTH_MAX)]


class ConsumedRange(Struct, forbid_unknown_fields=True, frozen=True):
    """The range of offsets that the client has read from one partition."""

    topic_name: str
    partition_id: PartitionField
    start: OffsetField = field(name="from")
    """The offset of the first record that was read, or the group's committed offset."""
    end: OffsetField = field(name="to")
    """The offset to commit, which is the offset of the next record to read."""


class ConsumedOffsets(Struct, forbid_unknown_fields=True, frozen=True):
    """Offsets of a consumer instance, which are committed together with the records."""

    consumer_group_id: GroupName
    instance_id: str
    partitions: Annotated[list[ConsumedRange], Meta(min_length=1, max_length=PARTITIONS_MAX)]


class OffsetsRefusal(Struct, frozen=True):
    """The coordinator's refusal of the offsets, which the calling node raises as an `ApiError` for its client."""

    status: int
    error_code: int
    message: str
    details: dict[str, Any]


class CommitConsumed(BrokerCall[OffsetsRefusal | None], frozen=True):
    """Asks a group's coordinator to write the offsets as part of the producer's transaction.

    The answer is None once the offsets are pending in the group's log, or else the refusal.
    """

    transactional_id: str
    producer: Producer
    principal: str
    offsets: ConsumedOffsets
