"""The loop of one instance of an inbox. It gives each of its partitions a short series of transactions in turn.

Each topic has one read under way in another thread, which asks for the next page while the present one is applied.
"""

from __future__ import annotations

import functools
import math
import threading
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kraft_log._clock import monotonic
from kraft_log.core.databases.database import BlockingUseError
from kraft_log.core.inbox.attempts import Attempts
from kraft_log.core.inbox.late_schemas import LateSchemas
from kraft_log.core.inbox.membership import Membership
from kraft_log.core.inbox.pages import Cursor, LostPosition, Page, Result, read_ends, read_pages
from kraft_log.core.inbox.partition import HeldUpError, Partition, Surroundings
from kraft_log.core.inbox.problems import Problems
from kraft_log.core.inbox.series import cause_of
from kraft_log.core.inbox.store import MovedError, PositionRow, Store, new_stamp
from kraft_log.core.queues.handlers import log
from kraft_log.core.runtimes.blocking_runtime import run
from kraft_log.errors import Refused

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from kraft_log.core.databases.places import Place
    from kraft_log.core.inbox.handlers import Handler
    from kraft_log.core.queues.worker import Stop
    from kraft_log.core.requests.session import Session

LOOK_S: Final = 1.0
"""How often an instance reads its rows, to find retries that are due and changes by others."""
STOP_POLL_S: Final = 0.1
FIRST_PAUSE_S: Final = 0.02
PAUSE_S_MAX: Final = 2.0
STORING_S_MAX: Final = 5.0
"""For how long an instance with a stuck handler goes on, to park the record before its process is replaced."""
DRAIN_PATIENCE_S_MAX: Final = 60.0
LOCKING_PROBLEM: Final = "the inbox's writes can make the application's transactions fail with 'database is locked'"


class Plan(NamedTuple):
    """What the application has said about an inbox."""

    name: str
    handlers: Mapping[str, Handler]
    sessionmaker: Any
    retry_delays_s: Sequence[float]
    time_limit_s: float
    parked_max: int


def why_stopped(row: PositionRow, parked_max: int) -> str | None:
    """Return why a partition reads no further record and what to do, or None if it is running."""
    if row.stop_reason is not None:
        return (
            f"{row.stop_reason}. To continue at the stored offsets or at the oldest record, use Inbox.resume or "
            "`kraft inbox resume`. To begin again, use Inbox.reset or `kraft inbox reset`."
        )
    if row.parked_count >= parked_max:
        return (
            f"it has {row.parked_count} parked records, which is its limit. It continues when some of them succeed, or "
            "after Inbox.drop or `kraft inbox drop`."
        )
    return None


class _Read:
    """One request for the next pages of a topic."""

    def __init__(self, session: Session, topic: str, cursors: dict[int, Cursor], on_end: Callable[[], None]) -> None:
        self.cursors = cursors
        self.results: Mapping[int, Result | Exception] | None = None

        async def read() -> None:
            try:
                self.results = await read_pages(session, topic, cursors)
            except Exception as error:  # noqa: BLE001 - the loop reports it
                self.results = dict.fromkeys(cursors, error)
            on_end()

        session.runtime.spawn(read())


