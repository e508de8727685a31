"""One attempt to repair one inner gap in place (S18). The log may change during each wait."""

from functools import partial

from broker.event_log import logger
from broker.repair.donors import RUN_BYTES_MAX, Donors, Responses
from broker.repair.findings import DiskHistory
from broker.repair.log_writes import LogWrites
from logstore.damage_repair import LogGap, LogMark, fit, loss_of, own_batches, read_cached, segment_of
from logstore.partition_log import PartitionLog
from wire.placeholders import is_placeholder
from wire.record_batch import RecordBatch


class GapRepair:
    """Tries the page cache and then each other replica."""

    def __init__(self, log: PartitionLog, gap: LogGap, donors: Donors, writes: LogWrites, history: DiskHistory) -> None:
        self.responses = Responses()
        self._log = log
        self._gap = gap
        self._mark = LogMark(log)
        self._donors = donors
        self._writes = writes
        self._history = history

    @property
    def is_open(self) -> bool:
        """Whether the log still has this very gap, and may be written."""
        return self._mark.is_current and self._log.disk.failure is None and self._gap in self._log.inner_gaps

    async def run(self, donor_ids: list[int]) -> None:
        """Fill the gap or a part of it, or else leave the reason in `responses`. Raises RefusedError or OSError."""
        log = self._log
        gap = self._gap
        damaged = b""
        if self.is_open and gap.size_bytes <= RUN_BYTES_MAX:
            path = segment_of(log, gap).file.path
            damaged = await self._writes.in_thread(partial(read_cached, log, path, gap))
            await self._try(data=damaged, damaged=damaged)
        # Compaction may have left another version on each replica, so each gets a turn as the first.
        for first in range(len(donor_ids)):
            offset = gap.offset
            ordered = donor_ids[first:] + donor_ids[:first]
            while self.is_open and offset < gap.next_offset:
                offset = max(offset, log.log_start_offset)  # trimmed records must not return (E1)
                data, offset = await self._donors.next_run(log, gap, offset, ordered, self.responses)
                await self._try(data=data, damaged=damaged)
                if len(data) > gap.size_bytes:
                    break  # the file has lost its end, and there is no need to fetch the rest
            if not self.responses.holder_ids:
                return

    async def _try(self, *, data: bytes, damaged: bytes) -> None:
        """Write `data` into the gap if it fits. `damaged` is what the gap has now, or empty if it was not read."""
        log = self._log
        gap = self._gap
        if not self.is_open:
            return
        # Another replica's placeholders show that a crash has interrupted `kraft partition repair --accept-loss`.
        batches = own_batches(log, data)
        if _spans(batches, gap) and log.is_usable and all(map(is_placeholder, batches)):
            await self._writes.give_up(log, loss_of(batches))
            return
        if (patch := fit(log, gap, data, damaged)) is None:
            return
        is_kept = await self._writes.write(log, patch)
        if self.is_open:
            log.finish_trims()  # they count on a snapshot of the producers that the repair may discard (S13)
        if not self.is_open:
            return
        if not is_kept:
            self._history.note_failure(log, f"has not kept a repair of {log.name}")
            return
        patch.finish()
        logger().warning("damaged batches repaired", log=log.name, offset=gap.offset, size_bytes=len(data))
        if patch.rest is None:
            self._history.note_repair(log)


def _spans(batches: list[RecordBatch], gap: LogGap) -> bool:
    """Return whether the batches begin and end exactly where the gap does."""
    if not batches:
        return False
    return batches[0].base_offset == gap.offset and batches[-1].next_offset == gap.next_offset
