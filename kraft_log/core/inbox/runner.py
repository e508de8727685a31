"""The loop of one instance of an inbox. It gives each of its partitions a short series of transactions in turn.

Each topic has one read under way in another thread, which asks for the next page while the present one is applied.
"""

from __future__ import annotations

import math
import threading
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kraft_log._clock import monotonic
from kraft_log.core import vitals
from kraft_log.core.databases.database import BlockingUseError
from kraft_log.core.inbox import stops
from kraft_log.core.inbox.attempts import Attempts
from kraft_log.core.inbox.beginnings import NewTopic, begin, waits_for_start
from kraft_log.core.inbox.held_rows import HeldRows
from kraft_log.core.inbox.late_schemas import LateSchemas
from kraft_log.core.inbox.membership import Membership
from kraft_log.core.inbox.pages import Cursor, LostPosition, Page, Result, next_wait_ms, read_bounds, read_pages
from kraft_log.core.inbox.partition import HeldUpError, Partition, Surroundings
from kraft_log.core.inbox.series import cause_of
from kraft_log.core.inbox.store import Drain, MissingTablesError, MovedError, PositionRow, Store, new_stamp
from kraft_log.core.inbox.tombstones import TombstoneCheck
from kraft_log.core.inbox.troubles import Troubles
from kraft_log.core.logs import log
from kraft_log.core.problems import Problems
from kraft_log.core.runtimes.blocking_runtime import run
from kraft_log.errors import KraftError, Refused

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from kraft_log.core.databases.places import Place
    from kraft_log.core.inbox.facts import Commit, Facts
    from kraft_log.core.inbox.handlers import Handler
    from kraft_log.core.inbox.pages import Bounds
    from kraft_log.core.inbox.verdicts import RetryRules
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
    rules: RetryRules
    time_limit_s: float
    parked_max: int


def why_stopped(row: PositionRow, parked_max: int) -> str | None:
    """Return why a partition reads no further record and what to do, or None if it is running."""
    if row.stop_reason is not None:
        return stops.with_advice(row.stop_reason, row.topic, row.partition)
    if row.parked_count >= parked_max:
        return (
            f"it has {row.parked_count} parked records, which is its limit. It continues when some of them succeed, or "
            "after Inbox.drop or `kraft inbox drop`."
        )
    return None


