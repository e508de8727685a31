"""The `Runtime` for asyncio, which sends its requests with aiohttp. Each instance belongs to one event loop."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import socket
from collections import Counter
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Final

from kraft_log._clock import monotonic, monotonic_with_sleep
from kraft_log._mutex import new_mutex
from kraft_log.core.protocol.calls import Answer
from kraft_log.core.protocol.retries import ANSWER_S_MAX, NoAnswerError
from kraft_log.core.runtimes.runtime import Attempt, T, WaitEndedError, no_answer
from kraft_log.core.runtimes.transfer import IDLE_CONNECTION_S, Transfer, discard_at_close, unacknowledged_bytes

try:
    import aiohttp
    from yarl import URL
except ModuleNotFoundError as missing:
    raise ModuleNotFoundError(
        "AsyncClient needs aiohttp: run `pip install aiohttp`, or install kraft-log-client with its extra `async`",
        name=missing.name,
    ) from missing

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine

SENDING_ITERATIONS: Final = 3
"""How many iterations of the event loop aiohttp needs to write a request with a body to an open connection."""
SPARE_TASKS: Final = 64
"""How many tasks `spawn` starts at least, before it looks for those that have ended."""


class _Signal:
    """A cheaper `asyncio.Event`. Every send waits for a signal, and an `asyncio.Event` would be a third of its cost."""

    __slots__ = ("_is_set", "_loop", "_waiters")

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._is_set = False
        self._waiters: list[asyncio.Future[None]] = []

    def set(self) -> None:
        self._is_set = True
        for waiter in self._waiters:
            if not waiter.done():  # else its time is over, or its task was cancelled
                waiter.set_result(None)
        self._waiters.clear()

    def clear(self) -> None:
        self._is_set = False

    def is_set(self) -> bool:
        return self._is_set

    def wait(self, timeout_s: float | None = None) -> Awaitable[None]:
        waiter: asyncio.Future[None] = asyncio.Future(loop=self._loop)
        if self._is_set:
            waiter.set_result(None)
            return waiter
        self._waiters.append(waiter)
        return waiter if timeout_s is None else self._wait_at_most(waiter, timeout_s)

    async def _wait_at_most(self, waiter: asyncio.Future[None], timeout_s: float) -> None:
        # `asyncio.wait` would need a second future, and one more iteration of the loop.
        timer = self._loop.call_later(timeout_s, _wake, waiter)
        try:
            await waiter
        finally:
            timer.cancel()
            if waiter in self._waiters:
                self._waiters.remove(waiter)


def _wake(waiter: asyncio.Future[None]) -> None:
    if not waiter.done():
        waiter.set_result(None)


class _Task(asyncio.Task[None]):
    """A task that takes its first step before a cancellation. A usual task would end without running any `finally`."""

    def cancel(self, msg: Any = None) -> bool:
        work: Any = self.get_coro()
        if self.done() or inspect.getcoroutinestate(work) != inspect.CORO_CREATED:
            return super().cancel(msg)
        self.get_loop().call_soon(super().cancel, msg)  # the first step is in the loop's queue already
        return True


class _BrokenConnectionError(Exception):
    """Carries aiohttp's error about a broken connection past the code in which aiohttp would repeat the request."""

    def __init__(self, error: aiohttp.ClientError) -> None:
        self.error = error


async def _send_once(request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType) -> aiohttp.ClientResponse:
    """Keep aiohttp from repeating a GET, PUT or DELETE whose connection broke. It has no public switch for that.

    A repeated poll would skip the records of the lost answer, and only `protocol/retries.py` may decide on a retry.
    """
    try:
        return await send(request)
    except aiohttp.ClientConnectorError:  # nothing was sent, and aiohttp does not try again
        raise
    except (aiohttp.ClientOSError, aiohttp.ServerDisconnectedError) as error:
        raise _BrokenConnectionError(error) from None


