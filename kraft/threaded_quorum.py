"""Runs a quorum member on its own thread, for callers on the node's loop.

This module owns the thread and its loop, a call queue in each direction, the open futures and the timeouts. The node's
loop reads the member's integers (`RaftMember`) directly, and reaches everything else through the queue.

Invariants: futures are used on the node's loop only. Every call ends within its timeout, whatever the member does. When
the member fails or stops, all open futures end in OutcomeUnknown. The thread is a daemon and does not keep the process
running.
"""

import asyncio
import contextlib
import heapq
import itertools
from collections import deque
from collections.abc import Awaitable, Callable, Mapping
from typing import TYPE_CHECKING, Any, Final, Protocol
from uuid import UUID

import structlog

from kraft.errors import NotLeader, OutcomeUnknown, PeerUnavailable
from kraft.generations import Standing, WholeLog
from kraft.peers.frames import Channel, ReplyKind
from kraft.peers.requests import Reply, SentRequest
from kraft.peers.transport import PeerTransport
from kraft.quorum_config import QuorumConfig
from kraft.status import QuorumStatus, RoleChange
from runtime.background.tasks import Tasks
from runtime.system.threads import start_thread
from wire.errors import ErrorCode, RefusedError

if TYPE_CHECKING:
    import threading

MAX_OPEN_PROPOSALS: Final = 16_384
SKIPPED_AT_ONCE: Final = 2_000
STOP_TIMEOUT_S: Final = 10.0
CALL_TIMEOUT_S: Final = 10.0

_log = structlog.get_logger("kraft.quorum")


