"""Implements `consume`: a member of a consumer group, which uses a consumer instance at the group's coordinator.

Invariants:
- Only records that the application has finished are committed.
- No record is skipped. The instance moves its position past every record that it sends. So the member drops a polled
  record only if that position is given up too: when the instance or the partition is lost, or the coordinator has
  rewound the position. For the same reason, an instance is never polled again after an answer was lost.
"""

from __future__ import annotations

import contextlib
import os
import threading
import time
from collections import deque
from typing import TYPE_CHECKING, Final, TypeAlias

import msgspec

from kraft_log.core.calls import MSGPACK
from kraft_log.core.reader import partitions_in
from kraft_log.core.retries import PAUSE_S
from kraft_log.core.runtime import Background
from kraft_log.core.session import CALLS
from kraft_log.errors import KraftError, OutcomeUnknown, Unavailable
from kraft_log.records import Record

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from kraft_log.api_types import (
        AtomicBatchRequestEntry,
        AtomicBatchResponse,
        ConsumedOffsets,
        InstanceOffset,
        NewInstance,
    )
    from kraft_log.core.session import Session
    from kraft_log.core.writers import Writers

Partition: TypeAlias = tuple[str, int]
Ranges: TypeAlias = dict[Partition, tuple[int, int]]
"""The finished but uncommitted records of each partition: their first offset, and the offset after the last."""

INSTANCE_TIMEOUT_MS: Final = 30_000
"""How long after the death of this process the other members of the group get its partitions."""
HEARTBEAT_S: Final = 1.0
POLL_MS: Final = 1_000
POLL_RECORDS: Final = 2_000
LEAVE_S: Final = 3.0
INSTANCE_GONE: Final = 40403
INSTANCE_EXISTS: Final = 40902
NOT_ASSIGNED: Final = 40904
OFFSET_MOVED: Final = 40908

_decode_records: Final = msgspec.msgpack.Decoder(list[Record]).decode


