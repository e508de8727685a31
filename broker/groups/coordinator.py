"""The coordinator of the groups in one partition of the offsets topic, as a pure core.

It takes requests, log records and the time, and puts answers, records and deadlines into `effects`; its driver
(`shard.py`) carries them out after each call. Errors are Kafka's. Invariants:
- committed offsets are what the log says below its high watermark, so a new coordinator has the same, and a commit
  succeeds only then;
- a commit by a former member or generation has no effect (fencing), so it can't move an offset back;
- T5: offsets of a transaction are pending until its marker is below the high watermark;
- a group without members, offsets and records is removed, so that clients can't fill the memory with names.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Final, NamedTuple

from broker.configuration.part_settings import GroupSettings
from broker.coordination.effects import Call, Effects, LogRecord, Now, Write
from broker.groups.classic.fencing import commit_error, transactional_commit_error
from broker.groups.classic.group import Group
from broker.groups.classic.group_state import GroupState
from broker.groups.classic.member import Joining
from broker.groups.classic.subscription import CONSUMER, subscribed_topics
from broker.groups.group_deadlines import Deadline, Event
from broker.groups.offsets import CommittedOffset, GroupOffsets, TopicPartition
from broker.groups.pending_records import PendingRecords
from broker.groups.records import GroupRecord, OffsetRecord, group_record, offset_record
from broker.groups.topic_offsets import TopicOffsets
from broker.producer import Producer
from wire.errors import ErrorCode
from wire.messages.join_group import JoinGroupResponse
from wire.messages.sync_group import SyncGroupRequest, SyncGroupResponse

NO_OFFSETS: Final = GroupOffsets()
Codes = Mapping[TopicPartition, ErrorCode]


class OffsetsToCommit(NamedTuple):
    """A commit and its sender; a consumer that assigns its partitions itself has generation -1 and no member id."""

    group_id: str
    member_id: str
    instance_id: str | None
    generation_id: int
    offsets: Mapping[TopicPartition, CommittedOffset]
    retention_ms: int | None = None
    """From the request; None: the cluster's (`offsets.retention.minutes`)."""


