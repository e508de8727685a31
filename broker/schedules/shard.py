"""The coordinator of one partition of the schedules' topic, for one leader epoch: its log, its clock and its tasks.

`changes.py` and `views.py` answer clients with it, and `deliveries.py` writes the due records.
"""

import asyncio
from collections.abc import Callable, Iterable, Mapping
from functools import cached_property
from typing import Final, NamedTuple
from uuid import UUID

from broker.configuration.memory_budgets import shrunk_limit
from broker.coordination.effects import Call, LogRecord, Now
from broker.coordination.host import MAX_MESSAGE_BYTES
from broker.coordination.shard import Shard, not_coordinator
from broker.errors import OutcomeUnknownError
from broker.event_log import logger
from broker.node_context import NodeContext
from broker.now_or_later import result_of
from broker.replication.replica import Replica
from broker.schedules.calls import ANSWER_S
from broker.schedules.core import SCHEDULES_MAX, ScheduleCore
from broker.schedules.log_events import EVENTS
from broker.schedules.records import ENTRY, RECEIPTS, Intent, content_in, time_in
from broker.schedules.timetable import Cause
from broker.state_limits import StateKind, StateUse
from metadata.deciding.clock_comparison import APART_MS_MAX
from metadata.delta import Delta
from runtime.background.backoff import Alarm
from wire.codec import DecodeError
from wire.errors import ErrorCode, RefusedError
from wire.record_batch import RecordBatch

UNCERTAIN_TIME: Final = "the coordinator does not know the majority's time yet: `kraft status` names wrong clocks"


class Present(NamedTuple):
    """The bounds of the present time. Delays count from the later bound, and records are due by the earlier (D1)."""

    earliest_ms: int
    latest_ms: int

    @property
    def future_ms(self) -> int:
        """A later time than this can't have passed by any correct clock. A stored one shows that clocks went back."""
        return self.latest_ms + APART_MS_MAX


def present_at(node: NodeContext) -> Present | None:
    """Return the present time by the majority of the nodes, or None while this node does not know it.

    What a node knows of the majority's time lags by the travel time of heartbeats, and its own clock may be off by
    less than makes it wrong. So each of the two is a bound. `certain_ms` leaves out a clock that is wrong.
    """
    own_ms = node.clock_check.certain_ms()
    majority_ms = node.clock_check.majority_ms()
    if own_ms is None:
        return None
    if majority_ms is None or abs(own_ms - majority_ms) > APART_MS_MAX:  # the cluster compares no clocks
        return Present(own_ms, own_ms)
    return Present(min(own_ms, majority_ms), max(own_ms, majority_ms))


class ScheduleShard(Shard[ScheduleCore]):
    """Loads and writes the log of one coordinator. `on_start` is called when the log is loaded, before any request."""

    events = EVENTS
    batch_bytes = MAX_MESSAGE_BYTES  # a write must be one batch, so that a successor has all of it or nothing

    def __init__(self, replica: Replica, node: NodeContext, on_start: Callable[["ScheduleShard"], None]) -> None:
        super().__init__(replica, ScheduleCore(), node, write_timeout_ms=int(ANSWER_S * 1000))
        self.node = node
        self.tasks = node.tasks.child()
        """The tasks that hold schedules. They are cancelled when the leader epoch ends."""
        self.inherited: list[tuple[Intent, int]] = []
        """The deliveries that earlier coordinators have begun and not finished, each with the time of its batch."""
        self.releases = Alarm()
        self.topic_changes: dict[UUID, asyncio.Event] = {}
        """For each read-only topic whose deliveries wait, the event that is set when it changes or is deleted."""
        self.has_work = asyncio.Event()
        self._on_start = on_start

    @cached_property
    def coordinator_id(self) -> UUID:
        return self.node.machine.new_id()

    def _changes_of(self, batch: RecordBatch) -> Mapping[bytes, bytes | None]:
        """Apply the batch's schedules and receipts at once, so that their values are not kept. Return its intents."""
        intents = {}
        for offset, _, key, value, _ in self._records(batch):
            if key is None or not key.startswith(ENTRY):
                intents[key or b""] = value
                continue
            try:
                self.core.apply(key, value, offset)
            except DecodeError as error:
                logger().error(self.events.invalid_record, log=self.replica.name, key=key.hex(), reason=str(error))
                self.has_lost_records = True
        return intents

    def _load_record(self, key: bytes, value: bytes, now: Now) -> None:  # noqa: ARG002 - an intent names its partition
        self.inherited.append((content_in(value, Intent), time_in(value)))

    def _on_loaded(self) -> None:
        self._on_start(self)

    def resign(self) -> None:
        super().resign()
        self.tasks.cancel()
        self.releases.ring()

    def state_use(self, kind: StateKind) -> StateUse:
        count = self.core.count if kind is StateKind.SCHEDULES else len(self.core.timetables.get(RECEIPTS, ()))
        return StateUse(kind, count, count / shrunk_limit(SCHEDULES_MAX, self.node.config))

    def present(self) -> Present:
        """Return the present time, or raise a RefusedError that clients retry."""
        if (present := present_at(self.node)) is None:
            raise RefusedError(ErrorCode.COORDINATOR_NOT_AVAILABLE, UNCERTAIN_TIME)
        return present

    async def write(self, records: list[LogRecord]) -> None:
        """Write the records as one batch, and return when they are committed, however long that takes.

        Raises RefusedError if the log has refused them, and OutcomeUnknownError if this coordinator has ended.
        """
        if not self.leads:
            raise not_coordinator()
        call = Call[ErrorCode]()
        log = self.replica.log
        code = await result_of(
            self.ask("", call, lambda core, _: core.write(call, records, lambda: log.log_end_offset))
        )
        if code is ErrorCode.NOT_COORDINATOR:
            raise OutcomeUnknownError(code, f"the leader of {self.replica.name} is changing, or its disk is full")
        if code is not ErrorCode.NONE:
            reason = f"{self.replica.name} accepts no writes: start its brokers, or free space on their disks"
            raise RefusedError(ErrorCode.COORDINATOR_NOT_AVAILABLE, reason)

    def on_image_change(self, delta: Delta) -> None:
        """Retry the schedules whose obstacle this change may have removed, and drop those of deleted topics."""
        timetables = self.core.timetables
        for topic_ids, causes in (
            (timetables if delta.broker_configs_changed else delta.changed_configs, tuple(Cause)),
            (timetables if delta.access_changed else (), (Cause.PERMISSION,)),
            (timetables if delta.changed_brokers else delta.changed_partitions, (Cause.OUTAGE,)),
        ):
            for topic_id in timetables.keys() & topic_ids:
                if timetables[topic_id].obstacles_count:
                    timetables[topic_id].retry_all(causes)
                    self.release(topic_id, ())
        for topic_id in timetables.keys() & delta.deleted_topics:
            self.release(topic_id, ())
        for topic_id in self.topic_changes.keys() & {*delta.changed_configs, *delta.deleted_topics}:
            self.topic_changes[topic_id].set()

    def release(self, topic_id: UUID, digests: Iterable[bytes]) -> None:
        """End the hold on these schedules, and wake the changes and deliveries that may wait for them."""
        self.core.release(topic_id, digests)
        timetable = self.core.timetables.get(topic_id)
        is_deleted = topic_id != RECEIPTS and topic_id not in self.node.image.topics
        if is_deleted and timetable is not None and timetable.next_time() is not None:
            self.core.wake_times.set(topic_id, 0)  # the schedules of a deleted topic go at once, whatever their time
        self.releases.ring()
        self.has_work.set()
