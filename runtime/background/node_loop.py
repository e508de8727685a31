"""The event loop of a node's process. Its selector knows when each iteration begins, and how long the loop is idle.

So the selector sets the deadline of the `WorkQueue`, measures the loop's load, and limits how many sockets one
iteration reads (L9). It uses only public names of asyncio.
"""

import asyncio
import selectors
import ssl
from concurrent.futures import Executor
from functools import partial
from time import perf_counter
from typing import TYPE_CHECKING, Any, Final, TypeVar, TypeVarTuple

from runtime.background.slots import Slots
from runtime.background.thread_pool import ThreadPool
from runtime.background.work_queue import ITERATION_S, WorkQueue
from runtime.tls.connections import HANDSHAKE_TIMEOUT_S, open_connection

if TYPE_CHECKING:
    from collections.abc import Callable

SOCKETS_AT_ONCE: Final = 64
"""The most ready sockets that one iteration reads. The others are still ready in the next iteration.

Reading and parsing come before the queue, so this is their only bound when all clients of `readers` ask at once.
"""
ITERATIONS_MAX: Final = 16
"""More sockets are read if some would otherwise wait for more iterations, such as followers beside `consumers`."""
SAMPLE_S: Final = 0.1
"""The time between two samples of the loop's delay."""
THREAD_JOBS_MAX: Final = 4
"""The most jobs that a thread for clients has been given. With one, it would be idle while the loop finds the next.

The other jobs wait in rotation, so a small client waits for only so many checks of `compacted`.
"""
DEFAULT_THREADS: Final = 6

Arguments = TypeVarTuple("Arguments")
Result = TypeVar("Result")
Ready = list[tuple[selectors.SelectorKey, int]]
_select: Final = selectors.DefaultSelector.select


class Iterations(selectors.DefaultSelector):
    """The selector of a `NodeLoop`. Its times are those of `perf_counter`."""

    def __init__(self, queue: WorkQueue) -> None:
        super().__init__()
        self.began_s = perf_counter()
        """When the running iteration began."""
        self.busy_s = 0.0
        """The total time of all finished iterations, including the time in which the kernel gave the loop no CPU."""
        self.on_delay: Callable[[float], None] = lambda _: None
        """Gets a sample of how many seconds late a timer would have run."""
        self._queue = queue
        self._sample_due_s = self.began_s
        self._read_s: dict[int, float] = {}
        """For each descriptor, when it was last chosen from too many ready ones."""

    def select(self, timeout: float | None = None) -> Ready:
        ended_s = perf_counter()
        self.busy_s += ended_s - self.began_s
        ready = _select(self, timeout)
        self.began_s = began_s = perf_counter()
        self._queue.iteration_deadline_s = began_s + ITERATION_S
        if began_s >= self._sample_due_s:
            overslept_s = 0.0 if timeout is None else began_s - ended_s - timeout
            self.on_delay(max(0.0, ended_s - self._sample_due_s, overslept_s))
            self._sample_due_s = began_s + SAMPLE_S
        return ready if len(ready) <= SOCKETS_AT_ONCE else self._longest_unread(ready)

    def _longest_unread(self, ready: Ready) -> Ready:
        read_s = self._read_s
        ready.sort(key=lambda event: read_s.get(event[0].fd, 0.0))
        del ready[max(SOCKETS_AT_ONCE, len(ready) // ITERATIONS_MAX) :]
        read_s.update((key.fd, self.began_s) for key, _ in ready)
        return ready


class ClientThread:
    """A thread for `client_threads.in_thread`, which starts at its first job."""

    def __init__(self, queue: WorkQueue, purpose: str) -> None:
        self.slots = Slots(queue, THREAD_JOBS_MAX, purpose, is_for_thread=True)
        self.executor = ThreadPool(1, purpose)


class NodeLoop(asyncio.SelectorEventLoop):
    def __init__(self) -> None:
        self.work_queue = WorkQueue()
        self.iterations = Iterations(self.work_queue)
        self.check_thread = ClientThread(self.work_queue, "checks of batches")
        self.computation_thread = ClientThread(self.work_queue, "long computations")
        self._default_pool = ThreadPool(DEFAULT_THREADS, "default")
        super().__init__(self.iterations)
        # This starts a thread, which can load the routes and serve the metrics that report a later lack of threads.
        self.call_soon(self._default_pool.submit, lambda: None)

    def run_in_executor(
        self, executor: Executor | None, func: "Callable[[*Arguments], Result]", *args: *Arguments
    ) -> asyncio.Future[Result]:
        """Use a `ThreadPool` by default, which `set_default_executor` would not accept."""
        return super().run_in_executor(executor or self._default_pool, func, *args)

    async def create_connection(self, protocol_factory: Any, host: Any = None, port: Any = None, **options: Any) -> Any:
        """Use `TlsTransport` for aiohttp's client too. asyncio would keep 256 KiB for each pooled connection."""
        has_tls = isinstance(options.get("ssl"), ssl.SSLContext) and options.get("server_hostname")
        if not has_tls:
            return await super().create_connection(protocol_factory, host, port, **options)
        tls = options.pop("ssl")
        name = options.pop("server_hostname")
        timeout_s = options.pop("ssl_handshake_timeout", None) or HANDSHAKE_TIMEOUT_S
        options.pop("ssl_shutdown_timeout", None)  # a close does not wait for the peer
        open_plain = partial(super().create_connection, host=host, port=port, **options)
        return await open_connection(
            open_plain, protocol_factory, tls=tls, server_hostname=name, handshake_timeout_s=timeout_s
        )

    def close(self) -> None:
        for pool in (self.check_thread.executor, self.computation_thread.executor, self._default_pool):
            pool.shutdown(cancel_futures=True)
        super().close()


def queue_of_loop() -> WorkQueue:
    """Return the queue of the running `NodeLoop`. On another loop, return a new queue that sees no iterations."""
    loop = asyncio.get_running_loop()
    return loop.work_queue if isinstance(loop, NodeLoop) else WorkQueue()
