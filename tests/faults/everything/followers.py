"""The recipe in which followers have records that are not committed yet, while consumers read from them (S31)."""

import contextlib
import signal
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from tests.faults.everything.clients import RACK_GROUPS
from tests.faults.everything.evidence import Watermark
from tests.faults.everything.records import PARTITION_NAMES
from tests.faults.everything.world import World
from tests.faults.harness.clients.client import DoubtfulError, NotSentError
from tests.faults.harness.cluster import Node
from tests.faults.harness.racks import rack_of

FROZEN_S = 3.0
"""Longer than a reader needs for a record, and shorter than a broker's session, so the frozen node stays in sync."""
POLL_INTERVAL_S = 0.2


def frozen_follower(world: World) -> None:
    """Each node stands still in turn, so the readers' follower has records beyond the high watermark."""
    nodes = world.chance.sample(world.nodes, len(world.nodes))
    for shift in range(len(nodes)):
        leader, near, frozen = nodes[shift:] + nodes[:shift]
        _move_readers(world, near)
        epochs = {name: row["leader_epoch"] for name, row in _led_by(leader).items()}
        with ThreadPoolExecutor() as threads, _standing_still(frozen):
            writes = [threads.submit(_write, world, leader, name) for name in epochs]
            polls = _watch(leader, epochs)
        for write in writes:
            write.result()
        world.wait_well()
        # A leader that was replaced meanwhile may have reported an outdated high watermark.
        kept = {name for name, row in _led_by(leader).items() if row["leader_epoch"] == epochs.get(name)}
        for at_s, name, row in polls:
            if name in kept and row["high_watermark"] is not None:
                world.evidence.watermarks.append(Watermark(name, row["high_watermark"], at_s))
                is_behind = row["high_watermark"] < row["log_end_offset"]
                world.evidence.counts["high watermarks seen below the log's end"] += is_behind
    world.reader_rack = None


def _move_readers(world: World, near: Node) -> None:
    """Restart the readers in this node's rack. New connections also end any stay at a leader."""
    world.pause(*RACK_GROUPS)
    world.reader_rack, before = rack_of(near), len(world.evidence.deliveries)
    world.resume(*RACK_GROUPS)
    world.advisor.wait_for_service(
        lambda: {got.reader for got in world.evidence.deliveries[before:]}.issuperset(RACK_GROUPS),
        "the readers with a rack get records",
    )


@contextlib.contextmanager
def _standing_still(node: Node) -> Iterator[None]:
    node.signal(signal.SIGSTOP)
    try:
        yield
    finally:
        node.signal(signal.SIGCONT)


def _write(world: World, leader: Node, partition: str) -> None:
    with leader.client() as client:
        sent, _ = world.shared.send(client, partition, world.shared.new_texts("held", 3))
    world.evidence.sends.append(sent)


def _watch(leader: Node, names: Iterable[str]) -> list[tuple[float, str, Any]]:
    """Ask the leader about its partitions for `FROZEN_S`. Return when each request began, a partition and its state."""
    polls, end_s = [], time.monotonic() + FROZEN_S
    while (began_s := time.monotonic()) < end_s:
        polls += [(began_s, name, row) for name, row in _led_by(leader, names).items()]
        time.sleep(POLL_INTERVAL_S)  # sleeps: the time between two polls
    return polls


def _led_by(node: Node, partitions: Iterable[str] = PARTITION_NAMES) -> dict[str, Any]:
    """Return the state of those of these partitions that the node says it leads."""
    rows = {}
    for name in partitions:
        topic, _, index = name.rpartition("-")
        with contextlib.suppress(NotSentError, DoubtfulError), node.client(timeout_s=FROZEN_S) as client:
            answer = client.get(f"/v3/clusters/-/topics/{topic}/partitions/{index}")
            if answer.status == 200 and answer.json()["leader_id"] == node.node_id:
                rows[name] = answer.json()
    return rows
