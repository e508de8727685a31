"""One machine: a disk that loses what was not synced, clocks, threads that run as delayed callbacks, and ids from the
seed.

A process may die between any two calls to its disk, or within a write (`Countdown`).
"""

import contextlib
import uuid
from collections.abc import Callable
from concurrent.futures import Executor
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any, NoReturn

from broker.location.node_location import Placement
from broker.machine import Machine
from logstore.redo_keeper import IDENTITY_FILE
from logstore.storage import Bytes, replace_file
from tests.logstore.harness.simulated_storage import SimulatedFile, SimulatedStorage
from tests.simulation.harness.machines.core import Core
from tests.simulation.harness.machines.virtual_loop import CURRENT_PROCESS, MACHINE_EPOCH_MS, ProcessDeath, VirtualLoop
from wire.errors import RefusedError
from wire.record_batch import iterate_batches

DISK = "data"
CAPACITY_BYTES = 1 << 30
LEADER_EPOCH_AT = 12
MAGIC_AT = 16
RECENT = 8
WRITES = {"truncate", "fdatasync", "fsync_directory", "make_directory", "rename", "unlink", "remove_directory", "open"}
"""And `pwrite`: calls that change what the next process finds on disk; `open` may create a file."""


@dataclass(slots=True)
class Countdown:
    """The process dies in the last one of `writes` calls to files with `path` in their path."""

    writes: int
    path: str
    die: Callable[[], None]
    rng: Random

    def is_over(self, path: str) -> bool:
        if self.path in path:
            self.writes -= 1
        return self.writes <= 0


class Disk(SimulatedStorage):
    """Adds free space, crashes within writes, and flipped bits; ends calls of dead processes."""

    def __init__(self, clock: "Clock") -> None:
        super().__init__(capacity_bytes=CAPACITY_BYTES)
        self._clock = clock
        self.free: int | None = None
        self.countdown: Countdown | None = None

    def heal(self) -> None:
        self.free = self.countdown = None
        self._faults.clear()
        self._short_bytes = None

    @property
    def will_fail(self) -> bool:
        """Whether a fault is scheduled."""
        return bool(self._faults) or self._short_bytes is not None

    def damage(self, path: str, rng: Random) -> None:
        """Flip a bit or truncate a file that is not open."""
        file = self.file(path)
        if not file.live:
            return
        at = rng.randrange(len(file.live))
        if rng.random() < 0.5:
            file.live[at] ^= 1 << rng.randrange(8)
        else:
            del file.live[at:]
        file.sync()

    def rot(self, path: str, rng: Random, *, is_last: bool) -> tuple[int, range] | None:
        """Flip a bit of a synced batch: (position in the file, offsets of the batch); None if there is no such batch.

        Not in the last batch of a log, which recovery could not distinguish from a torn tail (S18). Not in a batch's
        leader epoch, which no checksum of Kafka's format covers.
        """
        file = self.file(path)
        batches = []
        with contextlib.suppress(RefusedError):  # a torn tail, or earlier damage
            batches += iterate_batches(memoryview(bytes(file.durable)))
        if is_last:
            batches = batches[:-1]
        if not batches:
            return None
        number = rng.randrange(len(batches))
        if is_last and rng.random() < 0.7:  # near the end, so that recovery reads it again
            number = rng.randrange(max(0, len(batches) - RECENT), len(batches))
        start = sum(batch.size_bytes for batch in batches[:number])
        at = start + rng.choice([rng.randrange(LEADER_EPOCH_AT), rng.randrange(MAGIC_AT, batches[number].size_bytes)])
        bit = 1 << rng.randrange(8)
        for image in (file.live, file.durable):
            image[at] ^= bit
        return at, range(batches[number].base_offset, batches[number].next_offset)

    def kill(self) -> None:
        super().kill()
        self.countdown = None

    def pwrite(self, handle: int, data: Bytes, position: int, /) -> int:
        """Write; a process that dies in this call has written a part."""
        file, path = self._open_file(handle)
        if (countdown := self.countdown) is not None and countdown.is_over(path):
            file.change((position, bytes(data[: countdown.rng.randint(0, len(data))])))
            self._die(countdown)
        self.now_ms = self._clock.wall_ms()
        return super().pwrite(handle, data, position)

    def _enter(self, operation: str, path: str) -> None:
        _end_dead_process()
        if self.countdown is not None and operation in WRITES and self.countdown.is_over(path):
            self._die(self.countdown)
        if self._faults:
            super()._enter(operation, path)
            self.calls.clear()

    def _open_file(self, handle: int) -> tuple[SimulatedFile, str]:
        _end_dead_process()
        return super()._open_file(handle)

    def _die(self, countdown: Countdown) -> NoReturn:
        countdown.die()
        raise ProcessDeath

    def free_bytes(self, path: str) -> int:
        del path
        return CAPACITY_BYTES if self.free is None else self.free


