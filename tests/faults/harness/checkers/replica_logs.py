"""Reads a replica's segment files from a node's disk, without asking the node.

A damaged batch is noted, and the ones after it are read. An incomplete batch ends the file, which may still be growing.
Of a tiered topic, the batches before the first segment come from the store.
"""

import contextlib
import struct
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from tests.faults.harness.checkers.history import Final
from tests.faults.harness.checkers.record_batches import decode
from tests.faults.harness.cluster import Deadline, Node
from tests.faults.harness.disks.store import uploaded_objects

LENGTH = struct.Struct(">qi")
BATCH = struct.Struct(">qii")


class Segment(NamedTuple):
    name: str
    base_offset: int
    content: bytes


def segments_of(folder: Path) -> list[Segment]:
    segments = [Segment(path.name, int(path.stem), path.read_bytes()) for path in sorted(folder.glob("*.log"))]
    remote: dict[int, bytes] = {}
    for content in uploaded_objects(folder):
        for batch in whole_batches(content):
            offset, _ = LENGTH.unpack_from(batch)
            assert remote.setdefault(offset, batch) == batch, f"R2: two batches of {folder.name} are stored at {offset}"
    freed = [offset for offset in sorted(remote) if not segments or offset < segments[0].base_offset]
    return [Segment("the store", freed[0], b"".join(map(remote.__getitem__, freed))), *segments] if freed else segments


def replica_folders(node_directory: Path, topic: str, partition: int) -> list[Path]:
    folders = node_directory.glob(f"data/{topic}-{partition}.*")
    return sorted(folder for folder in folders if not folder.name.endswith(".deleted"))


def read_replica(node_directory: Path, node_id: int, topic: str, partition: int) -> Final | None:
    """Read all records of the partition on this node's disk; None if there is no folder."""
    folders = replica_folders(node_directory, topic, partition)
    if not folders:
        return None
    folder, *others = folders
    segments = segments_of(folder)
    records: list[tuple[int, str]] = []
    epochs: list[tuple[int, int]] = []
    damage = [f"there is {other.name} too" for other in others]
    for name, _, content in segments:
        for batch in whole_batches(content):
            try:
                records += list(decode(batch))
            except (ValueError, IndexError) as error:
                damage.append(f"{name}: {error}")
                continue
            base_offset, _, leader_epoch = BATCH.unpack_from(batch)
            if not epochs or epochs[-1][1] != leader_epoch:
                epochs.append((base_offset, leader_epoch))
    start = segments[0].base_offset if segments else 0
    source = f"replica {node_id}"
    return Final(f"{topic}-{partition}", tuple(records), start, source, tuple(epochs), "; ".join(damage))


def whole_batches(content: bytes) -> Iterator[bytes]:
    position = 0
    while position + LENGTH.size <= len(content):
        _, length = LENGTH.unpack_from(content, position)
        end = position + LENGTH.size + length
        if length <= 0 or end > len(content):
            break
        yield content[position:end]
        position = end


def read_replicas(nodes: Iterable[Node], topic: str, partition: int) -> list[Final]:
    """Read the current files of each replica; raises OSError if one changed during the read."""
    read = (read_replica(node.directory, node.node_id, topic, partition) for node in nodes)
    return [final for final in read if final is not None]


def settled_replicas(
    nodes: Iterable[Node], topic: str, partition: int, *, replicas: int, deadline: Deadline
) -> list[Final]:
    """Read the files of each replica once they are intact and equally long, since a follower's last fetch may be in
    flight.

    At the deadline read them as they are, for the checker.
    """
    nodes = list(nodes)
    found: list[Final] = []

    def are_equal() -> bool:
        with contextlib.suppress(OSError):
            found[:] = read_replicas(nodes, topic, partition)
            is_intact = not any(final.damage for final in found)
            return is_intact and len(found) == replicas and len({len(final.records) for final in found}) == 1
        return False

    with contextlib.suppress(AssertionError):
        deadline.wait_until(are_equal, f"the replicas of {topic}-{partition} are equally long and intact")
        return found
    return read_replicas(nodes, topic, partition)
