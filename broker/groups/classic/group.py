"""One classic consumer group: its members, their generation and their assignments.

The group is a pure state machine. It takes requests and the time, and puts answers, records and deadlines into its
`Effects`. Rules and error codes are Kafka's. A coordinator treats eager and cooperative rebalancing alike (KIP-429). A
new member first gets its id and then joins with it (KIP-394). A static member stays a member across restarts
(KIP-345). Requests of unknown, replaced or outdated members are refused (fencing). Invariants:
- A generation has one leader, and its assignments are in the log before any member gets them.
- Each call is answered once, with its result or an error.
- A member counts as alive while it waits for an answer. Otherwise it must send a request within its session timeout.
- A generation starts with the members that joined in time, and with the static members, which may be away for a while.
"""

from collections.abc import Iterable, Mapping
from typing import Any, Final

from msgspec.structs import replace

from broker.coordination.effects import Call, Committed, Failed, LogRecord, Now, Write
from broker.groups.classic.departures import Departures
from broker.groups.classic.facts import ClassicFacts
from broker.groups.classic.group_value import stored_member, stored_value
from broker.groups.classic.member import NO_BYTES, ClassicMember, ClassicMembers, Joining, Protocol
from broker.groups.context import GroupContext
from broker.groups.group import Cause, Deadline, Event, GroupNote, GroupState
from broker.groups.offsets import OffsetsToCommit
from broker.groups.records import GroupMetadataValue, group_record
from wire.errors import ErrorCode
from wire.identifiers import NO_MEMBER
from wire.messages.join_group import JoinGroupRequest, JoinGroupResponse, JoinGroupResponseMember
from wire.messages.sync_group import SyncGroupRequest, SyncGroupResponse

EXPECTED_JOIN_MS: Final = 3_000
"""How long rebalances wait for a client to join with the id that it has just got. The id stays valid for a session.

Kafka waits for that whole session. But librdkafka sometimes drops the answer and asks for another id, and the group
would then stand still for a member that does not exist.
"""


class Gathering:
    """Decides how long an empty group waits for more members, so that members that start together share a generation.

    The group first waits `delay_ms` (`group.initial.rebalance.delay.ms`, KIP-134). If a member has joined meanwhile, it
    waits again, up to `timeout_ms` in total. The caller keeps the deadline, and calls `more_ms` when it passes.
    """

    __slots__ = ("_delay_ms", "_left_ms", "has_newcomer")

    def __init__(self, delay_ms: int, timeout_ms: int) -> None:
        self._delay_ms = delay_ms
        self._left_ms = timeout_ms - delay_ms
        self.has_newcomer = False

    def more_ms(self) -> int:
        """Return how much longer the group should wait now that the deadline has passed. 0 or less ends the wait."""
        if not self.has_newcomer:
            return 0
        more_ms = min(self._delay_ms, self._left_ms)
        self._left_ms -= more_ms
        self.has_newcomer = False
        return more_ms


