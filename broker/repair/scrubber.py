"""The scrub: reads all replicas once a week, so that damage shows while other replicas can still repair it (S18).

Each log directory has its own pass and rate, and stores its position, so that a restart continues the pass. Each node
begins its pass at another place, so that replicas seldom meet damage in the same batch at the same time.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple
from uuid import UUID

import msgspec

from broker.configuration.dynamic_config import DynamicConfig
from broker.disks.disk_space import reported_path
from broker.disks.log_directories import LogDirectories
from broker.event_log import logger
from broker.health.conditions import Condition, Finding
from broker.node_context import NodeContext
from broker.repair.findings import DiskHistory
from logstore.damage_repair import note_lost_files, plan_scan
from logstore.log_directory import LogDirectory
from logstore.partition_log import PartitionLog
from logstore.storage import TRANSIENT_ERRORS, read_whole_file, replace_file

FILE_NAME: Final = "scrub-position"
PASS_INTERVAL_MS: Final = 7 * 24 * 3_600_000
PASS_S: Final = 6 * 24 * 3_600
"""How long a pass takes if the rate is not set and within its limits. That leaves a day for pauses."""
RATE_MIN: Final = 1 << 20
"""The lowest number of bytes per second that the scrub chooses by itself."""
RATE_MAX: Final = 8 << 20
"""The highest number of bytes per second that the scrub chooses by itself."""
OVERDUE_S: Final = 30 * 24 * 3_600
GOLDEN_RATIO: Final = 0.618_034
"""The multiples of this number, modulo 1, lie far apart for any few consecutive node ids."""
START_DELAY_S: Final = 60.0
"""How long the scrub leaves the disk to a node that has just started, and has to catch up."""
POLL_INTERVAL_S: Final = 60.0
"""How often a pass stores its position, and a scrub that waits checks whether it may continue."""
READ_BYTES_MIN: Final = 64 << 10
"""What a smaller read counts for, because a volume limits its operations too."""
REST_S: Final = 0.0002


class Location(NamedTuple):
    """The key of a log, and an offset in it. It is stored as an array."""

    key: tuple[UUID, int]
    offset: int


FIRST_LOCATION: Final = Location(key=(UUID(int=0), 0), offset=0)


class _OwnRate(NamedTuple):
    """A rate that the scrub has chosen for a directory, and when it did so on the loop's clock."""

    bytes_per_s: int
    chosen_s: float


class Position(msgspec.Struct):
    """The progress of a directory's scrub. Times are the wall clock's.

    A pass reads the logs in the order of their keys: from its origin to the last log, and then up to its origin.
    """

    began_ms: int = 0
    finished_ms: int = 0
    """When the last pass has ended, or else when the first has begun."""
    key: tuple[UUID, int] | None = None
    """The log that is being read, or None between passes."""
    offset: int = 0
    origin: Location = FIRST_LOCATION
    has_wrapped: bool = False


