"""An event loop with virtual time, whose processes can be killed and stopped like those of an operating system.

If no callback is ready, time jumps to the next timer. Everything runs in one thread, in an order that depends only on
the order of calls, so a run is a function of its seed.

An `OsProcess` owns what it schedules, through a context variable. After `kill` none of its callbacks and `finally`
blocks has any effect; while it is stopped (SIGSTOP), callbacks that are due wait. A process that dies inside a callback
leaves it with `ProcessDeath`: Python runs each `finally` on the way, but disk, network and loop do nothing for a dead
process.
"""

import asyncio
import contextlib
import os
import weakref
from collections.abc import Callable, Iterator
from contextvars import Context, ContextVar, copy_context
from typing import Any, TypeVar
from unittest.mock import patch

from broker.health.client_bugs import EXPECTED
from broker.health.failure_file import FILE_VARIABLE, list_failure
from runtime.background.client_tasks import CLIENT_TASKS

CURRENT_PROCESS: ContextVar["OsProcess | None"] = ContextVar("CURRENT_PROCESS", default=None)
MACHINE_EPOCH_MS = 1_700_000_000_000
LATE_S = 1e-8
ITERATIONS_MAX = 100_000
"""Iterations of the loop without progress of time."""
ROUNDING_ITERATIONS = 100

AnyHandle = TypeVar("AnyHandle", bound=asyncio.Handle)


class ProcessDeath(BaseException):
    """Ends a callback of a killed process; must not be caught."""


class OsProcess:
    """One process; `address` is its machine, to which network faults apply."""

    def __init__(self, address: int) -> None:
        self.address = address
        self.is_alive = True
        self.is_stopped = False
        self.is_busy = False
        """Whether its loop is in a long iteration. Callbacks then wait too, but the quorum's thread still runs."""
        self.context = copy_context()
        self.context.run(CURRENT_PROCESS.set, self)
        self.on_killed: list[Callable[[], None]] = []
        self._due: list[asyncio.Handle] = []
        self._tasks: weakref.WeakSet[asyncio.Task[Any]] = weakref.WeakSet()

    def kill(self) -> None:
        """End the process; none of its callbacks runs afterwards."""
        if self.is_alive:
            self.is_alive = False
            self._due.clear()
            for callback in self.on_killed:
                callback()

    def stop(self) -> None:
        self.is_stopped = True

    def resume(self) -> None:
        """SIGCONT: run what became due since `stop`, in order.

        The original handles go back into the loop's queue, so that a callback can still cancel a later one.
        """
        self.is_stopped = False
        self._run_due()

    def be_busy(self, for_s: float) -> None:
        def end() -> None:
            self.is_busy = False
            self._run_due()

        self.is_busy = True
        asyncio.get_running_loop().call_later(for_s, end, context=Context())

    def _run_due(self) -> None:
        due, self._due = self._due, []
        asyncio.get_running_loop()._ready.extend(due)

    def own(self, handle: AnyHandle) -> AnyHandle:
        """Let the handle's callback run only while this process is alive and not stopped."""
        # The reference is weak because runs disable the garbage collector, so a cycle would never be freed.
        handle._callback, handle._args = self._run, (weakref.ref(handle), handle._callback, handle._args)
        return handle

    def _run(self, handle: Callable[[], Any], callback: Callable[..., object], args: tuple[object, ...]) -> None:
        """Run a callback in its own context, which is already active."""
        if not self.is_alive:
            return
        if self.is_stopped or self.is_busy:
            self._due.append(handle())
        else:
            with contextlib.suppress(ProcessDeath):
                callback(*args)

    def has(self, task: asyncio.Task[Any]) -> None:
        self._tasks.add(task)

    def tasks(self) -> list[asyncio.Task[Any]]:
        return list(self._tasks)


def current_process() -> OsProcess:
    """The process whose callback is running."""
    os_process = CURRENT_PROCESS.get()
    assert os_process is not None, "outside of all processes"
    return os_process


class StuckError(Exception):
    """No callback is ready and no timer is set, or time stands still."""


