"""The read-only view of a classic group. Pure. Only the subclass `ClassicGroup` changes the state."""

from collections.abc import Collection

from broker.groups.classic.member import NO_BYTES, ClassicMember, ClassicMembers
from broker.groups.consumer_protocol import decode_assignment, decode_topics
from broker.groups.group import CONSUMER, AwaitedStep, Group, GroupMember, GroupState, GroupType
from broker.groups.offsets import TopicPartition
from wire.codec import DecodeError


class ClassicFacts(Group):
    """The state of a classic group, with the methods that only read it.

    The assignor and the assignments are shown only while the group is stable. A coordinator treats the members'
    metadata as opaque bytes, unless the members are consumers. It decodes their topics, so that administrators can't
    delete offsets that are in use (KIP-496).
    """

    type = GroupType.CLASSIC
    members: ClassicMembers
    protocol_name: str | None = None
    leader_id: str | None = None

    @property
    def assignor(self) -> str:
        return (self.protocol_name or "") if self.state is GroupState.STABLE else ""

    def awaited_step(self, member: GroupMember, /) -> AwaitedStep | None:
        assert isinstance(member, ClassicMember), member
        if self.state is GroupState.PREPARING_REBALANCE:
            return "JOIN" if member.joining is None else None
        is_assigning = self.state is GroupState.COMPLETING_REBALANCE and member.member_id == self.leader_id
        return "ASSIGN" if is_assigning and member.syncing is None else None

    def assignment_of(self, member_id: str) -> Collection[TopicPartition]:
        try:
            return decode_assignment(self.encode_member(member_id)[1]) if self.protocol_type == CONSUMER else ()
        except DecodeError:
            return ()

    def encode_member(self, member_id: str) -> tuple[bytes, bytes]:
        member = self.members.get(member_id)
        if member is None or self.state is not GroupState.STABLE:
            return NO_BYTES, NO_BYTES
        return member.metadata_for(self.protocol_name), member.assignment

    def topics_in_use(self) -> Collection[str] | None:
        if self.protocol_type != CONSUMER or self.protocol_name is None:
            return None
        try:
            return {
                topic for member in self.members for topic in decode_topics(member.metadata_for(self.protocol_name))
            }
        except DecodeError:
            return None