def choose_rate(size_bytes: int) -> int:
    """Return the bytes per second for a directory with so many bytes of records."""
    return min(max(size_bytes // PASS_S, RATE_MIN), RATE_MAX)


def choose_origin(logs: list[PartitionLog], node_id: int) -> Location:
    """Return where a node begins a pass: after a share of the logs' bytes that depends on the node's id."""
    share = (node_id * GOLDEN_RATIO) % 1
    left_bytes = share * sum(log.size_bytes for log in logs)
    for log in sorted(logs, key=lambda log: log.key):
        size_bytes = log.size_bytes
        if left_bytes < size_bytes:
            offsets_count = log.log_end_offset - log.log_start_offset
            return Location(log.key, log.log_start_offset + int(offsets_count * left_bytes / size_bytes))
        left_bytes -= size_bytes
    return FIRST_LOCATION


class Scrubber:
    """Runs the scrub of each log directory in one thread, and checks single logs on request."""

    def __init__(
        self, node: NodeContext, directories: LogDirectories, config: DynamicConfig, history: DiskHistory
    ) -> None:
        self._node = node
        self._directories = directories
        self._config = config
        self._history = history
        self._executor = node.machine.threads(1, "log-scrub")
        self._positions: dict[str, Position] = {}
        self._own_rates: dict[str, _OwnRate] = {}
        self._unreadable_offsets: dict[tuple[UUID, int], int] = {}

    def age_s(self, path: str) -> float:
        """Return the time since a directory's last pass has ended, or 0 if none has ever begun."""
        finished_ms = self._positions.get(path, Position()).finished_ms
        return max(0, self._node.clock.wall_ms() - finished_ms) / 1000 if finished_ms else 0

    def findings(self) -> Iterator[Finding]:
        if self._config.current.log_scrub_max_bytes_per_second == 0:
            return
        for directory in self._directories.opened:
            age_s = self.age_s(directory.path)
            if age_s >= OVERDUE_S and not directory.is_offline:
                yield Finding(
                    Condition.SCRUB_OVERDUE,
                    f"the scrub has not finished a pass over {reported_path(directory.path)} on node "
                    f"{self._node.broker_id} for {age_s // 86_400:.0f} days, so damage there may stay unnoticed: raise "
                    "log.scrub.max.bytes.per.second, or check whether the disk is slow",
                )

    async def run(self) -> None:
        """Start the scrub of each directory."""
        for directory in self._directories.opened:
            position = Position()
            with suppress(OSError, msgspec.DecodeError, UnicodeError):  # a new pass begins
                data = read_whole_file(directory.storage, f"{directory.path}/{FILE_NAME}")
                position = msgspec.json.decode(data, type=Position)
            self._positions[directory.path] = position
            self._node.tasks.start(self._scrub(directory, position), "scrub")

    def close(self) -> None:
        self._executor.shutdown()
        for directory in self._directories.opened:
            position = self._positions.get(directory.path)
            if position is not None and position.key is not None:
                _save(directory, position)

    async def _scrub(self, directory: LogDirectory, position: Position) -> None:
        await asyncio.sleep(START_DELAY_S)
        while not directory.is_offline:
            await self._wait_for_rate(directory)
            now_ms = self._node.clock.wall_ms()
            is_pass_due = position.key is None and abs(now_ms - position.began_ms) >= PASS_INTERVAL_MS
            if is_pass_due:
                position.began_ms = now_ms
                position.finished_ms = position.finished_ms or now_ms
                position.origin = choose_origin(list(directory.logs.values()), self._node.broker_id)
                position.key = position.origin.key
                position.offset = position.origin.offset
                position.has_wrapped = False
            if position.key is not None:
                with suppress(OSError):  # descriptors are lacking, so the pass continues later
                    await self._finish_pass(directory, position)
            await asyncio.sleep(POLL_INTERVAL_S)

    async def _finish_pass(self, directory: LogDirectory, position: Position) -> None:
        if not position.has_wrapped:
            await self._read_on(directory, position, None)
            position.key = FIRST_LOCATION.key
            position.offset = FIRST_LOCATION.offset
            position.has_wrapped = True
        await self._read_on(directory, position, position.origin)
        if not directory.is_offline:
            position.key = None
            position.finished_ms = self._node.clock.wall_ms()
            await self._node.loop.run_in_executor(self._executor, _save, directory, position)
            logger().info("scrub finished", path=directory.path)

    async def _read_on(self, directory: LogDirectory, position: Position, end: Location | None) -> None:
        """Read from the position up to `end`, or to the end of the last log."""
        loop = self._node.loop
        first_key = position.key or FIRST_LOCATION.key
        saved_s = loop.time()
        keys = sorted(key for key in directory.logs if key >= first_key)
        if end is not None:
            keys = [key for key in keys if key <= end.key]
        for key in keys:
            await asyncio.sleep(0)
            if (log := directory.logs.get(key)) is None:
                continue
            position.key = key
            if key != first_key:
                position.offset = 0
            end_offset = log.synced_end_offset
            if end is not None and key == end.key:
                end_offset = min(end.offset, end_offset)
            async for offset, read_bytes in self._check(log, position.offset, end_offset):
                position.offset = offset
                await self._pause_after(directory, read_bytes)
                if loop.time() - saved_s >= POLL_INTERVAL_S:
                    saved_s = loop.time()
                    await loop.run_in_executor(self._executor, _save, directory, position)

    async def _pause_after(self, directory: LogDirectory, read_bytes: int | None) -> None:
        """Wait as long as a read takes at the scrub's rate. `read_bytes` is None after a read error."""
        if read_bytes == 0:
            return
        owed_bytes: float = max(read_bytes or 0, READ_BYTES_MIN)
        while owed_bytes >= 1:  # in parts, because a very low rate may be raised meanwhile
            rate = await self._wait_for_rate(directory)
            pause_s = min(owed_bytes / rate, POLL_INTERVAL_S)
            await asyncio.sleep(pause_s)
            owed_bytes -= pause_s * rate

    async def _wait_for_rate(self, directory: LogDirectory) -> int:
        """Wait until the scrub may read the directory, and return its bytes per second."""
        while True:
            rate = self._config.current.log_scrub_max_bytes_per_second
            if rate is None:
                rate = self._own_rate(directory)
            if rate and not self._directories.is_slow(directory):
                return rate
            await asyncio.sleep(POLL_INTERVAL_S)

    def _own_rate(self, directory: LogDirectory) -> int:
        now_s = self._node.loop.time()
        known = self._own_rates.get(directory.path)
        if known is None or now_s - known.chosen_s >= POLL_INTERVAL_S:  # the sum visits every segment
            size_bytes = sum(log.size_bytes for log in directory.logs.values())
            known = _OwnRate(bytes_per_s=choose_rate(size_bytes), chosen_s=now_s)
            self._own_rates[directory.path] = known
        return known.bytes_per_s

    async def is_intact(self, log: PartitionLog) -> bool:
        """Read a whole log at full speed, and return whether another replica could copy it."""
        # A follower repeats its request. What has failed comes first, so that a dying disk is not read without end.
        failed_offset = self._unreadable_offsets.pop(log.key, 0)
        try:
            for offset, end_offset in ((failed_offset, log.log_end_offset), (0, failed_offset)):
                async for _, read_bytes in self._check(log, offset, end_offset):
                    if read_bytes is None:
                        return False
        except OSError:
            return False
        return log.damaged_from is None and log.disk.failure is None

    async def _check(self, log: PartitionLog, offset: int, end_offset: int) -> AsyncIterator[tuple[int, int | None]]:
        """Check these offsets. After each step, yield the next offset, and the bytes read or None for a read error.

        Raise OSError if descriptors are lacking.
        """
        while log.is_usable:
            if (scan := plan_scan(log, offset, end_offset, partial(time.sleep, REST_S))) is None:
                return
            has_more = True
            while has_more and scan.is_current:
                before = scan.read_bytes
                try:
                    has_more = await self._node.loop.run_in_executor(self._executor, scan.step)
                except OSError as error:
                    if error.errno in TRANSIENT_ERRORS:
                        raise
                    if isinstance(error, FileNotFoundError):
                        note_lost_files(log)
                    if scan.is_current and log.is_usable:
                        self._on_read_error(log, scan.offset, error)
                        offset = scan.end_offset
                        yield offset, None
                    break
                if scan.is_current:
                    offset = max(offset, scan.offset)
                    scan.record_gap()
                    scan.repair_epochs()
                yield offset, scan.read_bytes - before

    def _on_read_error(self, log: PartitionLog, offset: int, error: OSError) -> None:
        """Have the replica copied, because the error names no bytes. The last complete replica only reports it."""
        logger().error("scrub failed to read a log", log=log.name, offset=offset, reason=str(error))
        self._unreadable_offsets[log.key] = offset
        self._history.note_failure(log, f"has failed a read of {log.name} after offset {offset} ({error.strerror})")
        state = self._node.image.partition(*log.key)
        if state is None:
            return
        other_in_sync_ids = set(state.in_sync_replicas) - {self._node.broker_id}
        if other_in_sync_ids:
            log.mark_damaged(offset, is_read_error=True)


def _save(directory: LogDirectory, position: Position) -> None:
    if not directory.is_offline:
        with suppress(OSError):  # a restart repeats a part of the pass
            replace_file(directory.storage, f"{directory.path}/{FILE_NAME}", msgspec.json.encode(position))
