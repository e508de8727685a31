"""Keeps the iterations of a node's event loop short at any load, by making clients' work wait in one fair queue (L9).

Heartbeats, replication, port probes and the timing of fsyncs all assume short iterations. They never wait here, so they
need not know about load. The rules are:

1. Nothing waits while iterations are short. Once an iteration has lasted `ITERATION_S`, all work of clients joins the
   queue, until the queue is empty again.
2. Each iteration starts only a few milliseconds of queued work, by its measured CPU cost.
3. The kinds of requests get CPU time in proportion to their shares. Within a kind, the clients are served in rotation.
   So a flood delays only itself.
4. A request that has begun and paused goes before new requests of its kind, which bounds the half-built responses.
5. Work that may be refused, and could not begin in time, is refused. Work whose client has gone is dropped.

Invariants: work of one flow begins in the order in which it was added, unless it is refused or dropped. Work is only
refused before it has begun.

A constant names the flood that needs it. Try a change with `python -m scripts.bench.overload --only FLOOD`.
"""

import asyncio
import heapq
import math
from collections.abc import Callable
from contextvars import copy_context
from enum import Enum, auto
from itertools import count
from operator import attrgetter
from time import perf_counter, thread_time
from typing import Final, NamedTuple

from runtime.background.rotation import Rotation
from runtime.background.tasks import raise_bug

ITERATION_S: Final = 0.05
"""An iteration that has lasted this long begins no more work of clients. Without it, `acks-all` fences nodes."""
ALLOWANCE_S_MAX: Final = 0.005
ALLOWANCE_S_MIN: Final = 0.0003
"""The limits of the CPU time of the queued work that one iteration starts.

The allowance shrinks after a long iteration, because a request also causes later work, which is not measured. A pause
under a container's CPU limit counts too. That costs throughput, because fewer writes are joined. But a write takes many
iterations, and with longer ones most clients of `http-writes` time out.
"""
SLICE_S: Final = 0.001
"""How long queued work may continue before `must_wait` is true again. It is also the first estimate of a cost.

A connection of `acks-1` has thousands of requests, which it must handle neither singly nor all at once.
"""
LATE_S: Final = 2.0
"""Work that may be refused is late if it could not begin within this time. It bounds the waits of `readers`."""
HURRIED_LATE_S: Final = 0.2
HURRIED_S: Final = 5.0
"""`HURRIED_LATE_S` replaces `LATE_S` for a kind whose clients have given up in the last `HURRIED_S`.

In `http-writes`, the node would otherwise finish only requests for which nobody waits any more.
"""
BACKLOG_S: Final = 0.1
"""The queue is backlogged if work that may be refused has lately waited this long. See the acceptor (`http-writes`)."""
URGENT_SHARES: Final = 8.0
"""The shares of work that keeps a lock or a membership, or that finishes what another node has begun.

A job needs one acquire and several acknowledgements. With equal shares, the jobs of `workers` would lose their locks.
"""
REFUSAL_SHARES: Final = 0.25
"""The share of all refusals. `readers` has five for each response, and they must not crowd out the responses."""
PAUSED_MAX: Final = 4
"""While this many requests of a kind are paused, no other begins. It bounds the memory of `readers`."""
PROGRAM_LENGTH_MAX: Final = 60
"""The names that a client gives itself are truncated to this length, which bounds their memory."""
SKIP_S: Final = 0.00003
"""The cost of dropping a piece of work, or of passing it on to the refusals, as `http-writes` does in bulk."""
CORE: Final = "its core"


class Flow(NamedTuple):
    """One client's requests of one kind."""

    kind: str
    """A route, a Kafka API or the like. The queue keeps each kind for good, so clients must not choose this text."""
    address: str
    program: str = ""
    """What tells the clients at one address apart, such as a `User-Agent`."""
    shares: float = 1.0
    client_id: str = ""
    principal: str = ""
    """Empty until the client has logged in. Health names the user and the client id, because quotas take them."""


class Admission(Enum):
    BEGIN = auto()
    LATE = auto()
    """The work must be refused."""
    GONE = auto()
    """The client has closed its connection."""


