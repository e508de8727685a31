"""Programs that block, such as the `kraft` command, on the virtual clock.

A program has a thread, but runs only while the simulator's thread waits for it. Where it would block, it hands a
coroutine to the virtual loop and sleeps until that has ended. So only one thread runs at any time, no time passes while
a program computes, and a run stays a function of its seed.
"""

import asyncio
import io
import sys
import threading
from collections.abc import Callable, Coroutine
from typing import Any

from tests.simulation.harness.machines.virtual_loop import LATE_S, ProcessDeath, StuckError, VirtualLoop

RUNNING: list["Program"] = []
"""A run must kill these before it ends, since their threads would wait for ever."""
_THREAD = threading.local()


def current_program() -> "Program | None":
    """The program whose thread is running; None on the simulator's thread."""
    return getattr(_THREAD, "program", None)


class _Output(io.TextIOWrapper):
    """Has a `buffer`, to which `kraft consume` writes."""

    def getvalue(self) -> str:
        return self.buffer.getvalue().decode()


class Program:
    """Runs `main` once. Cancelling `run` is `kill -9`: nothing that the program does afterwards has any effect.

    `has_own_loop`: `asyncio.run` starts a loop on the program's thread, for coroutines that block. Otherwise its
    coroutine runs on the virtual loop, where it can listen and connect.
    """

    def __init__(self, main: Callable[[], Any], *, has_own_loop: bool) -> None:
        self.stdout, self.stderr = _Output(io.BytesIO(), "utf-8", write_through=True), io.StringIO()
        self.is_killed = False
        self._main = main
        self._has_own_loop = has_own_loop
        self._wanted: Coroutine[Any, Any, Any] | None = None
        """What the program waits for; None when it has ended."""
        self._outcome: tuple[Any, BaseException | None] = (None, None)
        """Of that coroutine, and at the end that of `main`."""
        self._program_may_run, self._simulator_may_run = threading.Semaphore(0), threading.Semaphore(0)

    # ---- on the simulator's thread

    async def run(self) -> Any:
        """Return what `main` returns, or raise what it raises."""
        self.loop = asyncio.get_running_loop()
        threading.Thread(target=self._run_main, name="simulated program", daemon=True).start()
        RUNNING.append(self)
        try:
            while not self.is_killed and (wanted := self._resume()) is not None:
                try:
                    self._outcome = await wanted, None
                except Exception as error:  # noqa: BLE001 - raised where the program waits
                    self._outcome = None, error
        finally:
            self.kill()
        return self._take_outcome()

    def kill(self) -> None:
        """End the program if it still runs, and wait for that."""
        if self in RUNNING:
            RUNNING.remove(self)
        if self._wanted is not None:
            self.is_killed, self._outcome = True, (None, ProcessDeath())
            self._resume()

    def _resume(self) -> Coroutine[Any, Any, Any] | None:
        streams = sys.stdout, sys.stderr
        sys.stdout, sys.stderr = self.stdout, self.stderr
        self._program_may_run.release()
        self._simulator_may_run.acquire()
        sys.stdout, sys.stderr = streams
        return self._wanted

    # ---- on the program's thread

    def _run_main(self) -> None:
        _THREAD.program = self
        self._program_may_run.acquire()
        try:
            self._outcome = self._main(), None
        except BaseException as error:  # noqa: BLE001 - raised by `run`
            self._outcome = None, error
        self._wanted = None
        self._simulator_may_run.release()

    def wait(self, wanted: Coroutine[Any, Any, Any]) -> Any:
        """Run a coroutine on the virtual loop, and block until it has ended."""
        if self.is_killed:
            wanted.close()
            raise ProcessDeath
        self._wanted = wanted
        self._simulator_may_run.release()
        self._program_may_run.acquire()
        return self._take_outcome()

    def sleep(self, seconds: float) -> None:
        self.wait(asyncio.sleep(seconds + LATE_S))  # sleeps: virtual time

    def run_coroutine(self, work: Coroutine[Any, Any, Any]) -> Any:
        """The program's `asyncio.run`."""
        if not self._has_own_loop:
            return self.wait(work)
        loop = _ProgramLoop(self)
        try:
            return loop.run_until_complete(work)
        finally:
            loop.end()

    def _take_outcome(self) -> Any:
        (result, error), self._outcome = self._outcome, (None, None)
        if error is not None:
            raise error
        return result


class _ProgramLoop(VirtualLoop):
    """A program's own loop, with the time of the virtual one. Work for its threads runs on it, one after the other."""

    def __init__(self, program: Program) -> None:
        super().__init__()
        self._program = program

    def time(self) -> float:
        return self._program.loop.time()

    def select(self, timeout: float | None) -> list[Any]:
        if self._program.is_killed:
            raise ProcessDeath
        if timeout is None:
            raise StuckError("a program waits for nothing")
        if timeout > 0:
            self._program.sleep(timeout)
        return []


class ProgramSocket(asyncio.Protocol):
    """A blocking socket on the simulated network, with the methods that the client calls."""

    def __init__(self, program: Program, port: int, timeout_s: float) -> None:
        """Connect; raises OSError."""
        self.is_closed_by_peer = False
        self._program = program
        self._timeout_s = timeout_s
        self._received = bytearray()
        self._has_news = asyncio.Event()
        self._transport, _ = program.wait(self._in_time(program.loop.create_connection, lambda: self, "", port))

    async def _in_time(self, work: Callable[..., Coroutine[Any, Any, Any]], *arguments: object) -> Any:
        """Call `work` only here, because a killed program would leave a coroutine that was made earlier unawaited."""
        async with asyncio.timeout(self._timeout_s):
            return await work(*arguments)

    def data_received(self, data: bytes) -> None:
        self._received += data
        self._has_news.set()

    def connection_lost(self, exc: Exception | None) -> None:
        self.is_closed_by_peer = True
        self._has_news.set()

    def getpeername(self) -> tuple[str, int]:
        return self._transport.get_extra_info("peername")

    def settimeout(self, timeout_s: float) -> None:
        self._timeout_s = timeout_s

    def gettimeout(self) -> float:
        return self._timeout_s

    def setsockopt(self, *_option: int) -> None:
        """Without effect."""

    def send(self, data: memoryview) -> int:
        if not self._program.is_killed:
            self._transport.write(bytes(data))
        return len(data)

    def recv_into(self, buffer: memoryview) -> int:
        while not self._received and not self.is_closed_by_peer:
            self._has_news.clear()
            self._program.wait(self._wait_for_news())
        count = min(len(buffer), len(self._received))
        buffer[:count] = self._received[:count]
        del self._received[:count]
        return count

    async def _wait_for_news(self) -> None:
        await self._in_time(self._has_news.wait)

    def close(self) -> None:
        if not self._program.loop.is_closed():
            self._transport.close()
