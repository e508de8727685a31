"""Runs a `GroupCoordinator` for one partition of the offsets topic that this broker leads.

The coordinator does no I/O itself. This module loads its groups from the partition, and writes its records there.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, Final

from broker.configuration.part_settings import GroupSettings
from broker.coordination.effects import Answer, Call, Now, Write
from broker.coordination.shard import LOAD_RECORDS, Shard, not_coordinator
from broker.groups.coordinator import GroupCoordinator
from broker.groups.log_events import EVENTS
from broker.groups.offsets import TopicPartition
from broker.groups.pending_records import PendingRecords
from broker.groups.records import OffsetRecord, offset_record, read_record
from broker.node_context import NodeContext
from broker.now_or_later import NowOrLater, result_of, then
from broker.replication.replica import Replica
from broker.steps import runs
from logstore.log_answers import AppendResult
from wire.errors import ErrorCode, RefusedError
from wire.markers import Marker, read_marker, skip_markers
from wire.record_batch import RecordBatch, read_header

FORGETTING_AT_ONCE: Final = 50
NO_CHANGE: Final = offset_record("", TopicPartition("", 0), None)
"""A record that changes nothing, since it deletes an offset that cannot exist. `confirm_leadership` writes it."""
NO_CHANGE_BYTES: Final = 128
"""The size of the append with which `can_write` tests the log."""
FINAL_CODES: Final = frozenset(
    {
        ErrorCode.FENCED_INSTANCE_ID,
        ErrorCode.FENCED_MEMBER_EPOCH,
        ErrorCode.GROUP_ID_NOT_FOUND,
        ErrorCode.GROUP_MAX_SIZE_REACHED,
        ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC,
        ErrorCode.ILLEGAL_GENERATION,
        ErrorCode.INCONSISTENT_GROUP_PROTOCOL,
        ErrorCode.NON_EMPTY_GROUP,
        ErrorCode.POLICY_VIOLATION,
        ErrorCode.UNKNOWN_MEMBER_ID,
        ErrorCode.UNRELEASED_INSTANCE_ID,
    }
)
"""The refusals that a shard sends only after it has confirmed its leadership (S23). Each depends on the group's state,
and stops a client, takes its partitions away or fails a command."""


class GroupShard(Shard[GroupCoordinator]):
    """Drives the coordinator of the groups in one partition of the offsets topic, during one leader epoch."""

    events = EVENTS

    def __init__(
        self,
        replica: Replica,
        node: NodeContext,
        settings: GroupSettings,
    ) -> None:
        super().__init__(
            replica,
            GroupCoordinator(settings, lambda: node.image),
            node,
            write_timeout_ms=settings.offsets_commit_timeout_ms,
        )
        self.groups = self.core.groups
        """The core's groups, for readers that stay with one leader epoch. Change them through `GroupHost`."""
        self.offsets = self.core.offsets
        """The core's offsets, for readers that stay with one leader epoch. Change them through `GroupHost`."""
        self._undecided: PendingRecords[bytes, bytes | None] = PendingRecords()
        """While the shard loads: the records of transactions whose markers it has not read yet."""
        self._deleted_topics: list[str] = []
        """The topics that were deleted during loading. Their offsets must go even if the name is used again (S17)."""

    # ---- loading

    async def _load_until(self, end_offset: int) -> None:
        await super()._load_until(end_offset)
        count = 0
        for members_count in self.core.start_groups(self.now):
            if (count := count + 1 + members_count) >= LOAD_RECORDS:
                count = 0
                await asyncio.sleep(0)

    def _batches_in(self, data: bytes | bytearray | memoryview) -> Iterator[RecordBatch]:
        """Leave out the markers that end nothing. Compaction keeps them for a day longer than their offsets."""
        position = 0
        open_ids = self._undecided.producer_ids
        while (batch := read_header(data, position if open_ids else skip_markers(data, position))) is not None:
            if not batch.is_control or batch.producer_id in open_ids:
                yield batch
            position = batch.position + batch.size_bytes

    def _changes_of(self, batch: RecordBatch) -> Mapping[bytes, bytes | None]:
        if (marker := read_marker(batch)) is not None:
            return self._undecided.end(marker.producer_id, commits=marker.commits)
        records = super()._changes_of(batch)
        if batch.is_transactional:
            self._undecided.add(batch.producer_id, records)
            return {}
        self._undecided.supersede(records)
        return records

    def _load_record(self, key: bytes, value: bytes, now: Now) -> None:
        self.core.load(key, value, now)

    def _on_loaded(self) -> None:
        for producer_id, key, value in self._undecided:
            record = read_record(key, value)
            if isinstance(record, OffsetRecord):
                self.offsets.load_pending(record, producer_id, self.now())
        self._undecided = PendingRecords()
        self.core.shares.on_loaded()
        self.offsets.on_loaded(topics=self._node.image.topic_ids)
        self.offsets.forget_topics(self._deleted_topics)

    # ---- events

    def ask(
        self, key: str, call: Call[Answer], question: Callable[[GroupCoordinator, Now], None]
    ) -> NowOrLater[Answer | ErrorCode]:
        answer = super().ask(key, call, question)
        if key in self.groups:
            self.core.context.resized.add(key)
        return answer

    def append_marker(self, marker: Marker, *, bumps_epoch: bool) -> AppendResult:
        """Append a transaction's marker as `Replica.append_marker` does.

        The transaction's pending offsets are applied or dropped when the marker is committed (T5).
        """

        def committed(_: Now) -> None:
            self.offsets.end_transaction(marker.producer_id, commits=marker.commits)

        def append(*_: object) -> AppendResult:
            appended = self.replica.append_marker(marker, bumps_epoch=bumps_epoch)
            self._commit_in_order(appended.last_offset, Write([], committed, lambda _code, _now: None))
            return appended

        if (result := self.execute(append)) is None:
            raise not_coordinator()  # the marker is sent again, which does no harm if the log has it already
        return result

    def _deliver(self, call: Call[Any], answer: object) -> None:
        """Send an answer. A final refusal first waits until this broker has confirmed that it still leads (S23)."""
        deliver = super()._deliver
        if _is_final(answer) and (confirmation := self.replica.confirmation()) is not None:
            confirmation.add_done_callback(
                lambda done: deliver(call, answer if done.result() else ErrorCode.NOT_COORDINATOR)
            )
        else:
            deliver(call, answer)

    def when_confirmed(self, answer: Answer) -> NowOrLater[Answer | ErrorCode]:
        """Return `answer` once this shard is confirmed as the coordinator, or else NOT_COORDINATOR (S23)."""
        if (confirmation := self.replica.confirmation()) is None:
            return answer
        return then(confirmation, lambda is_confirmed: answer if is_confirmed else ErrorCode.NOT_COORDINATOR)

    def must_confirm(self, *, may_be_moved: bool) -> bool:
        """Whether another broker may be the coordinator by now, and have offsets that this shard lacks (T5).

        That is possible if this broker has lost contact with the controller. With `may_be_moved` it is possible at any
        time, because a reassignment elects another leader without waiting for a session to end. In that second case the
        result is False for a shard that can't write, because the confirmation is a write, and consumers must be able to
        start on a full disk (S19).
        """
        return self.replica.may_be_replaced or (may_be_moved and self.can_write())

    def can_write(self) -> bool:
        """Whether the log would take a record now."""
        try:
            self.replica.log.admit_append(NO_CHANGE_BYTES, self.now().wall_ms)
        except RefusedError:
            return False
        return self.replica.has_enough_in_sync

    async def confirm_leadership(self) -> ErrorCode:
        """Prove that this shard still leads, by writing a record that changes nothing (T5).

        Returns NONE if the record is committed, and an error code otherwise.
        """
        call: Call[ErrorCode] = Call()

        def write(core: GroupCoordinator, _: Now) -> None:
            answer = core.effects.once(call)
            core.effects.writes.append(
                Write([NO_CHANGE], lambda _: answer(ErrorCode.NONE), lambda code, _: answer(code))
            )

        return await result_of(self.ask("", call, write)) if self.leads else ErrorCode.NOT_COORDINATOR

    def forget_topics(self, names: Iterable[str]) -> None:
        """Note that these topics were deleted. `forget_deleted` then removes their offsets from the log."""
        if self.is_loaded:
            self.offsets.forget_topics(names)
        else:
            self._deleted_topics += names

    async def forget_deleted(self) -> None:
        """Delete offsets of deleted topics, a few groups at a time. Raises as `wait_until_written`."""
        for group_ids in runs(list(self.offsets.owed_tombstones), FORGETTING_AT_ONCE):
            if self.leads:
                self.execute(partial(_repeat_tombstones, group_ids))
                await asyncio.sleep(0)  # a refused write is no reason for the next line to wait
                await self.wait_until_written()
        while self.leads and self.is_loaded:
            has_found_any = self.execute(lambda *_: self.offsets.forget_deleted(FORGETTING_AT_ONCE))
            if not has_found_any:
                return
            await self.wait_until_written()

    def _cancel_call(self, group_id: str, call: Call[Any], /) -> None:
        """Forget a waiting call whose client has disconnected, and let its group react to that."""
        if self._futures.pop(call, None) is not None and not self.is_over:
            self.execute(lambda core, now: core.cancel_call(group_id, call, now), group_id)


def _repeat_tombstones(group_ids: Sequence[str], core: GroupCoordinator, now: Now) -> None:
    core.offsets.repeat_tombstones(group_ids, now)


def _is_final(answer: object) -> bool:
    """Whether an answer of the core contains one of `FINAL_CODES`.

    The answer may be an error code, a dict or list of codes, a RefusedError or a response with an `error_code`.
    """
    if isinstance(answer, dict):
        return not FINAL_CODES.isdisjoint(answer.values())
    if isinstance(answer, list):
        return any(isinstance(code, ErrorCode) and code in FINAL_CODES for code in answer)
    if isinstance(answer, RefusedError):
        return answer.code in FINAL_CODES
    return (answer if isinstance(answer, ErrorCode) else getattr(answer, "error_code", None)) in FINAL_CODES
