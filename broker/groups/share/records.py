"""The records of share groups in the offsets topic.

Types 10, 11 and 14 are Kafka's. Types 1000 to 1002 are Kraft's own, and replace Kafka's topic `__share_group_state`.
Kafka's types 12 and 13 store a target assignment. Kraft does not need them, because it computes that from the members.
"""

from typing import ClassVar, Final
from uuid import UUID

from msgspec import field

from broker.groups.share.state import ShareState
from wire.schema import NEVER, NO_UUID, Int8, Int32, Int64, Message, Versions, empty

_VALUE: Final = Versions(0, 0, flexible_from=0)


class ShareGroupMemberMetadataKey(Message, frozen=True):
    wire_versions: ClassVar = Versions(10, 10, flexible_from=NEVER)

    group_id: str = ""
    member_id: str = ""


class ShareGroupMemberMetadataValue(Message, frozen=True):
    wire_versions: ClassVar = _VALUE

    rack_id: str | None = None
    client_id: str = ""
    client_host: str = ""
    subscribed_topic_names: list[str] = empty()


class ShareGroupMetadataKey(Message, frozen=True):
    wire_versions: ClassVar = Versions(11, 11, flexible_from=NEVER)

    group_id: str = ""


class ShareGroupMetadataValue(Message, frozen=True):
    wire_versions: ClassVar = _VALUE

    epoch: Int32 = 0
    metadata_hash: Int64 = 0


class ShareGroupCurrentMemberAssignmentKey(Message, frozen=True):
    wire_versions: ClassVar = Versions(14, 14, flexible_from=NEVER)

    group_id: str = ""
    member_id: str = ""


class TopicPartitions(Message, frozen=True):
    topic_id: UUID = NO_UUID
    partitions: list[Int32] = empty()


class ShareGroupCurrentMemberAssignmentValue(Message, frozen=True):
    wire_versions: ClassVar = _VALUE

    member_epoch: Int32 = 0
    previous_member_epoch: Int32 = 0
    state: Int8 = 0
    assigned_partitions: list[TopicPartitions] = empty()


class ShareStateKey(Message, frozen=True):
    wire_versions: ClassVar = Versions(1000, 1000, flexible_from=NEVER)

    group_id: str = ""
    topic_id: UUID = NO_UUID
    partition: Int32 = 0


class SharePresetsKey(Message, frozen=True):
    wire_versions: ClassVar = Versions(1001, 1001, flexible_from=NEVER)

    group_id: str = ""


class ShareStateUpdateKey(Message, frozen=True):
    """Names an update of the state that `ShareStateKey` names (`updates.py`). Written from metadata version 8 on."""

    wire_versions: ClassVar = Versions(1002, 1002, flexible_from=NEVER)

    group_id: str = ""
    topic_id: UUID = NO_UUID
    partition: Int32 = 0
    index: Int32 = 0


class ShareStateUpdate(Message, frozen=True):
    """A change of the state that has this epoch and this sequence."""

    wire_versions: ClassVar = _VALUE

    base_epoch: Int64 = 0
    base_sequence: Int64 = 0
    change: ShareState = field(default_factory=ShareState)


class Preset(Message, frozen=True):
    name: str = ""
    value: str = ""


class SharePresetsValue(Message, frozen=True):
    wire_versions: ClassVar = _VALUE

    presets: list[Preset] = empty()


VALUES: Final[dict[type[Message], type[Message]]] = {
    ShareGroupMemberMetadataKey: ShareGroupMemberMetadataValue,
    ShareGroupMetadataKey: ShareGroupMetadataValue,
    ShareGroupCurrentMemberAssignmentKey: ShareGroupCurrentMemberAssignmentValue,
    ShareStateKey: ShareState,
    SharePresetsKey: SharePresetsValue,
    ShareStateUpdateKey: ShareStateUpdate,
}
