"""One group of KIP-848: its members, its target assignment, and their records.

Pure. This module has the basic changes, from which `heartbeats.py` and `classic_members.py` build the two protocols for
members. Each change goes to the journal with its records and a function that undoes it, so the group always matches its
log. Invariants:
- A member gets a partition only while no other member holds it (G1).
- When the subscriptions or their topics have changed, a later request computes the target assignment again (G3).
- A member is removed when its session ends, or when it takes longer than its rebalance timeout to give up partitions.
"""

from collections.abc import Mapping
from collections.abc import Set as AbstractSet
from dataclasses import replace
from typing import Final

from broker.coordination.effects import LogRecord, Now
from broker.groups.assigning.assignors import ASSIGNORS
from broker.groups.assigning.subscriptions import Partition, Topics
from broker.groups.consumer import records
from broker.groups.consumer.current_assignment import AssignmentState, next_assignment
from broker.groups.consumer.facts import NO_TARGET, ConsumerFacts
from broker.groups.consumer.members import ConsumerMember
from broker.groups.context import GroupContext
from broker.groups.group import Cause, Deadline, Event, GroupNote, GroupState
from broker.groups.journal import Undo
from broker.state_limits import ASSIGNED_PARTITION_BYTES, GROUP_BYTES
from metadata.group_configs import CONSUMER_ASSIGNMENT_INTERVAL
from wire.messages.consumer_group_heartbeat import STATIC_LEAVE_EPOCH

ASSIGNED_PER_MS: Final = 10
"""After computing an assignment, a group pauses 1 ms for this many members and partitions before it computes the next.
The pause is some 20 times as long as the work, so members that join together share one assignment."""
NAMES_PER_MS: Final = 100
"""The pause between two assignments also grows by 1 ms for this many topic names in the distinct subscriptions. These
names are most of the work if the members' subscriptions differ."""


