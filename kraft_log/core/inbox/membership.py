"""Keeps an instance in the inbox's consumer group, in a thread of its own. It never reads a record from the group.

The group shares out the partitions, and gets each stored offset as a commit, so that it shows the lag. Two instances
that both believe to have a partition only waste work (P9).
"""

from __future__ import annotations

import contextlib
import threading
from typing import TYPE_CHECKING, Final

from kraft_log._clock import monotonic
from kraft_log.core.consuming.instance import SESSION_TIMEOUT_S_MIN, Instance, Reading
from kraft_log.core.consuming.member import CONFIRMED_S, HEARTBEAT_S, LEAVE_S
from kraft_log.core.protocol.error_codes import INSTANCE_NOT_FOUND, NOT_ASSIGNED, TOPIC_NOT_FOUND
from kraft_log.core.queues.handlers import log
from kraft_log.core.runtimes.blocking_runtime import run
from kraft_log.errors import KraftError, Refused

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from kraft_log.core.consuming.held_records import Partition
    from kraft_log.core.inbox.problems import Problems
    from kraft_log.core.requests.session import Session

FIRST_POLL_INTERVAL_S: Final = 0.01
"""How soon an instance asks for its assignment again after it has joined or released. The interval then doubles."""
RELEASE_WAIT_S: Final = 1.0
"""How long a rebalance waits for the running transaction."""
REBALANCE_TIMEOUT_S: Final = 30.0
_REQUEST_S: Final = 3.0


class Membership:
    def __init__(
        self, session: Session, name: str, topics: Sequence[str], problems: Problems, on_change: Callable[[], None]
    ) -> None:
        self.working = threading.Lock()
        """The lock that the instance holds while it works on a partition."""
        self.offsets: dict[Partition, int] = {}
        """The stored offset of each partition that the instance has read."""
        self.sizes: dict[str, int] = {}
        """The number of partitions of each topic, as of the last assignment."""
        self.is_settled = False
        """Whether the group has given the instance its partitions, which may be none."""
        self._session = session
        self._topics = topics
        self._name = name
        self._problems = problems
        self._on_change = on_change
        reading = Reading(
            topics,
            name,
            rebalance_timeout_s=REBALANCE_TIMEOUT_S,
            name_prefix="inbox",
            session_timeout_s=SESSION_TIMEOUT_S_MIN,
        )
        self._instance = Instance(session, reading, dict)
        self._assignment: frozenset[Partition] = frozenset()
        self._committed: dict[Partition, int] = {}
        self._interval_s = FIRST_POLL_INTERVAL_S
        self._has_left = threading.Event()
        self._thread = threading.Thread(target=self._serve, name="kraft-inbox-group", daemon=True)

    @property
    def assignment(self) -> frozenset[Partition]:
        """The instance's partitions. It has none while another instance may have got them unnoticed."""
        return self._assignment if monotonic() < self._instance.confirmed_s + CONFIRMED_S else frozenset()

    def join(self) -> None:
        self._thread.start()

    def leave(self) -> None:
        """Commit the last offsets and leave the group, unless the cluster does not respond."""
        self._has_left.set()
        self._instance.keeps_trying = False
        self._thread.join(LEAVE_S)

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
            self._assign(frozenset())
            run(self._instance.delete())
        elif not self._has_left.is_set():
            is_usual = not isinstance(error, Refused)
            self._problems.note("group", "it can't reach its group, and retries", error, is_usual=is_usual)

    async def _beat(self) -> None:
        instance = self._instance
        if instance.name is None:
            await instance.join(lambda: not self._has_left.is_set())
            self._interval_s = FIRST_POLL_INTERVAL_S
        if instance.name is None:
            return
        must_release = await instance.ask_for_rebalance(_REQUEST_S)
        if must_release:
            await self._release()
            return
        is_new = instance.assignment != self._assignment
        await self._measure_topics(is_due=is_new)
        if is_new:
            self._committed = await instance.committed_offsets()
            self._assign(instance.assignment)
        self.is_settled = bool(self._assignment) or self._interval_s == HEARTBEAT_S
        await self._commit()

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
        self._on_change()

    def note_start(self, partition: Partition, offset: int | None) -> None:
        """Log it if the stored offset is behind the last one that this instance or the group knows."""
        reached = max(self._committed.get(partition, 0), self.offsets.pop(partition, 0))
        if (offset or 0) < reached:
            log.warning(
                "inbox %s: %s-%d is read again from %s, although offset %d had been reached. That is expected after a "
                "restore of the database, a reset or resume of the inbox, or a seek of its group.",
                self._name,
                *partition,
                "its oldest record" if offset is None else f"the stored offset {offset}",
                reached,
            )

    async def _commit(self) -> None:
        offsets = self.offsets.copy()
        due = {
            partition: offset
            for partition in self._assignment
            if (offset := offsets.get(partition)) and offset != self._committed.get(partition)
        }
        if not due or self._instance.name is None:
            return
        try:
            await self._instance.commit({partition: (0, end) for partition, end in due.items()}, _REQUEST_S)
        except KraftError as error:
            if error.code != NOT_ASSIGNED:
                raise
        else:
            self._committed = self._committed | due