class _Read:
    """One request for the next pages of a topic."""

    def __init__(
        self, session: Session, topic: str, cursors: dict[int, Cursor], wait_ms: int, on_end: Callable[[], None]
    ) -> None:
        self.cursors = cursors
        self.wait_ms = wait_ms
        self.results: Mapping[int, Result | Exception] | None = None

        async def read() -> None:
            try:
                self.results = await read_pages(session, topic, cursors, wait_ms)
            except Exception as error:  # noqa: BLE001 - the loop reports it
                self.results = dict.fromkeys(cursors, error)
            on_end()

        session.runtime.spawn(read())

    @property
    def was_in_vain(self) -> bool:
        results = self.results or {}
        return bool(results) and all(isinstance(page, Page) and not page.records for page in results.values())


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
        self._problems = Problems(f"inbox {plan.name}: ")
        self._news = threading.Event()
        self._membership = Membership(session, plan.name, list(plan.handlers), self._problems, self._news.set)
        self._assignment: frozenset[tuple[str, int]] = frozenset()
        self._partitions: dict[tuple[str, int], Partition] = {}
        self._rows: list[PositionRow] = []
        self._reads: dict[str, _Read] = {}
        self._look_due_s = -math.inf
        self._own_commits: dict[tuple[str, int], Commit] = {}
        """The last state of each partition in this instance, which may not have reached the group."""
        self._held_rows = HeldRows(plan.name)
        self._tombstones = TombstoneCheck(session, plan.name)
        self._troubles = Troubles(plan.parked_max)
        self._drain: Drain | None = None
        self._next_retry_s = -math.inf
        """After a retry that has failed, all retries pause for as long as it took."""
        self._has_checked_database = False
        self._stuck_since_s = math.inf

    @property
    def has_stuck_handler(self) -> bool:
        return self._attempts.has_stuck_handler

    def run(self, *, drain: bool, ends_if_stuck: bool = False) -> None:
        """Work until `stop` is set. With `drain`, end after the present records, and raise the errors of outages.

        With `ends_if_stuck`, it also ends after a handler that can't be stopped, so that the process can be replaced.
        """
        ends = {topic: run(read_bounds(self._session, topic)) for topic in self._plan.handlers} if drain else None
        for bounds in (ends or {}).values():
            bounds.check()
        try:
            if drain:
                self._drain = Drain(self._attempts.read("SELECT {now}")[0][0], self._plan.rules.prompt_failures_max)
            self._loop(ends, ends_if_stuck=ends_if_stuck)
        finally:
            self._membership.leave()
            self._attempts.close()
            self._held_rows.report(at_once=True)
            self._problems.end_all()

    def _loop(self, ends: Mapping[str, Bounds] | None, *, ends_if_stuck: bool) -> None:
        while not self._stop.is_set() and not (ends_if_stuck and self._needs_new_process()):
            self._news.clear()
            try:
                is_busy = self._step()
                if ends is not None and self._is_drained(ends, is_busy=is_busy):
                    return
            except Exception as error:  # the drivers' errors have no common base
                if ends is not None or isinstance(error, BlockingUseError):
                    raise
                self._note_database_error(error)
                self._look_due_s = -math.inf
                self._sleep(self._problems.pause("database", FIRST_PAUSE_S, PAUSE_S_MAX))
                continue
            self._problems.end("database", "it has reached its database again")
            if not self._problems.has_pauses:
                self._attempts.reset_time_limit()
            is_spare = self._membership.is_settled and not self._assignment and not self._membership.assignment
            if is_spare and self._membership.sizes:
                vitals.note_milestone("worked")  # other instances have all partitions
            if not is_busy:
                self._news.wait(self._idle_s())

    def _note_database_error(self, error: Exception) -> None:
        if isinstance(error, MissingTablesError):
            self._problems.note("database", f"it waits, because {error}", bars_readiness=True)
        else:  # the first failure may only be that of a connection which has ended while it was idle
            is_usual = "database" not in self._problems
            self._problems.note("database", "it can't use its database, and retries", error, is_usual=is_usual)

    def _idle_s(self) -> float:
        idle_s = FIRST_PAUSE_S if self._problems.has_pauses else STOP_POLL_S
        if any(own.row.has_due_records and not self._is_paused(own) for own in self._partitions.values()):
            return min(idle_s, max(0, self._next_retry_s - monotonic()))
        return idle_s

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
        if self._is_reassigned or monotonic() >= self._look_due_s:
            self._look()
        for topic in self._plan.handlers:
            self._read(topic)
        is_busy = False
        for partition in list(self._partitions.values()):
            if self._stop.is_set():
                break
            if (work := self._work_of(partition)) is not None and not self._is_paused(partition):
                self._do(partition, work)
                is_busy = True
        return is_busy

    @property
    def _is_reassigned(self) -> bool:
        group = self._membership
        return group.assignment != self._assignment or group.assignments_count != group.seen_assignments_count

    def _work_of(self, partition: Partition) -> Callable[[], None] | None:
        if partition.unseen_commits:
            return partition.see_commits
        # Retries go first, or a busy key would park records faster than they leave.
        if partition.row.has_due_records and monotonic() >= self._next_retry_s:
            return lambda: self._retry(partition)
        may_apply = partition.has_page and not partition.is_full and partition.row.stop_reason is None
        return partition.apply_page if may_apply else None

    def _retry(self, partition: Partition) -> None:
        began_s = monotonic()
        former_count = partition.failures_count
        try:
            partition.retry_next()
        finally:
            if partition.failures_count > former_count:
                self._next_retry_s = monotonic() + (monotonic() - began_s)
                key = partition.row.topic, partition.row.partition
                self._partitions[key] = self._partitions.pop(key)  # so another partition gets the next retry

    def _do(self, partition: Partition, work: Callable[[], None]) -> None:
        former_count = partition.applied_count
        with self._membership.working:
            if self._is_reassigned:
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
        is_usual = may_pass or f"{partition.name} write" not in self._problems
        text = f"the transactions of {partition.name} fail, and are retried"
        self._pause(partition, "write", text, error, is_usual=is_usual)

    def _pause(self, partition: Partition, activity: str, text: str, error: BaseException, *, is_usual: bool) -> None:
        subject = f"{partition.name} {activity}"
        self._problems.note(subject, text, error, is_usual=is_usual)
        self._problems.pause(subject, FIRST_PAUSE_S, PAUSE_S_MAX)

    def _is_paused(self, partition: Partition) -> bool:
        return any(self._problems.is_paused(f"{partition.name} {activity}") for activity in ("read", "write"))

    def _end_pause(self, partition: Partition, activity: str) -> None:
        self._problems.end(f"{partition.name} {activity}", f"{partition.name} continues")

    def _note_state(self, partition: Partition) -> None:
        row = partition.row
        if (reason := why_stopped(row, self._plan.parked_max)) is None:
            self._problems.end(partition.name, f"{partition.name} continues")
        else:
            self._problems.note(partition.name, f"{partition.name} has stopped, because {reason}")
        key = row.topic, row.partition
        trouble = self._troubles.of(row, self._own_commits.get(key) or self._membership.commits.get(key))
        is_checked = partition.has_read and row.position.topic_id is not None
        is_known = (is_checked or reason is not None) and row.position.offset is not None
        if trouble is None or partition.unseen_commits:
            self._membership.due_commits.pop(key, None)
        elif is_known:
            self._own_commits[key] = partition.facts.commit_at(row.position, self._membership.database_id, trouble)
            self._membership.due_commits[key] = self._own_commits[key]

    # ---- the database's rows

    def _look(self) -> None:
        """Read the inbox's rows, and begin anew with each partition that is new or that someone else has changed."""
        attempts = self._attempts
        assignments_count = self._membership.assignments_count  # first, so that it is not ahead of the assignment
        assignment = self._membership.assignment
        commits = self._membership.commits  # before the rows, so that no commit is ahead of a position that it is for
        store = Store(self._plan.name, self._place.database.dialect, self._place.prefix(attempts.read), self._drain)
        self._join(store)
        self._rows = store.rows(attempts.read)
        self._begin_topics(store, assignment, commits)
        rows = {(row.topic, row.partition): row for row in self._rows if self._is_own(row, assignment)}
        kept = rows.keys() if assignments_count == self._membership.seen_assignments_count else ()
        for key in self._partitions.keys() - kept:
            self._forget(key)
        self._troubles.count(store, attempts.read, rows.values(), at_once=self._drain is not None)
        stamps = {key: partition.row.stamp for key, partition in self._partitions.items()}
        changed = [row for key, row in rows.items() if stamps.get(key) != row.stamp]
        all_facts = store.facts_of(attempts.read, changed) if changed else {}
        for key, row in rows.items():
            partition = self._begin(store, row, all_facts[row.id]) if row.id in all_facts else self._partitions[key]
            partition.row = row
            if row.id in all_facts:
                partition.unseen_commits = [seen for seen in (commits.get(key), self._own_commits.get(key)) if seen]
            elif (commit := commits.get(key)) and partition.facts.ends_overruling(commit, row.position):
                partition.unseen_commits = partition.unseen_commits or [commit]
            self._note_state(partition)
        self._held_rows.report()
        self._assignment = assignment
        self._membership.seen_assignments_count = assignments_count
        self._look_due_s = monotonic() + LOOK_S

    def _join(self, store: Store) -> None:
        """Join the group under the database's id, once the tables are there. Raises MissingTablesError."""
        attempts = self._attempts
        if not self._has_checked_database:
            store.check_tables(attempts.read)
            if self._place.database.dialect == "sqlite" and (advice := self._place.database.locking_advice()):
                log.warning("inbox %s: %s. %s", self._plan.name, LOCKING_PROBLEM, advice)
            self._has_checked_database = True
        while (database_id := store.facts.database_id(attempts.read)) is None:
            attempts.write(store.facts.lock)
        self._membership.join(database_id)

    def _begin_topics(
        self, store: Store, assignment: frozenset[tuple[str, int]], commits: Mapping[tuple[str, int], Commit]
    ) -> None:
        """Give positions to the topics in which one of the instance's partitions has none."""
        handlers = self._plan.handlers
        begun = {
            (row.topic, row.partition)
            for row in self._rows
            if row.topic in handlers and not (handlers[row.topic].start and waits_for_start(row))
        }
        topics = {topic for topic, _ in assignment - begun}
        for topic in handlers:
            try:
                if topic in topics:
                    self._begin_topic(store, topic, commits)
            except KraftError as error:
                text = f"it can't find out where {topic} begins, and retries"
                self._problems.note(f"{topic} start", text, error, is_usual=not isinstance(error, Refused))
            else:
                self._problems.end(f"{topic} start")
        if topics:
            self._rows = store.rows(self._attempts.read)

    def _begin_topic(self, store: Store, name: str, commits: Mapping[tuple[str, int], Commit]) -> None:
        bounds = run(read_bounds(self._session, name, is_brief=True))
        topic = NewTopic(name, self._plan.handlers[name].start, bounds, commits)
        if (news := self._attempts.write(lambda execute: begin(store, execute, topic))) is not None:
            log.info("inbox %s: %s", self._plan.name, news)

    def _is_own(self, row: PositionRow, assignment: frozenset[tuple[str, int]]) -> bool:
        """The owner of partition 0 also retries the parked records of partitions that a recreated topic lacks."""
        is_orphan = row.partition >= self._membership.sizes.get(row.topic, math.inf) and row.parked_count > 0
        return (row.topic, row.partition) in assignment or (is_orphan and (row.topic, 0) in assignment)

    def _begin(self, store: Store, row: PositionRow, facts: Facts) -> Partition:
        plan = self._plan
        key = row.topic, row.partition
        shared = Surroundings(
            name=plan.name,
            instance=self._instance,
            store=store,
            attempts=self._attempts,
            rules=plan.rules,
            parked_max=plan.parked_max,
            secrets=self._session.secrets,
            held_rows=self._held_rows,
        )
        partition = Partition(shared, plan.handlers[row.topic], LateSchemas(self._session, row.topic), row, facts)
        self._partitions[key] = partition
        self._membership.due_commits.pop(key, None)
        self._end_pause(partition, "write")  # another instance may have done the work that had failed here
        return partition

    def _forget(self, key: tuple[str, int]) -> None:
        partition = self._partitions.pop(key)
        self._membership.due_commits.pop(key, None)
        for subject in (partition.name, f"{partition.name} read", f"{partition.name} write"):
            self._problems.end(subject)

    def _is_drained(self, ends: Mapping[str, Bounds], *, is_busy: bool) -> bool:
        """Return whether all instances together have passed these ends. Raises RuntimeError if a partition can't."""
        self._problems.raise_lasting(min(self._session.timeout_s, DRAIN_PATIENCE_S_MAX))
        if self._membership.obstacle is not None:
            raise RuntimeError(f"inbox {self._plan.name}: {self._membership.obstacle}")
        if (is_busy or monotonic() < self._next_retry_s) and monotonic() < self._look_due_s:
            return False
        self._look()
        rows = {(row.topic, row.partition): row for row in self._rows}
        if any(partition.unseen_commits for partition in self._partitions.values()):
            return False
        reasons = []
        for topic, (topic_id, _, _, offsets, _) in ends.items():
            for number, end in offsets.items():
                if (row := rows.get((topic, number))) is None or row.has_due_records:
                    return False
                own = self._partitions.get((topic, number))
                is_checked = own.has_read if own else row.position.topic_id == topic_id and self._membership.is_settled
                offset = row.position.offset
                if is_checked and offset is not None and offset >= end and row.stop_reason is None:
                    continue
                may_begin = not self._membership.is_settled or (
                    waits_for_start(row) and self._plan.handlers[topic].start
                )
                if may_begin or (reason := why_stopped(row, self._plan.parked_max)) is None:
                    return False
                reasons.append(f"inbox {self._plan.name}: {topic}-{number} has stopped, because {reason}")
        if any(partition.row.has_due_records for partition in self._partitions.values()):
            return False
        if reasons:
            raise RuntimeError(reasons[0])
        return True

    # ---- the cluster's records

    def _read(self, topic: str) -> None:
        """Give the topic's partitions their pages once they have finished the last ones, and ask for the next."""
        has_pauses = self._problems.has_pauses
        ready = {
            number: partition
            for (name, number), partition in self._partitions.items()
            if name == topic
            and (name, number) in self._assignment
            and partition.row.stop_reason is None
            and not partition.is_full
            and not (has_pauses and self._is_paused(partition))
        }
        idle_ms = 0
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
            idle_ms = read.wait_ms if read.was_in_vain else 0
            del self._reads[topic]
        if ready:
            cursors = {number: partition.cursor for number, partition in ready.items()}
            self._reads[topic] = _Read(
                self._session, topic, cursors, next_wait_ms(idle_ms, len(cursors)), self._news.set
            )

    def _take(self, ready: dict[int, Partition], number: int, result: Result | Exception) -> None:
        partition = ready[number]
        if isinstance(result, Page):
            if partition.is_at_first_records:
                self._tombstones.check(partition.row.topic, number, partition.cursor.position, result)
            is_first = not partition.has_read
            partition.take(result)
            vitals.note_milestone("worked")
            self._end_pause(partition, "read")
            if is_first:  # a later page changes no state, and each read has a page for every idle partition
                self._note_state(partition)
            return
        del ready[number]
        if isinstance(result, LostPosition):
            self._do(partition, lambda: partition.stop(result.reason))
            return
        partition.cursor = Cursor(partition.cursor.position)
        text = f"it can't read {partition.name}, and retries"
        self._pause(partition, "read", text, result, is_usual=not isinstance(result, Refused))
        if self._problems.last_pause_s(f"{partition.name} read") == PAUSE_S_MAX:
            self._session.change_node()  # this node's link to the leader may be blocked
