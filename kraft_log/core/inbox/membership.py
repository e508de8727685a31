"""Keeps an instance in the inbox's consumer group, in a thread of its own. It never reads a record from the group.

The group shares out the partitions, and gets each stored offset as a commit, so that it shows the lag. Two instances
that both believe to have a partition only waste work (P9).

Invariant (P10): an instance does not begin while the group has a consumer, or an instance of another database. So the
commits that it reads are that consumer's last ones.
"""

from __future__ import annotations

import contextlib
import math
import threading
from typing import TYPE_CHECKING, Final

from kraft_log._clock import monotonic
from kraft_log.core import vitals
from kraft_log.core.consuming.instance import SESSION_TIMEOUT_S_MIN, Instance, Reading
from kraft_log.core.consuming.member import CONFIRMED_S, HEARTBEAT_S, LEAVE_S
from kraft_log.core.inbox.group_reads import name_prefix, read_commits, read_strangers
from kraft_log.core.logs import escaped
from kraft_log.core.protocol.error_codes import INSTANCE_NOT_FOUND, NOT_ASSIGNED, TOPIC_NOT_FOUND
from kraft_log.core.runtimes.blocking_runtime import run
from kraft_log.errors import KraftError, Refused

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from kraft_log.core.consuming.held_records import Partition
    from kraft_log.core.inbox.facts import Commit
    from kraft_log.core.problems import Problems
    from kraft_log.core.requests.session import Session

FIRST_POLL_INTERVAL_S: Final = 0.01
"""How soon an instance asks for its assignment again after it has joined or released. The interval then doubles."""
RELEASE_WAIT_S: Final = 1.0
"""How long a rebalance waits for the running transaction."""
REBALANCE_TIMEOUT_S: Final = 30.0
MEMBERS_INTERVAL_S: Final = 10.0
"""How often a running instance lists the group's members, if its assignment stays the same."""
_REQUEST_S: Final = 3.0


