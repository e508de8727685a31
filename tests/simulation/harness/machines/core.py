"""A machine's core, and the node's real `WorkQueue` on it.

Work takes no virtual time unless a run charges for it. So in half of the runs the seed declares iterations long, and
clients' work then passes through the queue. That finds rules which rely on a request being handled at once.
"""

import asyncio
from collections.abc import Callable, Iterable
from contextvars import Context
from random import Random
from typing import Final

from runtime.background.work_queue import ITERATION_S, WorkQueue
from tests.simulation.harness.machines.virtual_loop import OsProcess, VirtualLoop, current_process

CROWDED_SHARES: Final = (0.0, 0.02, 0.0, 0.2)
"""The share of requests that meet a long iteration, of which the seed chooses one."""
CROWDED_ITERATION_S: Final = 0.001


class Core:
    def __init__(self, loop: VirtualLoop) -> None:
        self.loop = loop
        self.can_be_full = False
        self.crowded_share = 0.0
        self.rng = Random(0)
        self.cpu_s = 0.0
        self.iteration_s = 0.0
        """What has been charged in the running iteration. The loop's clock does not include it yet."""

    def new_queue(self) -> WorkQueue:
        """Return the queue of a new process. The budget of calls needs the class that a real node has."""
        return SimulatedQueue(self) if self.can_be_full else WorkQueue(now_s=self.loop.time, cpu_s=self.loop.time)

    def charge(self, cost_s: float) -> None:
        """Let the running callback take this long. Its process stands still for that time after the iteration."""
        if not self.iteration_s:
            self.loop.call_soon(self._stand_still, current_process(), context=Context())
        self.cpu_s += cost_s
        self.iteration_s += cost_s

    def _stand_still(self, os_process: OsProcess) -> None:
        os_process.be_busy(self.iteration_s)
        self.iteration_s = 0.0


class SimulatedQueue(WorkQueue):
    def __init__(self, core: Core) -> None:
        super().__init__(now_s=lambda: core.loop.time() + core.iteration_s, cpu_s=lambda: core.cpu_s)
        self._core = core

    def must_wait(self) -> bool:
        core = self._core
        if self.is_in_use or not (core.crowded_share or core.iteration_s):
            return super().must_wait()
        return core.iteration_s >= ITERATION_S or core.rng.random() < core.crowded_share

    def call_in_next_iteration(self, callback: Callable[[], None]) -> None:
        asyncio.get_running_loop().call_later(CROWDED_ITERATION_S, callback, context=self._context)


def crowd_cores(cores: Iterable[Core], seed: int) -> None:
    """Let the seed decide how often the iterations of these cores are long."""
    rng = Random(f"{seed} cores")
    share = rng.choice(CROWDED_SHARES)
    for core in cores:
        core.can_be_full, core.crowded_share, core.rng = True, share, Random(rng.random())
