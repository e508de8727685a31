"""The scrub: reads all replicas once a week, so that damage shows while other replicas can still repair it (S18).

Each log directory has its own pass and rate, and stores its position, so that a restart continues the pass. The scrub
waits for metadata version 12, because until then a replica that finds damage leaves its partition.
"""

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import suppress
from functools import partial
from typing import Final
from uuid import UUID

import msgspec

from broker.configuration.dynamic_config import DynamicConfig
from broker.disks.log_directories import LogDirectories
from broker.event_log import logger
from broker.node_context import NodeContext
from broker.repair.findings import DiskHistory
from logstore.damage_repair import plan_scan
from logstore.log_directory import LogDirectory
from logstore.partition_log import PartitionLog
from logstore.storage import TRANSIENT_ERRORS, read_whole_file, replace_file
from metadata.image import METADATA_V12

FILE_NAME: Final = "scrub-position"
PASS_INTERVAL_MS: Final = 7 * 24 * 3_600_000
START_DELAY_S: Final = 60.0
"""How long the scrub leaves the disk to a node that has just started, and has to catch up."""
POLL_INTERVAL_S: Final = 60.0
"""How often a pass stores its position, and a scrub that waits checks whether it may continue."""
READ_BYTES_MIN: Final = 64 << 10
"""What a smaller read counts for, because a volume limits its operations too."""
REST_S: Final = 0.0002


class Position(msgspec.Struct):
    """The progress of a directory's scrub. Logs are read in the order of their keys, and times are the wall clock's."""

    began_ms: int = 0
    finished_ms: int = 0
    """When the last pass has ended, or else when the first has begun."""
    key: tuple[UUID, int] | None = None
    """The log that is being read, or None between passes."""
    offset: int = 0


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
        self._unreadable_offsets: dict[tuple[UUID, int], int] = {}

    def age_s(self, path: str) -> float:
        """Return the time since a directory's last pass has ended, or 0 if none has ever begun."""
        finished_ms = self._positions.get(path, Position()).finished_ms
        return max(0, self._node.clock.wall_ms() - finished_ms) / 1000 if finished_ms else 0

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
            if (position := self._positions.get(directory.path)) is not None and position.key is not None:
                _save(directory, position)

    async def _scrub(self, directory: LogDirectory, position: Position) -> None:
        await asyncio.sleep(START_DELAY_S)
        while not directory.is_offline:
            await self._wait_for_rate(directory)
            now_ms = self._node.clock.wall_ms()
            if position.key is None and abs(now_ms - position.began_ms) >= PASS_INTERVAL_MS:
                position.began_ms, position.finished_ms = now_ms, position.finished_ms or now_ms
                position.key, position.offset = (UUID(int=0), 0), 0
            if position.key is not None:
                with suppress(OSError):  # descriptors are lacking, so the pass continues later
                    await self._finish_pass(directory, position, position.key)
            await asyncio.sleep(POLL_INTERVAL_S)

    async def _finish_pass(self, directory: LogDirectory, position: Position, first: tuple[UUID, int]) -> None:
        loop = self._node.loop
        saved_s = loop.time()
        for key in sorted(key for key in directory.logs if key >= first):
            await asyncio.sleep(0)
            if (log := directory.logs.get(key)) is None:
                continue
            position.key, position.offset = key, position.offset if key == first else 0
            async for offset, read_bytes in self._check(log, position.offset, log.synced_end_offset):
                position.offset = offset
                owed_bytes = 0.0 if read_bytes == 0 else max(read_bytes or 0, READ_BYTES_MIN)
                while owed_bytes >= 1:  # in parts, because a very low rate may be raised meanwhile
                    rate = await self._wait_for_rate(directory)
                    await asyncio.sleep(pause_s := min(owed_bytes / rate, POLL_INTERVAL_S))
                    owed_bytes -= pause_s * rate
                if loop.time() - saved_s >= POLL_INTERVAL_S:
                    saved_s = loop.time()
                    await loop.run_in_executor(self._executor, _save, directory, position)
        if not directory.is_offline:
            position.key, position.finished_ms = None, self._node.clock.wall_ms()
            await loop.run_in_executor(self._executor, _save, directory, position)
            logger().info("scrub finished", path=directory.path)

    async def _wait_for_rate(self, directory: LogDirectory) -> int:
        """Wait until the scrub may read the directory, and return its bytes per second."""
        while True:
            rate = self._config.current.log_scrub_max_bytes_per_second
            is_upgraded = self._node.image.cluster_metadata_version >= METADATA_V12
            if rate and is_upgraded and not self._directories.is_slow(directory):
                return rate
            await asyncio.sleep(POLL_INTERVAL_S)

    async def is_intact(self, log: PartitionLog) -> bool:
        """Read a whole log at full speed, and return whether another replica could copy it."""
        # A follower repeats its request. What has failed comes first, so that a dying disk is not read without end.
        offset = self._unreadable_offsets.pop(log.key, 0)
        try:
            for offsets in ((offset, log.log_end_offset), (0, offset)):
                async for _, read_bytes in self._check(log, *offsets):
                    if read_bytes is None:
                        return False
        except OSError:
            return False
        return log.damaged_from is None and log.disk.failure is None

    async def _check(self, log: PartitionLog, offset: int, end_offset: int) -> AsyncIterator[tuple[int, int | None]]:
        """Check these offsets. After each step, yield the next offset, and the bytes read or None for a read error.

        Raise OSError if descriptors are lacking.
        """
        while not log.is_closed and log.stopped_from is None and log.disk.failure is None:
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
                    if scan.is_current:
                        self._on_read_error(log, scan.offset, error)
                        yield (offset := scan.end_offset), None
                    break
                if scan.is_current:
                    offset = max(offset, scan.offset)
                    scan.record_gap()
                yield offset, scan.read_bytes - before

    def _on_read_error(self, log: PartitionLog, offset: int, error: OSError) -> None:
        """Have the replica copied, because the error names no bytes. The last complete replica only reports it."""
        logger().error("scrub failed to read a log", log=log.name, offset=offset, reason=str(error))
        self._unreadable_offsets[log.key] = offset
        self._history.note_failure(log, f"has failed a read of {log.name} after offset {offset} ({error.strerror})")
        state = self._node.image.partition(*log.key)
        if state is not None and {*state.in_sync_replicas} - {self._node.broker_id}:
            log.mark_damaged(offset, is_read_error=True)


def _save(directory: LogDirectory, position: Position) -> None:
    if not directory.is_offline:
        with suppress(OSError):  # a restart repeats a part of the pass
            replace_file(directory.storage, f"{directory.path}/{FILE_NAME}", msgspec.json.encode(position))
