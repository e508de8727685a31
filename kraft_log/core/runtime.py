"""What the shared coroutines need of threads or of asyncio: HTTP, pauses, signals, locks and background work."""

from __future__ import annotations

import ssl
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, Protocol, TypeVar

from kraft_log.core.retries import NoAnswerError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine, Mapping
    from contextlib import AbstractAsyncContextManager

    from kraft_log.core.calls import Answer, Call

T = TypeVar("T")


class Address(Protocol):
    """An HTTP listener; `host` has no brackets."""

    @property
    def scheme(self) -> str: ...
    @property
    def host(self) -> str: ...
    @property
    def port(self) -> int: ...


class Attempt(NamedTuple):
    """One request to one node."""

    server: Address
    tls: ssl.SSLContext | None
    call: Call[Any]
    headers: Mapping[str, str]
    connect_s: float
    answer_s: float

    def __repr__(self) -> str:
        return f"<Attempt of {self.call} at {self.server}>"  # the headers have the login


class Signal(Protocol):
    """An event."""

    def set(self) -> None: ...
    def clear(self) -> None: ...
    def is_set(self) -> bool: ...
    def wait(self, timeout_s: float | None = None) -> Awaitable[None]:
        """Return when it is set or the time is over. An interruption of the waiter changes nothing else."""


class Runtime(Protocol):
    """Threads or asyncio."""

    can_await: bool

    async def exchange(self, attempt: Attempt) -> Answer:
        """Send the request and return the answer, of any status; raises NoAnswerError."""

    async def sleep(self, seconds: float) -> None: ...
    async def let_others_run(self) -> None:
        """Give the tasks that are ready their turn. It is never cancelled, and threads need no such turn."""

    def signal(self) -> Signal: ...
    def lock(self) -> AbstractAsyncContextManager[object]: ...
    def spawn(self, work: Coroutine[Any, Any, None]) -> Callable[[], object]:
        """Run the coroutine in the background. The returned function cancels a task, and does nothing to a thread."""

    def sibling(self) -> Runtime:
        """Return a runtime that shares no thread with this one; the caller closes it."""

    async def close(self) -> None: ...


class Background(Generic[T]):
    """Work that goes on when its caller is cancelled or interrupted, so that it leaves nothing half done."""

    def __init__(self, runtime: Runtime, work: Coroutine[Any, Any, T]) -> None:
        self.ended = runtime.signal()
        self._error: BaseException | None = None
        runtime.spawn(self._run(work))

    async def _run(self, work: Coroutine[Any, Any, T]) -> None:
        try:
            self._value = await work
        except BaseException as error:  # noqa: BLE001 - raised by `result`
            self._error = error
        self.ended.set()

    async def result(self) -> T:
        """Wait for the end, and return or raise what the work did."""
        await self.ended.wait()
        if self._error is not None:
            raise self._error
        return self._value


def no_answer(server: Address, error: BaseException, *, is_sent: bool) -> NoAnswerError:
    """Describe the error of a socket in a few words."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return NoAnswerError(server, error.verify_message, is_sent=False, is_final=True)
    if isinstance(error, TimeoutError):
        reason = "timed out"
    elif isinstance(error, ConnectionRefusedError):
        reason = "connection refused"
    elif type(error).__name__ in ("RemoteDisconnected", "ServerDisconnectedError"):  # of http.client and of aiohttp
        reason = "it closed the connection"
    elif isinstance(error, ssl.SSLError) and error.reason == "WRONG_VERSION_NUMBER":
        reason = "no HTTPS there: try http://"
    else:
        reason = getattr(error, "strerror", None) or str(error) or type(error).__name__
    return NoAnswerError(server, reason, is_sent=is_sent, is_of_tls=isinstance(error, ssl.SSLError) and not is_sent)