def _end_dead_process() -> None:
    os_process = CURRENT_PROCESS.get()
    if os_process is not None and not os_process.is_alive:
        raise ProcessDeath


class Clock:
    """The machine's clocks: the wall clock may be wrong, the monotonic one is the loop's (S20)."""

    def __init__(self, loop: VirtualLoop) -> None:
        self._loop = loop
        self.wall_error_ms = 0

    def wall_ms(self) -> int:
        return MACHINE_EPOCH_MS + int(self._loop.time() * 1000) + self.wall_error_ms

    def monotonic_ms(self) -> float:
        return self._loop.time() * 1000


class Job:
    """What `submit` returns: runs once, at its time or in `result`. Its syncs cover what was written before
    `submit`.
    """

    def __init__(self, task: Callable[[], Any], disk: Disk) -> None:
        self._task: Callable[[], Any] | None = task
        self._disk = disk
        self._began = disk.moment()

    def result(self, timeout: float | None = None) -> None:
        del timeout
        task, self._task = self._task, None
        if task is not None:
            with self._disk.as_of(self._began):
                task()


class Threads(Executor):
    """Runs submitted functions on the loop after a delay, in the process that submitted them."""

    def __init__(self, loop: VirtualLoop, disk: Disk, delay_s: Callable[[], float]) -> None:
        self._loop = loop
        self._disk = disk
        self._delay_s = delay_s

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        job = Job(lambda: fn(*args, **kwargs), self._disk)
        self._loop.call_later(self._delay_s(), job.result)
        return job

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:  # noqa: FBT001, FBT002 - Executor's
        """Without effect."""


class SimulatedLocation:
    """The location of a node's directory. Set `placement` to MOVED for a directory that is a copy."""

    placement = Placement.NEW

    def adopt(self) -> None:
        self.placement = Placement.SAME

    def join_copy(self) -> None:
        self.placement = Placement.MOVED


class SimulatedMachine:
    """The part of a node that survives its processes."""

    def __init__(self, address: int, loop: VirtualLoop, rng: Random) -> None:
        self.address = address
        self.clock = Clock(loop)
        self.disk = Disk(self.clock)
        self.sync_s = (0.0001, 0.001)
        self.core = Core(loop)
        self._loop = loop
        self._rng = rng
        self.begin_directory()

    def begin_directory(self) -> None:
        """Give the log directory a new identity."""
        self.drawn_ids: set[uuid.UUID] = set()
        """The ids that processes drew while they ran on this log directory, their incarnation ids among them."""
        self.directory_id = self._new_id()
        self.location = SimulatedLocation()

    def ports(self, quorum_for: Any, store: Any = None) -> Machine:
        threads = Threads(self._loop, self.disk, lambda: self._rng.uniform(*self.sync_s))
        return Machine(
            clock=self.clock,
            storage=lambda: self.disk,
            identify_directory=self._identify,
            location_of=lambda _config: self.location,
            threads=lambda _count, _name: threads,
            job_threads=lambda _count, _name: threads,
            work_queue=self.core.new_queue,
            new_id=self._new_id,
            quorum_for=quorum_for,
            open_store=lambda _url: store,
        )

    def _identify(self, path: Path, *, cluster_id: str, node_id: int) -> uuid.UUID:
        del cluster_id, node_id
        assert str(path) == DISK, path
        if self.disk.status(f"{DISK}/{IDENTITY_FILE}") is None:
            self._format()
        return self.directory_id

    def _format(self) -> None:
        """Write the file in which the redo log marks the directory. A real node does so without its `Storage`."""
        writer = SimulatedStorage()
        writer.root = self.disk.root
        if writer.status(DISK) is None:
            writer.make_directory(DISK)
            writer.fsync_directory("")
        replace_file(writer, f"{DISK}/{IDENTITY_FILE}", b"version=1\n")

    def _new_id(self) -> uuid.UUID:
        drawn = uuid.UUID(int=self._rng.getrandbits(128), version=4)
        self.drawn_ids.add(drawn)
        return drawn

    def lose_power(self) -> None:
        """Keep, tear or lose what was not synced."""
        self.disk.crash(self._rng)

    def lose_process(self) -> None:
        """Keep what was written in the page cache."""
        self.disk.kill()

    def replace_disk(self) -> None:
        self.disk = Disk(self.clock)
        self.begin_directory()