class Membership:
    def __init__(
        self, session: Session, name: str, topics: Sequence[str], problems: Problems, on_change: Callable[[], None]
    ) -> None:
        self.working = threading.Lock()
        """The lock that the instance holds while it works on a partition."""
        self.due_commits: dict[Partition, Commit] = {}
        """What the group is to have for each partition that the instance has read."""
        self.commits: dict[Partition, Commit] = {}
        """The group's commits as of the last assignment, and this instance's later ones. Each change replaces it."""
        self.sizes: dict[str, int] = {}
        """The number of partitions of each topic, as of the last assignment."""
        self.assignments_count = 0
        """How often the instance has got partitions. Others may have had them in between, also if they are the same."""
        self.seen_assignments_count = 0
        """The count for which the instance has compared `commits` with its positions. Until then it commits nothing."""
        self.is_settled = False
        """Whether the group has given the instance its partitions, which may be none."""
        self.obstacle: str | None = None
        """What the group's other members keep from the instance, once they have stayed longer than a dead one would."""
        self._session = session
        self._topics = topics
        self._name = name
        self._problems = problems
        self._on_change = on_change
        self.database_id = ""
        self._instance_database_id = ""
        self._instance = self._new_instance()
        self._has_begun = False
        self._shared_since_s = math.inf
        self._members_due_s = -math.inf
        self._assignment: frozenset[Partition] = frozenset()
        self._interval_s = FIRST_POLL_INTERVAL_S
        self._has_left = threading.Event()
        self._thread = threading.Thread(target=self._serve, name="kraft-inbox-group", daemon=True)

    @property
    def assignment(self) -> frozenset[Partition]:
        """The instance's partitions. It has none while another instance may have got them unnoticed."""
        return self._assignment if monotonic() < self._instance.confirmed_s + CONFIRMED_S else frozenset()

    def join(self, database_id: str) -> None:
        """Join as an instance of this database. A later call with another id makes the instance join again."""
        is_first = not self.database_id
        self.database_id = database_id
        if is_first:
            self._thread.start()

    def leave(self) -> None:
        """Commit the last offsets and leave the group, unless the cluster does not respond."""
        self._has_left.set()
        self._instance.keeps_trying = False
        if self.database_id:
            self._thread.join(LEAVE_S)

    def _new_instance(self) -> Instance:
        reading = Reading(
            self._topics,
            self._name,
            rebalance_timeout_s=REBALANCE_TIMEOUT_S,
            name_prefix=name_prefix(self._instance_database_id),
            session_timeout_s=SESSION_TIMEOUT_S_MIN,
        )
        return Instance(self._session, reading, dict)

    def _serve(self) -> None:
        while not self._has_left.is_set():
            try:
                run(self._beat())
            except Exception as error:  # noqa: BLE001 - the instance must join again after any failure
                self._on_error(error)
            else:
                self._problems.end("group", "it has reached its group again")
            self._has_left.wait(self._interval_s)
            self._interval_s = min(2 * self._interval_s, HEARTBEAT_S)
        with contextlib.suppress(KraftError):
            run(self._commit())
        run(self._instance.delete())

    def _on_error(self, error: Exception) -> None:
        is_gone = isinstance(error, KraftError) and error.code in (INSTANCE_NOT_FOUND, TOPIC_NOT_FOUND)
        if is_gone:
            run(self._step_out())
        elif not self._has_left.is_set():
            is_usual = not isinstance(error, Refused)
            self._problems.note("group", "it can't reach its group, and retries", error, is_usual=is_usual)

    async def _beat(self) -> None:
        if self._instance_database_id != self.database_id:
            await self._step_out()
            self._instance_database_id = self.database_id
            self._instance = self._new_instance()
        instance = self._instance
        if instance.name is None and (self._has_begun or not await self._must_wait(is_member=False)):
            await instance.join(lambda: not self._has_left.is_set())
            self._interval_s = FIRST_POLL_INTERVAL_S
        if instance.name is None:
            return
        if self._assignment and not self.assignment:  # another member may have had the partitions, and committed
            self._assign(frozenset())
        must_release = await instance.ask_for_rebalance(_REQUEST_S)
        if must_release:
            await self._release()
            return
        is_new = instance.assignment != self._assignment
        if (is_new or monotonic() >= self._members_due_s) and await self._must_wait(is_member=True):
            self._has_begun = False
            await self._step_out()
            return
        await self._measure_topics(is_due=is_new)
        if is_new:
            self.commits = await read_commits(self._session, self._name, _REQUEST_S)
            self._assign(instance.assignment)
        self.is_settled = bool(self._assignment) or self._interval_s == HEARTBEAT_S
        self._has_begun |= self.is_settled
        await self._commit()

    async def _must_wait(self, *, is_member: bool) -> bool:
        """Report the group's other members, and return whether the instance must stay outside the group."""
        asked_s = monotonic()
        database_id = self._instance_database_id
        consumers, databases = await read_strangers(self._session, self._name, database_id, _REQUEST_S)
        self._members_due_s = asked_s + MEMBERS_INTERVAL_S
        # If instances of two databases have joined together, those with the lower id stay.
        rivals = [host for other_id, host in databases.items() if not is_member or other_id < database_id]
        must_wait = bool(rivals) or (bool(consumers) and not self._has_begun)
        self._shared_since_s = min(self._shared_since_s, asked_s) if consumers or databases else math.inf
        if not consumers and not databases:
            self.obstacle = None
            self._problems.end("members", "its group has no other member any more")
            if is_member:  # until then, another database's instance may be joining too
                vitals.note_milestone("started")
            return False
        if databases:
            strangers = f"an inbox of the same name in another database, at {escaped(min(databases.values()))}"
            advice = "Give one of the two inboxes another name."
        else:
            strangers = f"the consumer {escaped(min(consumers))}"
            advice = "The inbox begins when all consumers have left." if must_wait else "Stop that consumer."
        effect = "it waits outside its group, which has" if must_wait else "its group gives some partitions to"
        text = f"{effect} {strangers}. {advice}"
        self.obstacle = text if asked_s > self._shared_since_s + SESSION_TIMEOUT_S_MIN else None
        self._problems.note("members", text, bars_readiness=bool(rivals))
        if not rivals:  # the deployment may be meant to replace the consumer
            vitals.note_milestone("started")
        return must_wait

    async def _step_out(self) -> None:
        self.is_settled = False
        self._assign(frozenset())
        await self._instance.delete()

    async def _measure_topics(self, *, is_due: bool) -> None:
        for topic in self._topics:
            if is_due:
                self._session.forget_size(topic)
            try:
                self.sizes[topic] = await self._session.size(topic, timeout_s=_REQUEST_S)
            except Refused as error:
                self._problems.note(f"{topic} topic", f"it waits for its topic {topic}", error)
            else:
                self._problems.end(f"{topic} topic")

    async def _release(self) -> None:
        self._assign(frozenset())
        if self.working.acquire(timeout=RELEASE_WAIT_S):
            self.working.release()
        await self._instance.release()
        self._interval_s = FIRST_POLL_INTERVAL_S

    def _assign(self, assignment: frozenset[Partition]) -> None:
        self._assignment = assignment
        self.assignments_count += bool(assignment)
        self._on_change()

    async def _commit(self) -> None:
        if self.seen_assignments_count != self.assignments_count:
            return
        wanted = self.due_commits.copy()
        due = {
            partition: commit
            for partition in self._assignment
            if (commit := wanted.get(partition)) is not None and commit != self.commits.get(partition)
        }
        if not due or self._instance.name is None:
            return
        try:
            texts = {partition: (commit.offset, commit.metadata) for partition, commit in due.items()}
            await self._instance.commit_with_metadata(texts, _REQUEST_S)
        except KraftError as error:
            if error.code != NOT_ASSIGNED:
                raise
        else:
            self.commits = self.commits | due
