"""The checkers of S19: no use of a disk after a failure, and a reserve that new work does not use (L12).

They read failures and free space from the simulated disk, not from the nodes under test.
"""

import asyncio
import errno
from collections.abc import Callable
from typing import Any, Final

from logstore.files.disk import SPACE_CHECK_MS
from logstore.partition_log import PartitionLog
from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.harness.machines.machine import Disk
from tests.simulation.harness.machines.virtual_loop import CURRENT_PROCESS, OsProcess, current_process
from wire.record_batch import iterate_batches

NEVER_RETRIED: Final = ("pwrite", "fdatasync", "fsync_directory")
RESERVED_BYTES: Final = 64 << 20
"""The default of `log.dir.reserved.bytes`."""
DRAINING_LEAVES_BYTES: Final = 48 << 20
DRAINING_HEADERS: Final = (b"__dlq.errors.", b"__schedule.due")
COORDINATORS_LEAVE_BYTES: Final = 16 << 20
COORDINATOR_TOPICS: Final = ("__consumer_offsets", "__transaction_state", "__schedules")
ASKED_WITHIN_S: Final = SPACE_CHECK_MS / 1000 + 0.01


class DiskCheckers:
    """The checkers of all log directories. `check` runs a check and keeps its violation."""

    def __init__(self, check: Callable[..., None]) -> None:
        self._check = check
        self._failed: dict[OsProcess, str] = {}
        """The processes that know of a failure, and the operation that failed."""
        self._had_space_s: dict[tuple[OsProcess, int], float] = {}
        """When each process last read that at least so many bytes are free."""

    def wrappers(self) -> tuple[tuple[type, str, Callable[[Any], Any]], ...]:
        return (
            (Disk, "_enter", self._enter),
            (Disk, "free_bytes", self._free_bytes),
            (PartitionLog, "write", self._write),
            (PartitionLog, "begin_sync", self._begin_sync),
        )

    def _enter(self, real: Any) -> Any:
        def enter(disk: Disk, operation: str, path: str) -> None:
            try:
                real(disk, operation, path)
            except OSError as error:
                if (
                    error.errno == errno.EIO
                    and operation in NEVER_RETRIED
                    and (os_process := CURRENT_PROCESS.get()) is not None
                ):
                    self._after_two_iterations(lambda: self._failed.setdefault(os_process, f"{operation} of {path}"))
                raise

        return enter

    def _after_two_iterations(self, know: Callable[[], object]) -> None:
        """Call `know` two iterations of the loop later, when the thread has reported the failed sync."""
        loop = asyncio.get_running_loop()
        loop.call_soon(lambda: loop.call_soon(know))

    def _free_bytes(self, real: Any) -> Any:
        def free_bytes(disk: Disk, path: str) -> int:
            free: int = real(disk, path)
            os_process = CURRENT_PROCESS.get()
            for limit_bytes in (RESERVED_BYTES, DRAINING_LEAVES_BYTES, COORDINATORS_LEAVE_BYTES):
                if path and os_process is not None and free >= limit_bytes:
                    self._had_space_s[os_process, limit_bytes] = asyncio.get_running_loop().time()
            return free

        return free_bytes

    def _write(self, real: Any) -> Any:
        def write(log: PartitionLog, buffer: Any, *args: Any) -> None:
            real(log, buffer, *args)
            may_use_the_reserve = all(batch.is_control for batch in iterate_batches(buffer))  # T3
            if may_use_the_reserve:
                self._check(self._has_not_failed, log)
            else:
                self._check(self._may_be_written, log, _limit_bytes(log, bytes(buffer)))

        return write

    def _begin_sync(self, real: Any) -> Any:
        def begin_sync(log: PartitionLog) -> Any:
            sync = real(log)
            if sync is not None:
                self._check(self._has_not_failed, log)
            return sync

        return begin_sync

    def _has_not_failed(self, log: PartitionLog) -> None:
        """No sync after a failed one, which would report lost data as durable (fsyncgate)."""
        failed = self._failed.get(current_process())
        if failed is not None:
            raise ViolationError("S19", f"node {current_process().address} uses {log} after {failed} failed")

    def _may_be_written(self, log: PartitionLog, limit_bytes: int) -> None:
        """A process that writes reads the free space once a second, and stops below its part of the reserve."""
        self._has_not_failed(log)
        had_space_s = self._had_space_s.get((current_process(), limit_bytes), float("-inf"))
        ago_s = asyncio.get_running_loop().time() - had_space_s
        if ago_s > ASKED_WITHIN_S:
            raise ViolationError(
                "S19",
                f"node {current_process().address} writes to {log}, having read its free space {ago_s:.3f} s ago",
            )


def _limit_bytes(log: PartitionLog, batches: bytes) -> int:
    """Return the free space below which these batches must not be written."""
    if log.topic_name in COORDINATOR_TOPICS:
        return COORDINATORS_LEAVE_BYTES
    may_drain = log.is_follower or any(header in batches for header in DRAINING_HEADERS)
    return DRAINING_LEAVES_BYTES if may_drain else RESERVED_BYTES
