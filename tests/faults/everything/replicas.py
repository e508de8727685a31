"""Compares the replicas on the nodes' disks, and has the recipes in which a log loss follows a compaction (S25)."""

import contextlib
import shutil
from collections import defaultdict
from pathlib import Path

from tests.faults.everything.evidence import STATE
from tests.faults.everything.world import World
from tests.faults.harness.checkers.replica_agreement import differences
from tests.faults.harness.checkers.replica_logs import Segment, replica_folders
from tests.faults.harness.cluster import Node

PRICES = "prices"
"""The prefix of compacted topics whose keys are written seldom. The applications' writes would hide a lost key."""
COMPACTED = (STATE, PRICES, "__")
SETTINGS = ("cleanup.policy=compact", "segment.bytes=1024", "min.cleanable.dirty.ratio=0.01")
PADDING = "." * 600
"""With it, each record fills a segment."""


def lasting_differences(world: World) -> list[tuple[str, str]]:
    """Return (partition, difference) for the replicas that don't come to agree. All nodes must be well."""
    found: list[tuple[str, str]] = []

    def agree() -> bool:
        with contextlib.suppress(FileNotFoundError):  # the cleaner has just replaced a file
            found[:] = _differences(world.nodes)
            return not found
        return False

    world.advisor.give_time(agree)
    world.evidence.counts["comparisons of all replicas"] += 1
    return found


def _differences(nodes: list[Node]) -> list[tuple[str, str]]:
    folders: defaultdict[str, dict[int, Path]] = defaultdict(dict)
    for node in nodes:
        for folder in {segment.parent for segment in node.directory.glob("data/*/*.log")}:
            if not folder.name.endswith(".deleted"):
                folders[folder.name][node.node_id] = folder
    return [
        (name.rpartition(".")[0], text)
        for name, replicas in sorted(folders.items())
        for text in differences(
            {node_id: _segments(folder) for node_id, folder in replicas.items()},
            is_compacted=name.startswith(COMPACTED),
        )
    ]


def _segments(folder: Path) -> list[Segment]:
    return [Segment(path.name, int(path.stem), path.read_bytes()) for path in sorted(folder.glob("*.log"))]


# --- docs/guides/compaction.md ----------------------------------------------------------------------------------------


def _compact_without_one(world: World) -> list[Node]:
    """Stop a node, and let the others remove an old value. Return the nodes, of which the stopped one is the first."""
    behind, *others = nodes = world.chance.sample(world.nodes, len(world.nodes))
    topic = f"{PRICES}-{next(world.shared.numbers)}"
    world.advisor.complete("topic", "create", topic, "-p", "1", *(word for one in SETTINGS for word in ("-c", one)))

    def write(keys: str, value: str) -> None:
        for key in keys:
            world.advisor.complete("produce", topic, "-k", key, f"{value} {key}{PADDING}")

    def has_compacted(node: Node) -> bool:
        with contextlib.suppress(FileNotFoundError):
            (folder,) = replica_folders(node.directory, topic, 0)
            return not any(b"old a" in segment.content for segment in _segments(folder))
        return False

    write("abc", "old")
    world.wait_well()
    world.stop(behind)
    write("axx", "new")
    world.go_on()
    world.advisor.wait(lambda: all(map(has_compacted, others)), "the running nodes have compacted")
    return nodes


def compacted_recovery(world: World) -> None:
    """Two nodes compact while the third is down. They are lost, the third recovers, and they return with their data."""
    survivor, *lost = _compact_without_one(world)
    world.stop(*lost)
    world.start(survivor)
    world.advisor.facts.add("nodes are lost")
    world.wait_ready()
    world.advisor.facts.clear()
    world.start(*lost)


def compacted_election(world: World) -> None:
    """Two nodes compact while the third is down. It wins an unclean election, and one of them returns with its data."""
    behind, compacted, emptied = _compact_without_one(world)
    world.stop(compacted, emptied)
    with world.removing():
        shutil.rmtree(emptied.directory / "data")
        (emptied.directory / "data").mkdir()
    world.start(behind, emptied)
    world.wait_ready()

    def is_led_by_the_running() -> bool:
        world.advisor.run("partition", "transfer-leader", "--unclean")
        rows = behind.ask("/v3/clusters/-/partitions")["data"]
        return all(row["leader_id"] in (behind.node_id, emptied.node_id) for row in rows)

    world.advisor.wait(is_led_by_the_running, "every partition has a leader", postpones="kraft")
    world.start(compacted)