class Member:
    """One member of a consumer group, behind a `Consumer` or `AsyncConsumer`.

    Only one thread or task may take its records. Requests run in the background, so a cancelled wait loses nothing.
    """

    def __init__(self, session: Session, writers: Writers, topics: Sequence[str], group: str, *, schema: bool) -> None:
        if not topics or not group:
            raise ValueError("consume needs a topic and the name of a group")
        self.session = session
        self.is_stopped = False
        self._writers = writers
        self._topics = list(topics)
        self._group = group
        self._schema = schema
        self._requests = session.runtime.lock()
        """The lock that lets only one request at a time use the consumer instance."""
        self._left = session.runtime.signal()
        self._has_entered = False
        self._instance: str | None = None
        self._poll: Background[None] | None = None
        self._mutex = threading.Lock()
        """The lock that protects the fields below, which the application and the background work share."""
        self._polled: deque[Record] = deque()
        self._current: Record | None = None
        """The record that the application is working on, which is not finished yet."""
        self._finished: Ranges = {}
        self._is_in_batch = False
        """Whether an atomic batch is open. Records are then committed only together with that batch."""
        self._is_batch_void = False
        """Whether a record that the application is working on will be delivered again, here or to another member.

        An atomic batch must then not be written, because the record's results would be written twice.
        """
        self._has_used_batches = False

    async def enter(self) -> None:
        """Join the group; raises KraftError."""
        if self._has_entered:
            raise RuntimeError("a consumer serves one `with` block: call consume again")
        for topic in self._topics:
            await self.session.size(topic)  # a member of a misspelt topic would wait for ever
        self._has_entered = True
        try:
            await Background(self.session.runtime, self._join_alone()).result()
        except BaseException:
            await self.exit(is_clean=False)
            raise
        self.session.runtime.spawn(self._keep_alive())

    async def exit(self, *, is_clean: bool) -> None:
        """Commit the finished records and leave the group.

        `is_clean` is false if the block has raised. The current record is then not finished, and a failure to commit is
        not raised.
        """
        if os.getpid() != self.session.pid:
            return  # a forked child leaves the block too, and the membership is its parent's
        with self._mutex:
            if is_clean:
                self._finish_current()
            self.is_stopped = True
        self._left.set()
        await Background(self.session.runtime, self._leave(is_clean=is_clean)).result()

    def next_polled(self) -> Record | None:
        """Mark the current record as finished, and return the next polled record, or None if none is waiting."""
        with self._mutex:
            self._finish_current()
            if not self._polled or self.is_stopped:
                return None
            self._current = self._polled.popleft()
            if not self._is_in_batch:
                self._is_batch_void = False
            return self._current

    async def next_record(self) -> Record | None:
        """Mark the current record as finished, and wait for the next. Returns None once the member is stopped."""
        if not self._has_entered or os.getpid() != self.session.pid:
            raise RuntimeError("a consumer is read inside its `with` block, in the process that has entered it")
        while (record := self.next_polled()) is None and not self.is_stopped:
            poll = self._poll = self._poll or Background(self.session.runtime, self._refill())
            await poll.ended.wait()
            self._poll = None
            await poll.result()
        return record

    def _finish_current(self) -> None:
        if (record := self._current) is not None:
            self._current, partition = None, (record.topic, record.partition)
            first, end = self._finished.get(partition, (record.offset, record.offset))
            # The member has lost the partition and got it back, so it has begun again at the committed offset.
            if record.offset < end:
                first, self._is_batch_void = record.offset, self._is_in_batch
            self._finished[partition] = first, record.offset + 1

    # ---- atomic batches

    def begin_batch(self) -> None:
        """Open an atomic batch. The member commits nothing by itself until `end_batch`."""
        with self._mutex:
            if self._is_in_batch or not self._has_entered or self._left.is_set():
                raise RuntimeError("a batch commits a consumer inside its `with` block, and one batch at a time")
            self._is_in_batch = self._has_used_batches = True

    async def end_batch(self, entries: list[AtomicBatchRequestEntry] | None) -> AtomicBatchResponse | None:
        """Write the batch's entries, and commit all records that the application has taken, in one atomic step.

        `entries` is None if the block has raised. In that case, or if the member has lost some of the records, nothing
        is written, the result is None, and the records are delivered again.
        """
        async with self._requests:
            try:
                with self._mutex:
                    self._finish_current()
                    ranges = dict(self._finished)
                if entries is not None and not self._is_batch_void:
                    return await self._commit_atomically(entries, ranges)
                # Giving up the instance makes the group deliver the uncommitted records again.
                if ranges:
                    await self._discard_instance()
            except BaseException:
                await self._discard_instance()
                raise
            finally:
                self._is_in_batch = self._is_batch_void = False
            return None

    async def _commit_atomically(
        self, entries: list[AtomicBatchRequestEntry], ranges: Ranges, timeout_s: float | None = None
    ) -> AtomicBatchResponse | None:
        """Write the entries and commit the ranges in one batch. Returns None if the group refuses these offsets."""
        offsets: ConsumedOffsets = {
            "consumer_group_id": self._group,
            "instance_id": self._instance or "",
            "partitions": [
                {"topic_name": topic, "partition_id": partition, "from": first, "to": end}
                for (topic, partition), (first, end) in ranges.items()
            ],
        }
        try:
            answer = await self._writers.write(entries, offsets if ranges else None, timeout_s)
        except KraftError as error:
            # A repetition of a written batch gets its first answer, so these refusals hold after a lost answer too.
            if error.code == INSTANCE_GONE:
                self._forget()
            elif error.code in (NOT_ASSIGNED, OFFSET_MOVED):
                self._forget(ranges)  # the coordinator has rewound them
            else:
                raise
            return None
        self._mark_committed(ranges)
        return answer

    # ---- in the background

    async def _join_alone(self) -> None:
        async with self._requests:
            await self._join()

    async def _join(self) -> None:
        """Create a consumer instance and subscribe it, unless the member has one. The caller holds `_requests`."""
        session, deadline_s = self.session, time.monotonic() + self.session.timeout_s
        while self._instance is None and not self._left.is_set():
            name = f"python-{session.pid}-{os.urandom(4).hex()}"
            settings: NewInstance = {
                "name": name,
                "auto.offset.reset": "earliest",
                "consumer.instance.timeout.ms": INSTANCE_TIMEOUT_MS,
            }
            try:
                # An instance that a lost answer leaves behind has no subscription, and so holds no partition.
                creation = CALLS.create_consumer_instance(self._group, settings)
                await session.ask(
                    creation._replace(is_write=False, is_repeatable=True), timeout_s=deadline_s - time.monotonic()
                )
                self._instance = name
                subscription = CALLS.subscribe_consumer_instance(self._group, name, {"topics": self._topics})
                await session.ask(subscription._replace(is_write=False), timeout_s=deadline_s - time.monotonic())
            except KraftError as error:
                await self._discard_instance()
                if error.code not in (INSTANCE_EXISTS, INSTANCE_GONE) or time.monotonic() > deadline_s:
                    raise

    async def _refill(self) -> None:
        """Commit the finished records, and poll once for new records.

        If the instance is gone or the answer is lost, it tries again with a new instance, until the client's timeout.
        """
        deadline_s = time.monotonic() + self.session.timeout_s
        while not self.is_stopped:
            async with self._requests:
                await self._commit()
                await self._join()
                if self._instance is None:
                    return
                try:
                    records = await self._poll_instance(self._instance)
                except KraftError as error:
                    if error.code != INSTANCE_GONE and not isinstance(error, OutcomeUnknown):
                        raise
                    await self._discard_instance()
                    if time.monotonic() > deadline_s:
                        raise Unavailable(str(error), error.status, error.details) from error
                else:
                    self._polled.extend(records)
                    return
            await self.session.runtime.sleep(PAUSE_S)

    async def _poll_instance(self, instance: str) -> list[Record]:
        call = CALLS.poll_consumer_instance(
            self._group, instance, timeout=POLL_MS, max_records=POLL_RECORDS, format="schema" if self._schema else None
        )
        answer = await self.session.request(
            call if self._schema else call._replace(accept=MSGPACK), attempt_s=self.session.attempt_s
        )
        if self._schema:
            return [record.record(part.topic_name) for part in partitions_in(answer.body) for record in part.records]
        return _decode_records(answer.body)

    async def _keep_alive(self) -> None:
        """Commit every `HEARTBEAT_S`, and keep the instance from expiring while the application works on a record."""
        while True:
            await self._left.wait(HEARTBEAT_S)
            async with self._requests:
                if self._left.is_set():
                    return
                try:
                    if not await self._commit(self.session.attempt_s) and self._instance is not None:
                        call = CALLS.get_consumer_instance_subscription(self._group, self._instance)
                        await self.session.ask(call, timeout_s=self.session.attempt_s)
                except Exception as error:  # noqa: BLE001 - the next poll raises what lasts
                    if isinstance(error, KraftError) and error.code == INSTANCE_GONE:
                        self._forget()

    async def _commit(self, timeout_s: float | None = None) -> bool:
        """Commit the finished records of the partitions that this member still has. Returns False if it has none."""
        with self._mutex:
            ranges = {} if self._is_in_batch else dict(self._finished)
        if not ranges or self._instance is None:
            return False
        # A plain commit could move the group back behind an atomic batch, which would then be written twice.
        if self._has_used_batches:
            await self._commit_atomically([], ranges, timeout_s)
            return True
        offsets: list[InstanceOffset] = [
            # This route takes the offset of the last processed record, and not the next offset.
            {"topic": topic, "partition": partition, "offset": end - 1}
            for (topic, partition), (_, end) in ranges.items()
        ]
        call = CALLS.commit_consumer_instance_offsets(self._group, self._instance, {"offsets": offsets})
        try:
            await self.session.ask(
                call, attempt_s=self.session.attempt_s, timeout_s=timeout_s or self.session.timeout_s
            )
        except KraftError as error:
            if error.code == INSTANCE_GONE:
                self._forget()
                return True
            lost = error.details.get("topic", ""), error.details.get("partition", -1)
            if error.code != NOT_ASSIGNED or lost not in ranges:
                raise
            self._forget([lost])
            await self._commit(timeout_s)
        else:
            self._mark_committed(ranges)
        return True

    async def _leave(self, *, is_clean: bool) -> None:
        async with self._requests:
            try:
                await self._commit(None if is_clean else LEAVE_S)
            except KraftError:
                if is_clean:
                    raise
            finally:
                await self._discard_instance()

    async def _discard_instance(self) -> None:
        """Drop all uncommitted records, and delete the instance so that the group does not wait for its timeout."""
        instance = self._instance
        self._forget()
        if instance is not None:
            with contextlib.suppress(KraftError):
                await self.session.ask(
                    CALLS.delete_consumer_instance(self._group, instance), repeatable=True, timeout_s=LEAVE_S
                )

    def _mark_committed(self, ranges: Ranges) -> None:
        with self._mutex:
            for partition, (_, committed) in ranges.items():
                _, end = self._finished.pop(partition)
                if end > committed:
                    self._finished[partition] = committed, end

    def _forget(self, partitions: Collection[Partition] | None = None) -> None:
        """Drop the polled and uncommitted records of these partitions, which the group will deliver again.

        Without `partitions`, drop the records of all partitions, and forget the consumer instance too.
        """
        with self._mutex:
            if partitions is None:
                self._instance = None

            def stays(partition: Partition) -> bool:
                return partitions is not None and partition not in partitions

            self._polled = deque(record for record in self._polled if stays((record.topic, record.partition)))
            finished = {partition: span for partition, span in self._finished.items() if stays(partition)}
            self._is_batch_void |= self._is_in_batch and finished != self._finished
            self._finished = finished
            if self._current is not None and not stays((self._current.topic, self._current.partition)):
                self._current, self._is_batch_void = None, True