class GroupCoordinator:
    """The groups whose records lie in one partition."""

    def __init__(self, settings: GroupSettings) -> None:
        self.effects: Effects[Deadline] = Effects()
        self.groups: dict[str, Group] = {}
        self._settings = settings
        self._uncommitted: dict[str, Counter[TopicPartition]] = {}
        """By group: partitions whose offsets are in the log and not committed yet."""
        self._pending: dict[str, PendingRecords[TopicPartition, CommittedOffset | None]] = {}
        """By group: the offsets of open transactions."""
        self._pending_groups: dict[int, dict[str, None]] = {}
        """By producer id: the groups of its transaction."""
        self._topic_offsets = TopicOffsets()

    # ---- members

    def join(self, call: Call, joining: Joining, now: Now) -> None:
        """Answer with a JoinGroupResponse when all members have joined."""
        request = joining.request
        refusal = self._join_error(joining)
        group = self.groups.get(request.group_id)
        if refusal is ErrorCode.NONE and group is None and request.member_id:
            refusal = ErrorCode.UNKNOWN_MEMBER_ID
        if refusal is not ErrorCode.NONE:
            self.effects.answer(call, JoinGroupResponse(error_code=refusal, member_id=request.member_id))
            return
        group = group or self._new(request.group_id, now)
        group.join(call, joining, now)
        self._remove_if_unused(group)

    def _join_error(self, joining: Joining) -> ErrorCode:
        request, settings = joining.request, self._settings
        if not request.group_id:
            return ErrorCode.INVALID_GROUP_ID
        if not settings.session_timeout_ms_min <= request.session_timeout_ms <= settings.session_timeout_ms_max:
            return ErrorCode.INVALID_SESSION_TIMEOUT
        if sum(len(one.metadata) + len(one.name) for one in request.protocols) > settings.member_metadata_bytes_max:
            return ErrorCode.INVALID_REQUEST
        return self._availability_error(request.group_id)

    def sync(self, call: Call, request: SyncGroupRequest, now: Now) -> None:
        """Answer with a SyncGroupResponse when the leader's assignments are in the log."""
        group, refusal = self._active_group(request.group_id)
        if group is None:
            self.effects.answer(call, SyncGroupResponse(error_code=refusal))
        else:
            group.sync(call, request, now)

    def heartbeat(
        self, group_id: str, member_id: str, instance_id: str | None, generation_id: int, now: Now
    ) -> ErrorCode:
        group, refusal = self._active_group(group_id)
        return refusal if group is None else group.heartbeat(member_id, instance_id, generation_id, now)

    def leave(self, group_id: str, members: Iterable[tuple[str, str | None]], now: Now) -> list[ErrorCode]:
        """Remove members, given as (member id, instance id); returns an error code for each."""
        group, refusal = self._active_group(group_id)
        if group is None:
            return [refusal for _ in members]
        codes = [group.leave(member_id, instance_id, now) for member_id, instance_id in members]
        self._remove_if_unused(group)
        return codes

    def cancel_call(self, group_id: str, call: Call, now: Now) -> None:
        """The client of this call has disconnected."""
        if (group := self.groups.get(group_id)) is not None:
            group.cancel_call(call, now)
            self._remove_if_unused(group)

    # ---- offsets

    def commit(self, call: Call, commit: OffsetsToCommit, now: Now, producer: Producer | None = None) -> None:
        """Answer with an error code for each partition when the offsets are committed in the log.

        With a `producer` they are pending until its transaction ends. GROUP_ID_NOT_FOUND: an unknown group has no
        generation.
        """
        self._forget_deleted(commit.group_id)  # first: the log must not have the deletion after this commit
        refusal = self._commit_error(commit, in_transaction=producer is not None)
        if refusal is not ErrorCode.NONE:
            self.effects.answer(call, dict.fromkeys(commit.offsets, refusal))
            return
        group = self.groups.get(commit.group_id) or self._new(commit.group_id, now)
        group.renew_session(commit.member_id, now)
        limit = self._settings.offset_metadata_bytes_max
        codes = dict.fromkeys(commit.offsets, ErrorCode.NONE)
        accepted = {}
        expires_at_ms = None if commit.retention_ms is None else now.wall_ms + commit.retention_ms
        for partition, offset in commit.offsets.items():
            if len(offset.metadata.encode()) > limit:
                codes[partition] = ErrorCode.OFFSET_METADATA_TOO_LARGE
            else:
                accepted[partition] = offset._replace(
                    commit_timestamp_ms=now.wall_ms, expire_timestamp_ms=expires_at_ms
                )
        if not accepted:
            self.effects.answer(call, codes)
            self._remove_if_unused(group)
            return
        self._write_offsets(group, accepted, answer=self._answer_once(call, codes), producer=producer)

    def _answer_once(self, call: Call, codes: Codes) -> Callable[[ErrorCode], None]:
        """Answer with `codes`; accepted partitions get the outcome of the write."""
        answer = self.effects.once(call)

        def ended(code: ErrorCode) -> None:
            outcome = ErrorCode.INVALID_COMMIT_OFFSET_SIZE if code is ErrorCode.MESSAGE_TOO_LARGE else code
            answer({partition: refused or outcome for partition, refused in codes.items()})

        return ended

    def _commit_error(self, commit: OffsetsToCommit, *, in_transaction: bool) -> ErrorCode:
        unavailable = self._availability_error(commit.group_id)
        group = self.groups.get(commit.group_id)
        if unavailable is not ErrorCode.NONE:
            return unavailable
        if in_transaction:
            return transactional_commit_error(group, commit.member_id, commit.instance_id, commit.generation_id)
        if group is None:
            return ErrorCode.GROUP_ID_NOT_FOUND if commit.generation_id >= 0 else ErrorCode.NONE
        return commit_error(group, commit.member_id, commit.instance_id, commit.generation_id)

    def _write_offsets(
        self,
        group: Group,
        offsets: Mapping[TopicPartition, CommittedOffset | None],
        *,
        answer: Callable[[ErrorCode], None],
        more: Iterable[LogRecord] = (),
        producer: Producer | None = None,
    ) -> None:
        """Write offsets to the log and, once committed there, to the group; None deletes."""
        kept = [partition for partition, offset in offsets.items() if offset is not None]

        def appended() -> None:
            if kept:
                self._uncommitted.setdefault(group.group_id, Counter()).update(kept)
                for topic in {one.topic for one in kept}:
                    self._topic_offsets.add(topic, group.group_id)

        def committed(now: Now) -> None:
            self._end_commits(group.group_id, kept)
            present = self.groups.get(group.group_id) or self._new(group.group_id, now)
            if producer is None:
                self._supersede_pending(group.group_id, offsets)
                self._set_offsets(present, offsets)
            else:
                self._hold(group.group_id, producer.producer_id, offsets)
            answer(ErrorCode.NONE)
            self._remove_if_unused(present)

        def failed(code: ErrorCode, _: Now) -> None:
            answer(code)
            self._remove_if_unused(group)

        records = [offset_record(group.group_id, partition, offset) for partition, offset in offsets.items()]
        self.effects.writes.append(Write([*records, *more], committed, failed, appended, producer))

    def _set_offsets(self, group: Group, offsets: Mapping[TopicPartition, CommittedOffset | None]) -> None:
        """Take over committed offsets from the log; None: deleted."""
        for partition, offset in offsets.items():
            if offset is None:
                group.offsets.forget(partition)
            else:
                group.offsets.commit(partition, offset)
        self._index_topics(group, offsets)

    def _index_topics(self, group: Group, changed: Iterable[TopicPartition]) -> None:
        under_way = {one.topic for one in self.changing_partitions(group.group_id)}
        for topic in {partition.topic for partition in changed}:
            if topic in group.offsets.by_topic:
                self._topic_offsets.add(topic, group.group_id)
            elif topic not in under_way:
                self._topic_offsets.remove(topic, group.group_id)

    def _end_commits(self, group_id: str, partitions: list[TopicPartition]) -> None:
        if partitions:
            self._uncommitted[group_id] -= Counter(partitions)
            if not self._uncommitted[group_id]:
                del self._uncommitted[group_id]

    def offsets_of(self, group_id: str) -> GroupOffsets:
        """The committed offsets of the group, without deleted topics; empty for an unknown group."""
        self._forget_deleted(group_id)
        group = self.groups.get(group_id)
        return NO_OFFSETS if group is None else group.offsets

    def changing_partitions(self, group_id: str) -> Collection[TopicPartition]:
        """The partitions whose offsets may change without another request: by a commit under way, or a transaction."""
        uncommitted, pending = self._uncommitted.get(group_id, ()), self.unstable_partitions(group_id)
        return dict.fromkeys([*uncommitted, *pending]) if pending else uncommitted

    # ---- transactions

    def unstable_partitions(self, group_id: str) -> Collection[TopicPartition]:
        """The partitions with offsets in open transactions: a consumer that starts there must wait (KIP-447)."""
        pending = self._pending.get(group_id)
        return () if pending is None else pending.keys

    def _hold(self, group_id: str, producer_id: int, offsets: Mapping[TopicPartition, CommittedOffset | None]) -> None:
        self._pending.setdefault(group_id, PendingRecords()).add(producer_id, offsets)
        self._pending_groups.setdefault(producer_id, {})[group_id] = None

    def _supersede_pending(self, group_id: str, partitions: Iterable[TopicPartition]) -> None:
        if (pending := self._pending.get(group_id)) is not None:
            pending.supersede(partitions)
            if not pending.keys:
                del self._pending[group_id]

    def end_transaction(self, producer_id: int, *, commits: bool) -> None:
        """The producer's marker is below the high watermark."""
        for group_id in self._pending_groups.pop(producer_id, ()):
            self._forget_deleted(group_id)
            if (pending := self._pending.get(group_id)) is None:
                continue
            group, partitions = self.groups[group_id], list(pending.keys)
            self._set_offsets(group, pending.end(producer_id, commits=commits))
            self._index_topics(group, partitions)
            if not pending.keys:
                del self._pending[group_id]
            self._remove_if_unused(group)

    # ---- administration

    def delete_offsets(self, call: Call, group_id: str, partitions: Iterable[TopicPartition]) -> None:
        """Answer with an error code for each partition, or with one for the whole group."""
        group = self.existing_group(group_id)
        if group is None:
            self.effects.answer(call, ErrorCode.GROUP_ID_NOT_FOUND)
            return
        if group.state is not GroupState.EMPTY and group.protocol_type != CONSUMER:
            self.effects.answer(call, ErrorCode.NON_EMPTY_GROUP)
            return
        in_use = self._topics_in_use(group)
        codes = {}
        for one in partitions:
            is_free = in_use is not None and one.topic not in in_use
            codes[one] = ErrorCode.NONE if is_free else ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC
        pending = self.unstable_partitions(group_id)
        deleted = [one for one, code in codes.items() if not code and (group.offsets.get(one) or one in pending)]
        if deleted:
            self._write_offsets(group, dict.fromkeys(deleted), answer=self._answer_once(call, codes))
        else:
            self.effects.answer(call, codes)

    def delete_group(self, call: Call, group_id: str) -> None:
        """Answer with an error code when the deletion is in the log."""
        group = self.existing_group(group_id)
        if group is None:
            self.effects.answer(call, ErrorCode.GROUP_ID_NOT_FOUND)
        elif group.state is not GroupState.EMPTY:
            self.effects.answer(call, ErrorCode.NON_EMPTY_GROUP)
        else:
            offsets = [*(one for one, _ in group.offsets), *self.unstable_partitions(group_id)]
            self._delete(group, offsets, self.effects.once(call))

    def _delete(self, group: Group, offsets: Iterable[TopicPartition], answer: Callable[[ErrorCode], None]) -> None:
        """Delete the group with these offsets; it can't be used meanwhile."""
        group.state = GroupState.DEAD
        stored_count = group.stored_count

        def ended(code: ErrorCode) -> None:
            if group.state is GroupState.DEAD:
                group.state = GroupState.EMPTY
            if code is ErrorCode.NONE and group.stored_count == stored_count:
                group.stored_count = 0
            answer(code)

        tombstone = group_record(group.group_id, None)
        self._write_offsets(group, dict.fromkeys(offsets), answer=ended, more=[tombstone])

    def existing_group(self, group_id: str) -> Group | None:
        """The group, unless it is unknown or being deleted."""
        self._forget_deleted(group_id)
        group = self.groups.get(group_id)
        return None if group is None or group.state is GroupState.DEAD else group

    # ---- time

    def expire(self, now: Now) -> None:
        """Handle all deadlines that have passed."""
        while (due := self.effects.deadlines.pop_due(now.monotonic_ms)) is not None:
            group, member_id = self.groups.get(due.group_id), due.member_id
            if group is None:
                continue
            match due.event:
                case Event.SESSION:
                    group.session_due(member_id, now)
                case Event.PENDING_JOIN:
                    group.pending_join_due(member_id, now)
                case Event.REBALANCE:
                    group.rebalance_due(now)
                case Event.SYNC:
                    group.sync_due(now)
            self._remove_if_unused(group)

    def expire_offsets(self, group_ids: Iterable[str], now: Now) -> None:
        """Delete expired offsets of these groups, and groups without content.

        Offsets that are being committed stay: the log would have the deletion after the commit.
        """
        for group in filter(None, map(self.existing_group, group_ids)):
            under_way = self.changing_partitions(group.group_id)
            is_managed = group.protocol_type is not None and group.state is GroupState.EMPTY
            expired = group.offsets.expired_partitions(
                wall_ms=now.wall_ms,
                retention_ms=self._settings.offsets_retention_ms,
                idle_since_ms=group.state_since_ms if is_managed else None,
                in_use=self._topics_in_use(group),
            )
            self._delete_unused(group, [one for one in expired if one not in under_way])
        self.effects.merge_writes()

    def forget_topics(self, names: Iterable[str]) -> None:
        """Delete the offsets of deleted topics, so that new topics of the same name don't get them (S17).

        Includes offsets that are being committed: the log has the deletion after them. `forget_deleted` does the work.
        """
        self._topic_offsets.delete(names)

    def forget_deleted(self, groups_max: int) -> bool:
        """Delete the offsets of deleted topics in up to `groups_max` groups; returns False when none is left.

        A request for a group does the same for that group first.
        """
        group_ids = self._topic_offsets.groups_with_deleted(groups_max)
        for group_id in group_ids:
            self._forget_deleted(group_id)
        self.effects.merge_writes()
        return bool(group_ids)

    def _forget_deleted(self, group_id: str) -> None:
        names = self._topic_offsets.take_deleted(group_id)
        group = self.existing_group(group_id) if names else None
        if group is not None:
            under_way = (one for one in self.changing_partitions(group_id) if one.topic in names)
            offsets = list(dict.fromkeys([*group.offsets.of_topics(names), *under_way]))
            self._delete_unused(group, offsets)
            self._supersede_pending(group_id, offsets)
            for partition in offsets:
                group.offsets.forget(partition)  # a new topic's consumers must not read it before the write

    def _delete_unused(self, group: Group, offsets: list[TopicPartition]) -> None:
        has_all = {one for one, _ in group.offsets} <= set(offsets)
        if has_all and group.state is GroupState.EMPTY and (offsets or group.stored_count):
            self._delete(group, offsets, lambda _: None)
        elif offsets:
            self._write_offsets(group, dict.fromkeys(offsets), answer=lambda _: None)

    @staticmethod
    def _topics_in_use(group: Group) -> set[str] | None:
        return set() if group.state is GroupState.EMPTY else subscribed_topics(group)

    # ---- the log

    def load(self, record: OffsetRecord | GroupRecord, now: Now) -> None:
        """Load one record of the log, in order, before any request."""
        group = self.groups.get(record.group_id) or self._new(record.group_id, now)
        if isinstance(record, GroupRecord):
            group.restore(record.value)
        else:
            self._set_offsets(group, {record.partition: record.committed})
        self._remove_if_unused(group)

    def load_pending(self, record: OffsetRecord, producer_id: int, now: Now) -> None:
        """Load an offset of a transaction that is open at the end of the log."""
        if record.group_id not in self.groups:
            self._new(record.group_id, now)
        self._topic_offsets.add(record.partition.topic, record.group_id)
        self._hold(record.group_id, producer_id, {record.partition: record.committed})

    def start_sessions(self, group_ids: Iterable[str], now: Now) -> None:
        """Start the sessions of these groups' members after the log is loaded."""
        for group_id in group_ids:
            self.groups[group_id].start_sessions(now)

    def on_loaded(self, *, topics: Mapping[str, object]) -> None:
        """Delete the offsets of topics that no longer exist, after the log is loaded."""
        self.forget_topics([topic for topic in self._topic_offsets.topics if topic not in topics])

    # ---- helpers

    def _new(self, group_id: str, now: Now) -> Group:
        group = self.groups[group_id] = Group(group_id, self.effects, self._settings, wall_ms=now.wall_ms)
        return group

    def _active_group(self, group_id: str) -> tuple[Group | None, ErrorCode]:
        """A group that may have members, or the error code for a request by a member."""
        group = self.groups.get(group_id)
        if group is None:
            return None, ErrorCode.UNKNOWN_MEMBER_ID if group_id else ErrorCode.INVALID_GROUP_ID
        if group.state is GroupState.DEAD:
            return None, ErrorCode.COORDINATOR_NOT_AVAILABLE
        return group, ErrorCode.NONE

    def _availability_error(self, group_id: str) -> ErrorCode:
        group = self.groups.get(group_id)
        is_dead = group is not None and group.state is GroupState.DEAD
        return ErrorCode.COORDINATOR_NOT_AVAILABLE if is_dead else ErrorCode.NONE

    def _remove_if_unused(self, group: Group) -> None:
        can_be_removed = group.can_be_removed and not self.changing_partitions(group.group_id)
        if can_be_removed and self.groups.get(group.group_id) is group:
            del self.groups[group.group_id]
