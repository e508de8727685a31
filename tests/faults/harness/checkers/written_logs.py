"""Folders of nodes with logs that a test wrote, for tests of the checkers."""

from pathlib import Path

from tests.faults.harness.checkers.record_batches import encode
from tests.faults.harness.cluster import Node


def write(folder: Path, node_id: int, *batches: bytes) -> Node:
    """A node's folder with one partition, t-0; batches of one record each."""
    partition = folder / f"node-{node_id}" / "data" / "t-0.topicid"
    partition.mkdir(parents=True)
    placed = b"".join(offset.to_bytes(8, "big") + batch[8:] for offset, batch in enumerate(batches))
    (partition / f"{0:020}.log").write_bytes(placed)
    return Node(node_id, folder / f"node-{node_id}", 0, 0)


def batch(value: str) -> bytes:
    return encode((value,), timestamp_ms=0)


def broken(whole: bytes) -> bytes:
    return whole[:-1] + bytes([whole[-1] ^ 1])
