"""Decides when the partition writers of one client send, and which of them share a request.

Each node has its own queues and a bounded number of requests, so a frozen node takes nothing from the others. A client
that reaches its cluster through one address has one such set of queues.

- A writer with new records waits in its topic's *lane*. The writers of a lane share a bundle.
- A writer whose bundle or last request has failed waits to send alone, so that it delays no other partition again.
- Only some of the requests may wait for their whole timeout. Any further request is a *turn*: if its partition does not
  respond at once, the batch goes to the end of the queue. So stalled partitions can't hold all connections.

While a node's queues have writers, one background task is its *collector*, which waits until a request may begin. It
then makes that request itself, and leaves the queues to a new collector. So a lone `send` needs only one task.

Invariants: a writer with writes is in exactly one queue or request, so its batches keep their order. However a task
ends, the writes of its request get an outcome, and a new task gets only the writers that are in the queues.
"""

from __future__ import annotations

import contextlib
import math
from itertools import accumulate, chain, islice
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from kraft_log._clock import monotonic
from kraft_log.core.producing.bundles import NEAR_AT_ONCE, PARTS_MAX, bundle_bytes, fill_bundles
from kraft_log.core.producing.partition_writer import STALLED_S, PartitionWriter, send_bundle
from kraft_log.errors import Unavailable

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from kraft_log.core.producing.pending_writes import PendingWrite
    from kraft_log.core.requests.session import Session
    from kraft_log.core.runtimes.runtime import Signal

REQUESTS_MAX: Final = 48
"""The most writes that are under way to one node. Each needs a connection, and in the blocking client a thread."""
ALONE_MAX: Final = 40
"""How many of them may be long, or those of writers that had a failure. The rest are kept for the lanes' turns."""
PATIENT_MAX: Final = 32
"""How many of them may wait for their whole timeout."""
HOLD_S: Final = 0.02
"""For how long a request holds back its lane, so that the next records gather and share a request."""
FULL_HOLD_S: Final = 0.25
"""For how long requests hold back a lane that has enough for a request of its own."""
CHECK_INTERVAL_S: Final = 0.1
"""How often the queues are searched for writes whose time is over, and the stalled bytes are counted."""

_EXITS: Final = (KeyboardInterrupt, SystemExit)
"""What a signal handler raises to end the program. With asyncio it can hit any task, which must pass it to the loop."""

_Queue = dict[PartitionWriter, None]
"""Writers in their order. Adding one needs no call, so a signal handler's exception can't come in between."""


class _Request(Struct, eq=False):
    writers: list[PartitionWriter]
    lane: str | None
    """The topic, if the writers come from its lane."""
    is_turn: bool
    began_s: float
    task: object
    """The mark of the task that makes the request."""


class _Node:
    """The queues and the running requests for one node."""

    def __init__(self, woken: Signal) -> None:
        self.lanes: dict[str, _Queue] = {}
        self.alone: _Queue = {}
        self.postponed: _Queue = {}
        """The writers that have had a turn. They go after those in `alone`, most of which are not stalled."""
        self.requests: list[_Request] = []
        self.has_collector = False
        self.woken = woken
        self.check_due_s = -math.inf

    @property
    def has_queued(self) -> bool:
        return bool(self.lanes or self.alone or self.postponed)

    def queues(self) -> Iterator[_Queue]:
        return chain(self.lanes.values(), (self.alone, self.postponed))


