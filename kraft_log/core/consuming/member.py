"""Implements `consume` and `kraft consume -g`: a member of a consumer group, which uses a consumer instance.

Invariants:
- Only records that the application has finished are committed. Python can't tell a `break` from an exception that was
  caught around the loop, so the records that a loop has left in hand are not finished. No record
  is committed from inside a call that still holds its output in memory (`gathering.py`).
- A request finishes the records in hand only if it runs in the thread or task that has entered the block, or in the
  task that has taken them. Any other request may be a read-ahead. It defers them until the next request, and the end of
  the block does not finish the records that it returns. So a read-ahead of one record loses nothing.
- No record is skipped. The instance moves its position past every record that it sends. So the member drops a polled
  record only if that position is given up too: when the instance or the partition is lost, or the coordinator has
  rewound the position. `instance.py` says what becomes of the records of a lost answer.
- A partition changes hands between two records (G5). In a rebalance the member lets the application finish what it has
  in hand, commits, drops the other records, and only then releases its partitions. Deferred records are given back.
"""

from __future__ import annotations

import contextlib
import math
import os
import weakref
from threading import get_ident
from typing import TYPE_CHECKING, Final, Protocol

from kraft_log._clock import monotonic, present_clock
from kraft_log._durations import in_seconds
from kraft_log._hidden_locals import hides_locals
from kraft_log.core.consuming.held_records import HeldRecords
from kraft_log.core.consuming.instance import Instance
from kraft_log.core.consuming.member_notices import Notices
from kraft_log.core.consuming.runs import records_of
from kraft_log.core.producing.gathering import check_not_gathering, gathering_call
from kraft_log.core.protocol.error_codes import (
    DAMAGED,
    INSTANCE_NOT_FOUND,
    MUST_RELEASE,
    NOT_ASSIGNED,
    OFFSET_MOVED,
    TOPIC_NOT_FOUND,
)
from kraft_log.core.protocol.retries import PAUSE_S
from kraft_log.core.runtimes.runtime import Background
from kraft_log.errors import KraftError, OutcomeUnknown, Unavailable

if TYPE_CHECKING:
    import datetime as dt
    from collections.abc import Awaitable, Iterator, Sequence

    from kraft_log.api_types import AtomicBatchRequestEntry, AtomicBatchResponse, ConsumedOffsets, Error, PositionReset
    from kraft_log.core.consuming.held_records import Partition, Ranges
    from kraft_log.core.consuming.instance import Cluster, Reading
    from kraft_log.core.consuming.runs import Run
    from kraft_log.core.producing.writers import Writers
    from kraft_log.records import Record

HEARTBEAT_S: Final = 1.0
CONFIRMED_S: Final = 5.0
"""For how long after the coordinator's last confirmation the member hands out polled records.

A new coordinator waits at least 6 s for the members of the old one. So a member that was paused or isolated stops
before another member gets its partitions.
"""
POLL_S: Final = 1.0
POLL_RECORDS: Final = 30_000
FAR_POSITIONS_S: Final = 10.0
"""How often a far member that keeps getting records spends a round trip on `_commit_positions`."""
POLL_INTERVAL_S: Final = 0.2
"""How often a wait checks whether the member was stopped. A signal handler may only set a flag, and can't wake it."""
HURRY_S: Final = 1.0
"""How long a member that was stopped, or whose block has raised, tries to leave a cluster that does not answer."""
LEAVE_S: Final = 5.0
"""How long such a member tries to commit and leave if the cluster has answered until just now."""
LAST_COMMIT_S: Final = 20.0
"""How long it tries to commit while nodes answer, as when a new coordinator loads. Kubernetes kills after 30 s."""
_NEEDS_NEW_INSTANCE: Final = frozenset({INSTANCE_NOT_FOUND, TOPIC_NOT_FOUND})
"""The errors of a poll or a commit after which the member joins again. A new instance waits for a missing topic."""
_members: Final[weakref.WeakSet[ClientMember]] = weakref.WeakSet()