class VirtualLoop(asyncio.BaseEventLoop):
    """`time()` starts at 0 and moves only between callbacks. Set `network` before connecting or listening."""

    def __init__(self) -> None:
        super().__init__()
        self._now_s = 0.0
        self._iterations = 0
        self._clock_resolution = 1e-9
        self._selector = self  # what BaseEventLoop asks to wait
        self._unfinished: list[asyncio.Task[Any]] = []
        self.network: Any = None
        self.callbacks_run = 0
        self.set_exception_handler(self._on_exception)
        self.bugs: list[BaseException] = []

    def time(self) -> float:
        return self._now_s

    def select(self, timeout: float | None) -> list[Any]:
        """The selector's method: advance the time instead of waiting."""
        if timeout is None:
            raise StuckError("nothing is ready and no timer is set")
        if timeout > 0:
            # Slightly late, so that callers that round to milliseconds see the deadline as passed.
            self._now_s = max(self._now_s, self._scheduled[0].when()) + LATE_S
            self._iterations = 0
        elif self._iterations > ROUNDING_ITERATIONS and not self._ready:
            self._now_s += LATE_S  # a timer sets itself again because of rounding; a real clock would have moved on
        self._iterations += 1
        if self._iterations > ITERATIONS_MAX:
            raise StuckError(f"no end to what happens at {self._now_s} s")
        return []

    def _process_events(self, event_list: list[Any]) -> None:
        pass

    def _write_to_self(self) -> None:
        pass

    # ---- scheduling, for the current process

    def call_soon(self, callback: Callable[..., object], *args: Any, context: Context | None = None) -> asyncio.Handle:
        context = copy_context() if context is None else context
        self.callbacks_run += 1
        handle = super().call_soon(callback, *args, context=context)
        return handle if (os_process := context.get(CURRENT_PROCESS)) is None else os_process.own(handle)

    def call_soon_threadsafe(
        self, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> asyncio.Handle:
        return self.call_soon(callback, *args, context=context)

    def call_at(
        self, when: float, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> asyncio.TimerHandle:
        context = copy_context() if context is None else context
        self.callbacks_run += 1
        handle = super().call_at(when, callback, *args, context=context)
        return handle if (os_process := context.get(CURRENT_PROCESS)) is None else os_process.own(handle)

    def create_task(self, coro: Any, *, context: Context | None = None, **options: Any) -> asyncio.Task[Any]:
        task: asyncio.Task[Any] = super().create_task(coro, context=context, **options)
        os_process = CURRENT_PROCESS.get() if context is None else context.get(CURRENT_PROCESS)
        if os_process is not None:
            os_process.has(task)
        return task

    def keep_unfinished(self, os_process: OsProcess) -> None:
        """Keep the tasks of a killed process, so that garbage collection does not run their `finally` blocks."""
        self._unfinished += [task for task in os_process.tasks() if not task.done()]

    # ---- the world

    async def create_connection(self, protocol_factory: Any, host: Any = None, port: Any = None, **_: Any) -> Any:
        return await self.network.connect(protocol_factory, host, port)

    async def create_server(self, protocol_factory: Any, host: Any = None, port: Any = None, **_: Any) -> Any:
        return self.network.listen(protocol_factory, host, port)

    def remove_reader(self, fd: Any) -> bool:
        """Nothing to do before a server closes: here an accepted connection has its transport at once."""
        return False

    def run_in_executor(self, executor: Any, func: Callable[..., Any], *args: Any) -> asyncio.Future[Any]:
        future = self.create_future()

        def run() -> None:
            try:
                result = func(*args)
            except ProcessDeath:
                raise
            except BaseException as error:  # noqa: BLE001 - raised where the future is awaited, as from a thread
                if not future.cancelled():
                    future.set_exception(error)
            else:
                if not future.cancelled():
                    future.set_result(result)

        if executor is None:
            self.call_soon(run)
        else:
            executor.submit(run)
        return future

    # ---- the end

    def _on_exception(self, _: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        if (error := context.get("exception")) is not None:
            self.bugs.append(error)
            if not isinstance(error, EXPECTED):
                list_failure(None, error)

    def end(self) -> None:
        """Close all unfinished coroutines and the loop."""
        self.set_exception_handler(lambda *_: None)
        with patch.dict(os.environ):
            os.environ.pop(FILE_VARIABLE, None)  # what fails now is no bug, because a real process would be gone
            for task in {*self._unfinished, *asyncio.all_tasks(self)}:
                task._log_destroy_pending = False
                with contextlib.suppress(BaseException):
                    task.get_coro().close()  # type: ignore[union-attr] # a coroutine, since nothing else is run here
        for task in [task for task in CLIENT_TASKS if task.get_loop() is self]:
            del CLIENT_TASKS[task]  # the callback that would remove it never runs
        self._unfinished.clear()
        self._ready.clear()
        self._scheduled.clear()
        self.close()


@contextlib.contextmanager
def virtual_loop() -> Iterator[VirtualLoop]:
    loop = VirtualLoop()
    try:
        yield loop
    finally:
        loop.end()
