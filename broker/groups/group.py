"""The interface through which listeners and the offset store see a group of any kind.

Pure. Each kind of group, such as `classic/`, is a subclass with its own protocol for members and its own records. This
interface is enough for both listeners to list, describe and delete a group and to show its lag, and for the offset
store to expire its offsets. Listeners only read a `Group`. They change a group through `GroupHost`.
"""

from abc import ABC, abstractmethod
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Any, ClassVar, Final, Literal, NamedTuple, Protocol

from broker.coordination.effects import LogRecord, Now
from broker.groups.offsets import GroupOffsets, OffsetsToCommit, TopicPartition
from broker.state_limits import GROUP_BYTES, MEMBER_BYTES
from wire.errors import ErrorCode

LONG_IDLE_MS: Final = 7 * 86_400_000
"""The idleness after which a group raises no alert, and loses its offsets if the node needs their memory."""
CONSUMER: Final = "consumer"
"""The protocol type of groups whose members read topics."""


class GroupType(StrEnum):
    """The kinds of groups, as ListGroups names them."""

    CLASSIC = "classic"
    CONSUMER = "consumer"
    SHARE = "share"


class GroupState(StrEnum):
    """Kafka's names. A group is EMPTY while it has no members, and DEAD while it is being deleted."""

    EMPTY = "Empty"
    PREPARING_REBALANCE = "PreparingRebalance"
    COMPLETING_REBALANCE = "CompletingRebalance"
    ASSIGNING = "Assigning"
    RECONCILING = "Reconciling"
    STABLE = "Stable"
    DEAD = "Dead"


class Event(StrEnum):
    """The things that can time out in a group. Each deadline names one of them."""

    SESSION = "a member sent nothing for its session timeout"
    PENDING_JOIN = "a member did not join with the id that it was assigned"
    EXPECTED_JOIN = "rebalances have waited long enough for a member to join with its new id"
    REBALANCE = "the time to join is over"
    SYNC = "the time to fetch assignments is over"
    HEARTBEAT = "a member sent no heartbeat for its session timeout"
    REVOCATION = "the time to give up partitions is over"


class Cause(StrEnum):
    """The reasons for which a rebalance begins, as the log states them."""

    JOINED = "a member joined"
    LEFT = "a member left or was removed"
    EXPIRED = "a member expired"
    CHANGED = "a member changed its subscription or gave up partitions"
    RESTARTED = "a static member restarted"
    LEADER = "the leader asked for a new assignment"
    TOPICS = "the subscribed topics or their partitions changed"
    TOO_LARGE = "a member exceeded the limits of the group"
    NOT_STORED = "the assignment could not be stored"
    RESUMED = "a member left before the coordinator moved or the group became classic"


AwaitedStep = Literal["JOIN", "ASSIGN", "REVOKE", "HEARTBEAT"]


class Deadline(NamedTuple):
    event: Event
    group_id: str
    member_id: str = ""


@dataclass(eq=False, slots=True, kw_only=True)
class GroupMember:
    """A member as administrators see it."""

    member_id: str
    instance_id: str | None
    client_id: str
    client_host: str
    session_timeout_ms: int
    rebalance_timeout_ms: int


class GroupNote(NamedTuple):
    """A line for the node's log: a rebalance has begun for a `Cause`, or a member has expired at an `Event`."""

    group_id: str
    reason: Cause | Event
    member: GroupMember | None = None
    client_reason: str | None = None
    """Why the member has joined, in its own words (KIP-800)."""

    @property
    def is_expiry(self) -> bool:
        return isinstance(self.reason, Event)


class GroupMembers(Protocol):
    """The members of one group."""

    def __len__(self) -> int: ...
    def __iter__(self) -> Iterator[GroupMember]: ...
    def get(self, member_id: str) -> GroupMember | None: ...