def _stop_lending() -> None:
    """Send a forked child to `take_runs`, which refuses it. To ask for the process id would slow each record down."""
    for member in _members:
        member.stop_lending()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_stop_lending)


def checked_wait_s(name: str, wait: float | dt.timedelta) -> float:
    """Return the seconds of the application's argument `name`. Raise ValueError unless it is a time to wait."""
    if not (seconds := in_seconds(wait)) >= 0:  # this also refuses NaN
        raise ValueError(f"{name} must be 0 or more seconds, not {seconds}")
    return seconds


def check_max_records(max_records: int) -> None:
    """Raise ValueError unless this is a valid argument of `batches`."""
    if not isinstance(max_records, int) or max_records < 1:
        raise ValueError(f"max_records must be a whole number from 1 on, not {max_records!r}")


class Holder(Protocol):
    """The task that has asked for records. Threads have no holder, because Python does not say how a thread ended."""

    def running_task(self) -> object:
        """Return the task that calls this method. A request may run in another task than the one that has made it."""

    def is_running(self) -> bool:
        """Whether this is the task that calls this method."""

    def has_failed(self) -> bool:
        """Whether the task has ended by an exception or a cancellation."""

    def is_being_cancelled(self) -> bool:
        """Whether the task was cancelled, and is not the task that calls this method. It may still be cleaning up."""

    def is_interrupted(self) -> bool:
        """Whether the task was cancelled, or still runs and is not the calling task."""

    def error(self) -> BaseException | None:
        """Return the exception that has ended the task, or None. A cancellation is no error."""


def _runner(holder: Holder | None) -> object:
    """Return the task in which an async call runs, or the id of the thread in which a blocking call runs."""
    return get_ident() if holder is None else holder.running_task()


class _Runners:
    """Where a member's calls have run, as `_runner` returns that."""

    def __init__(self) -> None:
        self.owner: object = None
        """The thread or task that has entered the block."""
        self.taking_task: object = None
        """The task of the last request that has returned records."""
        self.asking_task: object = None
        """The task of the last request."""


