"""A node under a cap of 1 GiB that notes the longest turn of its event loop, in CPU time of the loop's thread.

It keeps two doubles in the file `probe` of its directory, which the bench reads and sets to 0: the longest turn, and
the longest without the garbage collector's time. SIGUSR2 makes it return its free memory to the kernel.
"""

import ctypes
import gc
import mmap
import resource
import selectors
import signal
import threading
from pathlib import Path
from time import thread_time
from typing import Any, Final

from kraft_bundle.server import main

CAP_BYTES: Final = 1 << 30


def measure(figures: "memoryview[float]") -> None:
    """A turn lasts from one wait for the sockets to the next."""
    select, loop_thread = selectors.DefaultSelector.select, threading.get_ident()
    began_s, collector_s = thread_time(), 0.0

    def on_collection(phase: str, _: object) -> None:
        nonlocal collector_s
        if threading.get_ident() == loop_thread:
            collector_s += thread_time() if phase == "stop" else -thread_time()

    def measured_select(selector: Any, timeout: float | None = None) -> Any:
        nonlocal began_s, collector_s
        if threading.get_ident() != loop_thread:
            return select(selector, timeout)
        turn_s = thread_time() - began_s
        figures[0], figures[1] = max(figures[0], turn_s), max(figures[1], turn_s - collector_s)
        events = select(selector, timeout)
        began_s, collector_s = thread_time(), 0.0
        return events

    gc.callbacks.append(on_collection)
    setattr(selectors.DefaultSelector, "select", measured_select)  # noqa: B010 - mypy forbids the assignment


if __name__ == "__main__":
    resource.setrlimit(resource.RLIMIT_DATA, (CAP_BYTES, CAP_BYTES))
    signal.signal(signal.SIGUSR2, lambda *_: ctypes.CDLL(None).malloc_trim(0))
    with Path("probe").open("r+b") as file:
        measure(memoryview(mmap.mmap(file.fileno(), 0)).cast("d"))
    main()