class Runner:
    """One instance. It is blocking code."""

    def __init__(self, plan: Plan, place: Place, session: Session, stop: Stop) -> None:
        self.applied_count = 0
        self._plan = plan
        self._place = place
        self._session = session
        self._stop = stop
        self._instance = new_stamp()
        self._attempts = Attempts(place.database, plan.sessionmaker, plan.name, plan.time_limit_s)
        self._problems = Problems(plan.name)
        self._news = threading.Event()
        self._membership = Membership(session, plan.name, list(plan.handlers), self._problems, self._news.set)
        self._assignment: frozenset[tuple[str, int]] = frozenset()
        self._partitions: dict[tuple[str, int], Partition] = {}
        self._pauses_s: dict[str, float] = {}
        """The last pause of each partition that keeps failing."""
        self._rows: list[PositionRow] = []
        self._reads: dict[str, _Read] = {}
        self._look_due_s = -math.inf
        self._has_advised = False
        self._stuck_since_s = math.inf

    @property
    def has_stuck_handler(self) -> bool:
        return self._attempts.has_stuck_handler

    def run(self, *, drain: bool, ends_if_stuck: bool = False) -> None:
        """Work until `stop` is set. With `drain`, end after the present records, and raise the errors of outages.

        With `ends_if_stuck`, it also ends after a handler that can't be stopped, so that the process can be replaced.
        """
        ends = {topic: run(read_ends(self._session, topic)) for topic in self._plan.handlers} if drain else None
        self._membership.join()
        try:
            self._loop(ends, ends_if_stuck=ends_if_stuck)
        finally:
            self._membership.leave()
            self._attempts.close()
            self._problems.end_all()

    def _loop(self, ends: Mapping[str, tuple[str, Mapping[int, int]]] | None, *, ends_if_stuck: bool) -> None:
        pause_s = FIRST_PAUSE_S
        while not self._stop.is_set() and not (ends_if_stuck and self._needs_new_process()):
            self._news.clear()
            try:
                is_busy = self._step()
                if ends is not None and self._is_drained(ends, is_busy=is_busy):
                    return
            except Exception as error:  # the drivers' errors have no common base
                if ends is not None or isinstance(error, BlockingUseError):
                    raise
                # The first failure may only be that of a connection which has ended while it was idle.
                text = "it can't use its database, and retries"
                self._problems.note("database", text, error, is_usual=pause_s == FIRST_PAUSE_S)
                self._look_due_s = -math.inf
                self._sleep(pause_s)
                pause_s = min(2 * pause_s, PAUSE_S_MAX)
                continue
            if not self._pauses_s:
                self._attempts.reset_time_limit()
            self._problems.end("database", "it has reached its database again")
            pause_s = FIRST_PAUSE_S
            if not is_busy:
                self._news.wait(FIRST_PAUSE_S if self._pauses_s else STOP_POLL_S)

    def _needs_new_process(self) -> bool:
        if not self.has_stuck_handler:
            return False
        self._stuck_since_s = min(self._stuck_since_s, monotonic())
        has_failures = any(partition.has_unstored_failure for partition in self._partitions.values())
        return not has_failures or monotonic() > self._stuck_since_s + STORING_S_MAX

    def _sleep(self, seconds: float) -> None:
        end_s = monotonic() + seconds
        while not self._stop.is_set() and (left_s := end_s - monotonic()) > 0:
            run(self._session.runtime.sleep(min(left_s, STOP_POLL_S)))

    def _step(self) -> bool:
        """Do what can be done now, and return whether there was anything."""
        if self._membership.assignment != self._assignment or monotonic() >= self._look_due_s:
            self._look()
        for topic in self._plan.handlers:
            self._read(topic)
        is_busy = False
        for partition in list(self._partitions.values()):
            if self._stop.is_set():
                break
            if monotonic() >= partition.paused_until_s and (work := self._work_of(partition)) is not None:
                self._do(partition, work)
                is_busy = True
        return is_busy

    @staticmethod
    def _work_of(partition: Partition) -> Callable[[], None] | None:
        if partition.wants_retry:
            return partition.retry_next
        return partition.apply_page if partition.has_page and not partition.is_full else None

    def _do(self, partition: Partition, work: Callable[[], None]) -> None:
        former_count = partition.applied_count
        with self._membership.working:
            if self._membership.assignment != self._assignment:
                return
            try:
                work()
            except MovedError:
                self._look_due_s = -math.inf
                return
            except Exception as error:  # noqa: BLE001 - the other partitions get their turn after any error
                self._on_error(partition, error)
                return
            finally:
                self.applied_count += partition.applied_count - former_count
        self._end_pause(partition, "write")
        self._note_state(partition)

    def _on_error(self, partition: Partition, raised: Exception) -> None:
        """Pause a partition whose work has failed, or raise if the whole database does."""
        error = raised.__cause__ if isinstance(raised, HeldUpError) else raised
        assert error is not None
        may_pass = error is not raised or cause_of(error) != "record"
        if not may_pass:
            self._attempts.read("SELECT 1")  # otherwise each partition would wait for its own timeout
        # The first failure may only be that of a connection which has ended while it was idle.
        is_usual = may_pass or f"{partition.name} write" not in self._pauses_s
        text = f"the transactions of {partition.name} fail, and are retried"
        self._pause(partition, "write", text, error, is_usual=is_usual)

    def _pause(self, partition: Partition, activity: str, text: str, error: BaseException, *, is_usual: bool) -> None:
        subject = f"{partition.name} {activity}"
        pause_s = self._pauses_s[subject] = min(2 * self._pauses_s.get(subject, FIRST_PAUSE_S / 2), PAUSE_S_MAX)
        partition.paused_until_s = monotonic() + pause_s
        self._problems.note(subject, text, error, is_usual=is_usual)

    def _end_pause(self, partition: Partition, activity: str) -> None:
        if self._pauses_s and self._pauses_s.pop(subject := f"{partition.name} {activity}", None) is not None:
            self._problems.end(subject, f"{partition.name} continues")

    def _note_state(self, partition: Partition) -> None:
        row = partition.row
        if (reason := why_stopped(row, self._plan.parked_max)) is None:
            self._problems.end(partition.name, f"{partition.name} continues")
        else:
            self._problems.note(partition.name, f"{partition.name} has stopped, because {reason}")
        if partition.has_read and row.position.offset is not None:
            self._membership.offsets[row.topic, row.partition] = row.position.offset

    # ---- the database's rows

    def _look(self) -> None:
        """Read the inbox's rows, and begin anew with each partition that is new or that someone else has changed."""
        attempts = self._attempts
        assignment = self._membership.assignment
        store = Store(self._plan.name, self._place.database.dialect, self._place.prefix(attempts.read))
        self._advise()
        self._rows = store.rows(attempts.read)
        if missing := assignment - {(row.topic, row.partition) for row in self._rows}:
            self._add_rows(store, missing)
        rows = {(row.topic, row.partition): row for row in self._rows if self._is_own(row, assignment)}
        for key in self._partitions.keys() - rows.keys():
            self._forget(key)
        for key, row in rows.items():
            partition = self._partitions.get(key)
            if partition is None or partition.row.stamp != row.stamp:
                partition = self._begin(store, row, is_in_log=key in assignment)
            partition.row = row
            self._note_state(partition)
        self._assignment = assignment
        self._look_due_s = monotonic() + LOOK_S

    def _advise(self) -> None:
        if not self._has_advised:
            if self._place.database.dialect == "sqlite" and (advice := self._place.database.locking_advice()):
                log.warning("inbox %s: %s. %s", self._plan.name, LOCKING_PROBLEM, advice)
            self._has_advised = True

    def _is_own(self, row: PositionRow, assignment: frozenset[tuple[str, int]]) -> bool:
        """The owner of partition 0 also retries the parked records of partitions that a recreated topic lacks."""
        is_orphan = row.partition >= self._membership.sizes.get(row.topic, math.inf) and row.parked_count > 0
        return (row.topic, row.partition) in assignment or (is_orphan and (row.topic, 0) in assignment)

    def _add_rows(self, store: Store, missing: frozenset[tuple[str, int]]) -> None:
        sizes = self._membership.sizes.copy()
        for topic, partition in missing:
            sizes[topic] = max(sizes.get(topic, 0), partition + 1)
        for topic in {topic for topic, _ in missing}:
            self._attempts.write(functools.partial(store.add_partitions, topic=topic, partitions_count=sizes[topic]))
        self._rows = store.rows(self._attempts.read)

    def _begin(self, store: Store, row: PositionRow, *, is_in_log: bool) -> Partition:
        plan = self._plan
        key = row.topic, row.partition
        shared = Surroundings(
            name=plan.name,
            instance=self._instance,
            store=store,
            attempts=self._attempts,
            retry_delays_s=plan.retry_delays_s,
            parked_max=plan.parked_max,
            secrets=self._session.secrets,
        )
        partition = self._partitions[key] = Partition(
            shared, plan.handlers[row.topic], LateSchemas(self._session, row.topic), row
        )
        self._end_pause(partition, "write")  # another instance may have done the work that had failed here
        if is_in_log:
            self._membership.note_start(key, row.position.offset)
        return partition

    def _forget(self, key: tuple[str, int]) -> None:
        partition = self._partitions.pop(key)
        self._membership.offsets.pop(key, None)
        for subject in (partition.name, f"{partition.name} read", f"{partition.name} write"):
            self._pauses_s.pop(subject, None)
            self._problems.end(subject)

    def _is_drained(self, ends: Mapping[str, tuple[str, Mapping[int, int]]], *, is_busy: bool) -> bool:
        """Return whether all instances together have passed these ends. Raises RuntimeError if a partition can't."""
        self._problems.raise_lasting(min(self._session.timeout_s, DRAIN_PATIENCE_S_MAX))
        if is_busy and monotonic() < self._look_due_s:
            return False
        self._look()
        rows = {(row.topic, row.partition): row for row in self._rows}
        stops = []
        for topic, (topic_id, offsets) in ends.items():
            for number, end in offsets.items():
                if (row := rows.get((topic, number))) is None or row.has_due_records:
                    return False
                own = self._partitions.get((topic, number))
                is_checked = own.has_read if own else row.position.topic_id == topic_id and self._membership.is_settled
                offset = row.position.offset
                if is_checked and offset is not None and offset >= end and row.stop_reason is None:
                    continue
                if (reason := why_stopped(row, self._plan.parked_max)) is None:
                    return False
                stops.append(f"inbox {self._plan.name}: {topic}-{number} has stopped, because {reason}")
        if any(partition.row.has_due_records for partition in self._partitions.values()):
            return False
        if stops:
            raise RuntimeError(stops[0])
        return True

    # ---- the cluster's records

    def _read(self, topic: str) -> None:
        """Give the topic's partitions their pages once they have finished the last ones, and ask for the next."""
        now_s = monotonic()
        ready = {
            number: partition
            for (name, number), partition in self._partitions.items()
            if name == topic
            and (name, number) in self._assignment
            and partition.row.stop_reason is None
            and not partition.is_full
            and now_s >= partition.paused_until_s
        }
        if (read := self._reads.get(topic)) is not None:
            if (results := read.results) is None:
                if all(read.cursors.get(number) is own.cursor or own.has_page for number, own in ready.items()):
                    return
            elif any(partition.has_page for partition in ready.values()):
                return
            else:
                for number, result in results.items():
                    if number in ready and ready[number].cursor is read.cursors[number]:
                        self._take(ready, number, result)
            del self._reads[topic]
        if ready:
            cursors = {number: partition.cursor for number, partition in ready.items()}
            self._reads[topic] = _Read(self._session, topic, cursors, self._news.set)

    def _take(self, ready: dict[int, Partition], number: int, result: Result | Exception) -> None:
        partition = ready[number]
        if isinstance(result, Page):
            partition.take(result)
            self._end_pause(partition, "read")
            self._note_state(partition)
            return
        del ready[number]
        if isinstance(result, LostPosition):
            self._do(partition, lambda: partition.stop(result.reason))
            return
        partition.cursor = Cursor(partition.cursor.position)
        text = f"it can't read {partition.name}, and retries"
        self._pause(partition, "read", text, result, is_usual=not isinstance(result, Refused))
        if self._pauses_s[f"{partition.name} read"] == PAUSE_S_MAX:
            self._session.change_node()  # this node's link to the leader may be blocked
