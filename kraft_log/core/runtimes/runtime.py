"""The interface that the shared coroutines need from threads or asyncio: HTTP, pauses, signals, locks and tasks."""

from __future__ import annotations

import math
import os
import ssl
from typing import TYPE_CHECKING, Any, Final, Generic, NamedTuple, Protocol, Self, TypeVar

from kraft_log.core.protocol.retries import NoAnswerError
from kraft_log.errors import OutcomeUnknown

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine, Mapping
    from contextlib import AbstractAsyncContextManager

    from kraft_log._mutex import Mutex
    from kraft_log.core.protocol.calls import Answer, Call

T = TypeVar("T")


class Address(Protocol):
    """The address of an HTTP listener. An IPv6 `host` is written without brackets."""

    @property
    def scheme(self) -> str: ...
    @property
    def host(self) -> str: ...
    @property
    def port(self) -> int: ...
    @property
    def prefix(self) -> str: ...
    @property
    def guesses_port(self) -> bool: ...
    @property
    def chooses_plaintext(self) -> bool: ...
    def _replace(self, *, port: int, guesses_port: bool) -> Self: ...


class Attempt(NamedTuple):
    """One try to send a call to one node, with its headers and its time limits for connecting and for the answer."""

    server: Address
    tls: ssl.SSLContext | None
    call: Call[Any]
    headers: Mapping[str, str]
    connect_s: float
    answer_s: float
    """For how long no byte may move, in either direction."""
    runtime: Runtime | None = None
    """The runtime that makes the attempt, if it is not the client's own."""
    total_s: float = math.inf
    """How long the attempt may take even while bytes move."""
    exchange: Callable[[Runtime, Attempt], Awaitable[Answer]] | None = None
    """A function that the requester calls in place of the runtime's `exchange`."""
    before_last_byte: Callable[[], Awaitable[None]] | None = None
    """The runtime awaits this before it sends the body's last byte. An OSError from it ends the attempt."""
    is_given_up: Callable[[], bool] | None = None
    """Says whether nobody waits for the response any more. The attempt then ends at its next check."""

    @property
    def target(self) -> str:
        """The path with the query, as it is sent to this server."""
        return self.server.prefix + self.call.target

    def __repr__(self) -> str:
        return f"<Attempt of {self.call} at {self.server}>"  # the headers have the login


class Signal(Protocol):
    """An event that the shared coroutines can wait for, like `threading.Event` or `asyncio.Event`."""

    def set(self) -> None: ...
    def clear(self) -> None: ...
    def is_set(self) -> bool: ...
    def wait(self, timeout_s: float | None = None) -> Awaitable[None]:
        """Wait until the signal is set or the timeout has passed. Interrupting one waiter affects no other waiter."""


class SentRequest(Protocol):
    """A request that was sent early, so that the node works on it while the application does something else."""

    async def let_leave(self) -> None:
        """Give the request the chance to leave this process, before the application keeps the thread busy."""

    async def receive(self, timeout_s: float) -> Answer | None:
        """Return the answer, of any status, or None if the request has failed or was cancelled.

        Raises NoAnswerError only if the node stays silent for `timeout_s` from now on.
        """

    def cancel(self) -> None:
        """End the request, unless its answer was received. Any thread and the garbage collector may call this."""


class Runtime(Protocol):
    """The way in which a client waits and does I/O: `BlockingRuntime` with threads, or `AsyncRuntime` with asyncio."""

    can_await: bool
    """Whether there is an event loop, so that the application's own coroutines can be awaited."""
    cancellation: tuple[type[BaseException], ...]
    """The exceptions with which someone else ends a background task."""
    mutex: Mutex
    """Guards the state that callers share with the background tasks for which they wait. Its blocks never wait."""

    def check_may_wait(self) -> None:
        """Raise RuntimeError if a wait for a background task might never end. `signal` checks this too."""

    async def exchange(self, attempt: Attempt) -> Answer:
        """Send the request and return the answer, of any status; raises NoAnswerError."""

    def send_early(self, attempt: Attempt, *, may_connect: bool = False) -> SentRequest | None:
        """Begin a request without waiting for its response, or return None if that is not possible now.

        Only with `may_connect` does it wait for a new connection.
        """

    async def sleep(self, seconds: float) -> None: ...
    async def let_others_run(self) -> None:
        """Let the other tasks that are ready run first. It ignores a cancellation, and does nothing with threads."""

    def signal(self) -> Signal: ...
    def lock(self) -> AbstractAsyncContextManager[object]: ...
    def spawn(self, work: Coroutine[Any, Any, None]) -> Callable[[], object]:
        """Run the coroutine in the background, and return a function that cancels it. Threads can't be cancelled.

        The coroutine begins in any case, so that it can handle a cancellation.
        """

    def for_jobs(self, slots_count: int) -> Runtime:
        """Return a runtime for this many jobs at a time, which shares no thread with this one. The caller closes it."""

    def for_long_polls(self) -> LongPolls:
        """Return a runtime that shares no connection with this one. The caller closes it."""

    async def close(self) -> None: ...