class ClassicGroup(ClassicFacts):
    """A group of the classic protocol: members send JoinGroup and SyncGroup, and their leader assigns partitions."""

    def __init__(self, group_id: str, context: GroupContext, *, wall_ms: int) -> None:
        super().__init__(group_id, wall_ms=wall_ms)
        self.members = ClassicMembers()
        self._context = context
        self._effects = context.effects
        self._settings = context.settings
        self._departures = Departures(group_id, context)
        self._pending: dict[str, None] = {}  # member ids that were assigned and not used yet
        self._expected: set[str] = set()  # the pending ids for which a rebalance still waits
        self._unsynced: dict[str, None] = {}  # members of this generation that have not sent SyncGroup
        self._storing: int | None = None  # the generation whose assignments are being written
        self._gathering: Gathering | None = None  # while a new group waits for more members

    def __repr__(self) -> str:
        return f"Group({self.group_id!r}, {self.state}, generation {self.generation_id}, {len(self.members)} members)"

    @property
    def can_be_removed(self) -> bool:
        return not self._pending and super().can_be_removed

    def memory_bytes(self) -> int:
        return super().memory_bytes() + self.members.metadata_bytes

    def commit_error(self, commit: OffsetsToCommit, *, in_transaction: bool) -> ErrorCode:
        return commit_error(self, commit, in_transaction=in_transaction)

    def on_deadline(self, deadline: Deadline, now: Now) -> None:
        match deadline.event:
            case Event.SESSION:
                self.session_due(deadline.member_id, now)
            case Event.PENDING_JOIN:
                self.pending_join_due(deadline.member_id, now)
            case Event.EXPECTED_JOIN:
                self._expected.discard(deadline.member_id)
                self._complete_if_all_joined(now)
            case Event.REBALANCE:
                self.rebalance_due(now)
            case Event.SYNC:
                self.sync_due(now)

    def tombstones(self) -> list[LogRecord]:
        return [group_record(self.group_id, None), *self._departures.tombstones()]

    def start_sessions(self, now: Now) -> None:
        super().start_sessions(now)
        # A group that was converted from KIP-848, or loaded with departures, has no leader and needs a rebalance.
        if self.state is GroupState.STABLE and self.leader_id is None:
            self._rebalance(now, Cause.RESUMED)

    def retire(self) -> None:
        self.state = GroupState.DEAD
        for member in list(self.members):
            self._drop(member, ErrorCode.REBALANCE_IN_PROGRESS)
        for member_id in list(self._pending):
            self._forget_pending(member_id)
        self._clear_deadline(Event.REBALANCE)
        self._clear_deadline(Event.SYNC)

    # ---- joining

    def join(self, call: Call[JoinGroupResponse], joining: Joining, now: Now) -> None:
        request = joining.request
        member_id = request.member_id
        protocols = joining.protocols
        if not self._has_capacity(request, protocols):
            if (member := self.members.get(member_id)) is not None:
                self._remove_and_rebalance(member, now, Cause.TOO_LARGE)
            self._refuse_join(call, ErrorCode.GROUP_MAX_SIZE_REACHED, member_id)
        elif not self._supports(request.protocol_type, protocols):
            self._refuse_join(call, ErrorCode.INCONSISTENT_GROUP_PROTOCOL, member_id)
        elif member_id:
            self._join_again(call, joining, now)
        elif request.group_instance_id is not None:
            self._join_as_instance(call, joining, request.group_instance_id, now)
        elif joining.requires_member_id:
            self._pending[joining.new_member_id] = None
            self._expected.add(joining.new_member_id)
            self._set_deadline(Event.EXPECTED_JOIN, now.monotonic_ms + EXPECTED_JOIN_MS, joining.new_member_id)
            self._set_deadline(Event.PENDING_JOIN, now.monotonic_ms + request.session_timeout_ms, joining.new_member_id)
            self._refuse_join(call, ErrorCode.MEMBER_ID_REQUIRED, joining.new_member_id)
        else:
            self._add(call, joining.as_member(joining.new_member_id, knows_its_id=False), now, request.protocol_type)

    def _has_capacity(self, request: JoinGroupRequest, protocols: tuple[Protocol, ...]) -> bool:
        """Whether the group's limits on members and on metadata bytes let this member join.

        During a rebalance only the members that have joined it count, so the first to join are admitted, as in Kafka.
        """
        member_id = request.member_id
        instance_id = request.group_instance_id
        limit = self._settings.members_max
        member = self.members.get(member_id) if instance_id is None else self.members.of_instance(instance_id)
        if self.members.bytes_with(member, protocols) > self._settings.group_metadata_bytes_max:
            return False
        if member is None and member_id not in self._pending and len(self._pending) >= limit:
            return False
        if self.state is GroupState.PREPARING_REBALANCE:
            is_waiting = member is not None and member.joining is not None
            return is_waiting or self.members.joining_count < limit
        return member is not None or len(self.members) < limit

    def _supports(self, protocol_type: str, protocols: tuple[Protocol, ...]) -> bool:
        """Whether a joining member has the group's protocol type, and a protocol that all members support."""
        is_same_type = not len(self.members) or protocol_type == self.protocol_type
        return bool(protocol_type) and is_same_type and self.members.all_support_one_of(protocols)

    def _join_again(self, call: Call[JoinGroupResponse], joining: Joining, now: Now) -> None:
        """Handle a JoinGroup with a member id, from a known member or from a new member that has just got its id."""
        request = joining.request
        member_id = request.member_id
        instance_id = request.group_instance_id
        if member_id in self._pending and instance_id is None:
            self._forget_pending(member_id)
            self._add(call, joining.as_member(member_id, knows_its_id=True), now, request.protocol_type)
            return
        member, refusal = find_member(self, member_id, instance_id)
        if member is None:
            self._refuse_join(call, refusal, member_id)
            return
        has_changed = member.protocols != joining.protocols
        # In a stable group the leader's join always starts a rebalance, because that is how a leader asks for a new
        # assignment when topics have changed.
        is_stable = self.state is GroupState.STABLE and member_id != self.leader_id
        if not has_changed and (is_stable or self.state is GroupState.COMPLETING_REBALANCE):
            self._renew_session(member, now)  # the client may have lost the answer, so it gets the answer again
            self._effects.answer(call, join_response(self, member))
            return
        self.members.update(member, joining.as_member(member_id, knows_its_id=True))
        self._wait_for_join(member, call)
        self._rebalance(now, Cause.CHANGED if has_changed else Cause.LEADER, member, request.reason)

    def _add(self, call: Call[JoinGroupResponse], member: ClassicMember, now: Now, protocol_type: str) -> None:
        if not len(self.members):
            self.protocol_type = protocol_type
        self.members.add(member)
        if self.leader_id is None:
            self.leader_id = member.member_id
        if self._gathering is not None:
            self._gathering.has_newcomer = True
        self._wait_for_join(member, call)
        self._rebalance(now, Cause.JOINED, member)

    def _wait_for_join(self, member: ClassicMember, call: Call[JoinGroupResponse]) -> None:
        before = self.members.wait_for_join(member, call)
        if before is not None:
            self._refuse_join(before, ErrorCode.REBALANCE_IN_PROGRESS, member.member_id)
        self._clear_deadline(Event.SESSION, member.member_id)

    def _refuse_join(self, call: Call[JoinGroupResponse], code: ErrorCode, member_id: str) -> None:
        self._effects.answer(call, JoinGroupResponse(error_code=code, member_id=member_id))

    # ---- static members (KIP-345)

    def _join_as_instance(self, call: Call[JoinGroupResponse], joining: Joining, instance_id: str, now: Now) -> None:
        """Join a static member without a member id. If its instance id is known, replace and fence the old process."""
        member = self.members.of_instance(instance_id)
        new = joining.as_member(joining.new_member_id, knows_its_id=True)
        if member is None:
            self._add(call, new, now, joining.request.protocol_type)
            return
        old_leader = self.leader_id
        self._fence(member, now)
        self._rename(member, joining.new_member_id)
        self.members.update(member, new)
        if self.state is not GroupState.STABLE or self.members.voted_protocol() != self.protocol_name:
            self._wait_for_join(member, call)
            self._rebalance(now, Cause.RESTARTED, member)
            return
        self._renew_session(member, now)
        self._store_replacement(call, member, joining, old_leader)

    def _fence(self, member: ClassicMember, now: Now) -> None:
        """Answer the waiting JoinGroup and SyncGroup of a static member's old process with FENCED_INSTANCE_ID."""
        code = ErrorCode.FENCED_INSTANCE_ID
        if (call := self.members.end_join(member)) is not None:
            self._refuse_join(call, code, member.member_id)
        self._refuse_sync(member, code, now)

    def _rename(self, member: ClassicMember, member_id: str) -> None:
        old_id = member.member_id
        self._clear_deadline(Event.SESSION, old_id)
        self.members.rename(member, member_id)
        if self.leader_id == old_id:
            self.leader_id = member_id
        if old_id in self._unsynced:
            del self._unsynced[old_id]
            self._unsynced[member_id] = None

    def _store_replacement(
        self, call: Call[JoinGroupResponse], member: ClassicMember, joining: Joining, old_leader: str | None
    ) -> None:
        """Store the new id of a static member that has returned, and then answer its JoinGroup without a rebalance.

        If the write fails, the client gets an error and retries. The old id stays fenced, because the log may have the
        new id after all.
        """
        member_id = member.member_id
        response = rejoin_response(self, member, joining, old_leader)
        answer = self._effects.once(call)

        def committed(_: Now) -> None:
            is_fenced = self.members.get(member_id) is not member
            answer(JoinGroupResponse(error_code=ErrorCode.FENCED_INSTANCE_ID) if is_fenced else response)

        def failed(code: ErrorCode, _: Now) -> None:
            answer(JoinGroupResponse(error_code=code))

        self._store({peer.member_id: peer.assignment for peer in self.members}, committed, failed)

    # ---- rebalancing

    def _rebalance(
        self, now: Now, cause: Cause, member: ClassicMember | None = None, client_reason: str | None = None
    ) -> None:
        """Start a rebalance unless one is under way. End its joining phase if all have joined."""
        if self.state is not GroupState.PREPARING_REBALANCE:
            self._context.on_note(GroupNote(self.group_id, cause, member, client_reason))
            self._prepare(now)
        self._complete_if_all_joined(now)

    def _prepare(self, now: Now) -> None:
        """Enter PREPARING_REBALANCE, and set the deadline by which the members must join."""
        was_empty = self.state is GroupState.EMPTY
        if self.state is GroupState.COMPLETING_REBALANCE:
            self._forget_assignments(ErrorCode.REBALANCE_IN_PROGRESS, now)
        self._set_state(GroupState.PREPARING_REBALANCE, now)
        self._unsynced.clear()
        self._clear_deadline(Event.SYNC)
        timeout_ms = self._rebalance_timeout_ms()
        delay_ms = min(self._settings.initial_rebalance_delay_ms, timeout_ms)
        self._gathering = Gathering(delay_ms, timeout_ms) if was_empty and delay_ms > 0 else None
        self._set_deadline(Event.REBALANCE, now.monotonic_ms + (timeout_ms if self._gathering is None else delay_ms))

    def rebalance_due(self, now: Now) -> None:
        """Handle the deadline for joining: start the next generation, unless a new group waits for more members."""
        more_ms = 0 if self._gathering is None else self._gathering.more_ms()
        if more_ms > 0:
            self._set_deadline(Event.REBALANCE, now.monotonic_ms + more_ms)
            return
        self._gathering = None
        self._complete(now)

    def _complete_if_all_joined(self, now: Now) -> None:
        is_preparing = self.state is GroupState.PREPARING_REBALANCE and self._gathering is None
        if is_preparing and not self._expected and self.members.joining_count == len(self.members):
            self._complete(now)

    def _complete(self, now: Now) -> None:
        """Start the next generation with the members that have joined and all static members. Remove the others."""
        for member in [member for member in self.members if member.joining is None and member.instance_id is None]:
            self._expire(member, Event.REBALANCE)
        self._clear_deadline(Event.REBALANCE)
        if len(self.members) and not self._elect_leader():
            self._set_deadline(Event.REBALANCE, now.monotonic_ms + self._rebalance_timeout_ms())
            return  # all members are static and away, so wait until one returns or their sessions end
        self.generation_id += 1
        if not len(self.members):
            self._become_empty(now)
            return
        self.protocol_name = self.members.voted_protocol()
        self._set_state(GroupState.COMPLETING_REBALANCE, now)
        for member in self.members:
            call = self.members.end_join(member)
            if call is not None:
                member.knows_its_id = True
                self._unsynced[member.member_id] = None
                self._effects.answer(call, join_response(self, member))
                self._renew_session(member, now)
        self._set_deadline(Event.SYNC, now.monotonic_ms + self._rebalance_timeout_ms())

    def _elect_leader(self) -> bool:
        """Keep the leader if it has joined, or else elect a member that has. Return False if no member has joined."""
        leader = self.members.get(self.leader_id or NO_MEMBER)
        if leader is None or leader.joining is None:
            leader = next((member for member in self.members if member.joining is not None), None)
        if leader is not None:
            self.leader_id = leader.member_id
        return leader is not None

    def _become_empty(self, now: Now) -> None:
        self.protocol_name = self.leader_id = None
        self._set_state(GroupState.EMPTY, now)
        if self.stored_count:
            self._store({}, lambda _: None, lambda _code, _now: None)

    def sync_due(self, now: Now) -> None:
        """Remove members that did not send SyncGroup in time, even if they send heartbeats."""
        if self._unsynced and self.state in (GroupState.COMPLETING_REBALANCE, GroupState.STABLE):
            for member_id in list(self._unsynced):
                if (member := self.members.get(member_id)) is not None:
                    self._expire(member, Event.SYNC)
            self._rebalance(now, Cause.EXPIRED)

    def _rebalance_timeout_ms(self) -> int:
        return max((member.rebalance_timeout_ms for member in self.members), default=0)

    # ---- assignments

    def sync(self, call: Call[SyncGroupResponse], request: SyncGroupRequest, now: Now) -> None:
        member, refusal = find_current_member(self, request.member_id, request.group_instance_id, request.generation_id)
        if member is not None:
            refusal = self._sync_error(request)
        if member is None or refusal is not ErrorCode.NONE:
            self._effects.answer(call, SyncGroupResponse(error_code=refusal))
            return
        self._unsynced.pop(member.member_id, None)
        if self.state is GroupState.STABLE:
            self._renew_session(member, now)
            self._effects.answer(call, sync_response(self, member))
            return
        self._refuse_sync(member, ErrorCode.REBALANCE_IN_PROGRESS, now)
        member.syncing = call
        self._clear_deadline(Event.SESSION, member.member_id)
        if member.member_id == self.leader_id and self._storing != self.generation_id:
            self._store_assignments({assigned.member_id: assigned.assignment for assigned in request.assignments})

    def _sync_error(self, request: SyncGroupRequest) -> ErrorCode:
        if self.state is GroupState.PREPARING_REBALANCE:
            return ErrorCode.REBALANCE_IN_PROGRESS
        is_same_type = request.protocol_type in (None, self.protocol_type)
        is_same = is_same_type and request.protocol_name in (None, self.protocol_name)
        return ErrorCode.NONE if is_same else ErrorCode.INCONSISTENT_GROUP_PROTOCOL

    def _store_assignments(self, assignments: Mapping[str, bytes]) -> None:
        """Write the leader's assignments, and send them to the members once committed. Rebalance if the write fails."""
        generation_id = self._storing = self.generation_id

        def is_awaited() -> bool:
            # Another rebalance may have begun while the write was under way. The write's outcome is then ignored.
            if self._storing == generation_id:
                self._storing = None
            return self.generation_id == generation_id and self.state is GroupState.COMPLETING_REBALANCE

        def committed(now: Now) -> None:
            if is_awaited():
                self._assign(assignments, now)

        def failed(code: ErrorCode, now: Now) -> None:
            if is_awaited():
                self._forget_assignments(code, now)
                self._rebalance(now, Cause.NOT_STORED)

        self._store(assignments, committed, failed)

    def _assign(self, assignments: Mapping[str, bytes], now: Now) -> None:
        self._set_state(GroupState.STABLE, now)
        for member in self.members:
            member.assignment = assignments.get(member.member_id, NO_BYTES)
            if member.syncing is not None:
                call, member.syncing = member.syncing, None
                self._effects.answer(call, sync_response(self, member))
                self._renew_session(member, now)

    def _forget_assignments(self, code: ErrorCode, now: Now) -> None:
        for member in self.members:
            member.assignment = NO_BYTES
            self._refuse_sync(member, code, now)

    def _refuse_sync(self, member: ClassicMember, code: ErrorCode, now: Now) -> None:
        if member.syncing is not None:
            self._effects.answer(member.syncing, SyncGroupResponse(error_code=code))
            member.syncing = None
            self._renew_session(member, now)

    def _store(self, assignments: Mapping[str, bytes], committed: Committed, failed: Failed) -> None:
        """Write the group's current state with these assignments."""
        self.stored_count += 1
        record = group_record(self.group_id, stored_value(self, assignments))
        self._effects.writes.append(Write([record, *self._departures.tombstones()], committed, failed, self._on_stored))

    def _on_stored(self) -> None:
        self._departures.clear()
        for member in self.members:
            member.stored_id = member.member_id

    def restore(self, value: GroupMetadataValue | None) -> None:
        """Replace the group's state with the value of a log record. Sessions do not start before `start_sessions`."""
        self.stored_count = 0 if value is None else 1
        self.members = ClassicMembers()
        value = value or GroupMetadataValue()
        self.protocol_type = value.protocol_type or None
        self.generation_id = value.generation
        self.protocol_name = value.protocol
        self.leader_id = value.leader
        self.state = GroupState.STABLE if value.members else GroupState.EMPTY
        self.state_since_ms = value.current_state_timestamp
        for stored in value.members:
            is_twice = stored.group_instance_id and self.members.of_instance(stored.group_instance_id)
            if stored.member_id not in self.members and not is_twice:  # a bad record must not stop the node
                self.members.add(stored_member(value, stored))

    def restore_departures(self, member_ids: Iterable[str]) -> None:
        """Remove the restored members that have left since the record was written (G6)."""
        for member_id in member_ids:
            self._departures.stored_ids.add(member_id)
            if (member := self.members.get(member_id)) is not None:
                self.members.remove(member)
                self.leader_id = None

    # ---- staying and leaving

    def heartbeat(self, member_id: str, instance_id: str | None, generation_id: int, now: Now) -> ErrorCode:
        member, refusal = find_current_member(self, member_id, instance_id, generation_id)
        if member is None:
            return refusal
        self._renew_session(member, now)
        if self.state is GroupState.PREPARING_REBALANCE:
            return ErrorCode.REBALANCE_IN_PROGRESS
        return ErrorCode.NONE

    def leave(self, member_id: str, instance_id: str | None, now: Now) -> ErrorCode:
        """Remove a member and rebalance. An administrator may name a static member by its instance id alone."""
        if member_id in self._pending:
            self.pending_join_due(member_id, now)
            return ErrorCode.NONE
        if self._departures.repeat(member_id):
            return ErrorCode.NONE
        if not member_id and instance_id is not None:
            member = self.members.of_instance(instance_id)
            refusal = ErrorCode.UNKNOWN_MEMBER_ID
        else:
            member, refusal = find_member(self, member_id, instance_id)
        if member is None:
            return refusal
        self._remove_and_rebalance(member, now)
        return ErrorCode.NONE

    def session_due(self, member_id: str, now: Now) -> None:
        """Remove a member whose session has timed out, and rebalance."""
        member = self.members.get(member_id)
        if member is not None:
            assert member.joining is None, member
            assert member.syncing is None, member
            self._expire(member, Event.SESSION)
            self._rebalance(now, Cause.EXPIRED, member)

    def pending_join_due(self, member_id: str, now: Now) -> None:
        """Forget a member id that was handed out but not used to join, so that a rebalance stops waiting for it."""
        self._forget_pending(member_id)
        self._complete_if_all_joined(now)

    def _forget_pending(self, member_id: str) -> None:
        self._pending.pop(member_id, None)
        self._expected.discard(member_id)
        self._clear_deadline(Event.PENDING_JOIN, member_id)
        self._clear_deadline(Event.EXPECTED_JOIN, member_id)

    def cancel_call(self, call: Call[Any], now: Now) -> None:
        """End the waiting JoinGroup or SyncGroup of a client that has disconnected.

        The member's session timeout then starts. A member that never got its id is removed at once, because no client
        can come back with that id.
        """
        for member in self.members:
            if member.joining == call:
                self.members.end_join(member)
                if member.knows_its_id:
                    self._renew_session(member, now)
                else:
                    self._remove_and_rebalance(member, now)
                return
            if member.syncing == call:
                member.syncing = None
                self._renew_session(member, now)
                return

    def renew_session(self, member_id: str, now: Now) -> None:
        if (member := self.members.get(member_id)) is not None:
            self._renew_session(member, now)

    # ---- helpers

    def _remove_and_rebalance(self, member: ClassicMember, now: Now, cause: Cause = Cause.LEFT) -> None:
        self._remove(member)
        self._rebalance(now, cause, member)

    def _expire(self, member: ClassicMember, event: Event) -> None:
        self._context.on_note(GroupNote(self.group_id, event, member))
        self._remove(member)

    def _remove(self, member: ClassicMember) -> None:
        self._drop(member, ErrorCode.UNKNOWN_MEMBER_ID)
        self._departures.store(member)

    def _drop(self, member: ClassicMember, code: ErrorCode) -> None:
        """Forget a member in memory, and answer its waiting calls with `code`."""
        member_id = member.member_id
        if (call := self.members.end_join(member)) is not None:
            self._refuse_join(call, code, member_id)
        if member.syncing is not None:
            self._effects.answer(member.syncing, SyncGroupResponse(error_code=code))
            member.syncing = None
        self.members.remove(member)
        self._unsynced.pop(member_id, None)
        self._clear_deadline(Event.SESSION, member_id)
        if self.leader_id == member_id:
            self.leader_id = next((remaining.member_id for remaining in self.members), None)

    def _renew_session(self, member: ClassicMember, now: Now) -> None:
        """Restart the member's session timeout, unless the member waits for an answer and so can't time out."""
        if member.joining is None and member.syncing is None:
            self._set_deadline(Event.SESSION, now.monotonic_ms + member.session_timeout_ms, member.member_id)

    def _set_state(self, state: GroupState, now: Now) -> None:
        self.state = state
        self.state_since_ms = now.wall_ms

    def _set_deadline(self, event: Event, at_ms: float, member_id: str = NO_MEMBER) -> None:
        self._effects.deadlines.set(Deadline(event, self.group_id, member_id), at_ms)

    def _clear_deadline(self, event: Event, member_id: str = NO_MEMBER) -> None:
        self._effects.deadlines.clear(Deadline(event, self.group_id, member_id))


