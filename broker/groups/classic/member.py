"""The members of a classic group.

`ClassicMembers` counts the waiting members and the supporters of each protocol, so that a join costs the same in a
group of any size. Invariants: `joining_count` is the number of members whose JoinGroup waits for an answer, and an
instance id belongs to one member (KIP-345).
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from broker.coordination.effects import Call
from broker.groups.group import GroupMember
from wire.messages.join_group import JoinGroupRequest, JoinGroupResponse
from wire.messages.sync_group import SyncGroupResponse

NO_BYTES = b""


class Protocol(NamedTuple):
    """An assignment protocol that a member supports, with the member's metadata for it (a consumer's subscription)."""

    name: str
    metadata: bytes


@dataclass(eq=False, slots=True, kw_only=True)
class ClassicMember(GroupMember):
    """A member of a classic group. `joining` and `syncing` are its unanswered JoinGroup and SyncGroup calls, if any."""

    protocols: tuple[Protocol, ...]
    assignment: bytes = NO_BYTES
    joining: Call[JoinGroupResponse] | None = None
    syncing: Call[SyncGroupResponse] | None = None
    knows_its_id: bool = True
    """Whether the client has been sent its member id. If it disconnects before that, no client will use the id."""
    stored_id: str | None = None
    """The id under which the group's record has this member, if it does. A static member may have a newer id."""

    def metadata_for(self, protocol: str | None) -> bytes:
        return next((offered.metadata for offered in self.protocols if offered.name == protocol), NO_BYTES)

    @property
    def metadata_bytes(self) -> int:
        return sum(len(protocol.metadata) for protocol in self.protocols)


class Joining(NamedTuple):
    """A JoinGroup request with its client. The member gets `new_member_id` if the request has no member id."""

    request: JoinGroupRequest
    client_id: str
    client_host: str
    new_member_id: str
    requires_member_id: bool = True
    """Whether a new member must first get its id and then join again with it (KIP-394). True from version 4 on."""
    may_skip_assignment: bool = True
    """Whether the client understands `skip_assignment` in the answer (KIP-814). True from version 9 on."""

    @property
    def protocols(self) -> tuple[Protocol, ...]:
        return tuple(Protocol(protocol.name, protocol.metadata) for protocol in self.request.protocols)

    def as_member(self, member_id: str, *, knows_its_id: bool) -> ClassicMember:
        request = self.request
        timeout_ms = request.rebalance_timeout_ms
        return ClassicMember(
            member_id=member_id,
            instance_id=request.group_instance_id,
            client_id=self.client_id,
            client_host=self.client_host,
            session_timeout_ms=request.session_timeout_ms,
            rebalance_timeout_ms=request.session_timeout_ms if timeout_ms < 0 else timeout_ms,
            protocols=self.protocols,
            knows_its_id=knows_its_id,
        )


class ClassicMembers:
    """The members of one group by id, in the order in which they joined."""

    __slots__ = ("_by_id", "_by_instance", "_speakers", "joining_count", "metadata_bytes")

    def __init__(self) -> None:
        self._by_id: dict[str, ClassicMember] = {}
        self._by_instance: dict[str, ClassicMember] = {}
        self._speakers: Counter[str] = Counter()
        """For each protocol name, how many members support it."""
        self.joining_count = 0
        self.metadata_bytes = 0

    def __len__(self) -> int:
        return len(self._by_id)

    def __iter__(self) -> Iterator[ClassicMember]:
        return iter(self._by_id.values())

    def __contains__(self, member_id: str) -> bool:
        return member_id in self._by_id

    def get(self, member_id: str) -> ClassicMember | None:
        return self._by_id.get(member_id)

    def of_instance(self, instance_id: str) -> ClassicMember | None:
        return self._by_instance.get(instance_id)

    def add(self, member: ClassicMember) -> None:
        assert member.member_id not in self._by_id, member.member_id
        self._by_id[member.member_id] = member
        if member.instance_id is not None:
            assert member.instance_id not in self._by_instance, member.instance_id
            self._by_instance[member.instance_id] = member
        self._count(member, 1)

    def remove(self, member: ClassicMember) -> None:
        """Remove a member. The caller must have answered the member's waiting calls."""
        assert self._by_id.pop(member.member_id) is member
        assert member.joining is None, member
        assert member.syncing is None, member
        if member.instance_id is not None:
            del self._by_instance[member.instance_id]
        self._count(member, -1)

    def update(self, member: ClassicMember, new: ClassicMember) -> None:
        """Copy the client, timeouts and protocols from `new` to `member`, which keeps its ids and its assignment."""
        self._count(member, -1)
        member.client_id = new.client_id
        member.client_host = new.client_host
        member.session_timeout_ms = new.session_timeout_ms
        member.rebalance_timeout_ms = new.rebalance_timeout_ms
        member.protocols = new.protocols
        self._count(member, 1)

    def rename(self, member: ClassicMember, member_id: str) -> None:
        """Change the member id of a static member whose new process has joined."""
        assert self._by_id.pop(member.member_id) is member
        member.member_id = member_id
        self._by_id[member_id] = member

    def wait_for_join(self, member: ClassicMember, call: Call[JoinGroupResponse]) -> Call[JoinGroupResponse] | None:
        """Make `call` the member's waiting JoinGroup. Return the call that waited before, if there was one."""
        before, member.joining = member.joining, call
        self.joining_count += before is None
        return before

    def end_join(self, member: ClassicMember) -> Call[JoinGroupResponse] | None:
        """Take the waiting JoinGroup call away from the member and return it, or return None if there is none."""
        before, member.joining = member.joining, None
        self.joining_count -= before is not None
        return before

    def all_support(self, name: str) -> bool:
        return self._speakers[name] == len(self._by_id)

    def all_support_one_of(self, protocols: Sequence[Protocol]) -> bool:
        return any(self._speakers[protocol.name] == len(self._by_id) for protocol in protocols)

    def bytes_with(self, member: ClassicMember | None, protocols: Sequence[Protocol]) -> int:
        """Return the total size of the members' metadata if `member` (None: a new member) had these protocols."""
        before = 0 if member is None else member.metadata_bytes
        return self.metadata_bytes - before + sum(len(protocol.metadata) for protocol in protocols)

    def voted_protocol(self) -> str:
        """Return the protocol with the most votes. Each member votes for its first protocol that all support."""
        votes: Counter[str] = Counter()
        for member in self:
            votes[next(protocol.name for protocol in member.protocols if self.all_support(protocol.name))] += 1
        return votes.most_common(1)[0][0]

    def _count(self, member: ClassicMember, by: int) -> None:
        self.metadata_bytes += by * member.metadata_bytes
        for name in {protocol.name for protocol in member.protocols}:
            self._speakers[name] += by
            if not self._speakers[name]:
                del self._speakers[name]
