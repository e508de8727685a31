"""The recipes in which machines lose their power, so that their nodes need the redo logs (S26, S27)."""

import contextlib
import shutil
import signal
import time
from collections.abc import Callable, Iterator, Sequence

from tests.faults.everything.world import AHEAD, World
from tests.faults.harness.battlefield import calls_can_fail
from tests.faults.harness.cluster import Node
from tests.faults.harness.disks import redo_logs
from tests.faults.harness.disks.power_failure import undo_unsynced
from tests.faults.harness.disks.preload import FailingCalls

START_S = 2.0
"""A power failure within this time after a start often hits the replay or the recovery of the logs."""


def power_failure(world: World) -> None:
    """One machine or all lose their power, and sometimes again while they start."""
    if not _can_fail_power(world):
        return
    victims = world.chance.choice((world.nodes, world.nodes, [world.chance.choice(world.nodes)]))
    with _recorded(world, victims, damaged=world.chance.choice(victims)) as fail_power:
        fail_power()
        if world.chance.random() < 0.5:
            world.start(*victims)
            time.sleep(world.chance.uniform(0, START_S))  # sleeps: the seed draws the moment of the power failure
            fail_power()
    world.start(*victims)


def lost_redo_log(world: World) -> None:
    """All machines lose their power, and the redo log of one is then missing or damaged."""
    if not _can_fail_power(world):
        return
    victim = world.chance.choice(world.nodes)
    with _recorded(world, world.nodes, damaged=victim) as fail_power:
        fail_power()
    file, how = redo_logs.file_of(victim), world.chance.choice([*redo_logs.LOSSES])
    if file.exists():  # by default, a node creates it only after many appends
        redo_logs.LOSSES[how](file)
        world.evidence.counts["redo logs lost"] += 1
    world.start(*world.nodes)


def _can_fail_power(world: World) -> bool:
    if not calls_can_fail():
        world.evidence.counts["power cuts left out for lack of a C compiler"] += 1
    return calls_can_fail()


@contextlib.contextmanager
def _recorded(world: World, nodes: Sequence[Node], *, damaged: Node) -> Iterator[Callable[[], None]]:
    """Restart these nodes so that their unsynced changes are recorded, and yield a function that fails their power.

    Only the node `damaged` may get holes that its redo log can't fill.
    """
    calls = {node: FailingCalls(node.directory) for node in nodes}
    usual = {node: node.environment for node in nodes}

    def fail_power() -> None:
        world.advisor.down.update(nodes)
        for node in nodes:
            node.signal(signal.SIGKILL)
        for node in nodes:
            node.kill()
            journal, is_spared = calls[node].journal, node is not damaged
            taken = undo_unsynced(journal, node.directory, world.chance, spares_segments=is_spared)
            world.evidence.counts.update(taken.counts)

    try:
        for node in nodes:
            world.stop(node, may_kill=False)
            node.environment = {**usual[node], **calls[node].environment(with_journal=True)}
            world.start(node)
            world.wait_ready()
        world.resume(AHEAD)
        world.wait_well()
        world.go_on()
        time.sleep(world.chance.uniform(2, 8))  # sleeps: the redo logs come into use, and some of their syncs fall due
        world.pause(AHEAD)
        world.go_on()
        yield fail_power
    finally:
        for node in nodes:
            node.environment = usual[node]
            calls[node].close()
    for node in nodes:
        shutil.rmtree(calls[node].journal)