class Group(ABC):
    """The base class of all kinds of groups: the state that a coordinator keeps for one group id."""

    type: ClassVar[GroupType]
    expires: ClassVar[bool] = True
    """Whether an idle group expires with its offsets. If False, the group stays until it is deleted."""
    members: GroupMembers

    def __init__(self, group_id: str, *, wall_ms: int) -> None:
        self.group_id = group_id
        self.state = GroupState.EMPTY
        self.state_since_ms = wall_ms
        self.generation_id = 0
        self.protocol_type: str | None = None
        """The protocol type of the members, such as `consumer`, or None if the group never had members."""
        self.offsets = GroupOffsets()
        self.stored_count = 0
        """A counter that rises when the group writes its members. 0 means that the log has at most its offsets."""
        self.is_reported = False
        """Whether a notice of `LagWatch` names the group. Such a group stays, so that users can see and delete it."""

    def active_times_ms(self) -> Iterator[int]:
        """Yield the wall times of the last member's leave and of the commits, for a group without members."""
        if self.protocol_type is not None:
            yield self.state_since_ms
        for _, committed in self.offsets:
            yield committed.commit_timestamp_ms

    def is_long_idle(self, wall_ms: int) -> bool:
        """Whether the group has offsets, but has had neither a member nor a commit for `LONG_IDLE_MS`."""
        if self.members or not self.offsets:
            return False
        return all(active_ms <= wall_ms - LONG_IDLE_MS for active_ms in self.active_times_ms())

    @property
    def can_be_removed(self) -> bool:
        """Whether the coordinator may forget the group, because it has no members, no offsets and no stored records."""
        is_unused = self.state is GroupState.EMPTY and not self.stored_count and not self.offsets
        return is_unused and not self.is_reported

    def memory_bytes(self) -> int:
        """Estimate the group's memory from running counts, in constant time. Each kind adds what only it has."""
        return GROUP_BYTES + len(self.group_id) + self.offsets.memory_bytes + MEMBER_BYTES * len(self.members)

    @property
    def is_mixed(self) -> bool:
        """Whether the group has members of the classic protocol although it is not a classic group."""
        return False

    @property
    @abstractmethod
    def assignor(self) -> str:
        """The name of the strategy that assigned the partitions; empty if none is in force."""

    def protocol_of(self, _member: GroupMember, /) -> GroupType:
        """The protocol that a member speaks."""
        return self.type

    def awaited_step(self, _member: GroupMember, /) -> AwaitedStep | None:
        """Return what the member must do before the rebalance can go on, or None if no rebalance waits for it."""
        return None

    @abstractmethod
    def assignment_of(self, member_id: str) -> Collection[TopicPartition]:
        """Return the partitions that the member reads, or nothing if the member or its assignment is unknown."""

    @abstractmethod
    def encode_member(self, member_id: str) -> tuple[bytes, bytes]:
        """The metadata and the assignment of a current member, as DescribeGroups returns them."""

    @abstractmethod
    def topics_in_use(self) -> Collection[str] | None:
        """Return the topics to which members are subscribed, or None if the coordinator can't read the subscriptions.

        The offsets of these topics must not expire or be deleted.
        """

    @abstractmethod
    def commit_error(self, commit: OffsetsToCommit, *, in_transaction: bool) -> ErrorCode:
        """Return NONE if the sender may commit these offsets, or else the error code that fences the sender."""

    def fetch_error(self, _member_id: str | None, _epoch: int, /) -> ErrorCode:
        """Return NONE if a member with this epoch may read the committed offsets, or else the error code."""
        return ErrorCode.NONE

    @abstractmethod
    def renew_session(self, member_id: str, now: Now) -> None:
        """Restart the member's session timeout, after a commit or at a new coordinator. Ignore an unknown member."""

    def load_in_steps(self, loaded: Sequence[Any], now: Now) -> Iterator[int]:  # noqa: ARG002 - for other kinds
        """Load the part of the group's records that is too large for one step of `Kind.load`.

        Yields wherever the work may pause, with the cost of that step as a number of members.
        """
        return iter(())

    def start_sessions(self, now: Now) -> None:
        """Start the deadlines of a group that was loaded or converted."""
        for member in self.members:
            self.renew_session(member.member_id, now)

    def retire(self) -> None:  # noqa: B027 - for kinds that are converted
        """Answer waiting requests and clear all deadlines, because a group of another kind has replaced this group."""

    @abstractmethod
    def on_deadline(self, deadline: Deadline, now: Now) -> None:
        """Handle a deadline that this group has set, and that has passed."""

    @abstractmethod
    def tombstones(self) -> list[LogRecord]:
        """Return the records that delete the group from the log. They do not delete its offsets."""
