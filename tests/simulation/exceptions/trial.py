"""One trial: a client meets a bug and retries, another client does the same work, and both check the results."""

import asyncio
import contextlib
import gc
from types import FrameType
from typing import Final

from tests.simulation.exceptions.clients import BlockedError, FinalError, pause
from tests.simulation.exceptions.planting import PlantedError, path_of
from tests.simulation.exceptions.world import World, running_node_id

PHASE_S_MAX: Final = 400
LEAK_WAITS_S: Final = (0.1, 1, 5, 30)
"""A count may stay up while a request without a client runs to its timeout."""
LOADED_STATE: Final = tuple(
    f"broker/{name}/" for name in ("coordination", "groups", "schedules", "schemas", "shares", "transactions")
)


class Trial:
    def __init__(self, world: World, kind: type) -> None:
        self.world = world
        self.has_interrupted_state = False
        """Whether the bug has passed through code with state that is loaded from a log."""
        self.final_error = ""
        self.ended_requests_count = self.reloads_count = 0
        self._kind = kind
        self._unlucky = kind(world, "a")
        self._other = kind(world, "b")
        self._usual_counts: dict[str, int] = {}

    async def prepare(self, *, warms_up: bool = True) -> None:
        """Start the cluster. A first run of the scenario fills the caches that would cost half of each trial."""
        world = self.world
        await world.begin()
        await self._kind.prepare_cluster(world)
        if warms_up:
            first = self._kind(world, "w")
            await first.prepare()
            await first.act()
            await first.check()
            await first.state()
            await first.end()
        await self._unlucky.prepare()
        await self._other.prepare()
        await world.disconnect_clients()
        await pause(0.5)
        self._usual_counts = world.counts()
        world.step = ""

    def raise_at(self, frame: FrameType) -> None:
        """Raise the bug in the line that this frame is about to run."""
        self.world.buggy_node_id = running_node_id()
        while frame is not None:
            self.has_interrupted_state |= path_of(frame).startswith(LOADED_STATE)
            frame = frame.f_back
        raise PlantedError

    async def run(self, planting: contextlib.AbstractContextManager) -> None:
        world = self.world
        with planting:
            is_unlucky_done = await self._attempt(self._unlucky.act())
            await pause(0.02)
            await world.disconnect_clients()
        gc.collect(0)  # reports the exceptions that nobody has taken from a future
        world.is_bug_over = True
        is_other_done = await self._attempt(self._other.act())
        if is_unlucky_done and is_other_done:
            await self._attempt(self._check([self._unlucky, self._other]))
        elif is_other_done:
            await self._attempt(self._check([self._other]))
        for scenario in (self._unlucky, self._other):
            await scenario.end()
        await self._attempt(self._check_counts())
        self.ended_requests_count = sum(node.client_bugs.count for node in world.nodes)
        self.reloads_count = sum(node.client_bugs.reloads_count for node in world.nodes)

    async def _attempt(self, work) -> bool:
        world = self.world
        try:
            async with asyncio.timeout(PHASE_S_MAX):
                await work
        except (BlockedError, TimeoutError) as error:
            world.note("blocked", repr(error))
        except FinalError as error:
            self.final_error = str(error)[:300]
            if world.is_bug_over:
                world.note("blocked", repr(error))
        else:
            return True
        return False

    async def _check(self, scenarios: list) -> None:
        """Check the histories, and that the nodes' memory agrees with their logs."""
        for scenario in scenarios:
            await scenario.check()
        if self.has_interrupted_state or self.world.buggy_node_id is None:
            in_memory = [await scenario.state() for scenario in scenarios]
            self.world.reload_all()
            await pause(0.01)
            in_logs = [await scenario.state() for scenario in scenarios]
            if in_memory != in_logs:
                self.world.note("differs", f"{in_memory} became {in_logs}")

    async def _check_counts(self) -> None:
        world = self.world
        if world.stop is not None:
            return  # the node has new counts
        for wait_s in LEAK_WAITS_S:
            await world.disconnect_clients()
            counts = world.counts()
            leaks = {name: counts[name] - usual for name, usual in self._usual_counts.items() if counts[name] != usual}
            if not leaks:
                return
            await pause(wait_s)
        world.note("leak", leaks)

    def outcome(self) -> str:
        """Return the worst outcome that applies, as a key of `outcomes.OUTCOMES`."""
        world = self.world
        kinds = {kind for kind, _ in world.faults}
        if world.stop is not None and not _is_planted(world.stop):
            kinds.add("stopped later")
        for kind in ("history", "differs", "blocked", "stopped later", "leak"):
            if kind in kinds:
                return kind
        if world.stop is not None:
            return "stopped"
        if self.final_error or world.silences:
            return "final error"
        return "reloaded" if self.reloads_count else "retried"


def _is_planted(error: BaseException | None) -> bool:
    if isinstance(error, BaseExceptionGroup):
        return any(map(_is_planted, error.exceptions))
    return error is not None and (isinstance(error, PlantedError) or _is_planted(error.__context__))