# Checks that a request comes from a current member of its classic group.
#
# Pure. A member that was replaced (KIP-345), was removed or has missed a rebalance gets an error code after which its
# client gives up its partitions. So it can't commit offsets for partitions that another member has by now.


def find_member(group: ClassicFacts, member_id: str, instance_id: str | None) -> tuple[ClassicMember | None, ErrorCode]:
    """Return the member that has this member id and, if one is given, this instance id.

    If there is no such member, return None and the error code. The code has no meaning when a member is found.
    """
    if instance_id is None:
        return group.members.get(member_id), ErrorCode.UNKNOWN_MEMBER_ID
    static = group.members.of_instance(instance_id)
    if static is not None and static.member_id != member_id:
        return None, ErrorCode.FENCED_INSTANCE_ID
    return static, ErrorCode.UNKNOWN_MEMBER_ID


def find_current_member(
    group: ClassicFacts, member_id: str, instance_id: str | None, generation_id: int
) -> tuple[ClassicMember | None, ErrorCode]:
    """Return the member and NONE if it exists and `generation_id` is current, or else None and an error code."""
    member, refusal = find_member(group, member_id, instance_id)
    if member is None:
        return None, refusal
    if generation_id != group.generation_id:
        return None, ErrorCode.ILLEGAL_GENERATION
    return member, ErrorCode.NONE


