"""The `Runtime` for threads, which uses `http.client`. Its coroutines never suspend, so `run` needs no event loop.

The client uses whatever can block through its module, as in `queue.SimpleQueue()`, and never imports it by name. gevent
replaces these names in their modules, perhaps after the client was imported, and an original would block all greenlets.
"""

from __future__ import annotations

import _socket
import contextlib
import http.client
import os
import queue
import select
import socket
import sys
import threading
import time
import weakref
from typing import TYPE_CHECKING, Any, Final, TypeVar

from kraft_log._clock import monotonic_with_sleep
from kraft_log._hidden_locals import hide_locals
from kraft_log._mutex import check_not_held, new_mutex, start_safely
from kraft_log.core.protocol.retries import WAIT_S_MIN, NoAnswerError
from kraft_log.core.runtimes.background_logs import check_not_reporting, enter_background, leave_background
from kraft_log.core.runtimes.blocking_connection import Connection
from kraft_log.core.runtimes.runtime import Attempt, WaitEndedError, no_answer
from kraft_log.core.runtimes.transfer import IDLE_CONNECTION_S

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine

    from kraft_log.core.protocol.calls import Answer

T = TypeVar("T")

IDLE_THREAD_S: Final = 60.0
_FAILURES: Final = (OSError, http.client.HTTPException)


