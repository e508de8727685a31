"""Everything that a node gets from its machine: the clock, disks, threads, ids, the quorum and the store.

All other I/O (timers, connections, listeners) goes through the node's event loop. So the simulator can run the same
node on a simulated machine and loop.
"""

import uuid
from collections.abc import Callable
from concurrent.futures import Executor
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final, Protocol
from uuid import UUID

from broker.clock import Clock, SystemClock
from broker.cluster_image import ClusterImage
from broker.configuration.meta_properties import Formation, MetaProperties, identify_directory
from broker.configuration.node_config import NodeConfig
from broker.location.node_location import Location, NodeLocation
from broker.quorum_membership import quorum_for
from kraft.quorum import MetadataQuorum
from logstore.flusher import Job
from logstore.storage import PosixStorage, Storage
from runtime.background.job_threads import JobThreads
from runtime.background.node_loop import queue_of_loop
from runtime.background.thread_pool import ThreadPool
from runtime.background.work_queue import WorkQueue

if TYPE_CHECKING:
    from archive.store import Store


class IdentifyDirectory(Protocol):
    def __call__(self, path: Path, *, cluster_id: str, node_id: int) -> UUID:
        """Return the id of a log directory, and create and format the directory if it is new. Raise ConfigError."""


QuorumFor = Callable[[NodeConfig, MetaProperties, Formation | None, ClusterImage], MetadataQuorum]


class JobRunner(Protocol):
    """The part of an `Executor` that jobs need."""

    def submit(self, task: Callable[[], None], /) -> Job: ...

    def shutdown(self) -> None: ...


def _job_threads(count: int, name: str) -> JobRunner:
    return JobThreads(count, name, starts_now=True)


def _open_store(url: str) -> "Store":
    from archive.opening import open_store  # noqa: PLC0415 - only a cluster with remote storage pays for it
    from archive.store_url import parse_store_url  # noqa: PLC0415 - the same

    return open_store(parse_store_url(url))


@dataclass(frozen=True, slots=True, kw_only=True)
class Machine:
    """A node's ways to reach the outside world. The defaults use the real machine, and tests replace them."""

    clock: Clock = field(default_factory=SystemClock)
    storage: Callable[[], Storage] = PosixStorage
    identify_directory: IdentifyDirectory = identify_directory
    location_of: Callable[[NodeConfig], Location] = NodeLocation
    threads: Callable[[int, str], Executor] = ThreadPool
    job_threads: Callable[[int, str], JobRunner] = _job_threads
    has_kernel_syncs: bool = False
    """Whether the kernel runs small syncs (`KernelSyncs`), large files are freed in steps (`Removals`), and space is
    allocated for a quota (`QuotaReserve`).

    The first two bypass `storage`. So only a node's real process, whose storage is the real disk, switches this on.
    """
    work_queue: Callable[[], WorkQueue] = queue_of_loop
    new_id: Callable[[], UUID] = uuid.uuid4
    quorum_for: QuorumFor = quorum_for
    open_store: Callable[[str], "Store"] = _open_store
    is_in_kubernetes: bool = False
    """Whether the node runs in a pod, so that advice must name other commands. Only a node's real process sets it."""


THIS_MACHINE: Final = Machine()
