"""A node under a cap of 1 GiB that notes the longest iteration of its event loop, in CPU time of the loop's thread.

It keeps its figures as doubles in the file `probe` of its directory, which the bench reads and sets to 0. SIGUSR2 makes
it return its free memory to the kernel.
"""

import asyncio
import ctypes
import gc
import mmap
import resource
import selectors
import signal
import threading
from pathlib import Path
from time import monotonic, thread_time
from typing import Any, Final

from kraft_bundle import put_packages_first
from kraft_bundle.server import main

CAP_BYTES: Final = 1 << 30
ITERATION, WITHOUT_COLLECTOR, WHOLE_COLLECTION, WAITS_SINCE, CALLBACK = range(5)
"""The longest iteration; the longest without the garbage collector's time; the longest collection of frozen objects,
which a timer begins and which counts for no iteration; since when the loop has had nothing to do, or 0; the longest
callback, which is measured only if the file has a negative number there at the start."""
FIGURES_BYTES: Final = 5 * 8


def measure(figures: "memoryview[float]") -> None:
    """An iteration lasts from one wait for the sockets to the next."""
    put_packages_first()
    from api.process import garbage_collection  # noqa: PLC0415 - only importable now

    select = selectors.DefaultSelector.select
    loop_thread = threading.get_ident()
    collect_all = garbage_collection.collect_all
    began_s = thread_time()
    collector_s = 0.0

    def on_collection(phase: str, _: object) -> None:
        nonlocal collector_s
        if threading.get_ident() == loop_thread:
            collector_s += thread_time() if phase == "stop" else -thread_time()

    def measured_select(selector: Any, timeout: float | None = None) -> Any:
        nonlocal began_s, collector_s
        if threading.get_ident() != loop_thread:
            return select(selector, timeout)
        iteration_s = thread_time() - began_s
        figures[ITERATION] = max(figures[ITERATION], iteration_s)
        figures[WITHOUT_COLLECTOR] = max(figures[WITHOUT_COLLECTOR], iteration_s - collector_s)
        figures[WAITS_SINCE] = 0.0 if timeout == 0 else monotonic()
        events = select(selector, timeout)
        figures[WAITS_SINCE] = 0.0
        began_s = thread_time()
        collector_s = 0.0
        return events

    def measured_collect_all() -> None:
        nonlocal began_s, collector_s
        before_s = thread_time()
        collect_all()
        figures[WHOLE_COLLECTION] = max(figures[WHOLE_COLLECTION], thread_time() - before_s)
        began_s = began_s + thread_time() - before_s
        collector_s = 0.0

    def measured_run(handle: asyncio.Handle) -> None:
        before_s = thread_time() - began_s
        run(handle)
        figures[CALLBACK] = max(figures[CALLBACK], thread_time() - began_s - before_s)

    if figures[CALLBACK] < 0:
        run = asyncio.Handle._run  # noqa: SLF001 - asyncio has no hook
        setattr(asyncio.Handle, "_run", measured_run)  # noqa: B010 - mypy forbids the assignment
    garbage_collection.collect_all = measured_collect_all
    gc.callbacks.append(on_collection)
    setattr(selectors.DefaultSelector, "select", measured_select)  # noqa: B010 - mypy forbids the assignment


if __name__ == "__main__":
    resource.setrlimit(resource.RLIMIT_DATA, (CAP_BYTES, CAP_BYTES))
    signal.signal(signal.SIGUSR2, lambda *_: ctypes.CDLL(None).malloc_trim(0))
    with Path("probe").open("r+b") as file:
        measure(memoryview(mmap.mmap(file.fileno(), 0)).cast("d"))
    main()