def run(work: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine that uses a `BlockingRuntime` to its end in the calling thread, and return its result."""
    try:
        work.send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    except BaseException as error:
        hide_locals(error)
        raise
    raise AssertionError("a coroutine of the blocking client has suspended")


def _check_threads_run() -> None:
    """Raise RuntimeError at the interpreter's exit, when no other thread runs and a wait for one would never end."""
    if sys.is_finalizing():
        raise RuntimeError("Python is exiting and runs no more threads: use the client earlier, and not in __del__")


class ThreadSignal:
    """Like `threading.Event`, whose own lock stays held if a signal handler raises at the wrong moment.

    Here each waiter blocks on a lock of its own, so an interrupted waiter leaves nothing that others need.
    """

    def __init__(self) -> None:
        self._is_set = False
        self._waiters: set[threading.Lock] = set()

    def set(self) -> None:
        self._is_set = True
        for waiter in self._waiters.copy():
            with contextlib.suppress(RuntimeError):  # another `set` has released it
                waiter.release()

    def clear(self) -> None:
        self._is_set = False

    def is_set(self) -> bool:
        return self._is_set

    async def wait(self, timeout_s: float | None = None) -> None:
        waiter = threading.Lock()
        waiter.acquire()
        try:
            self._waiters.add(waiter)  # before the check, so that a `set` in between is not missed
            if not self._is_set:
                _check_threads_run()
                waiter.acquire(timeout=-1 if timeout_s is None else max(0.0, timeout_s))
        finally:
            self._waiters.discard(waiter)


class _Lock:
    """A lock for background threads only. In the main thread, a signal handler's exception could leave it held."""

    def __init__(self) -> None:
        self._lock = threading.Lock()

    async def __aenter__(self) -> None:
        self._lock.acquire()

    async def __aexit__(self, *_: object) -> None:
        self._lock.release()


class _SentRequest:
    """A request whose answer waits in its connection until it is received, so that it needs no thread.

    The kernel takes as much of the answer as its buffers hold. If the node gives up on the rest because the application
    takes very long, the request just fails.
    """

    def __init__(self, runtime: BlockingRuntime, connection: Connection, attempt: Attempt) -> None:
        self._runtime = runtime
        self._connection = connection
        self._attempt = attempt
        self._pid = os.getpid()

    async def let_leave(self) -> None:
        """Do nothing, because the request has left already."""

    async def receive(self, timeout_s: float) -> Answer | None:
        # After a fork, the answer belongs to the parent.
        if self._pid != os.getpid() or not self._runtime.claim(self._connection):
            return None
        try:
            return await self._runtime.finish(
                self._connection, self._attempt._replace(answer_s=timeout_s), is_sent=True
            )
        except NoAnswerError as silence:
            if isinstance(silence.__cause__, TimeoutError):
                raise
            return None

    def cancel(self) -> None:
        if self._runtime.claim(self._connection):
            self._connection.close()


class BlockingRuntime:
    """The `Runtime` of `Client` and the command line. It reuses idle connections and threads, and is thread-safe."""

    can_await = False
    cancellation: tuple[type[BaseException], ...] = ()

    def __init__(self, on_long_poll: Callable[[socket.socket, float], None] | None = None) -> None:
        """`on_long_poll` is called after a long poll is sent, with the socket and the seconds left for the answer.

        It may wait for the answer itself, and may raise an exception to end the request.
        """
        self.mutex = new_mutex()
        self._on_long_poll = on_long_poll
        self._idle: dict[tuple[int, str, int], list[Connection]] = {}
        """The open connections that are not in use, by process id, host and port.

        The process id is in the key so that a reader that was created before a fork does not use its parent's sockets.
        """
        self._busy: list[Connection] = []
        self._has_stopped_waiting = False
        self._unclaimed: set[Connection] = set()
        """The connections of requests that were sent early, and whose answers no thread has begun to read."""
        self._idle_threads: list[queue.SimpleQueue[Coroutine[Any, Any, None] | None]] = []
        self._closings_count = 0
        """The number of calls of `release`. A connection or thread that was busy during such a call is not reused."""
        # Background work, such as the look-up of an interrupted send, may connect after the last `release`.
        weakref.finalize(self, _close_idle, self._idle).atexit = False

    # ---- HTTP

    async def exchange(self, attempt: Attempt) -> Answer:
        """Send one request, on an idle connection if there is one, and return its answer. Raises NoAnswerError."""
        return await self.finish(_take_open(self._idle_to(attempt)) or _connect(attempt), attempt, is_sent=False)

    def send_early(self, attempt: Attempt, *, may_connect: bool = False) -> _SentRequest | None:
        """Send a request on an idle connection, or with `may_connect` on a new one. Return None if that fails."""
        if (connection := _take_open(self._idle_to(attempt))) is None and may_connect:
            with contextlib.suppress(NoAnswerError):
                connection = _connect(attempt)
        if connection is None:
            return None
        try:
            run(connection.send(attempt))
        except BaseException as error:
            connection.close()
            if isinstance(error, _FAILURES):
                return None
            raise
        self._unclaimed.add(connection)
        return _SentRequest(self, connection, attempt)

    def claim(self, connection: Connection) -> bool:
        """Take over the connection of a request that was sent early. Only the first caller gets True."""
        try:
            self._unclaimed.remove(connection)
        except KeyError:
            return False
        return True

    def _idle_to(self, attempt: Attempt) -> list[Connection]:
        return self._idle.setdefault((os.getpid(), attempt.server.host, attempt.server.port), [])

    async def finish(self, connection: Connection, attempt: Attempt, *, is_sent: bool) -> Answer:
        """Send the request unless it `is_sent`, read its answer, and keep the connection. Raises NoAnswerError."""
        closings_count = self._closings_count
        idle = self._idle_to(attempt)
        self._busy.append(connection)
        try:
            answer = await self._ask(connection, attempt, is_sent=is_sent)
        except BaseException as error:
            connection.close()  # the answer may still come, and the next request must not get it
            if isinstance(error, TimeoutError):
                _close_all(idle)  # a load balancer may have tied them to the same frozen node
            if isinstance(error, _FAILURES) and self._has_stopped_waiting:
                raise WaitEndedError from None
            if isinstance(error, _FAILURES):
                raise no_answer(attempt.server, error, is_sent=True) from error
            raise
        finally:
            self._busy.remove(connection)
        if closings_count == self._closings_count and connection.is_reusable:
            connection.idle_since_s = monotonic_with_sleep()
            idle.append(connection)
        else:
            connection.close()
        return answer

    async def _ask(self, connection: Connection, attempt: Attempt, *, is_sent: bool) -> Answer:
        if is_sent:
            connection.watch(attempt)
        else:
            # A node that refuses a body before its end closes the connection, and its answer says why.
            with contextlib.suppress(BrokenPipeError, ConnectionResetError, ConnectionAbortedError):
                await connection.send(attempt)
        if attempt.call.wait_s and self._on_long_poll is not None:
            self._on_long_poll(connection.sock, attempt.answer_s)
            connection.sock.settimeout(WAIT_S_MIN)  # the limit may be used up, so the next check must come soon
        return connection.receive()

    def for_long_polls(self) -> BlockingRuntime:
        """Return a new runtime with its own connections. The caller must close it."""
        return BlockingRuntime()

    def stop_waiting(self, *, drops_answers: bool) -> None:
        """End the running requests, as `LongPolls` describes. Any thread may call this method."""
        self._has_stopped_waiting = True
        # A TLS socket's own `shutdown` would also stop decrypting the answer. eventlet's class of sockets lacks the
        # method, and keeps the real socket in `fd`.
        shutdown = getattr(socket.socket, "shutdown", _socket.socket.shutdown)
        how = socket.SHUT_RDWR if drops_answers else socket.SHUT_WR
        for connection in self._busy[:]:
            with contextlib.suppress(OSError):
                shutdown(getattr(connection.sock, "fd", connection.sock), how)

    # ---- threads

    async def sleep(self, seconds: float) -> None:
        """Block the calling thread for this time."""
        time.sleep(seconds)  # noqa: ASYNC251 - this runtime blocks

    async def let_others_run(self) -> None:
        """Do nothing, because other threads run even if this thread does not yield."""

    def check_may_wait(self) -> None:
        """Raise RuntimeError at Python's exit, and in a handler that has interrupted what it would wait for."""
        _check_threads_run()
        check_not_held(self.mutex)
        check_not_reporting()

    def signal(self) -> ThreadSignal:
        """Return a new signal, which is not set. Waiting for it blocks the thread."""
        self.check_may_wait()  # before the caller takes a lock that a stopped thread may hold
        return ThreadSignal()

    def lock(self) -> _Lock:
        """Return a new lock for `async with`. Waiting for it blocks the thread."""
        return _Lock()

    def spawn(self, work: Coroutine[Any, Any, None]) -> Callable[[], object]:
        """Run the coroutine in an idle or a new thread. The returned function for cancelling does nothing."""
        try:
            self._idle_threads.pop().put(work)
        except IndexError:
            thread = threading.Thread(target=self._serve, args=(work, self._closings_count), name="kraft", daemon=True)
            try:
                start_safely(thread)
            except RuntimeError as error:
                # `start` waits for a `threading.Event`, which may replace a signal handler's exception with this one.
                if "unlocked lock" in str(error) and error.__context__ is not None:
                    raise error.__context__ from None
                work.close()  # the process may have no more threads
                raise
        return lambda: None

    def _serve(self, work: Coroutine[Any, Any, None] | None, closings_count: int) -> None:
        """Run `work`, and then each coroutine that `spawn` gives this thread, until it is idle for long or released."""
        inbox: queue.SimpleQueue[Coroutine[Any, Any, None] | None] = queue.SimpleQueue()
        while work is not None:
            enter_background()
            try:
                run(work)
            finally:
                leave_background()
            self._idle_threads.append(inbox)
            try:
                work = inbox.get(timeout=IDLE_THREAD_S if closings_count == self._closings_count else 0)
            except queue.Empty:
                try:
                    self._idle_threads.remove(inbox)
                except ValueError:  # `spawn` has just taken this thread
                    work = inbox.get()
                else:
                    return

    def for_jobs(self, slots_count: int) -> JobThreads:
        """Return a new runtime with up to one thread for each slot. The caller must close it."""
        return JobThreads(slots_count)

    async def close(self) -> None:
        """Close the idle connections and end the idle threads, as `release` does."""
        self.release()

    def release(self) -> None:
        """Close the idle connections, end the idle threads, and cancel the requests that were sent early.

        It takes no lock, so a forked child may call it.
        """
        self._closings_count += 1
        with contextlib.suppress(KeyError):
            while True:
                self._unclaimed.pop().close()
        _close_idle(self._idle)
        with contextlib.suppress(IndexError):
            while True:
                self._idle_threads.pop().put(None)


class JobThreads(BlockingRuntime):
    """The runtime for a worker's jobs. It starts at most one thread for each slot, and keeps them until it is closed.

    Libraries such as Django keep a database connection for each thread, and do not close it when the thread ends.
    """

    def __init__(self, slots_count: int) -> None:
        super().__init__()
        self._slots_count = slots_count
        self._inbox: queue.SimpleQueue[Coroutine[Any, Any, None] | None] = queue.SimpleQueue()
        self._counting = new_mutex()
        self._threads_count = 0
        self._unfinished_count = 0

    def spawn(self, work: Coroutine[Any, Any, None]) -> Callable[[], object]:
        """Run the coroutine in the next free thread. The returned function for cancelling does nothing."""
        with self._counting:
            # If all slots have a busy thread, one of these threads has just reported the end of its job.
            if self._threads_count <= self._unfinished_count and self._threads_count < self._slots_count:
                try:
                    start_safely(threading.Thread(target=self._serve_jobs, name="kraft", daemon=True))
                except RuntimeError:  # the process may have no more threads
                    work.close()
                    raise
                self._threads_count += 1
            self._unfinished_count += 1
        self._inbox.put(work)
        return lambda: None

    def _serve_jobs(self) -> None:
        while (work := self._inbox.get()) is not None:
            run(work)
            with self._counting:
                self._unfinished_count -= 1

    async def close(self) -> None:
        """Let each thread end after its present job."""
        for _ in range(self._threads_count):
            self._inbox.put(None)
        self.release()


def _close_idle(connections: dict[tuple[int, str, int], list[Connection]]) -> None:
    for idle in list(connections.values()):
        _close_all(idle)


def _close_all(idle: list[Connection]) -> None:
    with contextlib.suppress(IndexError):
        while True:
            idle.pop().close()


def _take_open(idle: list[Connection]) -> Connection | None:
    oldest_s = monotonic_with_sleep() - IDLE_CONNECTION_S
    with contextlib.suppress(IndexError):
        while (connection := idle.pop()).idle_since_s < oldest_s or _is_closed_by_peer(connection):
            connection.close()
        return connection
    return None


def _is_closed_by_peer(connection: Connection) -> bool:
    """Whether the node has closed this idle connection. An idle socket becomes readable when that happens."""
    if not hasattr(select, "poll"):  # Windows, whose `select.select` takes any socket
        return bool(select.select([connection.sock], [], [], 0)[0])
    poll = select.poll()  # `select.select` fails for descriptors above 1023, which a server process has
    poll.register(connection.sock, select.POLLIN)
    return bool(poll.poll(0))


def _connect(attempt: Attempt) -> Connection:
    try:
        return Connection(attempt)
    except _FAILURES as error:
        raise no_answer(attempt.server, error, is_sent=False) from error