class _Watch:
    """Checks the `Transfer` of one attempt with a timer, and ends the `async with` block of `limit` at a timeout."""

    connection: aiohttp.connector.Connection | None = None
    response: aiohttp.ClientResponse | None = None
    timeout: TimeoutError | None = None
    peer = ""
    _timer: asyncio.TimerHandle | None = None
    _upload: tuple[asyncio.Transport, Any] | None = None
    """The transport and the socket of a write that has no response yet."""

    def __init__(self, loop: asyncio.AbstractEventLoop, attempt: Attempt) -> None:
        # The limit for connecting is the shorter limit, so that a timeout shows whether the request was sent.
        self.transfer = Transfer(attempt, max(attempt.answer_s, attempt.connect_s + 0.05))
        self.limit = asyncio.Timeout(None)
        self._loop = loop
        self._is_write = not attempt.call.counts_only_silence

    def start(self) -> None:
        self._timer = self._loop.call_later(self.transfer.interval_s, self._check)

    def on_connection(self, connection: aiohttp.connector.Connection) -> None:
        self.connection = connection
        transport = connection.transport
        if transport is None:
            return
        self.peer = (transport.get_extra_info("peername") or ("",))[0]
        if self._is_write and (connected := transport.get_extra_info("socket")) is not None:
            self._upload = _beneath_tls(transport) or transport, connected
            discard_at_close(connected, discards=True)

    def on_response(self, response: aiohttp.ClientResponse) -> None:
        if self._upload is not None:
            discard_at_close(self._upload[1], discards=False)
        self.response = response
        self._upload = None

    def stop(self) -> None:
        if self._upload is not None and self._upload[1].fileno() >= 0:
            with contextlib.suppress(RuntimeError):  # the loop is closed
                self._upload[0].abort()  # aiohttp only calls `close`, which sends the rest
        self.connection = self.response = self._upload = None
        if self._timer is not None:
            self._timer.cancel()

    def _check(self) -> None:
        received_bytes = 0 if self.response is None else getattr(self.response.content, "total_bytes", 0)
        try:
            self._timer = self._loop.call_later(self.transfer.check(self._unsent_bytes(), received_bytes), self._check)
        except TimeoutError as timeout:
            self.timeout = timeout
            self.limit.reschedule(self._loop.time())

    def _unsent_bytes(self) -> int:
        transport = None if self.connection is None else self.connection.transport
        if transport is None or transport.is_closing():
            return 0
        beneath = _beneath_tls(transport)
        buffered_bytes = sum(layer.get_write_buffer_size() for layer in (transport, beneath) if layer is not None)
        return buffered_bytes + unacknowledged_bytes(transport.get_extra_info("socket"))


def _beneath_tls(transport: asyncio.Transport) -> asyncio.Transport | None:
    """Return the second transport in which the encrypted bytes wait, and which asyncio does not show."""
    return getattr(getattr(transport, "_ssl_protocol", None), "_transport", None)


_current_watch: Final[ContextVar[_Watch]] = ContextVar("kraft_log.watch")


async def _held_body(attempt: Attempt, transfer: Transfer) -> AsyncIterator[memoryview]:
    assert attempt.before_last_byte is not None
    body = memoryview(attempt.call.body or b"")
    yield body[:-1]
    transfer.pause()
    await attempt.before_last_byte()
    transfer.count_silence(transfer.silence_s)
    yield body[-1:]


class _SentRequest:
    """A request that runs in a background task of the runtime."""

    def __init__(self, runtime: AsyncRuntime, attempt: Attempt) -> None:
        # The wait for the answer is timed only in `receive`, because the application may block the loop until then.
        self._watch = _Watch(asyncio.get_running_loop(), attempt._replace(answer_s=ANSWER_S_MAX))
        self._server = attempt.server
        self._task = runtime.start_task(_try_exchange(runtime, attempt, self._watch))

    async def let_leave(self) -> None:
        # A loop over the records of a page need not await anything that would let the task run.
        for _ in range(SENDING_ITERATIONS):
            await asyncio.sleep(0)

    async def receive(self, timeout_s: float) -> Answer | None:
        if not self._task.done():
            self._watch.transfer.count_silence(timeout_s)
            await asyncio.wait([self._task])
            if self._watch.timeout is not None:
                raise no_answer(self._server, self._watch.timeout, is_sent=True)
        return None if self._task.cancelled() else self._task.result()

    def cancel(self) -> None:
        if not self._task.done():
            with contextlib.suppress(RuntimeError):  # the loop is closed
                self._task.get_loop().call_soon_threadsafe(self._task.cancel)


async def _try_exchange(runtime: AsyncRuntime, attempt: Attempt, watch: _Watch) -> Answer | None:
    try:
        return await runtime.exchange_watched(attempt, watch)
    except NoAnswerError:
        return None


