"""Starts threads, and turns the system's refusal of one into an OSError that says what to do."""

import asyncio
import os
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Final

LIMIT_ADVICE: Final = "raise the limit of threads (ulimit -u, systemd's TasksMax, or the container's limit of pids)"


class NoThreadError(OSError):
    """The system allows no further thread at the moment."""


def start_thread(work: Callable[[], object], name: str) -> threading.Thread:
    """Run `work` in a new thread, which does not delay the end of the process. Raises NoThreadError."""
    thread = threading.Thread(target=work, name=name, daemon=True)
    try:
        thread.start()
    except RuntimeError:
        raise NoThreadError(f"can't start the thread {name}: {LIMIT_ADVICE}") from None
    return thread


def watch_children_without_threads(loop: asyncio.AbstractEventLoop) -> None:
    """Let asyncio wait for child processes through descriptors where the kernel can, as it does from Python 3.12 on.

    Otherwise it starts a thread after each child, and leaves the child running if that thread is refused.
    """
    if sys.version_info < (3, 12):
        with suppress(AttributeError, OSError):
            os.close(os.pidfd_open(os.getpid()))
            watcher = asyncio.PidfdChildWatcher()
            watcher.attach_loop(loop)
            asyncio.set_child_watcher(watcher)
