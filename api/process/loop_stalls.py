"""Logs which code was running when the node's event loop stalled.

A task wakes regularly and postpones an alarm (SIGALRM), so the alarm rings only while that task is late. Python runs
the signal's handler on the loop's thread, in the middle of the slow code, and the handler notes the stack.

Compiled code has no Python frames, and delays the handler until it calls or returns to Python code. The stack then ends
at its caller, which may be asyncio itself. So the log also names the loop's callback, with its task or protocol.
"""

import asyncio
import signal
from collections import Counter
from functools import partial
from time import monotonic, thread_time
from types import FrameType
from typing import Final, NamedTuple

from broker.event_log import logger
from runtime.background.timer import Timer
from runtime.system.threads import NoThreadError, start_thread

CHECK_S: Final = 0.1
STALL_S: Final = 0.1
"""How late the task must be to log a stall. A stall can begin up to `CHECK_S` before the task is due."""
SAMPLE_S: Final = 0.05
SAMPLE_SHARE: Final = 0.1
"""In a long stall, the next alarm comes after this share of the stall's length, so that an hour has about 100 alarms.

Each signal waits in a socket of asyncio until the stall ends. That holds under 300, and would then drop a SIGTERM.
"""
HANG_S: Final = 5.0
"""After this time a stall is logged although it has not ended, because it may never end."""
QUIET_S: Final = 60.0
"""For this time after a line, only a stall that is twice as long gets another line."""
FRAMES_MAX: Final = 12
_RUN_CALLBACK: Final = getattr(getattr(asyncio.Handle, "_run", None), "__code__", None)
"""The private code that runs each callback. If a Python lacks it, a stall is logged with only its stack."""


class _Location(NamedTuple):
    """The code that the loop's thread runs. It has only names, because values could be records or passwords."""

    callback: str | None
    """The loop's callback, or None if the loop was waiting: then the process was paused, or another thread ran."""
    stack: tuple[str, ...]
    """The Python frames within the callback, innermost first."""


class LoopStalls:
    """Watches the event loop of the main thread, and owns the process's SIGALRM while it runs."""

    def __init__(self) -> None:
        self._due_s = self._sampled_s = self._cpu_s = 0.0
        self._locations = Counter[_Location]()
        """The milliseconds that the present stall has spent at each location."""
        self._is_sampling = False
        """Whether the handler sets the next alarm. An interval timer would also ring while the handler can't run."""
        self._is_hang_logged = False
        self._quiet_until_s = self._logged_s = 0.0
        self._left_out = 0

    async def run(self) -> None:
        """Log stalls until the task is cancelled."""
        earlier_handler = signal.signal(signal.SIGALRM, self._on_alarm)
        signal.siginterrupt(signal.SIGALRM, False)  # noqa: FBT003 - the kernel restarts interrupted system calls
        try:
            while True:
                self._due_s = self._sampled_s = monotonic() + CHECK_S
                self._cpu_s = thread_time()
                self._is_hang_logged = False
                self._locations.clear()
                self._is_sampling = True
                signal.setitimer(signal.ITIMER_REAL, CHECK_S + SAMPLE_S)
                await asyncio.sleep(CHECK_S)
                if self._locations:
                    self._stop_sampling()
                    self._on_late()
        finally:
            self._stop_sampling()
            signal.signal(signal.SIGALRM, earlier_handler)

    def _stop_sampling(self) -> None:
        self._is_sampling = False  # first, or the handler of an alarm that has just rung would set another
        signal.setitimer(signal.ITIMER_REAL, 0)

    def _on_alarm(self, _number: int, frame: FrameType | None) -> None:
        now_s = monotonic()
        elapsed_s = now_s - self._sampled_s
        self._sampled_s = now_s  # before any call, or an alarm that interrupts it would count this time again
        self._locations[_location_of(frame)] += round(1000 * elapsed_s)
        if self._is_sampling:
            signal.setitimer(signal.ITIMER_REAL, max(SAMPLE_S, SAMPLE_SHARE * (now_s - self._due_s)))
        if now_s - self._due_s >= HANG_S and not self._is_hang_logged:
            self._is_hang_logged = True  # before the report, because the next alarm can interrupt this handler
            # The interrupted code may hold the log's lock, so this thread must not wait for that lock. An exception
            # would be raised in that code too.
            try:
                start_thread(partial(logger().error, "event loop hangs", **self._fields(now_s)), "hang-report")
            except NoThreadError:
                self._is_hang_logged = False

    def _on_late(self) -> None:
        now_s = monotonic()
        if (late_s := now_s - self._due_s) < STALL_S:
            return
        if now_s < self._quiet_until_s and late_s < 2 * self._logged_s:
            self._left_out += 1
            return
        logger().warning("event loop stalled", **self._fields(now_s), left_out=self._left_out)
        self._quiet_until_s = now_s + QUIET_S
        self._logged_s = late_s
        self._left_out = 0

    def _fields(self, now_s: float) -> dict[str, object]:
        """Return the stall's length, and the location at which it has spent most of its time."""
        ((location, _),) = self._locations.most_common(1)
        late_ms = round(1000 * (now_s - self._due_s))
        cpu_ms = round(1000 * (thread_time() - self._cpu_s))
        return {"late_ms": late_ms, "cpu_ms": cpu_ms, "callback": location.callback, "stack": list(location.stack)}


_ON_ALARM: Final = LoopStalls._on_alarm.__code__  # noqa: SLF001 - of this module


def _location_of(frame: FrameType | None) -> _Location:
    stack: list[str] = []
    while frame is not None:
        if (code := frame.f_code) is _RUN_CALLBACK:
            return _Location(_name_of(frame.f_locals.get("self")), tuple(stack))
        if code is _ON_ALARM:
            stack.clear()  # an alarm has interrupted the previous alarm's handler, which is no part of the slow code
        elif len(stack) < FRAMES_MAX:
            stack.append(f"{frame.f_globals.get('__name__')}:{frame.f_lineno} {code.co_qualname}")
        frame = frame.f_back
    if _RUN_CALLBACK is None:
        return _Location("unknown", tuple(stack))
    return _Location(None, tuple(stack[:1]))


def _name_of(handle: object) -> str:
    """Return the name of the function that an `asyncio.Handle` calls, or of the task or protocol that it serves."""
    callback = getattr(handle, "_callback", None)
    callback = getattr(callback, "func", callback)  # a `functools.partial`
    owner = getattr(callback, "__self__", None)
    if isinstance(owner, asyncio.Task):
        return f"{_qualified_name(owner.get_coro())} in the task {owner.get_name()!r}"
    if isinstance(owner, Timer):
        return _qualified_name(getattr(handle, "_args", [None])[0])
    if isinstance(owner, asyncio.BaseTransport):
        return f"{_qualified_name(callback)} for {_qualified_name(getattr(owner, '_protocol', None))}"
    return _qualified_name(callback)


def _qualified_name(thing: object) -> str:
    return str(getattr(thing, "__qualname__", type(thing).__qualname__))