class Dispatcher:
    """Sends the writes of all partition writers of one client. Any thread may call it."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._runtime = session.runtime
        self._mutex = session.runtime.mutex
        self._nodes: dict[int, _Node] = {}
        self._busy: _Queue = {}
        """The writers that are in a queue or a request."""
        self._stalled_bytes = 0
        self._count_due_s = -math.inf

    def add(self, writes: Iterable[tuple[PartitionWriter, PendingWrite]]) -> None:
        """Queue writes together, so that they can share requests. A write's `ended` is set when it has an outcome."""
        placed = [(writer, write, self._node_of(writer)) for writer, write in writes]
        with self._mutex:
            for writer, write, node in placed:
                if writer not in self._busy:
                    self._enqueue(writer, node, stalls_s=monotonic() + STALLED_S)
                writer.add(write)

    def unfinished_writes(self) -> list[PendingWrite]:
        """Return the writes that have no outcome yet."""
        with self._mutex:
            return [write for writer in self._busy for write in writer.unfinished_writes()]

    def stalled_bytes(self, now_s: float) -> int:
        """Return the size of the records that stalled partitions hold, as it was at most `CHECK_INTERVAL_S` ago."""
        if now_s >= self._count_due_s:
            with self._mutex:
                self._stalled_bytes = sum(writer.buffered_bytes for writer in self._busy if now_s > writer.stalls_s)
                self._count_due_s = now_s + CHECK_INTERVAL_S
        return self._stalled_bytes

    def _node_of(self, writer: PartitionWriter) -> _Node:
        leader_id = self._session.leader_id(writer.topic, writer.partition)
        return self._nodes.get(leader_id) or self._nodes.setdefault(leader_id, _Node(self._runtime.signal()))

    # ---- with the mutex held

    def _enqueue(self, writer: PartitionWriter, node: _Node, *, stalls_s: float) -> None:
        # The collector comes first, so that nothing is queued if no thread can be started.
        self._start_collector(node)
        if writer.is_postponed:
            queue = node.postponed
        elif writer.goes_alone:
            queue = node.alone
        else:
            queue = node.lanes.setdefault(writer.topic, {})
        if not queue:
            node.woken.set()
        # Python runs a signal handler only after a call, so these three lines take effect together.
        queue[writer] = None
        self._busy[writer] = None
        writer.stalls_s = stalls_s

    def _start_collector(self, node: _Node) -> None:
        # In this order, a signal handler's exception can only leave a collector too many, which does no harm.
        if not node.has_collector:
            self._runtime.spawn(self._serve(node))
            node.has_collector = True

    def _hand_over(self, node: _Node) -> None:
        """End the calling task's time as the collector."""
        node.has_collector = False
        if node.has_queued:
            with contextlib.suppress(RuntimeError):  # without another thread, the queues wait for a request's end
                self._start_collector(node)

    def _rest(self, writer: PartitionWriter) -> None:
        del self._busy[writer]
        writer.rest()

    def _drop_late_writes(self, node: _Node, now_s: float) -> None:
        for queue in node.queues():
            for writer in list(queue):
                writer.drop_late_writes(now_s)
                if not writer.has_writes:
                    del queue[writer]
                    self._rest(writer)
        node.lanes = {topic: lane for topic, lane in node.lanes.items() if lane}
        node.check_due_s = now_s + CHECK_INTERVAL_S

    def _ready_writers(self, queue: _Queue, now_s: float) -> Iterator[PartitionWriter]:
        """Yield the queue's writers, each with the writes for its next request. Those without any leave the queue."""
        for writer in list(queue):
            if writer.take(now_s):
                yield writer
            else:
                del queue[writer]
                self._rest(writer)

    def _begin_request(self, node: _Node, task: object, now_s: float) -> _Request | None:
        """Return the next request, with its writers out of their queue, or None if none may begin now."""
        requests = node.requests
        if len(requests) >= REQUESTS_MAX:
            return None
        writers: list[PartitionWriter] = []
        topic = None
        if sum(request.lane is None or not request.is_turn for request in requests) < ALONE_MAX:
            writers = self._next_writers(node.alone, now_s) or self._next_writers(node.postponed, now_s)
        while not writers and (topic := self._open_lane(node, now_s)) is not None:
            lane = node.lanes.pop(topic)
            writers = self._next_writers(lane, now_s, may_share=True)
            if lane:
                node.lanes[topic] = lane  # behind the other topics
        if not writers:
            return None
        is_turn = sum(not request.is_turn for request in requests) >= PATIENT_MAX
        requests.append(_Request(writers, topic, is_turn, now_s, task))
        return requests[-1]

    def _next_writers(self, queue: _Queue, now_s: float, *, may_share: bool = False) -> list[PartitionWriter]:
        ready = self._ready_writers(queue, now_s)
        if may_share and len(queue) > 1 and next(iter(queue)).bundles.is_usable:
            bytes_max = bundle_bytes(is_far=self._session.is_far)
            writers = next(fill_bundles(ready, PartitionWriter.measure_taken, bytes_max), [])
        else:
            writers = list(islice(ready, 1))
        for writer in writers:
            del queue[writer]
        return writers

    def _open_lane(self, node: _Node, now_s: float) -> str | None:
        return next((topic for topic in node.lanes if self._opens_s(node, topic) <= now_s), None)

    def _opens_s(self, node: _Node, topic: str) -> float:
        """Return when the lane's next request may begin, unless one of its running requests ends sooner."""
        lane = node.lanes[topic]
        begun_s = [request.began_s for request in node.requests if request.lane == topic]
        if not begun_s or not lane or not next(iter(lane)).bundles.is_usable:
            return -math.inf
        sizes = accumulate(writer.held_bytes for writer in lane)
        enough_bytes = bundle_bytes(is_far=self._session.is_far) // 2
        if len(lane) < PARTS_MAX and not any(size >= enough_bytes for size in sizes):
            return begun_s[-1] + HOLD_S
        at_once = PATIENT_MAX if self._session.is_far else NEAR_AT_ONCE
        return begun_s[-at_once] + FULL_HOLD_S if len(begun_s) >= at_once else -math.inf

    # ---- in the background

    async def _serve(self, node: _Node) -> None:
        """Be the node's collector, make the next request, and begin again unless the node has another collector."""
        task = object()
        try:
            while (request := await self._collect(node, task)) is not None:
                if not await self._carry_out(node, request):
                    return
        except GeneratorExit:  # the event loop is gone, and so are the callers
            raise
        except _EXITS:
            self._resign(node, task)
            raise
        except BaseException as error:  # noqa: BLE001 - the callers raise it
            await self._runtime.let_others_run()  # callers that were cancelled too withdraw their writes first
            if isinstance(error, Exception):  # the next collector would fail in the same way
                with self._mutex:
                    for writer in chain.from_iterable(node.queues()):
                        writer.fail_all(error)
            self._resign(node, task)

    def _resign(self, node: _Node, task: object) -> None:
        """Fail the writers that a task has held when it was interrupted at any point, and leave the rest to another."""
        with self._mutex:
            node.requests = [request for request in node.requests if request.task is not task]
            served: set[PartitionWriter] = set()
            for other in self._nodes.values():
                served.update(*other.queues(), *(request.writers for request in other.requests))
            for writer in self._busy.keys() - served:
                writer.fail_all(Unavailable("the client's background task was interrupted"))
                self._rest(writer)
            self._hand_over(node)

    async def _collect(self, node: _Node, task: object) -> _Request | None:
        """Wait until a request may begin and return it, or return None when the queues are empty."""
        while True:
            with self._mutex:
                now_s = monotonic()
                if now_s >= node.check_due_s:
                    self._drop_late_writes(node, now_s)
                request = self._begin_request(node, task, now_s)
                if request is not None or not node.has_queued:
                    self._hand_over(node)
                    return request
                wake_s = node.check_due_s
                if len(node.requests) < REQUESTS_MAX:
                    wake_s = min([wake_s, *(self._opens_s(node, topic) for topic in node.lanes)])
                node.woken.clear()
            await node.woken.wait(wake_s - now_s)

    async def _carry_out(self, node: _Node, request: _Request) -> bool:
        """Make the request, and queue its writers again. Return whether this task is the collector now."""
        try:
            if len(request.writers) == 1:
                await request.writers[0].send_alone(is_turn=request.is_turn)
            else:
                await send_bundle(self._session, request.writers, is_turn=request.is_turn)
        except (GeneratorExit, *_EXITS):
            raise
        except BaseException as error:
            is_cancelled = isinstance(error, self._runtime.cancellation)
            failure = Unavailable("the client's background task was cancelled") if is_cancelled else error
            for writer in request.writers:
                writer.fail_taken(failure)
            if is_cancelled:
                self._end_request(node, request)
                raise
        # Let the callers that were just woken add their next records before the next request is formed. Otherwise the
        # callers would split into two groups that alternate for good, and need twice as many requests and fsyncs.
        await self._runtime.let_others_run()
        return self._end_request(node, request)

    def _end_request(self, node: _Node, request: _Request) -> bool:
        # A batch that has been sent stays with its node, whose bound it has to keep if that node is frozen.
        placed = [(writer, node if writer.has_taken else self._node_of(writer)) for writer in request.writers]
        with self._mutex:
            node.requests.remove(request)
            becomes_collector = not node.has_collector
            node.has_collector = True
            node.woken.set()
            for writer, next_node in placed:
                if not writer.has_writes:
                    self._rest(writer)
                    continue
                try:
                    self._enqueue(writer, next_node, stalls_s=writer.stalls_s)
                except RuntimeError:  # no thread can be started, and any node passes a write on
                    self._enqueue(writer, node, stalls_s=writer.stalls_s)
        return becomes_collector