class ConsumerGroup(ConsumerFacts):
    def __init__(self, group_id: str, context: GroupContext, *, wall_ms: int) -> None:
        super().__init__(group_id, context, wall_ms=wall_ms)
        self.unsent: set[str] = set()
        """The ids of the members that may not have received their latest assignment."""
        self.joined_here: set[str] = set()
        """The ids of the members that have joined at this coordinator, and have not tried to leave here since."""
        self.matched_at: dict[str, int] = {}
        """For each member with a pattern, the `Matches.version` that came with its last heartbeat."""
        self._checked_index = -1
        """The `applied_index` of the last image with which `assigned_topics` was compared."""
        self._next_assignment_ms = 0.0

    # ---- members

    def put(self, member: ConsumerMember, now: Now) -> ConsumerMember:
        """Add or update a member, and return the member that the group has afterwards.

        A new member or a changed `interest` raises the group's epoch, so that a new assignment becomes due.
        """
        old = self.members.get(member.member_id)
        if old is not None and _metadata(old) == _metadata(member):
            return old
        self._store(member, now, records.member_record(self.group_id, member))
        if old is None or old.interest != member.interest:
            self._forget_unused_pattern(old)
            self._raise_epoch(Cause.JOINED if old is None else Cause.CHANGED, member, now)
        return member

    def hand_over(self, old: ConsumerMember, member_id: str, now: Now) -> ConsumerMember:
        """Replace a static member with its next process, which gets the assigned partitions and the target."""
        current = old.current_assignment._replace(
            epoch=0,
            previous_epoch=0,
            progress=AssignmentState.WAITING,
            assigned=dict.fromkeys(old.current_assignment.assigned, 0),
        )
        new = replace(old, member_id=member_id, current_assignment=current._replace(revoking={}))
        target = self.targets.get(old.member_id, NO_TARGET)
        self._drop(old, now)
        self._store(
            new, now, records.member_record(self.group_id, new), records.current_assignment_record(self.group_id, new)
        )
        self._set_targets({member_id: target})
        return new

    def keep_place(self, member: ConsumerMember, now: Now) -> None:
        """Keep a static member that has stopped in the group, until it returns or its session ends.

        The member keeps the partitions that it has of its target. Its other partitions are free at once.
        """
        target = self.targets.get(member.member_id, NO_TARGET)
        assigned = {
            partition: since for partition, since in member.current_assignment.assigned.items() if partition in target
        }
        current = member.current_assignment._replace(
            epoch=STATIC_LEAVE_EPOCH, progress=AssignmentState.WAITING, assigned=assigned, revoking={}
        )
        if current != member.current_assignment:
            self.store_current_assignment(replace(member, current_assignment=current), now)

    def remove(self, member: ConsumerMember, now: Now, cause: Cause = Cause.LEFT) -> None:
        """Remove a member; its partitions are free at once."""
        self._drop(member, now)
        self._forget_unused_pattern(member)
        self._raise_epoch(cause, member, now)
        if not self.members:
            # This record's timestamp stores when the group became empty. The retention of the offsets counts from then.
            self._finish_assignment({}, now)

    def leave(self, member: ConsumerMember, now: Now, *, keeps_place: bool) -> None:
        """Let a member leave for good, or with `keeps_place` until the next start of its process."""
        self.joined_here.discard(member.member_id)
        if keeps_place:
            self.keep_place(member, now)
        else:
            self.remove(member, now)

    def reconcile(
        self, member: ConsumerMember, owned: AbstractSet[Partition] | None, known_epoch: int, now: Now
    ) -> ConsumerMember:
        """Move a member one step toward its target assignment, and return the updated member.

        `known_epoch` is the epoch in the member's request. `owned` has the partitions that the member says it owns, or
        is None if the request does not say.
        """
        member_id = member.member_id
        holders = self.members.holders
        topics = self.context.image().topics
        subscribed = self.members.topics[member_id]
        target = {
            partition
            for partition in self.targets.get(member_id, NO_TARGET)
            if (topic := topics.get(partition[0]))
            and topic.name in subscribed  # the target may predate the subscription
        }
        current = next_assignment(
            member.current_assignment,
            target,
            self.assignment_epoch,
            owned=owned,
            is_free=lambda partition: holders.get(partition, member_id) == member_id,
        )
        if current == member.current_assignment:
            return member
        if current.assigned.keys() != member.current_assignment.assigned.keys():
            self.unsent.add(member_id)
        member = replace(member, current_assignment=current._replace(previous_epoch=known_epoch))
        self.store_current_assignment(member, now)
        return member

    def store_current_assignment(self, member: ConsumerMember, now: Now) -> None:
        self._store(member, now, records.current_assignment_record(self.group_id, member))

    def is_settled(self, member: ConsumerMember) -> bool:
        """Whether the member has exactly its target assignment, and that target is for the group's current epoch."""
        current = member.current_assignment
        return current.progress is AssignmentState.SETTLED and current.epoch == self.generation_id

    # ---- patterns

    def store_matches(self, member: ConsumerMember, before: frozenset[str], version: int, now: Now) -> None:
        """Store the topics that match the member's pattern, and copy them to members with the same pattern.

        Only members whose matches were `before` get the copy. This lets the group divide a new topic among all members
        at once. A member with other rights corrects its matches with its own next heartbeat.
        """
        interest = member.interest
        value = records.ConsumerGroupRegularExpressionValue(
            sorted(interest.matches), self.context.image().applied_index, now.wall_ms
        )
        self._write([records.pattern_record(self.group_id, interest.pattern, value)])
        for other in list(self.members):
            is_alike = (other.interest.pattern, other.interest.matches) == (interest.pattern, before)
            if is_alike and self.matched_at.get(other.member_id) != version:
                self._store(replace(other, interest=other.interest._replace(matches=interest.matches)), now)

    def _forget_unused_pattern(self, old: ConsumerMember | None) -> None:
        if old is not None and old.interest.pattern and old.interest.pattern not in self.members.patterns:
            self._write([records.pattern_record(self.group_id, old.interest.pattern, None)])

    # ---- the target assignment

    def is_up_to_date(self) -> bool:
        """Whether the target assignment is for the group's current epoch, and was checked against the current image."""
        return self.generation_id <= self.assignment_epoch and self.context.image().applied_index == self._checked_index

    def assign_if_due(self, now: Now) -> None:
        """Compute a new target assignment if members or their topics have changed, unless the last is too recent."""
        if now.monotonic_ms < self._next_assignment_ms or self.is_up_to_date():
            return
        image = self.context.image()
        is_outdated = self.generation_id > self.assignment_epoch
        self._checked_index = image.applied_index
        topics = self.members.subscriptions.existing_topics(image)
        if not is_outdated and topics == self.assigned_topics:
            return
        changed = self._changed_targets(topics)
        size = len(self.members) + sum(topic.partitions_count for topic in topics.values())
        default_ms = self.context.settings.consumer_assignment_interval_ms
        interval_ms = self.context.number(self.group_id, CONSUMER_ASSIGNMENT_INTERVAL, default_ms)
        pause_ms = size // ASSIGNED_PER_MS + self.members.subscriptions.names_count // NAMES_PER_MS
        self._next_assignment_ms = now.monotonic_ms + max(interval_ms, pause_ms)
        # If no target has changed, the epoch stays. So a new coordinator's first check causes no rebalance.
        if not is_outdated and not changed:
            self.assigned_topics = topics
            return
        if not is_outdated:
            self._raise_epoch(Cause.TOPICS, None, now)
        self._set_targets(changed)
        self._finish_assignment(topics, now)
        for member in [member for member in self.members if member.current_assignment.epoch == STATIC_LEAVE_EPOCH]:
            self.keep_place(member, now)

    def _changed_targets(self, topics: Topics) -> dict[str, frozenset[Partition]]:
        """Run the assignor, and return the new target of each member whose target differs from its present one."""
        # Start from the holders, so that a partition stays where it is if the member that it was meant for has left.
        owners = dict(self.members.holders)
        for member_id, target in self.targets.items():
            owners.update(dict.fromkeys(target, member_id))
        ordered = sorted(
            self.members, key=lambda member: (member.instance_id is None, member.instance_id or member.member_id)
        )
        members = {member.member_id: self.members.topics[member.member_id] for member in ordered}
        targets = {
            member_id: frozenset(own) for member_id, own in ASSIGNORS[self.assignor](members, topics, owners).items()
        }
        return {
            member_id: target
            for member_id, target in targets.items()
            if target != self.targets.get(member_id, NO_TARGET)
        }

    def _set_targets(self, targets: Mapping[str, frozenset[Partition]]) -> None:
        before = {member_id: self.targets.get(member_id, NO_TARGET) for member_id in targets}
        self.targets.update(targets)
        written = [records.target_record(self.group_id, *member_target) for member_target in targets.items()]
        self._write(written, lambda _: self.targets.update(before))

    def _raise_epoch(self, cause: Cause, member: ConsumerMember | None, now: Now) -> None:
        def undo(now: Now) -> None:
            self.generation_id -= 1
            self.update_state(now)

        if self.generation_id <= self.assignment_epoch:  # later changes become part of the same assignment
            self.context.note_when_appended(GroupNote(self.group_id, cause, member))
        self.generation_id += 1
        self._write([records.epoch_record(self.group_id, self.generation_id)], undo)
        self.update_state(now)

    def _finish_assignment(self, topics: Topics, now: Now) -> None:
        """Store that the target assignment is complete for the group's current epoch and these topics."""
        before = self.assignment_epoch

        def undo(now: Now) -> None:
            self.assignment_epoch = before
            self.assigned_topics = None
            self._checked_index = -1
            self.update_state(now)

        self.assignment_epoch = self.generation_id
        self.assigned_topics = topics
        self._write([records.assignment_record(self.group_id, self.assignment_epoch, now.wall_ms)], undo)
        self.update_state(now)

    # ---- time

    def start_sessions(self, now: Now) -> None:
        for member in self.members:
            self.unsent.add(member.member_id)
            self.restart_session(member, now)
            if member.current_assignment.revoking:
                self.await_member(member, now)

    def renew_session(self, member_id: str, now: Now) -> None:
        """Restart the session timeout of a classic member that has committed offsets.

        A commit does not renew the session of other members. Such a member would never give up a partition if it kept
        committing without sending heartbeats.
        """
        if (member := self.members.get(member_id)) is not None and member.is_classic:
            self.restart_session(member, now)

    def restart_session(self, member: ConsumerMember, now: Now) -> None:
        if not member.is_classic:
            member.session_timeout_ms = self.session_timeout_ms
        deadline = Deadline(Event.HEARTBEAT, self.group_id, member.member_id)
        self.context.effects.deadlines.set(deadline, now.monotonic_ms + member.session_timeout_ms)

    def await_member(self, member: ConsumerMember, now: Now) -> None:
        """Start the member's rebalance timeout, unless it runs already. At its end the member is removed."""
        deadline = Deadline(Event.REVOCATION, self.group_id, member.member_id)
        self.context.effects.deadlines.set_if_earlier(deadline, now.monotonic_ms + member.rebalance_timeout_ms)

    def end_wait(self, member_id: str) -> None:
        """Stop the rebalance timeout that `await_member` has started."""
        self.context.effects.deadlines.clear(Deadline(Event.REVOCATION, self.group_id, member_id))

    def memory_bytes(self) -> int:
        """With its indexes of members, such a group has twice the fixed cost of a classic group."""
        members_bytes = self.members.classic_bytes + ASSIGNED_PARTITION_BYTES * len(self.members.holders)
        return super().memory_bytes() + GROUP_BYTES + members_bytes

    def on_deadline(self, deadline: Deadline, now: Now) -> None:
        member = self.members.get(deadline.member_id)
        if member is not None and deadline.event in (Event.HEARTBEAT, Event.REVOCATION):
            self.context.note_when_appended(GroupNote(self.group_id, deadline.event, member))
            self.remove(member, now, Cause.EXPIRED)

    def retire(self) -> None:
        for member in self.members:
            self._clear_deadlines(member.member_id)

    def _clear_deadlines(self, member_id: str) -> None:
        self.end_wait(member_id)
        self.context.effects.deadlines.clear(Deadline(Event.HEARTBEAT, self.group_id, member_id))

    # ---- the log

    def all_records(self, now: Now) -> list[LogRecord]:
        """Return all records of a group that was just converted. Its members are classic, so it has no patterns."""
        group_id = self.group_id
        written = [records.epoch_record(self.group_id, self.generation_id)]
        for member in self.members:
            target = records.target_record(group_id, member.member_id, self.targets[member.member_id])
            written += [
                records.member_record(group_id, member),
                target,
                records.current_assignment_record(group_id, member),
            ]
        return [*written, records.assignment_record(group_id, self.assignment_epoch, now.wall_ms)]

    def tombstones(self) -> list[LogRecord]:
        """Return the records that delete the group and its members from the log.

        Patterns need no tombstones here. A pattern is deleted with its last member, and no member has a pattern when a
        group is deleted or converted.
        """
        members = (records.member_tombstones(self.group_id, member.member_id) for member in self.members)
        return [*(record for tombstones in members for record in tombstones), *records.group_tombstones(self.group_id)]

    def update_state(self, now: Now) -> None:
        if not self.members:
            state = GroupState.EMPTY
        elif self.generation_id > self.assignment_epoch:
            state = GroupState.ASSIGNING
        elif self.members.settled[self.assignment_epoch] < len(self.members):
            state = GroupState.RECONCILING
        else:
            state = GroupState.STABLE
        if state is not self.state:
            self.state = state
            self.state_since_ms = now.wall_ms

    def _store(self, member: ConsumerMember, now: Now, *written: LogRecord) -> None:
        old = self.members.get(member.member_id)
        self._set_in_memory(member.member_id, member, now)
        self._write(list(written), lambda now: self._set_in_memory(member.member_id, old, now))

    def _drop(self, member: ConsumerMember, now: Now) -> None:
        member_id = member.member_id
        target = self.targets.get(member.member_id, NO_TARGET)

        def undo(now: Now) -> None:
            self._set_in_memory(member_id, member, now)
            self.targets[member_id] = target

        self._set_in_memory(member_id, None, now)
        self._write(records.member_tombstones(self.group_id, member_id), undo)

    def _set_in_memory(self, member_id: str, new: ConsumerMember | None, now: Now) -> None:
        """Set a member in memory, or remove it if `new` is None, and adjust its deadlines. This writes no record."""
        old = self.members.get(member_id)
        self.members.put(member_id, new)
        if new is None:
            self._clear_deadlines(member_id)
            self.unsent.discard(member_id)
            self.joined_here.discard(member_id)
            self.matched_at.pop(member_id, None)
            self.targets.pop(member_id, None)
        elif old is None:
            self.unsent.add(member_id)
            self.restart_session(new, now)
        old_revoking = {} if old is None else old.current_assignment.revoking
        if new is not None and new.current_assignment.revoking != old_revoking:
            self.end_wait(member_id)
            if new.current_assignment.revoking:
                self.await_member(new, now)
        self.update_state(now)

    def _write(self, written: list[LogRecord], undo: Undo | None = None) -> None:
        self.stored_count += 1
        self.context.journal.write(written, undo)


def _metadata(member: ConsumerMember) -> tuple[object, ...]:
    """Return all that a member says about itself, so that `put` can see whether anything has changed."""
    timeouts = (member.rebalance_timeout_ms, member.session_timeout_ms if member.is_classic else None)
    client = (member.instance_id, member.client_id, member.client_host, member.rack_id)
    return timeouts, client, member.interest, member.protocols
