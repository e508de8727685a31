"""The records on a simulated disk, read as `kraft log` reads them."""

from collections.abc import Iterator
from typing import NamedTuple

from logstore import inspection
from logstore.redone_storage import RedoneStorage
from logstore.set_aside import list_destinations
from tests.logstore.harness.simulated_storage import SimulatedStorage
from tests.simulation.harness.checkers.shadow import values_of
from tests.simulation.harness.checkers.watch import Key
from tests.simulation.harness.machines.machine import DISK, Disk


class Record(NamedTuple):
    key: Key
    offset: int
    value: int


def all_records(disk: Disk) -> set[Record]:
    """The records of all logs, of all that is set aside, and of log directories that the operator has moved away."""
    storage = reader_of(disk)
    return {record for log in all_logs(storage) for record in _records_of(storage, log)}


def all_logs(storage: SimulatedStorage) -> list[inspection.InspectedLog]:
    """The folders that `all_records` reads."""
    directories = storage.list_directory("")
    directories += [path for directory in directories for path in list_destinations(storage, directory)]
    return [log for directory in directories for log in inspection.list_logs(storage, directory)]


def log_records(disk: Disk, key: Key) -> list[Record]:
    """The records in the log of one replica."""
    storage = reader_of(disk)
    logs = (log for log in inspection.list_logs(storage, DISK) if (log.topic_id, log.partition) == key)
    return [record for log in logs for record in _records_of(storage, log)]


def reader_of(disk: Disk) -> RedoneStorage:
    """The same files for another program, whose calls count for no fault of the node."""
    storage = SimulatedStorage()
    storage.root = disk.root
    return RedoneStorage(storage)


def _records_of(storage: SimulatedStorage, log: inspection.InspectedLog) -> Iterator[Record]:
    for found in inspection.iterate_folder(storage, log.folder):
        if found.batch is not None:
            for offset, value in enumerate(values_of(found.batch), found.batch.base_offset):
                yield Record((log.topic_id, log.partition), offset, value)
