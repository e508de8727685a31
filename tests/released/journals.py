"""Writes `journals.tar.xz`: metadata logs, and the snapshots that each release's own code has made of them.

    .venv/bin/python -m tests.released.journals

For each stored format N, the archive has:

- `N/stored`: the commands in the journal of node 1 in `format-N.tar.xz`, and `N/snapshot`: Raft's snapshot after them.
- `N/version-V`: the commands of `Story` in a cluster of metadata version V, each with the snapshot after it.

Each release runs this file as a script, so it imports the project's modules only inside functions.
"""

# ruff: noqa: PLC0415 - see above

import importlib
import os
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path
from typing import Any
from uuid import UUID

import msgspec

COMMITS = (
    "12978a2", "36f1a8e", "dac14f40", "5b8633d5", "0d7b48e3", "ef2c725c", "d4471646", "8f8db083", "34e5a997",
    "e6d42b01", "178bd1e0", "530fae85", "53e51d04", "1ac2775d", "e1497606", "91702e97", "c407f90c", "52f9ace9",
)  # fmt: skip
"""The releases that wrote the formats 1, 2 and so on."""
ARCHIVE = Path(__file__).with_name("journals.tar.xz")
CLUSTER_ID = "released"
FIRST_FRAME = 28
ORDERS, OFFSETS, GUARDED, NARROW = (UUID(int=number) for number in range(1, 5))


def module(*names: str) -> Any:
    """Import the first of these modules that the release has."""
    return importlib.import_module(next(name for name in names if Path(name.replace(".", "/") + ".py").exists()))


class Story:
    """Commands whose effect depends on the metadata version. A release leaves out those that it does not know."""

    def __init__(self, version: int, voters_count: int) -> None:
        from metadata import image

        self.image = image.Image.empty(CLUSTER_ID)
        self.latest = image.LATEST_METADATA_VERSION
        self.steps: list[tuple[int, bytes, bytes]] = []
        for broker_id, rack in ((1, "a"), (2, "b"), (3, "a")):
            self.start(broker_id, rack)
        if version > 1:
            fields = {"first_voters_count": voters_count} if version >= 4 else {}
            self.propose("SetMetadataVersion", expected_version=1, version=version, secret=bytes(range(16)), **fields)
        self.create(ORDERS, "orders")
        self.propose("MarkBroker", broker_id=3, mark="lost")
        self.create(OFFSETS, "__consumer_offsets")
        self.create(NARROW, "narrow")
        self.start(4, "a")
        if self.latest >= 13:  # the refusal has an error code that nodes of version 1 can't read
            self.create(GUARDED, "guarded", {"deletion.protection": "true"})
            self.propose("DeleteTopic", topic_id=GUARDED)
        if version >= 4:
            self.change(NARROW, in_sync=(1, 2), placement=((1, 3, 2), (3,), (2,), (1, 2)), automatic="repair")
        self.propose("DeleteTopic", topic_id=NARROW)
        self.create(UUID(int=5), "narrow")
        self.propose(
            "Recover",
            topics=[(topic_id, [((1, 2), (1,))]) for topic_id in self.image.topics],
            epoch_step=10**6,
            is_last=True,
        )
        if self.image.brokers[2].fenced:  # the first release has no recovery
            self.start(2, "b")
            self.change(ORDERS, in_sync=(2,), unclean=True)
        if version < self.latest:
            for broker_id in (1, 3, 4):
                self.start(broker_id, "a")
            self.propose("SetMetadataVersion", expected_version=version, version=self.latest, secret=bytes(16))

    def propose(self, name: str, /, **fields: object) -> None:
        from metadata import codec, commands

        proposal: dict[str, object] = {"command": {"command": name, **fields}}
        index = self.image.applied_index + 1
        if 1 in self.image.brokers:  # so that the image keeps the answer
            epoch = self.image.brokers[1].epoch
            proposal["command_id"] = module("metadata.image").CommandId(broker_id=1, broker_epoch=epoch, sequence=index)
        if not hasattr(commands, name):
            return
        command = codec.encode_proposal(msgspec.convert(proposal, commands.Proposal, builtin_types=(UUID, bytes)))
        self.image = applied(self.image, index, command)
        self.steps.append((index, command, codec.encode_snapshot(self.image)))

    def start(self, broker_id: int, rack: str) -> None:
        known = self.image.brokers.get(broker_id)
        self.propose(
            "RegisterBroker",
            broker_id=broker_id,
            expected_broker_epoch=-1 if known is None else known.epoch,
            incarnation_id=UUID(int=1000 + self.image.applied_index),
            directory_ids=[UUID(int=100 + broker_id)],
            http=("localhost", 8000 + broker_id),
            peer=("localhost", 9000 + broker_id),
            listeners={},
            replication_listener=None,
            rack=rack,
            clean_shutdown=True,
            metadata_version_max=self.latest,
        )
        self.propose("UnfenceBroker", broker_id=broker_id, broker_epoch=self.image.brokers[broker_id].epoch)

    def create(self, topic_id: UUID, name: str, configs: dict[str, str] | None = None) -> None:
        assignments = [((1, 2), 1, self.image.brokers[1].epoch)]
        self.propose("CreateTopic", topic_id=topic_id, name=name, assignments=assignments, configs=configs or {})

    def change(
        self,
        topic_id: UUID,
        *,
        in_sync: tuple[int, ...],
        unclean: bool = False,
        placement: object = None,
        **fields: str,
    ) -> None:
        """Give the topic's partition to the first broker of `in_sync`."""
        now = self.image.topics[topic_id].partitions[0]
        leader = self.image.brokers[in_sync[0]]
        epochs = now.partition_epoch, now.leader_epoch
        joining = [(leader.broker_id, leader.epoch)] if unclean else []
        change = (topic_id, 0, *epochs, leader.broker_id, leader.epoch, in_sync, (), -1, joining, unclean, placement)
        self.propose("ChangePartitions", cause="a story", changes=[change], **fields)