class ClientMember:
    """One member of a consumer group, behind a `Consumer`, an `AsyncConsumer` or `kraft consume -g`.

    Only one thread or task at a time may take its records. Requests run in the background, so a cancelled wait loses
    nothing.
    """

    def __init__(
        self,
        cluster: Cluster,
        reading: Reading,
        *,
        writers: Writers | None = None,
        auto_commit: bool = True,
        skip_damaged: bool = False,
        notices: Notices | None = None,
        held: HeldRecords | None = None,
    ) -> None:
        """Prepare the member. Only a member with `writers` can commit in atomic batches."""
        reading.check()
        # With 30 attributes or more, CPython stores them in a slower way, which each record would pay for.
        self.runtime = cluster.runtime
        self.poll_records: int | None = POLL_RECORDS
        """How many records the next poll asks for at most. With None, only their size is limited."""
        self._cluster = cluster
        self._reading = reading
        self._writers = writers
        self._auto_commit = auto_commit
        self._skips_damage = skip_damaged
        self._notices = notices or Notices(reading.group)
        self._pid = os.getpid()
        self._requests = self.runtime.lock()
        """The lock that lets only one request at a time use the consumer instance."""
        self._held = held or HeldRecords(auto_commit=auto_commit)
        self._instance = Instance(cluster, reading, self._held.positions)
        self._holder: Holder | None = None
        self._holder_of_deferred: Holder | None = None
        self._runners = _Runners()
        self._loop: object = None
        """The iterator of the loop that has taken the records in hand, or None if no loop has taken them."""
        self._lent: Iterator[Record] = iter(())
        """The next records, which the caller of the last `take_one` gets until `_lent_until_s` on `_clock`."""
        self._lent_until_s = -math.inf
        self._lent_thread = 0
        self._clock = present_clock()
        _members.add(self)
        self._step: Background[None] | None = None
        """The background work that gets the next records, until a `take` has seen its result."""
        self._left = self.runtime.signal()
        self._has_entered = False
        self._is_hurried = False
        self._has_used_batches = False
        self._has_asked_for_commit = False
        """Whether a `take` has returned early in this rebalance, so that the application could commit."""
        self._positions_committed_s = -math.inf
        self._commit_due_s = math.inf
        """When the background work should have offered the finished records for a commit again."""

    @property
    def is_stopped(self) -> bool:
        """Whether the application has stopped the member, or has left its block."""
        return self._is_hurried or self._left.is_set()

    def stop(self) -> None:
        """End the wait for records, and all waits for an unreachable cluster. A signal handler may call this."""
        self._is_hurried = True
        self.stop_lending()
        self._instance.keeps_trying = False

    def stop_lending(self) -> None:
        """Make `take_at_once` return None, so that the next record needs all checks of `take_runs`."""
        self._lent_until_s = -math.inf

    # ---- entering and leaving

    async def enter(self, owner: Holder | None = None) -> None:
        """Join the group; raises KraftError. `owner` is the task that enters the block."""
        if self._has_entered:
            raise RuntimeError("a consumer can be used in only one `with` block: call consume again")
        for topic in self._reading.topics:
            await self._cluster.size(topic)  # a member of a misspelt topic would wait for ever
        self._has_entered = True
        self._runners.owner = _runner(owner)
        try:
            await Background(self.runtime, self._join_alone()).result()
            self.runtime.spawn(self._keep_alive())
        except BaseException:
            await self.exit(is_clean=False)
            raise

    async def exit(self, *, is_clean: bool) -> None:
        """Commit the finished records and leave the group.

        `is_clean` is false if the block has raised. The records in hand are then not finished, and a failure to commit
        is not raised.
        """
        if os.getpid() != self._pid:
            return  # a forked child leaves the block too, and the membership is its parent's
        self._held.check_not_interrupted()
        self._put_back_abandoned()
        if not is_clean:
            self.stop()
        elif not self._held.is_in_batch and not any(holder.is_interrupted() for holder in self._holders()):
            self.end_loop()
            if (unseen := self._held.finish_seen()) and self._auto_commit:
                self._notices.warn_of_unseen(unseen)
        self._left.set()
        self.stop_lending()
        try:
            await self._await_leaving()
        except KraftError:
            if is_clean:
                raise

    async def _await_leaving(self) -> None:
        try:
            leaving = Background(self.runtime, self._leave())
            began_s = monotonic()
        except RuntimeError:  # no thread can be started, and the group would wait for this member's timeout
            await self._leave()
            return
        probe: Background[None] | None = None
        await leaving.ended.wait(POLL_INTERVAL_S)
        while not leaving.ended.is_set() and not self._has_waited_enough(began_s):
            if self._is_hurried and (probe is None or probe.ended.is_set()):
                probe = Background(self.runtime, self._instance.probe())  # its failure only means more silence
            await leaving.ended.wait(POLL_INTERVAL_S)
        if leaving.ended.is_set():
            await leaving.result()
        elif self._held.ranges_due():
            message = f"group {self._reading.group} has not confirmed the last commit: its records may be redelivered"
            raise OutcomeUnknown(message)

    def _has_waited_enough(self, began_s: float) -> bool:
        """Whether `exit` should return, and leave the commit and the deletion of the instance to the background."""
        now_s = monotonic()
        if not self._is_hurried or now_s < began_s + HURRY_S:
            return False
        # A slow commit is worth a longer wait, because the next member would process its records again.
        total_s, silence_s = (LAST_COMMIT_S, LEAVE_S) if self._held.ranges_due() else (LEAVE_S, 2 * HURRY_S)
        return now_s > min(began_s + total_s, self._instance.silent_since_s + silence_s)

    # ---- the application's records

    def take_at_once(self, loop: object = None, holder: Holder | None = None) -> Record | None:
        """Do `take_one` in the usual case, without a coroutine. In any other case return None.

        Usually the caller is the one that took the last record, and the next record is waiting.
        """
        if loop is not self._loop or holder is not self._holder or get_ident() != self._lent_thread:
            return None
        return next(self._lent, None) if self._clock() < self._lent_until_s and not gathering_call.get() else None

    @hides_locals
    async def take_one(
        self, *, timeout_s: float = math.inf, holder: Holder | None = None, loop: object = None
    ) -> Record | None:
        """Do `take_runs` for one record, and have the following records ready for `take_at_once`."""
        if not (runs := await self.take_runs(timeout_s=timeout_s, holder=holder, loop=loop)):
            return None
        [record] = records_of(runs)
        if holder is not None and (self._held.deferred or not holder.is_running()):
            self.stop_lending()  # the holder's next request would not be of the same kind as this one
            return record
        self._lent_thread = get_ident()
        self._lent = self._held.lend()
        self._clock = present_clock()
        until_s = self._instance.confirmed_s + CONFIRMED_S
        self._lent_until_s = until_s if holder is None else min(until_s, self._commit_due_s)
        if self.is_stopped:  # checked last, because a signal handler may stop the member between any two lines
            self.stop_lending()
        return record

    @hides_locals
    async def take(
        self, count: int, *, fill_s: float, holder: Holder | None = None, loop: object = None
    ) -> list[Record]:
        """Do `take_runs`, and return the records."""
        return records_of(await self.take_runs(count, fill_s=fill_s, holder=holder, loop=loop))

    async def take_runs(
        self,
        count: int = 1,
        *,
        fill_s: float = 0.0,
        timeout_s: float = math.inf,
        awaits_answer: bool = False,
        holder: Holder | None = None,
        loop: object = None,
    ) -> Sequence[Run]:
        """Finish or defer the records in hand, and wait for up to `count` more. The caller must not change the result.

        Once there is a record, it waits up to `fill_s` for the others. The result is empty if the member is stopped, or
        after `timeout_s`. With `awaits_answer`, the timeout does not interrupt a request, so that an unreachable
        cluster raises an error and is not mistaken for an empty topic.

        `loop` is the iterator of the calling loop. Records that another loop has left in hand come again.
        """
        self._check_entered()
        if self._left.is_set():  # a task that was made in the block may begin only now
            return ()
        if self._auto_commit and not self._held.is_in_batch:
            check_not_gathering()
        if self._holder is not None:
            self._put_back_abandoned()
        if loop is not self._loop:
            self.end_loop()
            self._loop = loop
        held = self._held
        may_read_ahead = self._begin_request(holder)
        now_s = monotonic()
        if holder is not None and now_s >= self._commit_due_s:
            # A task that never waits would keep the event loop from committing until the polled records are used up.
            await self.runtime.sleep(0)
            now_s = monotonic()
        # Nearly every call finds its records waiting, and is spared the cost of the loop below.
        is_usual = not (self.is_stopped or held.must_release) and self._is_confirmed(now_s)
        if is_usual and (records := held.take(count, takes_fewer=False, may_read_ahead=may_read_ahead)):
            return self._hand_over(records, holder)
        deadline_s = now_s + timeout_s
        filled_s = math.inf
        has_stepped = False
        while not self.is_stopped:
            if held.must_release and held.awaits_commit and self._yields_for_commit(can_return=timeout_s < math.inf):
                break
            filled_s = min(filled_s, now_s + fill_s) if held.polled else math.inf
            if self._is_confirmed(now_s) and (
                records := held.take(count, takes_fewer=now_s >= filled_s, may_read_ahead=may_read_ahead)
            ):
                return self._hand_over(records, holder)
            if has_stepped and now_s >= deadline_s and not (awaits_answer and self._step is not None):
                break
            has_stepped = True
            await self._await_step(min(deadline_s, filled_s), may_wait=now_s < deadline_s or awaits_answer)
            now_s = monotonic()
        self._loop = None  # a loop ends here by itself, and so has left no record behind
        return ()

    def _begin_request(self, holder: Holder | None) -> bool:
        """Finish the records in hand, or defer them and return True if the calling request may be a read-ahead."""
        runner = _runner(holder)
        may_read_ahead = runner not in (self._runners.owner, self._runners.taking_task)
        if not may_read_ahead:
            self._held.finish()
        elif runner is not self._runners.asking_task:  # a task that asks again after a timeout is the same read-ahead
            self._holder_of_deferred = self._holder
            self._held.defer()
        self._runners.asking_task = None if holder is None else runner
        return may_read_ahead

    def _hand_over(self, records: Sequence[Run], holder: Holder | None) -> Sequence[Run]:
        if holder is not None:
            self._holder = holder
            self._runners.taking_task = holder.running_task()
        return records

    def _holders(self) -> list[Holder]:
        """Return the tasks that have asked for the unfinished records."""
        if self._holder is None:
            return []
        pairs = (self._holder_of_deferred, self._held.deferred), (self._holder, self._held.in_hand)
        return [holder for holder, records in pairs if holder is not None and records]

    async def _await_step(self, until_s: float, *, may_wait: bool) -> None:
        """Start the background work for the next records unless it runs, wait briefly, and raise its error."""
        step = self._step = self._step or Background(self.runtime, self._refill(until_s))
        left_s = until_s - monotonic()
        if left_s > 0:
            wait_s = min(POLL_INTERVAL_S, left_s)
        elif may_wait:
            wait_s = POLL_INTERVAL_S
        else:
            wait_s = 0
        await step.ended.wait(wait_s)
        if step.ended.is_set() and not self.is_stopped:
            self._step = None
            await step.result()

    def _is_confirmed(self, now_s: float) -> bool:
        return now_s < self._instance.confirmed_s + CONFIRMED_S

    def _yields_for_commit(self, *, can_return: bool) -> bool:
        """Decide what to do when a rebalance waits for the application's commit, but the application wants records.

        A `take` with a timeout first returns without records, which makes most programs commit. After that the
        application gets the polled records, which may take it to its next commit. If they do not, it would wait for
        ever, so its uncommitted records are given up.
        """
        if can_return and not self._has_asked_for_commit:
            self._has_asked_for_commit = True
            return True
        if not self._held.polled:
            self._held.forget()
            self._notices.warn(
                "the group rebalances, so the records that you have taken and not committed will be delivered again;"
                " use `batches` or `poll` to get the chance to commit first"
            )
        return False

    def finish(self) -> None:
        """Mark all taken records as finished, unless the task that held them has failed."""
        self._put_back_abandoned()
        self._held.finish()

    def _put_back_abandoned(self, *, only_if_ended: bool = False) -> None:
        """Have the unfinished records handed out again if their task has failed, or was cancelled and still cleans up.

        The background work passes `only_if_ended`, because `asyncio.timeout` cancels a task that then goes on.
        """
        held = self._held
        if held.is_in_batch:
            return
        for holder in self._holders():
            if holder.has_failed() or (not only_if_ended and holder.is_being_cancelled()):
                if (error := holder.error()) is not None:
                    self._notices.warn_of_abandoned(held.unfinished, error)
                held.put_back()
                return

    def end_loop(self) -> None:
        """Have the records handed out again that a loop has left unfinished, because it may have failed at them."""
        self._put_back_abandoned()
        held = self._held
        if self._loop is not None and (records := held.unfinished) and not held.is_in_batch:
            held.put_back()
            self._notices.warn_of_unconfirmed(records)

    async def commit(self) -> bool:
        """Commit all records that the application has taken. Returns False if some of them will be delivered again."""
        self._check_entered()
        check_not_gathering()
        if self._left.is_set() or self._held.is_in_batch:
            raise RuntimeError("commit a consumer inside its `with` block, and not inside an atomic batch")
        losses_count = self._held.losses_count
        self.finish()
        # The ranges are fixed now, because the application may go on to other records if this wait is cancelled.
        await Background(self.runtime, self._commit_taken(self._held.ranges())).result()
        is_whole = not self._held.is_void and losses_count == self._held.losses_count
        self._held.is_void = False
        return is_whole

    async def _commit_taken(self, taken: Ranges) -> None:
        async with self._requests:
            await self._commit(self._held.ranges_within(taken))

    def _check_entered(self) -> None:
        if not self._has_entered or os.getpid() != self._pid:
            raise RuntimeError("read a consumer inside its `with` block, in the process that entered the block")
        self._held.check_not_interrupted()

    # ---- atomic batches

    def begin_batch(self) -> None:
        """Open an atomic batch. The member commits nothing by itself until `end_batch`."""
        self._held.check_not_interrupted()
        check_not_gathering()
        if self._held.is_in_batch or not self._has_entered or self._left.is_set():
            raise RuntimeError("use atomic(commit=...) inside the consumer's `with` block, one batch at a time")
        self._put_back_abandoned()
        self._held.is_in_batch = self._has_used_batches = True

    async def end_batch(self, entries: list[AtomicBatchRequestEntry] | None) -> AtomicBatchResponse | None:
        """Write the batch's entries, and commit all records that the application has taken, in one atomic step.

        `entries` is None if the block has raised. In that case, or if the member has lost some of the records, nothing
        is written, the result is None, and the records are delivered again.
        """
        held = self._held
        async with self._requests:
            try:
                held.finish()
                ranges = held.ranges()
                if entries is not None and not held.is_void:
                    return await self._commit_atomically(entries, ranges)
                if ranges:
                    await self._release()
            except BaseException:
                await self._discard_instance()
                raise
            finally:
                held.is_in_batch = held.is_void = False
            return None

    async def _commit_atomically(
        self, entries: list[AtomicBatchRequestEntry], ranges: Ranges, timeout_s: float | None = None
    ) -> AtomicBatchResponse | None:
        """Write the entries and commit the ranges in one batch. Returns None if the group refuses these offsets."""
        assert self._writers is not None
        offsets: ConsumedOffsets = {
            "consumer_group_id": self._reading.group,
            "instance_id": self._instance.name or "",
            "partitions": [
                {"topic_name": topic, "partition_id": partition, "from": first, "to": end}
                for (topic, partition), (first, end) in ranges.items()
            ],
        }
        try:
            answer = await self._writers.write(entries, offsets if ranges else None, timeout_s, self._instance.resume)
        except KraftError as error:
            # A repetition of a written batch gets its first answer, so these refusals hold after a lost answer too.
            # With entries, a missing topic may be one that the batch writes to, which the application must learn.
            if error.code == INSTANCE_NOT_FOUND or (error.code == TOPIC_NOT_FOUND and not entries):
                await self._replace_instance(error)
            elif error.code not in (NOT_ASSIGNED, OFFSET_MOVED):
                raise
            else:
                self._held.forget(ranges)  # the coordinator has rewound them
            return None
        self._held.mark_committed(ranges)
        return answer

    # ---- in the background; the methods without `async with` need the caller to hold `_requests`

    async def _join_alone(self) -> None:
        async with self._requests:
            await self._join()

    async def _join(self) -> None:
        if self._instance.name is None and not self.is_stopped:
            for topic, is_recreated in (await self._instance.find_deleted_topics()).items():
                self._notices.warn_of_deletion(topic, is_recreated=is_recreated)
        await self._instance.join(lambda: not self.is_stopped)

    async def _refill(self, until_s: float) -> None:
        """Commit the finished records, take part in a rebalance, and poll once, at most until `until_s`.

        If the instance is gone or its positions are uncertain, it goes on with a new one, until the client's timeout.
        """
        deadline_s = math.inf
        while not self.is_stopped:
            async with self._requests:
                await self._commit(self._held.ranges_due())
                self._commit_due_s = monotonic() + HEARTBEAT_S
                await self._release_if_due()
                is_busy = self._cluster.is_far and self._instance.polled_s > self._instance.confirmed_s
                if monotonic() > self._positions_committed_s + (FAR_POSITIONS_S if is_busy else HEARTBEAT_S):
                    await self._commit_positions()
                await self._join()
                if self.is_stopped:
                    return
                try:
                    await self._poll(until_s)
                except KraftError as error:
                    if error.code not in _NEEDS_NEW_INSTANCE and not isinstance(error, OutcomeUnknown):
                        raise
                    await self._replace_instance(error)
                    deadline_s = min(deadline_s, self._instance.counted_s() + self._cluster.timeout_s)
                    if self._instance.counted_s() > deadline_s:
                        raise Unavailable(str(error), error.status, error.details) from error
                except Exception:
                    # The answer could not be parsed, or the command line has ended the wait, so its records are lost.
                    await self._discard_instance()
                    raise
                else:
                    return
            await self.runtime.sleep(PAUSE_S)

    async def _poll(self, until_s: float) -> None:
        """Poll for more records, or only ask the coordinator whether the polled records may still be handed out."""
        held = self._held
        now_s = monotonic()
        if held.polled and not self._is_confirmed(now_s):
            held.must_release = await self._instance.ask_for_rebalance()
            return
        try:
            held.add(await self._instance.poll(max(0.0, min(POLL_S, until_s - now_s)), self.poll_records))
        except KraftError as error:
            if error.code == MUST_RELEASE:
                held.must_release = True
            elif error.code == DAMAGED and self._skips_damage and "partition" in error.details:
                await self._skip_damage(error.details)
            elif "resets" in error.details:
                await self._skip_deleted(error.details["resets"])
            else:
                raise

    async def _skip_damage(self, damage: Error) -> None:
        partition = damage["topic"], damage["partition"]
        if await self._seek({partition: damage["next_offset"]}):
            self._held.add_gap(partition, damage["offset"])
            self._notices.warn_of_damage(damage)

    async def _skip_deleted(self, resets: Sequence[PositionReset]) -> None:
        if await self._seek({(reset["topic"], reset["partition"]): reset["next_offset"] for reset in resets}):
            for reset in resets:
                if reset["offset"] < reset["next_offset"]:
                    self._held.add_gap((reset["topic"], reset["partition"]), reset["offset"])
                self._notices.warn_of_reset(reset)

    async def _seek(self, positions: dict[Partition, int]) -> bool:
        """Move past records that can't be read. Return False if that is now up to a partition's new owner."""
        try:
            await self._instance.seek(positions)
        except KraftError as error:
            if error.code != NOT_ASSIGNED:
                raise
            return False
        return True

    async def _keep_alive(self) -> None:
        """While the application works on a record, commit every `HEARTBEAT_S`, and look out for a rebalance."""
        while True:
            await self._left.wait(HEARTBEAT_S)
            async with self._requests:
                if self._left.is_set():
                    return
                with contextlib.suppress(Exception):  # the next poll raises what lasts
                    await self._beat(self._cluster.attempt_s)
                self._commit_due_s = monotonic() + HEARTBEAT_S

    async def _beat(self, timeout_s: float) -> None:
        instance = self._instance
        try:
            self._put_back_abandoned(only_if_ended=True)
            # Just after a poll, the application is about to commit and poll again, which must not wait for this.
            if self._cluster.is_far and monotonic() < instance.polled_s + HEARTBEAT_S / 2:
                return
            if instance.name is not None and monotonic() > instance.confirmed_s + HEARTBEAT_S / 2:
                self._held.must_release = await instance.ask_for_rebalance(timeout_s)
            await self._commit(self._held.ranges_due(), timeout_s)
            await self._release_if_due()
        except KraftError as error:
            if error.code != INSTANCE_NOT_FOUND:
                raise
            await self._replace_instance(error)

    async def _commit(self, ranges: Ranges, timeout_s: float | None = None) -> None:
        """Commit these finished records, as far as this member still has their partitions."""
        if not ranges:
            return
        # A plain commit could move the group back behind an atomic batch, which would then be written twice.
        if self._has_used_batches:
            await self._commit_atomically([], ranges, timeout_s)
            return
        try:
            await self._instance.commit(ranges, timeout_s)
        except KraftError as error:
            if error.code in _NEEDS_NEW_INSTANCE:
                await self._replace_instance(error)
                return
            lost = error.details.get("topic", ""), error.details.get("partition", -1)
            if error.code != NOT_ASSIGNED or lost not in ranges:
                raise
            self._held.forget([lost])
            await self._commit({partition: span for partition, span in ranges.items() if partition != lost}, timeout_s)
        else:
            self._held.mark_committed(ranges)

    async def _commit_positions(self) -> None:
        """If all records are committed, also commit what has none: empty partitions, markers and skipped damage.

        The group's lag then falls to 0.
        """
        instance = self._instance
        is_allowed = self._auto_commit and not self._has_used_batches
        if is_allowed and instance.name is not None and instance.has_partitions and self._held.is_empty:
            self._positions_committed_s = monotonic()
            await self._send_once(instance.commit_positions(), may_fail=True)

    async def _release_if_due(self) -> None:
        if self._held.prepare_release():
            await self._release()

    async def _release(self) -> None:
        """Give all uncommitted records back to the group, and the partitions too if a rebalance waits for them."""
        self._forget_records()
        await self._send_once(self._instance.release(), may_fail=False)

    async def _send_once(self, request: Awaitable[None], *, may_fail: bool) -> None:
        """Await a request about the instance's positions, and give the instance up if they are uncertain afterwards.

        `may_fail` says that the instance stays usable after a failure. A request that arrives late has an old number,
        and so changes nothing.
        """
        try:
            await request
        except KraftError as error:
            if not may_fail or error.code == INSTANCE_NOT_FOUND:
                await self._replace_instance(error)

    async def _leave(self) -> None:
        if self._instance.is_polling and not self._held.finished:
            await self._instance.delete()  # this ends the poll, which holds the lock
        async with self._requests:
            try:
                await self._commit(self._held.ranges_due())
                await self._commit_positions()
            except KraftError:
                await self._instance.delete()
                raise
            await self._instance.delete()  # not in a `finally`, which would delay a client that closes and cancels this

    async def _replace_instance(self, error: KraftError) -> None:
        """Give up the instance because of this error, and say why. The next poll creates a new instance."""
        why = str(error)
        if error.code == INSTANCE_NOT_FOUND:
            why = "the group's coordinator has changed, or has removed this member"
            if self._held.must_release:
                why = f"a rebalance has waited {self._reading.rebalance_timeout_s:g} s for this member, or {why}"
        elif error.code == TOPIC_NOT_FOUND:
            why = "one of the member's topics was deleted"
        if self._held.unfinished or self._held.finished:
            why += ", so the last records may be redelivered"
        elif self.is_stopped:
            why = ""
        if why:
            self._notices.warn(why if self.is_stopped else f"{why}; joining again")
        await self._discard_instance()

    async def _discard_instance(self) -> None:
        """Drop all uncommitted records, and delete the instance so that the group does not wait for its timeout."""
        self._forget_records()
        await self._instance.delete()

    def _forget_records(self) -> None:
        self._held.forget()
        self._held.must_release = self._has_asked_for_commit = False