class LongPolls(Runtime, Protocol):
    """A runtime for the long polls of one worker. Ending them breaks no other request of the client."""

    def stop_waiting(self, *, drops_answers: bool) -> None:
        """End the running requests by closing the sending side of their connections, upon which a node closes them.

        An answer that is on its way still arrives, unless `drops_answers`. Otherwise `exchange` raises WaitEndedError.
        """


class WaitEndedError(Exception):
    """`stop_waiting` has ended a request. Unlike NoAnswerError, this says nothing about the node."""


class PartialTransferError(TimeoutError):
    """An attempt has timed out during its upload or download. The text says how much has moved, and at what rate."""


class Background(Generic[T]):
    """Work that goes on when its caller is cancelled or interrupted, so that it leaves nothing half done."""

    def __init__(self, runtime: Runtime, work: Coroutine[Any, Any, T]) -> None:
        self.ended = runtime.signal()
        self.is_cancelled = False
        """Whether the work's own task was cancelled, as by a program that cancels all tasks."""
        self._cancellation = runtime.cancellation
        self._error: BaseException | None = None
        try:
            runtime.spawn(self._run(work))
        except RuntimeError:  # no thread can be started
            work.close()
            raise

    async def _run(self, work: Coroutine[Any, Any, T]) -> None:
        try:
            self._value = await work
        except self._cancellation:
            # A waiter that was not cancelled itself must not seem to be.
            self.is_cancelled = True
            self._error = OutcomeUnknown("the client's background task was cancelled")
        except BaseException as error:  # noqa: BLE001 - raised by `result`
            self._error = error
        self.ended.set()

    async def result(self) -> T:
        """Wait until the work has ended, and return its result or raise its exception."""
        await self.ended.wait()
        if self._error is not None:
            raise self._error
        return self._value


def no_answer(server: Address, error: BaseException, *, is_sent: bool) -> NoAnswerError:
    """Return the NoAnswerError for an error of a socket or an HTTP library, with a reason of a few words."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return NoAnswerError(server, error.verify_message, is_sent=False, is_final=True)
    if isinstance(error, TimeoutError):
        reason = str(error) if isinstance(error, PartialTransferError) else "timed out"
    elif isinstance(error, ConnectionRefusedError):
        reason = "connection refused"
    elif type(error).__name__ in ("RemoteDisconnected", "ServerDisconnectedError"):  # of http.client and of aiohttp
        reason = "it closed the connection"
    elif type(error).__name__ == "BadStatusLine":  # its text is whatever the server has sent
        reason = "it does not speak HTTP"
    elif isinstance(error, ssl.SSLError) and error.reason == "WRONG_VERSION_NUMBER":
        reason = "no HTTPS there: try http://"
    else:
        reason = getattr(error, "strerror", None) or str(error) or type(error).__name__
    silence = NoAnswerError(server, reason, is_sent=is_sent, is_of_tls=isinstance(error, ssl.SSLError) and not is_sent)
    silence.has_timed_out = is_sent and isinstance(error, TimeoutError)
    return silence


JITTER_S_MAX: Final = 0.5


def jitter_s() -> float:
    """Return a random time to add to `Retry-After`, so that clients that were refused together return apart."""
    # The module `random` belongs to the application, which may have given all its processes the same seed.
    return int.from_bytes(os.urandom(2)) / 2**16 * JITTER_S_MAX
