"""A new controller knows since when the previous leader is silent, and blames no broker for its own stall."""

import asyncio
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest

from broker.controller.active_controller import AFTER_STALL_S, ActiveController
from kraft.status import RoleChange
from metadata.image import Image
from tests.broker.stand_in_node import stand_in_node

ME = 1


class Quorum:
    """The test elects the leader; every barrier returns at once."""

    def __init__(self) -> None:
        self.is_leader = False
        self.leader_id: int | None = None
        self.term = 0
        self._callbacks: list[Callable[[RoleChange], None]] = []

    def on_deaths_change(self, _callback: object) -> None:
        pass

    def on_role_change(self, callback: Callable[[RoleChange], None]) -> None:
        self._callbacks.append(callback)

    async def barrier(self, *, timeout_s: float) -> None:
        assert timeout_s > 0

    def elect(self, leader_id: int | None, *, silent_ms: int = 0) -> None:
        self.term, self.leader_id, self.is_leader = self.term + 1, leader_id, leader_id == ME
        change = RoleChange(self.term, leader_id, is_leader=self.is_leader, leader_silent_ms=silent_ms)
        for callback in self._callbacks:
            callback(change)


class RecordingController:
    """A controller that records with which silences it was activated."""

    undecided = ()
    hold = SimpleNamespace(broker_ids=lambda _now_ms: ())

    def __init__(self) -> None:
        self.activations: asyncio.Queue[dict[int, int]] = asyncio.Queue()
        self.ticks: asyncio.Queue[float] = asyncio.Queue()

    def activate(self, _: Image, now_ms: int, last_contact_ms: dict[int, int]) -> None:
        assert now_ms >= max(last_contact_ms.values(), default=0)
        self.activations.put_nowait(last_contact_ms)

    def awaited_brokers(self, *_: Any) -> tuple[()]:
        return ()

    def upgrade_new_cluster(self, *_: Any) -> None:
        return None

    def tick(self, *_: Any) -> list[Any]:
        self.ticks.put_nowait(asyncio.get_running_loop().time())
        return []


class Clock:
    now_ms = 10_000.0

    def monotonic_ms(self) -> float:
        return self.now_ms


@pytest.fixture
async def world():
    quorum, recorder, clock = Quorum(), RecordingController(), Clock()
    machine = SimpleNamespace(new_id=lambda: pytest.fail("nothing is created"))
    config = SimpleNamespace(broker_session_timeout_ms=None)
    active = ActiveController(
        stand_in_node(broker_id=ME, quorum=quorum, clock=clock, machine=machine, config=config), recorder
    )
    running = asyncio.ensure_future(active.run())
    yield quorum, recorder, clock
    running.cancel()


async def test_the_silence_of_a_dead_leader_counts_from_its_last_message(world):
    quorum, recorder, clock = world
    quorum.elect(2)
    quorum.elect(None, silent_ms=600)
    clock.now_ms += 250
    quorum.elect(ME, silent_ms=850)
    assert await recorder.activations.get() == {2: 9_400}


async def test_a_controller_elected_twice_in_a_row_reports_no_silent_leader(world):
    quorum, recorder, clock = world
    quorum.elect(2)
    quorum.elect(ME, silent_ms=500)
    assert await recorder.activations.get() == {2: 9_500}
    clock.now_ms += 60_000
    quorum.elect(None, silent_ms=60_500)
    quorum.elect(ME, silent_ms=60_500)
    assert await recorder.activations.get() == {}


async def test_after_its_own_stall_a_controller_leaves_time_for_heartbeats_before_it_fences(world):
    quorum, recorder, clock = world
    quorum.elect(ME)
    stalled_s = await recorder.ticks.get()
    clock.now_ms += 4_000
    assert await recorder.ticks.get() - stalled_s >= AFTER_STALL_S
