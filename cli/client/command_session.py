"""Runs the coroutines of `kraft_log`, such as its producer and its group member, with a command's servers and login.

Those coroutines expect the errors of `kraft_log`, and a command ends with a Failure. So each error carries its Failure
through them as its cause.
"""

import contextlib
from collections.abc import Coroutine, Iterator
from typing import Any, Unpack

from cli.client.http_client import HttpClient
from cli.terminal.failure import ExitCode, Failure, OutputClosed
from kraft_log.core.links.quota_queue import QuotaQueue
from kraft_log.core.protocol.calls import Answer, Call, Options, T
from kraft_log.core.protocol.retries import WRITE_ATTEMPT_S
from kraft_log.core.requests.requester import EarlyAttempt
from kraft_log.core.runtimes.blocking_runtime import BlockingRuntime, run
from kraft_log.core.runtimes.runtime import Background, Runtime
from kraft_log.errors import KraftError, Refused


class CommandSession:
    """The command's HTTP client in the shape of a client's `Session`."""

    def __init__(self, client: HttpClient, attempt_s: float | None = None) -> None:
        self.runtime: Runtime = BlockingRuntime()
        self.timeout_s = client.timeout_s
        self.attempt_s = attempt_s or min(WRITE_ATTEMPT_S, client.timeout_s / 2)
        self.quota_queue = QuotaQueue(self.runtime)
        self._client = client

    @property
    def is_far(self) -> bool:
        return self._client.is_far

    @property
    def needs_small_writes(self) -> bool:
        return self._client.needs_small_writes

    async def size(self, topic: str) -> int:
        return self._client.api.get_topic(topic)["partitions_count"]

    async def ask(self, call: Call[T], **options: Unpack[Options]) -> T:
        with _as_client_errors():
            return self._client.ask(call, **options)

    async def request(
        self,
        call: Call[Any],
        leader_of: tuple[str, int] | None = None,  # noqa: ARG002 - a command stays with its server, which forwards
        early: EarlyAttempt[Any] | None = None,
        **options: Unpack[Options],
    ) -> Answer:
        if early is not None and (answer := await early.sent.receive(self.timeout_s)) is not None:
            return answer
        with _as_client_errors():
            return self._client.request(call, **options)

    async def send_early(
        self,
        call: Call[Any],
        leader_of: tuple[str, int] | None = None,  # noqa: ARG002 - as in `request`
        *,
        may_connect: bool = False,  # noqa: ARG002 - nobody waits while the request's thread connects
    ) -> EarlyAttempt[Any] | None:
        client = self._client
        try:
            sent = _ThreadedRead(client, call)
        except RuntimeError:  # no thread can be started, so the request is sent when its turn has come
            return None
        return EarlyAttempt(call, client.server, client.cluster.identity, sent)

    def change_node(self) -> None:
        self._client.next_server()


class _ThreadedRead:
    """A `SentRequest` with a thread of its own, so that many of them connect and download side by side."""

    def __init__(self, client: HttpClient, call: Call[Any]) -> None:
        self._is_cancelled = False
        self._work = Background(client.runtime, self._read(client, call))

    async def _read(self, client: HttpClient, call: Call[Any]) -> Answer | None:
        try:
            return client.request(call, retry=False, patient=True, _is_given_up=lambda: self._is_cancelled)
        except Failure:
            return None

    async def let_leave(self) -> None:
        """Do nothing, because the thread has the request."""

    async def receive(self, timeout_s: float) -> Answer | None:  # noqa: ARG002 - the request has the client's timeout
        return await self._work.result()

    def cancel(self) -> None:
        self._is_cancelled = True


@contextlib.contextmanager
def _as_client_errors() -> Iterator[None]:
    try:
        yield
    except OutputClosed:
        raise
    except Failure as failure:
        if isinstance(error := failure.__cause__, KraftError):
            own = type(error)(failure.problem, error.status, error.details)
            own.retry_after_s = error.retry_after_s
            raise own from failure
        raise Refused(failure.problem) from failure


def failure_of(error: KraftError) -> Failure:
    """Return the Failure that has caused an error, or a new one if the error comes from `kraft_log` itself."""
    cause: BaseException | None = error
    while isinstance(cause, KraftError):
        cause = cause.__cause__
    return cause if isinstance(cause, Failure) else Failure(str(error), ExitCode.UNAVAILABLE)


def run_or_fail(work: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine that uses a `CommandSession`, and return its result. Raises Failure."""
    try:
        return run(work)
    except KraftError as error:
        raise failure_of(error) from None
