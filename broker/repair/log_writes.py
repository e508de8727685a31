"""Carries out the changes of `logstore/repair/`, with a thread for the steps that wait for the disk."""

import asyncio
from collections.abc import Callable
from typing import Final, TypeVar

from broker.disks.log_directories import LogDirectories
from broker.event_log import logger
from broker.node_context import NodeContext
from logstore.damage_repair import Loss, Patch, Rewrite, find_lost_part
from logstore.log_answers import DamagedRangeError, OffsetOutOfRangeError
from logstore.partition_log import PartitionLog
from logstore.storage import TRANSIENT_ERRORS
from wire.placeholders import is_placeholder
from wire.record_batch import iterate_batches

SYNC_POLL_S: Final = 0.05

Result = TypeVar("Result")


class LogWrites:
    """Patches and rewrites the logs of this broker. The methods raise KAFKA_STORAGE_ERROR or OSError."""

    def __init__(self, node: NodeContext, directories: LogDirectories) -> None:
        self._directories = directories
        self._loop = node.loop
        self._executor = node.machine.threads(1, "log-repair")
        self._rewriting = asyncio.Lock()
        """Lets only one copy of a segment take free space at a time."""

    def close(self) -> None:
        self._executor.shutdown()

    async def in_thread(self, work: Callable[[], Result]) -> Result:
        return await self._loop.run_in_executor(self._executor, work)

    async def write(self, log: PartitionLog, patch: Patch) -> bool:
        """Write a patch durably, and return whether the disk has kept it."""
        patch.write()
        try:
            await self.in_thread(patch.sync)
        except OSError as error:
            log.disk.fail(error)
            raise
        try:
            return await self.in_thread(patch.reads_back)
        except OSError as error:
            if error.errno in TRANSIENT_ERRORS:
                raise
            return False

    async def give_up(self, log: PartitionLog, loss: Loss) -> None:
        """Replace what the log has of the loss by placeholders, unless that was done before."""
        async with self._rewriting:
            offset = loss.offset
            while not log.is_closed and (part := find_lost_part(log, loss, offset)) is not None:
                offset = part.next_offset
                if any(part.offset <= gap.offset < offset for gap in log.gaps) or not is_given_up(log, offset - 1):
                    await self._rewrite(Rewrite(log, loss, part))
                    logger().error("damaged batches given up", log=log.name, offset=part.offset, end_offset=offset)

    async def _rewrite(self, rewrite: Rewrite) -> None:
        try:
            while await self.in_thread(rewrite.copy):
                rewrite.check_current()
            while not rewrite.is_synced:
                await asyncio.sleep(SYNC_POLL_S)
                rewrite.check_current()
            rewrite.replace(self._directories.set_aside_folder("damaged"))
            self._directories.on_set_aside()
        finally:
            self._executor.submit(rewrite.discard)  # it runs after a step that a cancellation has left running


def is_given_up(log: PartitionLog, offset: int) -> bool:
    """Return whether the batch that ends with `offset` is a placeholder."""
    try:
        return any(map(is_placeholder, iterate_batches(log.read(offset, max_bytes=1, upper_offset=offset + 1).data)))
    except (DamagedRangeError, OffsetOutOfRangeError):
        return False
