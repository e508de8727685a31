"""Carries out the changes of `logstore/repair/`, with a thread for the steps that wait for the disk."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, TypeVar

from broker.disks.log_directories import LogDirectories
from broker.event_log import logger
from broker.node_context import NodeContext
from logstore.damage_repair import (
    LogGap,
    LostRange,
    Patch,
    Refill,
    Rewrite,
    SegmentRewrite,
    find_lost_part,
    truncate_damaged_end,
)
from logstore.log_answers import DamagedRangeError, OffsetOutOfRangeError
from logstore.partition_log import PartitionLog
from logstore.storage import TRANSIENT_ERRORS
from wire.errors import ErrorCode, RefusedError
from wire.placeholders import is_placeholder
from wire.record_batch import RecordBatch, iterate_batches

SYNC_POLL_S: Final = 0.05

Result = TypeVar("Result")
NextBatches = Callable[[int], Awaitable[tuple[list[RecordBatch] | None, int]]]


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

    async def give_up(self, log: PartitionLog, loss: LostRange) -> None:
        """Replace what the log has of the loss by placeholders, unless that was done before."""
        async with self._rewriting:
            offset = loss.offset
            while not log.is_closed:
                part = find_lost_part(log, loss, offset)
                if part is None:
                    return
                offset = part.next_offset
                has_gap = any(part.offset <= gap.offset < part.next_offset for gap in log.gaps)
                was_replaced = not has_gap and is_given_up(log, part.next_offset - 1)
                if was_replaced:
                    continue
                await self._rewrite(Rewrite(log, loss, part))
                logger().error("damaged batches given up", log=log.name, offset=part.offset, end_offset=offset)

    async def refill(self, log: PartitionLog, gap: LogGap, next_batches: NextBatches) -> None:
        """Write the gap's segment again, with the batches that `next_batches(offset)` gets from other replicas."""
        async with self._rewriting:
            if not log.is_usable or gap not in log.gaps:
                raise RefusedError(ErrorCode.KAFKA_STORAGE_ERROR, f"{log.name} has changed before its repair")
            refill = Refill(log, gap)

            async def supply() -> None:
                if refill.is_waiting:
                    batches, next_offset = await next_batches(refill.offset)
                    refill.supply(batches, next_offset)

            await self._rewrite(refill, supply)
        logger().warning("damaged segment rewritten", log=log.name, offset=gap.offset, end_offset=gap.next_offset)

    def give_up_end(self, log: PartitionLog) -> None:
        """Truncate a stopped log after its intact part, and set the rest aside (S21)."""
        end_offset = log.log_end_offset
        truncate_damaged_end(log, self._directories.set_aside_folder("damaged"))
        self._directories.on_set_aside()
        logger().error("damaged end given up", log=log.name, offset=log.log_end_offset, end_offset=end_offset)

    async def _rewrite(self, rewrite: SegmentRewrite, supply: Callable[[], Awaitable[None]] | None = None) -> None:
        try:
            while await self.in_thread(rewrite.copy):
                if supply is not None:
                    await supply()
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
        found = log.read(offset, max_bytes=1, upper_offset=offset + 1)
        return any(is_placeholder(batch) for batch in iterate_batches(found.data))
    except (DamagedRangeError, OffsetOutOfRangeError):
        return False