def commit_error(group: ClassicFacts, commit: OffsetsToCommit, *, in_transaction: bool) -> ErrorCode:
    """Return NONE if the sender may commit these offsets, or else the error code.

    Administrators, and consumers that assign partitions themselves, commit without a member and with the generation -1.
    That is allowed only while the group has no members. Transactional producers from before KIP-447 name no member
    either, but may always commit, because their transactional id fences them. A producer can't take part in a
    rebalance, so it never gets REBALANCE_IN_PROGRESS.
    """
    if commit.generation_id < 0 and group.state is GroupState.EMPTY:
        return ErrorCode.NONE
    if commit.generation_id < 0 and not commit.member_id and commit.instance_id is None:
        return ErrorCode.NONE if in_transaction else ErrorCode.UNKNOWN_MEMBER_ID
    _, refusal = find_current_member(group, commit.member_id, commit.instance_id, commit.generation_id)
    if refusal is ErrorCode.NONE and group.state is GroupState.COMPLETING_REBALANCE and not in_transaction:
        return ErrorCode.REBALANCE_IN_PROGRESS  # the member does not know its new assignment yet
    return refusal


# Builds the answers to the JoinGroup and SyncGroup requests of a classic group. Pure, and decides nothing.


def join_response(group: ClassicFacts, member: ClassicMember) -> JoinGroupResponse:
    """Return the answer to a member's JoinGroup. Only the leader gets the list of members, to assign partitions."""
    return JoinGroupResponse(
        generation_id=group.generation_id,
        protocol_type=group.protocol_type,
        protocol_name=group.protocol_name,
        leader=group.leader_id or NO_MEMBER,
        member_id=member.member_id,
        members=_all_members(group) if member.member_id == group.leader_id else [],
    )


def rejoin_response(
    group: ClassicFacts, member: ClassicMember, joining: Joining, old_leader: str | None
) -> JoinGroupResponse:
    """Return the answer to the JoinGroup of a static member that returns without a rebalance.

    A returning leader gets `skip_assignment`, so that it does not assign partitions (KIP-814). An older client does not
    know that field. It gets its old member id as the leader's id, so that it acts as a follower.
    """
    response = join_response(group, member)
    if joining.may_skip_assignment:
        return replace(response, skip_assignment=member.member_id == group.leader_id)
    return replace(response, leader=old_leader or NO_MEMBER, members=[])


def sync_response(group: ClassicFacts, member: ClassicMember) -> SyncGroupResponse:
    return SyncGroupResponse(
        protocol_type=group.protocol_type, protocol_name=group.protocol_name, assignment=member.assignment
    )


def _all_members(group: ClassicFacts) -> list[JoinGroupResponseMember]:
    return [
        JoinGroupResponseMember(peer.member_id, peer.instance_id, peer.metadata_for(group.protocol_name))
        for peer in group.members
    ]