class _Work(NamedTuple):
    flow: Flow
    on_admission: Callable[[Admission], object]
    since_s: float
    is_gone: Callable[[], bool] | None = None
    may_refuse: bool = False
    cost_s_min: float = 0.0


class _Kind:
    """The waiting work of one kind of request, and the CPU time that the kind has used."""

    __slots__ = ("cost_s", "gave_up_s", "is_paused_next", "new", "paused", "shares", "used_s")

    def __init__(self, shares: float) -> None:
        self.shares = shares
        self.new = Rotation[_Work]()
        """The work that has not begun."""
        self.paused: list[tuple[int, int, _Work]] = []
        """A heap of the requests that have paused, with the oldest request first."""
        self.is_paused_next = False
        """Below `PAUSED_MAX`, paused and new requests alternate, so that a flood of new ones starves no paused one."""
        self.cost_s = SLICE_S
        """The moving average of the CPU time of one piece of work."""
        self.used_s = 0.0
        """The CPU time for each share. The kind that has used the least is served next."""
        self.gave_up_s = -math.inf
        """When a client was last found to have gone while its request waited."""

    def add(self, work: _Work) -> None:
        self.new.add(work.flow, work)

    def is_late(self, work: _Work, now_s: float) -> bool:
        is_hurried = now_s < self.gave_up_s + HURRIED_S
        return work.may_refuse and now_s - work.since_s > (HURRIED_LATE_S if is_hurried else LATE_S)

    def take(self, now_s: float) -> _Work:
        """Remove and return the next piece of work."""
        self.is_paused_next = not self.is_paused_next
        if self.paused and (self.is_paused_next or not self._may_take_new(now_s)):
            return heapq.heappop(self.paused)[-1]
        return self.new.take()

    def _may_take_new(self, now_s: float) -> bool:
        """Late work is taken even while many requests are paused, because it is only refused."""
        if not self.new:
            return False
        return len(self.paused) < PAUSED_MAX or self.is_late(self.new.peek(), now_s)


class QueueUsage:
    """What a queue has done since `WorkQueue.take_usage` was last called."""

    __slots__ = ("awaited", "cpu_s", "loop_cpu_s", "refusals", "wait_s_max")

    def __init__(self) -> None:
        self.cpu_s: dict[Flow, float] = {}
        self.loop_cpu_s = 0.0
        """All CPU time of the loop's thread, also for work that has not waited."""
        self.refusals = 0
        self.wait_s_max = 0.0
        self.awaited = CORE
        """What the longest wait was for."""

    def add(self, flow: Flow, cpu_s: float) -> None:
        self.cpu_s[flow] = self.cpu_s.get(flow, 0.0) + cpu_s