class LoopCallQueue:
    """A queue of calls from other threads into one event loop.

    Each `loop.call_soon_threadsafe` costs a system call and contention for the interpreter lock. This queue pays that
    cost once for a whole burst of calls.

    Invariants: calls run on the loop in the order of `put`; calls after the loop is closed are dropped. The wake-up
    flag is cleared before the queue is read, so no call is missed.

    Runs functions on `loop` for other threads. Any thread may use `call`, `put` and `wake`.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._calls: deque[tuple[Callable[..., object], tuple[Any, ...]]] = deque()
        self._is_awake = False

    def call(self, function: Callable[..., object], *arguments: Any) -> None:
        """Run `function(*arguments)` on the loop soon."""
        self.put(function, *arguments)
        self.wake()

    def put(self, function: Callable[..., object], *arguments: Any) -> None:
        """Queue a call without waking the loop. The same thread must call `wake` soon."""
        self._calls.append((function, arguments))

    def wake(self) -> None:
        """Let the loop run the queued calls."""
        if self._is_awake or not self._calls:
            return
        self._is_awake = True
        with contextlib.suppress(RuntimeError):  # the loop is closed
            self._loop.call_soon_threadsafe(self._drain)

    def _drain(self) -> None:
        self._is_awake = False
        for _ in range(len(self._calls)):
            function, arguments = self._calls.popleft()
            try:
                function(*arguments)
            except Exception as error:  # noqa: BLE001  # the other calls must still run
                context = {"message": f"a call from another thread failed: {function!r}", "exception": error}
                self._loop.call_exception_handler(context)
        self.wake()


def settle(future: "asyncio.Future[Any]", answer: object, error: BaseException | None) -> None:
    """Set a future's result or exception unless it is done or cancelled; on the future's loop only."""
    if future.done():
        return
    if error is None:
        future.set_result(answer)
    else:
        future.set_exception(error)


class QuorumMember(Protocol):
    """What `ThreadedQuorum` needs of the quorum member that runs on its thread.

    Any thread may read the member's integers and flags, and call `transport.connected_ids()`. Everything else is called
    on the quorum's thread. For each call of `ThreadedQuorum`, such as `propose`, the member also has a method of that
    name, whose last argument is a callback for the outcome.
    """

    @property
    def is_leader(self) -> bool: ...
    @property
    def is_followed(self) -> bool: ...
    @property
    def leader_id(self) -> int | None: ...
    @property
    def foreign_leader_id(self) -> int | None: ...
    @property
    def term(self) -> int: ...
    @property
    def last_applied(self) -> int: ...
    @property
    def transport(self) -> PeerTransport: ...
    async def start(self) -> None: ...
    async def stop(self) -> None: ...
    def status(self) -> QuorumStatus: ...


class MemberReports(Protocol):
    """Receives a member's events, on the quorum's thread; the member calls `flush` after each group of events."""

    def applied(self, index: int) -> None: ...
    def role_changed(self, change: RoleChange) -> None: ...
    def status_changed(self, status: QuorumStatus) -> None: ...
    def deaths_changed(self, dead_ids: frozenset[int]) -> None: ...
    def flush(self) -> None: ...
    def failed(self, error: BaseException) -> None: ...


class ThreadedQuorum:
    """Implements `MetadataQuorum`, which describes the methods, by passing calls to a member on another thread.

    `make_member` is called on that thread.
    """

    def __init__(self, config: QuorumConfig, make_member: Callable[[MemberReports], QuorumMember]) -> None:
        self._config = config
        self._make_member = make_member
        self._member: QuorumMember | None = None
        self._status: QuorumStatus | None = None
        self._failure: BaseException | None = None
        self._is_open = False
        self._is_stopping = False
        self._open: set[asyncio.Future[Any]] = set()
        self._waiting: list[tuple[int, int, asyncio.Future[None]]] = []
        """A heap of the calls of `wait_applied`: the awaited index, a number that breaks ties, and the future."""
        self._sequence = itertools.count()
        self._peer_requests: dict[asyncio.Future[bytes], SentRequest] = {}
        self._serving = Tasks(self._fail)
        self._handler: Callable[[int, bytes], Awaitable[bytes]] | None = None
        self._role_callbacks: list[Callable[[RoleChange], None]] = []
        self._failure_callbacks: list[Callable[[BaseException], None]] = []
        self._deaths_callbacks: list[Callable[[frozenset[int]], None]] = []
        self._is_watching = False
        self._endpoints: dict[int, tuple[str, int]] = {}
        self._thread: threading.Thread | None = None

    # -- state --------------------------------------------------------------------------------------------------

    @property
    def is_leader(self) -> bool:
        return self._is_open and self._member is not None and self._member.is_leader

    @property
    def is_followed(self) -> bool:
        return self._is_open and self._member is not None and self._member.is_followed

    @property
    def leader_id(self) -> int | None:
        return self._member.leader_id if self._is_open and self._member is not None else None

    @property
    def foreign_leader_id(self) -> int | None:
        return self._member.foreign_leader_id if self._is_open and self._member is not None else None

    @property
    def term(self) -> int:
        return self._member.term if self._member is not None else 0

    @property
    def last_applied(self) -> int:
        return self._member.last_applied if self._member is not None else 0

    @property
    def connected_ids(self) -> frozenset[int]:
        return frozenset() if self._member is None else self._member.transport.connected_ids()

    @property
    def unlinked_since_s(self) -> Mapping[int, float]:
        return {} if self._member is None else self._member.transport.deaths.unlinked_since_s

    @property
    def failure(self) -> BaseException | None:
        return self._failure

    def status(self) -> QuorumStatus:
        assert self._status is not None, "start first"
        return self._status

    def on_role_change(self, callback: Callable[[RoleChange], None]) -> None:
        self._role_callbacks.append(callback)

    def on_failure(self, callback: Callable[[BaseException], None]) -> None:
        self._failure_callbacks.append(callback)

    def on_deaths_change(self, callback: Callable[[frozenset[int]], None]) -> None:
        self._deaths_callbacks.append(callback)

    def on_request(self, handler: Callable[[int, bytes], Awaitable[bytes]]) -> None:
        self._handler = handler

    # -- start and stop -----------------------------------------------------------------------------------------

    async def start(self) -> None:
        assert self._thread is None, "a quorum member starts once"
        self._node_loop = asyncio.get_running_loop()
        self._to_node = LoopCallQueue(self._node_loop)
        self._started: asyncio.Future[None] = self._node_loop.create_future()
        self._ended: asyncio.Future[None] = self._node_loop.create_future()
        self._thread = start_thread(self._run_thread, f"metadata-quorum-{self._config.node_id}")
        await asyncio.shield(self._started)  # if the caller is cancelled, `stop` needs the future
        for node_id, (host, port) in self._endpoints.items():
            self.set_peer_endpoint(node_id, host, port)
        if self._is_watching:
            self.watch_for_deaths()

    async def stop(self) -> None:
        if self._thread is None:
            return
        self._is_stopping = True
        self._is_open = False
        self._fail_open_futures("this node stops")
        await asyncio.wait([self._started], timeout=STOP_TIMEOUT_S)
        self._is_open = False  # a start that was under way may have set it again
        if self._started.done() and not self._ended.done():
            self._to_member.call(self._stop_requested.set)
        done, _ = await asyncio.wait([self._ended], timeout=STOP_TIMEOUT_S)
        if not done:
            _log.error("quorum thread did not stop in time", timeout_s=STOP_TIMEOUT_S)
            return
        self._thread.join()
        await self._serving.close()

    def _run_thread(self) -> None:
        try:
            with asyncio.Runner() as runner:
                runner.run(self._run_member())
        except Exception as error:  # noqa: BLE001  # such as a failed last sync; the node must stop
            self.failed(error)
        finally:
            self._to_node.call(settle, self._ended, None, None)

    async def _run_member(self) -> None:
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(self._loop_failed)
        self._to_member = LoopCallQueue(loop)
        self._stop_requested = asyncio.Event()
        member: QuorumMember | None = None
        try:
            member = self._make_member(self)
            member.transport.requests.set_handler(Channel.NODE, self._on_peer_request)
            await member.start()
            status = member.status()
            self._member = member
            self._status = status
            self._is_open = self._failure is None and not self._is_stopping
            self._to_node.call(settle, self._started, None, None)
        except BaseException as error:  # noqa: BLE001  # start() raises it
            self._to_node.call(settle, self._started, None, error)
            self._stop_requested.set()
        await self._stop_requested.wait()
        if member is not None:
            await member.stop()

    def _loop_failed(self, _loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """Handle an exception that escaped on the quorum's loop: log a network error, and fail on any other error."""
        error = context.get("exception")
        if error is None or isinstance(error, OSError):  # accept() without descriptors, a handshake that failed
            _log.warning("peer network error", reason=context["message"], error=str(error))
        else:
            self.failed(error)

    # -- calls --------------------------------------------------------------------------------------------------

    async def propose(self, command: bytes, *, timeout_s: float) -> object:
        if len(command) > self._config.command_bytes_max:
            limit = f"a metadata command has at most {self._config.command_bytes_max} bytes, this has {len(command)}"
            raise RefusedError(ErrorCode.MESSAGE_TOO_LARGE, limit)
        return await self._submit("propose", command, timeout_s=timeout_s)

    async def barrier(self, *, timeout_s: float) -> int:
        index = await self._submit("barrier", timeout_s=timeout_s)
        assert isinstance(index, int)
        return index

    async def skip(self, count: int, *, timeout_s: float) -> None:
        for done in range(0, count, SKIPPED_AT_ONCE):
            await self._submit("skip", min(SKIPPED_AT_ONCE, count - done), timeout_s=timeout_s)

    async def change_voter(self, node_id: int, *, is_voter: bool, timeout_s: float) -> int:
        index: int = await self._submit("change_voter", node_id, is_voter, timeout_s=timeout_s)
        return index

    async def log_voters(self, quorum_id: UUID) -> None:
        await self._submit("log_voters", quorum_id, timeout_s=CALL_TIMEOUT_S)

    async def resign(self) -> bool:
        has_resigned: bool = self.is_leader and await self._call("resign", timeout_s=CALL_TIMEOUT_S)
        return has_resigned

    async def standing(self) -> Standing:
        standing: Standing = await self._call("standing", timeout_s=CALL_TIMEOUT_S)
        return standing

    async def whole_log(self) -> WholeLog:
        log: WholeLog = await self._call("whole_log", timeout_s=CALL_TIMEOUT_S)
        return log

    async def begin_generation(self, *, index: int, term: int, state: bytes, quorum_id: UUID) -> int:
        generation: int = await self._call("begin_generation", index, term, state, quorum_id, timeout_s=CALL_TIMEOUT_S)
        return generation

    async def _submit(self, method: str, *arguments: object, timeout_s: float) -> Any:
        """Call a method of the member that only a leader can carry out. Raises NotLeader at once on other nodes."""
        if not self.is_leader:
            raise NotLeader(self.leader_id)
        return await self._call(method, *arguments, timeout_s=timeout_s)

    async def _call(self, method: str, *arguments: object, timeout_s: float) -> Any:
        """Run the member's method of this name on the quorum's thread, and return the answer of its callback."""
        member = self._member
        if member is None or not self._is_open:
            raise OutcomeUnknown("this node's quorum member is not running")
        if len(self._open) >= MAX_OPEN_PROPOSALS:
            refusal = f"{MAX_OPEN_PROPOSALS} metadata commands are open on this node: wait for their results"
            raise RefusedError(ErrorCode.THROTTLING_QUOTA_EXCEEDED, refusal)
        future: asyncio.Future[object] = self._node_loop.create_future()
        self._to_member.call(self._call_member, getattr(member, method), arguments, future)
        return await self._await_answer(future, timeout_s, "not committed and applied")

    async def wait_applied(self, index: int, *, timeout_s: float) -> None:
        if self.last_applied < index:
            await self._wait_for_member(index, timeout_s)
        # The member raises `last_applied` on its own thread, so the calls that it has posted to this loop for that
        # entry may not have run yet. One iteration of the loop lets them run.
        await asyncio.sleep(0)

    async def _wait_for_member(self, index: int, timeout_s: float) -> None:
        future: asyncio.Future[None] = self._node_loop.create_future()
        heapq.heappush(self._waiting, (index, next(self._sequence), future))
        self._release_waiting()  # the member may have applied `index` just before this push
        if not self._is_open:
            raise OutcomeUnknown("this node's quorum member has stopped")
        self._open.add(future)
        try:
            async with asyncio.timeout(timeout_s):
                await future
        except TimeoutError:
            raise TimeoutError(f"index {index} is not applied after {timeout_s} s; at {self.last_applied}") from None
        finally:
            self._open.discard(future)

    async def request(self, node_id: int, payload: bytes, *, timeout_s: float) -> bytes:
        if not self._is_open or self._member is None:
            raise PeerUnavailable("this node's quorum member is not running")
        future: asyncio.Future[bytes] = self._node_loop.create_future()
        if node_id == self._config.node_id:
            self._serve(node_id, payload, lambda outcome, answer: _answer_locally(future, outcome, answer))
            own_answer: bytes = await self._await_answer(future, timeout_s, "no response from this node's handler")
            return own_answer
        self._to_member.call(self._send_peer_request, node_id, payload, future)
        try:
            answer: bytes = await self._await_answer(future, timeout_s, f"no response from node {node_id}")
        except (OutcomeUnknown, asyncio.CancelledError):
            self._to_member.call(self._cancel_peer_request, future)
            raise
        return answer

    def set_peer_endpoint(self, node_id: int, host: str, port: int) -> None:
        self._endpoints[node_id] = (host, port)
        if self._member is not None:
            self._to_member.call(self._member.transport.set_peer_endpoint, node_id, host, port)

    def forget_peer(self, node_id: int) -> None:
        self._endpoints.pop(node_id, None)
        if self._member is not None:
            self._to_member.call(self._member.transport.forget_peer, node_id)

    def watch_for_deaths(self) -> None:
        self._is_watching = True
        if self._member is not None:
            self._member.transport.deaths.is_watching = True

    def doubt_death(self, node_id: int) -> None:
        if self._member is not None:
            self._to_member.call(self._member.transport.doubt_death, node_id)

    async def _await_answer(self, future: "asyncio.Future[Any]", timeout_s: float, what: str) -> Any:
        unknown = OutcomeUnknown(f"{what} within {timeout_s} s")
        timer = self._node_loop.call_later(timeout_s, settle, future, None, unknown)
        self._open.add(future)
        try:
            return await future
        finally:
            timer.cancel()
            self._open.discard(future)

    # -- on the node's loop: results and requests ---------------------------------------------------------------

    def _release_waiting(self) -> None:
        while self._waiting and self._waiting[0][0] <= self.last_applied:
            settle(heapq.heappop(self._waiting)[2], None, None)
        if len(self._waiting) > MAX_OPEN_PROPOSALS:  # drop cancelled waits
            self._waiting = [entry for entry in self._waiting if not entry[2].done()]
            heapq.heapify(self._waiting)

    def _fail_open_futures(self, reason: str) -> None:
        for future in list(self._open):
            settle(future, None, OutcomeUnknown(reason))

    def _fail(self, error: BaseException) -> None:
        self._fail_open_futures(f"this node's quorum member failed: {error!r}")
        for callback in self._failure_callbacks:
            callback(error)

    def _call_role_callbacks(self, change: RoleChange) -> None:
        if self._is_stopping:
            return
        for callback in self._role_callbacks:
            callback(change)

    def _serve(self, node_id: int, payload: bytes, reply: Reply) -> None:
        if self._handler is None or not self._is_open:
            reply(ReplyKind.NOT_STARTED, b"not ready for requests yet")
            return
        self._serving.start(self._run_handler(self._handler, node_id, payload, reply), "request of a peer")

    async def _run_handler(
        self, handler: Callable[[int, bytes], Awaitable[bytes]], node_id: int, payload: bytes, reply: Reply
    ) -> None:
        try:
            answer = await handler(node_id, payload)
        except Exception as error:  # noqa: BLE001  # the peer gets an answer after any error
            if isinstance(error, OutcomeUnknown):  # usual when the leader changes, so no traceback alarms the operator
                _log.warning("peer request has an unknown outcome", peer_id=node_id, reason=str(error))
            else:  # most requests come from a client, so the loop's handler decides whether the node stops (L11)
                context = {"message": f"in a request of node {node_id}", "exception": error}
                asyncio.get_running_loop().call_exception_handler(context)
            reply(ReplyKind.FAILED, f"its handler raised {type(error).__name__}: {error}".encode())
        else:
            reply(ReplyKind.DONE, answer)

    # -- on the quorum's thread ---------------------------------------------------------------------------------

    def _call_member(
        self, method: Callable[..., None], arguments: tuple[object, ...], future: "asyncio.Future[object]"
    ) -> None:
        # The caller may have timed out or been cancelled while the call was queued.
        if future.done():
            return
        try:
            method(*arguments, lambda answer, error: self._to_node.put(settle, future, answer, error))
        except RefusedError as refusal:
            self._to_node.put(settle, future, None, refusal)
        self._to_node.wake()

    def _send_peer_request(self, node_id: int, payload: bytes, future: "asyncio.Future[bytes]") -> None:
        def answered(answer: bytes | Exception) -> None:
            self._peer_requests.pop(future, None)
            is_error = isinstance(answer, Exception)
            self._to_node.call(settle, future, None if is_error else answer, answer if is_error else None)

        member = self._member
        if future.done() or member is None:
            return
        try:
            self._peer_requests[future] = member.transport.requests.ask(node_id, Channel.NODE, payload, answered)
        except (PeerUnavailable, RefusedError) as error:
            self._to_node.call(settle, future, None, error)

    def _cancel_peer_request(self, future: "asyncio.Future[bytes]") -> None:
        sent = self._peer_requests.pop(future, None)
        if sent is not None and self._member is not None:
            self._member.transport.requests.cancel(sent)

    def _on_peer_request(self, node_id: int, payload: bytes, reply: Reply) -> None:
        self._to_node.call(
            self._serve, node_id, payload, lambda outcome, answer: self._to_member.call(reply, outcome, answer)
        )

    def applied(self, _index: int) -> None:
        """Have the node's loop release the calls of `wait_applied` whose entries the member has applied."""
        if self._waiting:
            self._to_node.put(self._release_waiting)

    def role_changed(self, change: RoleChange) -> None:
        """Queue the role callbacks for the node's loop, because the term or the leader has changed."""
        self._to_node.put(self._call_role_callbacks, change)

    def status_changed(self, status: QuorumStatus) -> None:
        """Keep the member's new status, which `status` returns from then on."""
        self._status = status

    def deaths_changed(self, dead_ids: frozenset[int]) -> None:
        """Pass `dead_ids` to the callbacks on the node's loop, after a link was lost or is back, or a sign of death."""
        for callback in self._deaths_callbacks:
            self._to_node.call(callback, dead_ids)

    def flush(self) -> None:
        """Wake the node's loop to handle all queued events."""
        self._to_node.wake()

    def failed(self, error: BaseException) -> None:
        """Close the member's links after a fatal error, and report the error to the node. Later errors are ignored."""
        if self._failure is not None:
            return
        self._failure = error
        self._is_open = False
        _log.error("metadata quorum failed, node stops", error=repr(error))
        if self._member is not None:
            self._member.transport.destroy()
        self._to_node.call(self._fail, error)


def _answer_locally(future: "asyncio.Future[bytes]", outcome: ReplyKind, answer: bytes) -> None:
    if outcome is ReplyKind.DONE:
        settle(future, answer, None)
    elif outcome is ReplyKind.NOT_STARTED:
        settle(future, None, PeerUnavailable(answer.decode()))
    else:
        settle(future, None, OutcomeUnknown(answer.decode()))
