"""The store of a cluster of `kraft up`: reads its batches without asking a node, and makes it fail.

Every object has only committed batches (R2), also one that no manifest names, so all of them are read.
"""

import contextlib
from collections.abc import Iterator
from pathlib import Path

from archive.objects import decode_object
from wire.identifiers import uuid_from_text

STORE = "remote"


def uploaded_objects(replica_folder: Path) -> Iterator[bytes]:
    """The batches of each object of the replica's partition; raises OSError if one went during the read."""
    name, _, topic_id = replica_folder.name.rpartition(".")
    if (topics := replica_folder.parents[2] / STORE / "topics").is_dir():
        for path in (topics / uuid_from_text(topic_id).hex / name.rpartition("-")[2]).glob("*.batches"):
            yield bytes(decode_object(path.read_bytes(), label=str(path)).batches)


def make_switchable(cluster_directory: Path) -> None:
    """Replace the store's folder by a link, before the first topic is tiered."""
    (cluster_directory / "store").mkdir()
    (cluster_directory / "no-store").touch()
    _link(cluster_directory, "store")


@contextlib.contextmanager
def store_down(cluster_directory: Path) -> Iterator[None]:
    """Every request to the store fails, since its path leads to a file."""
    _link(cluster_directory, "no-store")
    try:
        yield
    finally:
        _link(cluster_directory, "store")


def _link(cluster_directory: Path, target: str) -> None:
    link = cluster_directory / "next-link"
    link.symlink_to(target)
    link.replace(cluster_directory / STORE)