def applied(image: Any, index: int, command: bytes) -> Any:
    from metadata import codec

    return module("metadata.applying.apply", "metadata.apply").apply(image, index, codec.decode_proposal(command))[0]


def write_stored(metadata: Path, folder: Path) -> None:
    """Replay a node's journal, and write its commands and a snapshot."""
    from kraft.snapshot import Snapshot
    from metadata import codec
    from metadata.image import Image

    read_frame = module("kraft.files.journal", "kraft.journal").read_frame
    data = (metadata / "journal").read_bytes()
    entries: list[tuple[bytes, int, int]] = []
    position = FIRST_FRAME
    while (frame := read_frame(data, position)) is not None:
        entries = [entry for entry in entries if entry[1] < frame.first_index] + frame.entries
        position = frame.end
    commands = [(index, entry[1:]) for entry, index, _ in entries if entry[0] == 0]
    image = Image.empty(CLUSTER_ID)
    for index, command in commands:
        image = applied(image, index, command)
    _, index, term = entries[-1]
    (folder / "stored").write_bytes(msgspec.msgpack.encode(commands))
    (folder / "snapshot").write_bytes(Snapshot(index, term, {1: UUID(int=1)}, codec.encode_snapshot(image)).encode())


def write_release(folder: Path) -> None:
    """Write the files of the release in the working directory."""
    from metadata.image import LATEST_METADATA_VERSION

    folder.mkdir(parents=True)
    write_stored(Path("kraft-data/node-1/metadata"), folder)
    for version in range(1, LATEST_METADATA_VERSION + 1):
        stories = [Story(version, voters_count).steps for voters_count in (1, 3)]
        (folder / f"version-{version}").write_bytes(msgspec.msgpack.encode(stories))


def main() -> None:
    from tests.faults.harness.upgrades import unpack
    from tests.tar_files import extract_all

    with tempfile.TemporaryDirectory() as scratch, tarfile.open(ARCHIVE, "w:xz") as archive:
        for number, commit in enumerate(COMMITS, start=1):
            sources = Path(scratch, commit)
            unpack(commit, sources)
            with tarfile.open(ARCHIVE.with_name(f"format-{number}.tar.xz")) as stored:
                extract_all(stored, sources)
            command = [sys.executable, "-P", __file__, "written"]
            subprocess.run(command, cwd=sources, env=os.environ | {"PYTHONPATH": str(sources)}, check=True)
            archive.add(sources / "written", str(number))


if __name__ == "__main__":
    if sys.argv[1:]:
        write_release(Path(sys.argv[1]))
    else:
        main()
