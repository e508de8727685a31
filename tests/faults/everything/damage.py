"""The recipe in which disks damage all replicas of every partition, each in another batch (S18)."""

import contextlib
from collections import defaultdict
from pathlib import Path

from tests.faults.everything.replicas import COMPACTED
from tests.faults.everything.world import World
from tests.faults.harness.disks.bit_rot import batch_spans, choose_bits
from tests.waiting import wait_until

REPAIRED_WITHIN_S = 240
"""The scrub begins a minute after a start."""


def bit_rot(world: World) -> None:
    """Bits flip in all replicas, and a node is killed. Only readers and the scrub find the bits."""
    world.stop(*world.nodes, may_kill=False)
    flipped = _flip_bits(world)
    for node in world.nodes:
        (node.directory / "data" / "scrub-position").unlink(missing_ok=True)
    world.start(*world.nodes)
    victim = world.chance.choice(world.nodes)
    wait_until(victim.is_ready, "a node is ready")
    victim.kill()
    victim.start()
    wait_until(lambda: not any(map(_has_bit, flipped.items())), "all bits are repaired", timeout_s=REPAIRED_WITHIN_S)
    world.evidence.counts["flipped bits repaired"] += len(flipped)
    # The disks now count as failing, until their nodes restart.
    world.stop(*world.nodes, may_kill=False)
    world.start(*world.nodes)


def _flip_bits(world: World) -> dict[Path, bytes]:
    """Return the new content of each damaged file."""
    partitions = defaultdict[str, dict[int, dict[Path, bytes]]](dict)
    for node in world.nodes:
        for file in sorted(node.directory.glob("data/*/*.log")):
            partitions[file.parent.name].setdefault(node.node_id, {})[file] = file.read_bytes()
    flipped = {}
    for name, replicas in sorted(partitions.items()):
        offsets = [
            [span.offset for data in files.values() for span in batch_spans(data)] for files in replicas.values()
        ]
        if len(replicas) == len(world.nodes) and all(offsets) and not name.endswith(".deleted"):
            common = range(max(one[0] for one in offsets), min(one[-1] for one in offsets))
            for file, at, mask in choose_bits(replicas, common, world.chance, is_compacted=name.startswith(COMPACTED)):
                content = bytearray(file.read_bytes())
                content[at] ^= mask
                file.write_bytes(content)
                flipped[file] = bytes(content)
    return flipped


def _has_bit(flipped: tuple[Path, bytes]) -> bool:
    with contextlib.suppress(FileNotFoundError):
        return flipped[0].read_bytes().startswith(flipped[1])
    return False
