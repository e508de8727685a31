"""Copies of a node's directories, and what an operator does with them while the node is stopped."""

from dataclasses import dataclass
from typing import TYPE_CHECKING
from uuid import UUID

from tests.logstore.harness.simulated_storage import SimulatedDirectory, SimulatedFile
from tests.simulation.harness.machines.journal import Journal
from tests.simulation.harness.machines.machine import DISK

if TYPE_CHECKING:
    from tests.simulation.harness.machines.cluster import SimulatedCluster
    from tests.simulation.harness.machines.machine import SimulatedMachine


@dataclass(frozen=True, slots=True)
class Backup:
    """The directories of one node; an observer has no journal."""

    node_id: int
    data: SimulatedDirectory
    directory_id: UUID
    drawn_ids: frozenset[UUID]
    journal: Journal | None

    @classmethod
    def take(cls, cluster: "SimulatedCluster", node_id: int, *, sees_unsynced: bool) -> "Backup":
        """Copy the files as a program sees them, or as a snapshot of the disk beneath the page cache does."""
        machine, journal = cluster.machines[node_id], cluster.metadata.journals.get(node_id)
        data = _copy(_data_of(machine), sees_unsynced=sees_unsynced)
        return cls(node_id, data, machine.directory_id, frozenset(machine.drawn_ids), journal and journal.copy())

    def restore_data(self, cluster: "SimulatedCluster") -> None:
        machine = cluster.machines[self.node_id]
        machine.directory_id, machine.drawn_ids = self.directory_id, set(self.drawn_ids)
        _put(machine.disk.root, DISK, self.data)

    def restore_metadata(self, cluster: "SimulatedCluster") -> None:
        if self.journal is not None:
            cluster.metadata.journals[self.node_id] = self.journal.copy()

    def restore_folder(self, cluster: "SimulatedCluster", name: str) -> None:
        """Put back the folder of one partition."""
        folder = self.data.live[name]
        assert isinstance(folder, SimulatedDirectory)
        _put(_data_of(cluster.machines[self.node_id]), name, folder)

    def folders(self) -> list[str]:
        """The names of the partition folders."""
        return sorted(
            name
            for name, folder in self.data.live.items()
            if isinstance(folder, SimulatedDirectory) and any(file.endswith(".log") for file in folder.live)
        )


def move_data_away(machine: "SimulatedMachine") -> None:
    """Rename the log directory, so that the node begins a new one."""
    root = machine.disk.root
    root.live[f"{DISK}.{len(root.live)}"] = root.live.pop(DISK)
    root.sync()
    machine.begin_directory()


def _data_of(machine: "SimulatedMachine") -> SimulatedDirectory:
    data = machine.disk.root.live[DISK]
    assert isinstance(data, SimulatedDirectory)
    return data


def _put(parent: SimulatedDirectory, name: str, folder: SimulatedDirectory) -> None:
    parent.live[name] = _copy(folder, sees_unsynced=True)
    parent.sync()


def _copy(directory: SimulatedDirectory, *, sees_unsynced: bool) -> SimulatedDirectory:
    copy = SimulatedDirectory()
    for name, node in (directory.live if sees_unsynced else directory.durable).items():
        if isinstance(node, SimulatedDirectory):
            copy.live[name] = _copy(node, sees_unsynced=sees_unsynced)
        else:
            file = copy.live[name] = SimulatedFile()
            file.live, file.modified_ms = bytearray(node.live if sees_unsynced else node.durable), node.modified_ms
            file.sync()
    copy.sync()
    return copy
