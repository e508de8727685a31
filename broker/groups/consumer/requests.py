"""Passes the requests of members to their groups of KIP-848, and creates and converts these groups.

Pure, and a part of `GroupCoordinator`. The first member that uses KIP-848 converts a classic group. The group becomes
classic again when only classic members are left. An empty group takes the kind of the next member that joins.
"""

from collections.abc import Iterable
from functools import partial

from broker.coordination.effects import Call, Now
from broker.groups.classic.group import ClassicGroup
from broker.groups.classic.member import Joining
from broker.groups.consumer import classic_members, heartbeats
from broker.groups.consumer.conversion import can_be_classic, from_classic, to_classic
from broker.groups.consumer.group import ConsumerGroup
from broker.groups.consumer.heartbeats import Heartbeat
from broker.groups.context import GroupContext
from broker.groups.group import Group, GroupState
from broker.state_limits import StateKind
from wire.errors import ErrorCode, RefusedError
from wire.messages.consumer_group_heartbeat import (
    JOIN_EPOCH,
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
)
from wire.messages.join_group import JoinGroupResponse
from wire.messages.sync_group import SyncGroupRequest, SyncGroupResponse


class ConsumerRequests:
    def __init__(self, context: GroupContext) -> None:
        self._context = context

    def heartbeat(self, call: Call[ConsumerGroupHeartbeatResponse], beat: Heartbeat, now: Now) -> None:
        """Handle a ConsumerGroupHeartbeat. An answer with a new epoch or assignment waits until the log commits it."""
        request = beat.request
        answer = partial(self._context.effects.answer, call)
        try:
            heartbeats.check_request(request, self._context.settings)
            group = self._find(request, now)
            if request.member_epoch > JOIN_EPOCH:
                heartbeats.stay(group, beat, answer, now)
            elif request.member_epoch == JOIN_EPOCH:
                heartbeats.join(group, beat, answer, now)
            else:
                heartbeats.leave(group, request, answer, now)
                self.convert_if_classic(group, now)
        except RefusedError as refused:
            answer(heartbeats.refusal_of(refused))

    def renew(self, beat: Heartbeat, now: Now) -> ConsumerGroupHeartbeatResponse | None:
        """Answer a heartbeat that only renews a session, as nearly all do. Return None if it needs `heartbeat`."""
        group = self._context.groups.get(beat.request.group_id)
        return heartbeats.renew(group, beat, now) if isinstance(group, ConsumerGroup) else None

    def leave_late(self, group_id: str, ids: tuple[str, str | None], now: Now, *, keeps_place: bool) -> ErrorCode:
        """Handle the leave of a member of KIP-848 that a broker has passed on. `ids` is (member id, instance id)."""
        group = self._context.groups.get(group_id)
        if not isinstance(group, ConsumerGroup):
            return ErrorCode.UNKNOWN_MEMBER_ID
        member, refusal = group.find_member(*ids)
        if member is None or member.is_classic:
            return refusal or ErrorCode.UNKNOWN_MEMBER_ID
        # A consumer keeps its member id when it subscribes again, and may be reading its new partitions by now (G1).
        if member.member_id in group.joined_here:
            return ErrorCode.FENCED_MEMBER_EPOCH
        group.leave(member, now, keeps_place=keeps_place)
        self.convert_if_classic(group, now)
        return ErrorCode.NONE

    def _find(self, request: ConsumerGroupHeartbeatRequest, now: Now) -> ConsumerGroup:
        """Return the request's group, or raise RefusedError. A joining member creates the group or converts it."""
        group = self._context.groups.get(request.group_id)
        if group is not None and not isinstance(group, ConsumerGroup | ClassicGroup):
            raise RefusedError(ErrorCode.GROUP_ID_NOT_FOUND, f"this is a {group.type} group: use another group.id")
        if group is not None and group.state is GroupState.DEAD:
            raise RefusedError(ErrorCode.COORDINATOR_NOT_AVAILABLE, "the group is being deleted: try again")
        if group is not None and request.member_epoch == JOIN_EPOCH:
            self._check_capacity(group, request)
        if isinstance(group, ConsumerGroup):
            return group
        if request.member_epoch != JOIN_EPOCH:
            # Kafka answers GROUP_ID_NOT_FOUND here, which stops a client that was only paused. After this error the
            # client joins again.
            raise heartbeats.unknown_member()
        if group is not None:
            return from_classic(group, self._context, now)
        if not self._context.admits(request.group_id):
            raise StateKind.GROUPS.refusal()
        group = ConsumerGroup(request.group_id, self._context, wall_ms=now.wall_ms)
        self._context.install(group)
        return group

    def _check_capacity(self, group: ConsumerGroup | ClassicGroup, request: ConsumerGroupHeartbeatRequest) -> None:
        members = group.members
        limit = self._context.settings.members_max
        is_known = members.get(request.member_id) or members.of_instance(request.instance_id or "")
        if not is_known and len(members) >= limit:
            raise RefusedError(ErrorCode.GROUP_MAX_SIZE_REACHED, f"the group has {limit} members (group.max.size)")

    def pattern_of(self, group_id: str, member_id: str) -> str:
        """The pattern to which a member is subscribed; empty if it has none or is unknown."""
        group = self._context.groups.get(group_id)
        member = group.members.get(member_id) if isinstance(group, ConsumerGroup) else None
        return "" if member is None else member.interest.pattern

    # ---- classic members

    def join(self, call: Call[JoinGroupResponse], group: ConsumerGroup, joining: Joining, now: Now) -> None:
        """Handle a classic member's JoinGroup. A group without members first becomes a classic group."""
        answer = partial(self._context.effects.answer, call)
        member_id = joining.request.member_id
        if group.members:
            classic_members.join(group, joining, answer, now)
            return
        if member_id:
            answer(JoinGroupResponse(error_code=ErrorCode.UNKNOWN_MEMBER_ID, member_id=member_id))
            return
        classic = to_classic(group, now)
        self._context.journal.when_appended(
            lambda code: answer(JoinGroupResponse(error_code=code)) if code else classic.join(call, joining, now)
        )

    def sync(self, call: Call[SyncGroupResponse], group: ConsumerGroup, request: SyncGroupRequest, now: Now) -> None:
        classic_members.sync(group, request, partial(self._context.effects.answer, call), now)
        self.convert_if_classic(group, now)

    def leave(self, group: ConsumerGroup, members: Iterable[tuple[str, str | None]], now: Now) -> list[ErrorCode]:
        codes = [classic_members.leave(group, member_id, instance_id, now) for member_id, instance_id in members]
        self.convert_if_classic(group, now)
        return codes

    def convert_if_classic(self, group: Group, now: Now) -> None:
        """Convert a group of KIP-848 to a classic group if only classic members are left, all with the same epoch.

        Members with different epochs must first catch up, because a classic group would fence all epochs but one.
        """
        if isinstance(group, ConsumerGroup) and group.members and can_be_classic(group):
            to_classic(group, now)