class AsyncRuntime:
    """The `Runtime` of `AsyncClient`. It owns an aiohttp session and the client's background tasks."""

    can_await = True
    cancellation: tuple[type[BaseException], ...] = (asyncio.CancelledError,)

    def __init__(self) -> None:
        # Python 3.11 makes a system call whenever it looks up the running loop, which every send would have to pay.
        self._loop = asyncio.get_running_loop()
        self.mutex = new_mutex()
        self._session: aiohttp.ClientSession | None = None
        self._requests_counts: Counter[aiohttp.ClientSession] = Counter()
        """The running requests of `_session`, and of each earlier session until it is closed."""
        self._tasks: set[asyncio.Task[Any]] = set()
        self._tasks_max = SPARE_TASKS
        self._last_request_s = monotonic_with_sleep()

    async def exchange(self, attempt: Attempt) -> Answer:
        """Send one request and return its answer. Redirects are not followed, so the login goes to no other server."""
        return await self.exchange_watched(attempt, _Watch(self._loop, attempt))

    async def exchange_watched(self, attempt: Attempt, watch: _Watch) -> Answer:
        """Do as `exchange` does, within the time limits of `watch`."""
        session = self._open_session()
        self._requests_counts[session] += 1
        token = _current_watch.set(watch)
        watch.start()
        try:
            return await self._exchange(session, attempt, watch)
        except NoAnswerError as silence:
            # A load balancer may have tied the idle connections to the same frozen node, and aiohttp closes
            # connections only with their session.
            if silence.has_timed_out and session is self._session:
                self._session = None
            raise
        finally:
            watch.stop()
            with contextlib.suppress(ValueError):  # the garbage collector ends an abandoned task in another context
                _current_watch.reset(token)
            self._requests_counts[session] -= 1
            self._close_if_unused(session)

    def _close_if_unused(self, session: aiohttp.ClientSession) -> None:
        if session is not self._session and not self._requests_counts[session] and not session.closed:
            self.start_task(self._close_session(session))

    async def _exchange(self, session: aiohttp.ClientSession, attempt: Attempt, watch: _Watch) -> Answer:
        server = attempt.server
        call = attempt.call
        host = f"[{server.host}]" if ":" in server.host else server.host
        url = URL(f"{server.scheme}://{host}:{server.port}{attempt.target}", encoded=True)
        timeout = aiohttp.ClientTimeout(total=None, connect=attempt.connect_s)
        try:
            async with (
                watch.limit,
                session.request(
                    call.method,
                    url,
                    data=call.body if attempt.before_last_byte is None else _held_body(attempt, watch.transfer),
                    headers=attempt.headers,
                    ssl=attempt.tls or True,
                    timeout=timeout,
                    allow_redirects=False,
                ) as response,
            ):
                watch.on_response(response)
                began_s = monotonic()
                headers = {name.lower(): text for name, text in response.headers.items()}
                return Answer(response.status, headers, await response.read(), monotonic() - began_s, watch.peer)
        except _BrokenConnectionError as broken:
            raise no_answer(server, broken.error, is_sent=True) from broken.error
        except aiohttp.ClientConnectorCertificateError as error:
            raise no_answer(server, error.certificate_error, is_sent=False) from error.certificate_error
        except aiohttp.ClientConnectorError as error:
            raise no_answer(server, error.os_error, is_sent=False) from error.os_error
        except aiohttp.ClientResponseError:  # its repr would show the request's headers, with the login
            raise no_answer(server, OSError("it does not speak HTTP"), is_sent=True) from None
        except (aiohttp.ClientError, OSError) as error:
            is_sent = not isinstance(error, aiohttp.ConnectionTimeoutError)
            raise no_answer(server, watch.timeout or error, is_sent=is_sent) from error

    def send_early(self, attempt: Attempt, *, may_connect: bool = False) -> _SentRequest:  # noqa: ARG002 - no wait
        """Begin a request in a background task."""
        return _SentRequest(self, attempt)

    def _open_session(self) -> aiohttp.ClientSession:
        # aiohttp drops idle connections too, but its clock stands still while the machine sleeps.
        last_s, self._last_request_s = self._last_request_s, monotonic_with_sleep()
        if self._last_request_s > last_s + IDLE_CONNECTION_S and (stale := self._session) is not None:
            self._session = None
            self._close_if_unused(stale)
        if self._session is None:
            self._session = aiohttp.ClientSession(
                connector=_NotingConnector(limit=0),
                cookie_jar=aiohttp.DummyCookieJar(),
                skip_auto_headers=("Accept-Encoding",),
                middlewares=(_send_once,),
            )
        return self._session

    async def sleep(self, seconds: float) -> None:
        """Pause the current task."""
        await asyncio.sleep(seconds)

    async def let_others_run(self) -> None:
        """Let the other tasks that are ready run first. A cancellation during this step is ignored."""
        try:
            await asyncio.sleep(0)
        except asyncio.CancelledError:
            if (task := asyncio.current_task()) is not None:
                task.uncancel()  # or `asyncio.Timeout` would take the task's next timeout for a cancellation

    def check_may_wait(self) -> None:
        """Do nothing, because a handler can't await anything, and so never waits for what it has interrupted."""

    def signal(self) -> _Signal:
        """Return a new signal, which is not set."""
        return _Signal(self._loop)

    def lock(self) -> asyncio.Lock:
        """Return a new lock. Tasks get it in the order in which they began to wait."""
        return asyncio.Lock()

    def spawn(self, work: Coroutine[Any, Any, None]) -> Callable[[], object]:
        """Run the coroutine as a background task, and return a function that cancels the task."""
        # A callback at the end of each task would cost as much as a short job, so ended tasks are dropped in bulk.
        if len(self._tasks) >= self._tasks_max:
            self._drop_ended_tasks()
        task = _Task(work, loop=self._loop)  # not `create_task`, as in `start_task`
        self._tasks.add(task)
        return task.cancel

    def _drop_ended_tasks(self) -> None:
        self._tasks -= {task for task in self._tasks if task.done()}
        self._tasks_max = 2 * len(self._tasks) + SPARE_TASKS

    def start_task(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Run the coroutine as a task that `close` cancels."""
        # Not `create_task`: an eager task factory would begin the work at once, while the caller holds its mutex.
        task = asyncio.Task(work, loop=self._loop)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def for_jobs(self, slots_count: int) -> AsyncRuntime:  # noqa: ARG002 - tasks need no limit
        """Return a new runtime with its own tasks and connections. The caller must close it."""
        return AsyncRuntime()

    def for_long_polls(self) -> _LongPolls:
        """Return a new runtime with its own connections. The caller must close it."""
        return _LongPolls()

    async def close(self) -> None:
        """Cancel the background tasks and close the connections."""
        # Let the new tasks of `start_task` take their first step, so that their `finally` runs when they are cancelled.
        await asyncio.sleep(0)
        self._drop_ended_tasks()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        self._session = None
        for session in list(self._requests_counts):
            await self._close_session(session)

    async def _close_session(self, session: aiohttp.ClientSession) -> None:
        await session.close()
        if not self._requests_counts[session]:
            del self._requests_counts[session]


class _NotingConnector(aiohttp.TCPConnector):
    """Gives each request's connection to its `_Watch`. aiohttp otherwise shows it only with the answer."""

    async def connect(self, *arguments: Any, **keywords: Any) -> aiohttp.connector.Connection:
        connection = await super().connect(*arguments, **keywords)
        _current_watch.get().on_connection(connection)
        return connection


class _LongPolls(AsyncRuntime):
    """The `LongPolls` for asyncio. It makes one request at a time."""

    _latest: _Watch | None = None
    _has_stopped_waiting = False

    async def exchange(self, attempt: Attempt) -> Answer:
        self._latest = _Watch(self._loop, attempt)
        try:
            return await self.exchange_watched(attempt, self._latest)
        except NoAnswerError:
            if self._has_stopped_waiting:
                raise WaitEndedError from None
            raise

    def stop_waiting(self, *, drops_answers: bool) -> None:
        self._has_stopped_waiting = True
        connection = None if self._latest is None else self._latest.connection
        transport = None if connection is None else connection.transport  # None once the request has ended
        # A transport with TLS has no `write_eof`.
        if transport is not None and (connected := transport.get_extra_info("socket")) is not None:
            with contextlib.suppress(OSError):
                connected.shutdown(socket.SHUT_RDWR if drops_answers else socket.SHUT_WR)