class WorkQueue:
    """The queue of one node. Work waits only if the loop sets `iteration_deadline_s`, as `NodeLoop` does."""

    def __init__(self, *, now_s: Callable[[], float] = perf_counter, cpu_s: Callable[[], float] = thread_time) -> None:
        self.iteration_deadline_s = math.inf
        """When the running iteration will have lasted `ITERATION_S`."""
        self.is_in_use = False
        self.is_core_busy = False
        """Whether the loop has lately been busy for most of the time. The node sets it regularly."""
        self.on_bug: Callable[[BaseException], None] = raise_bug
        """Must stop the node. Otherwise all clients could wait forever while the node's heartbeats continue."""
        self.on_waited: Callable[[float], None] = lambda _: None
        """Gets the seconds that each piece of work has spent in the queue."""
        self.refusals_count = 0
        self.now_s = now_s
        self._cpu_s = cpu_s
        self._context = copy_context()
        """The context of the queue's callbacks, which must not be that of the request that happens to come first."""
        self._kinds: dict[str, _Kind] = {}
        self._late = _Kind(REFUSAL_SHARES)
        self._waiting: dict[_Kind, None] = {}
        self._front_s = 0.0
        """The `used_s` of the kind that was served last. A kind that had nothing to do starts from here."""
        self._allowance_s = ALLOWANCE_S_MAX
        self._slice_deadline_s = self._backlogged_until_s = -math.inf
        self._served_s = self._first_cpu_s = self._measured_cpu_s = 0.0
        self._numbers = count()
        self._usage = QueueUsage()
        self._taken_cpu_s = cpu_s()
        self._logged_in: Flow | None = None

    def must_wait(self) -> bool:
        """Return whether a client's work must go through the queue now."""
        return self.now_s() >= (self._slice_deadline_s if self.is_in_use else self.iteration_deadline_s)

    @property
    def is_backlogged(self) -> bool:
        """Whether work that may be refused has waited for `BACKLOG_S` in the last moments."""
        return self.now_s() < self._backlogged_until_s

    def add(
        self,
        flow: Flow,
        on_admission: Callable[[Admission], object],
        *,
        is_gone: Callable[[], bool] | None = None,
        may_refuse: bool = False,
        cost_s_min: float = 0.0,
        since_s: float | None = None,
    ) -> None:
        """Queue work that has not begun.

        `on_admission` is called once. It must not do the work, but schedule one callback of the loop for it, as
        `Future.set_result` does. `is_gone` returns whether the client has closed its connection. `cost_s_min` is for
        work whose cost comes in later iterations, where the queue can't measure it. `since_s` is for work that has
        waited elsewhere before.
        """
        self._activate(self._kind_of(flow)).add(
            _Work(flow, on_admission, self.now_s() if since_s is None else since_s, is_gone, may_refuse, cost_s_min)
        )

    def wait(
        self, flow: Flow, *, is_gone: Callable[[], bool] | None = None, may_refuse: bool = False
    ) -> asyncio.Future[Admission]:
        """Queue the running task as `add` does, and return the future that it must await."""
        admitted: asyncio.Future[Admission] = asyncio.get_running_loop().create_future()
        self.add(flow, _resolver(admitted), is_gone=is_gone, may_refuse=may_refuse)
        return admitted

    def new_rank(self) -> int:
        """Return the rank of a request that pauses for the first time. Lower ranks continue first."""
        return next(self._numbers)

    async def wait_as_paused(self, flow: Flow, rank: int) -> None:
        """Wait until a request that has begun may do its next step."""
        since_s = self.now_s()
        while True:
            admitted: asyncio.Future[Admission] = asyncio.get_running_loop().create_future()
            work = _Work(flow, _resolver(admitted), since_s)
            heapq.heappush(self._activate(self._kind_of(flow)).paused, (rank, next(self._numbers), work))
            await admitted
            # The cheap first steps of `readers` make the estimate far too low, so check what this iteration has cost.
            if self._measured_cpu_s - self._first_cpu_s <= 2 * ALLOWANCE_S_MAX:
                return

    def paused_count(self, flow: Flow) -> int:
        """Return how many requests of this flow's kind have paused, and wait in the queue."""
        return len(self._kind_of(flow).paused)

    def on_login(self, flow: Flow) -> None:
        """Count the running piece of work for this flow, which has the principal that was unknown while it waited."""
        self._logged_in = flow

    def count_refusal(self, flow: Flow) -> None:
        """Count a request that was refused because the node is overloaded, here or by another limit."""
        self.refusals_count += 1
        self._usage.refusals += 1
        self._usage.add(flow, SKIP_S)

    def count_wait(self, awaited: str, waited_s: float) -> None:
        """Count a wait in this or another queue of the node. `awaited` continues health's "requests wait for"."""
        self.on_waited(waited_s)
        if waited_s > self._usage.wait_s_max:
            self._usage.wait_s_max = waited_s
            self._usage.awaited = awaited

    def count_load(self, flow: Flow, used_s: float) -> None:
        """Count the time for which a client has used a thread, or all slots of a kind, as if it were CPU time."""
        self._usage.add(flow, used_s)

    def take_usage(self) -> QueueUsage:
        """Return the usage since the last call. Call it regularly, because the usage grows with each new flow."""
        usage, self._usage = self._usage, QueueUsage()
        cpu_s = self._cpu_s()
        usage.loop_cpu_s = cpu_s - self._taken_cpu_s
        self._taken_cpu_s = cpu_s
        return usage

    def call_in_next_iteration(self, callback: Callable[[], None]) -> None:
        """Schedule the queue's next round. The simulator replaces this method, so that iterations take time."""
        asyncio.get_running_loop().call_soon(callback, context=self._context)

    def _kind_of(self, flow: Flow) -> _Kind:
        if (kind := self._kinds.get(flow.kind)) is None:
            kind = self._kinds[flow.kind] = _Kind(flow.shares)
        return kind

    def _activate(self, kind: _Kind) -> _Kind:
        """Let the kind take part in the next rounds, and return it. The caller must add work to it."""
        if kind not in self._waiting:
            self._waiting[kind] = None
            kind.used_s = max(kind.used_s, self._front_s)
        if not self.is_in_use:
            self.is_in_use = True
            self._served_s = self.now_s()
            self.call_in_next_iteration(self._serve)
        return kind

    def _serve(self) -> None:
        if not self._waiting:
            self.is_in_use = False
            return
        try:
            self._admit_some()
        except Exception as bug:  # noqa: BLE001 - see `on_bug`
            self.on_bug(bug)
        finally:
            self.call_in_next_iteration(self._serve)

    def _admit_some(self) -> None:
        """Choose the next iteration's work. Callbacks run in their order, so `_measure` runs between the pieces."""
        now_s = self.now_s()
        call_soon = asyncio.get_running_loop().call_soon
        was_long = now_s - self._served_s > ITERATION_S
        self._served_s = now_s
        left_s = min(max(self._allowance_s * (0.7 if was_long else 1.1), ALLOWANCE_S_MIN), ALLOWANCE_S_MAX)
        self._allowance_s = left_s
        self._first_cpu_s = math.inf
        last: tuple[_Kind, Flow] | None = None
        while self._waiting and left_s > 0:
            kind, work = self._take(now_s)
            admission = self._decide(kind, work, now_s)
            if admission is None:
                self._activate(self._late).add(work)
                cost_s = SKIP_S
            else:
                call_soon(self._measure, last, SLICE_S)
                work.on_admission(admission)
                self._note(work, admission, now_s)
                is_dropped = admission is Admission.GONE
                last = None if is_dropped else (kind, work.flow)
                cost_s = SKIP_S if is_dropped else max(kind.cost_s, work.cost_s_min, SKIP_S)
            kind.used_s += cost_s / kind.shares
            left_s -= cost_s
        call_soon(self._measure, last, -math.inf)

    def _take(self, now_s: float) -> tuple[_Kind, _Work]:
        kind = min(self._waiting, key=attrgetter("used_s"))
        self._front_s = kind.used_s
        work = kind.take(now_s)
        if not kind.new and not kind.paused:
            del self._waiting[kind]
        return kind, work

    def _decide(self, kind: _Kind, work: _Work, now_s: float) -> Admission | None:
        """Return what becomes of the work, or None if it must wait among the refusals."""
        # A client that closes at once may just not want the response. Only one that has waited has given up.
        if now_s - work.since_s > HURRIED_LATE_S and work.is_gone is not None and work.is_gone():
            self._kinds[work.flow.kind].gave_up_s = now_s
            return Admission.GONE
        if kind is self._late:
            return Admission.LATE
        return None if kind.is_late(work, now_s) else Admission.BEGIN

    def _note(self, work: _Work, admission: Admission, now_s: float) -> None:
        self.count_wait(CORE, waited_s := now_s - work.since_s)
        if work.may_refuse and waited_s > BACKLOG_S:
            self._backlogged_until_s = now_s + 5 * BACKLOG_S
        if admission is Admission.LATE:
            self.count_refusal(work.flow)

    def _measure(self, last: tuple[_Kind, Flow] | None, next_slice_s: float) -> None:
        """Note what the last piece of work has cost, and set the deadline of the next piece."""
        cpu_s = self._cpu_s()
        if self._first_cpu_s == math.inf:
            self._first_cpu_s = cpu_s
        elif last is not None:
            kind, flow = last
            cost_s = cpu_s - self._measured_cpu_s
            kind.cost_s += 0.25 * (cost_s - kind.cost_s)
            self._usage.add(self._logged_in or flow, cost_s)
        self._logged_in = None
        self._measured_cpu_s = cpu_s
        self._slice_deadline_s = self.now_s() + next_slice_s


def _resolver(admitted: asyncio.Future[Admission]) -> Callable[[Admission], object]:
    return lambda admission: None if admitted.done() else admitted.set_result(admission)
