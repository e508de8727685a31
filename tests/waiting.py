"""Waits for a state that no event announces: `until` on an event loop, `wait_until` in a thread that may block."""

import asyncio
import time
from collections.abc import Callable

SOME_STATE = "what the test waits for"


async def until(condition: Callable[[], object], what: str = SOME_STATE, *, timeout_s: float = 60.0) -> None:
    """Poll `condition` until it holds; fail with `what`, a sentence that says what should have happened."""
    now_s = asyncio.get_running_loop().time
    deadline_s = now_s() + timeout_s
    while not condition():
        if now_s() > deadline_s:
            raise AssertionError(f"after {timeout_s:.1f} s still not: {what}")
        await asyncio.sleep(0.005)


def wait_until(condition: Callable[[], object], what: str = SOME_STATE, *, timeout_s: float = 60.0) -> None:
    """As `until`; it asks less often, since a question to another process costs more."""
    deadline_s = time.monotonic() + timeout_s
    while not condition():
        if time.monotonic() > deadline_s:
            raise AssertionError(f"after {timeout_s:.1f} s still not: {what}")
        time.sleep(0.02)  # sleeps: another process's state, which nothing announces
