"""Brings the backup of one partition up to date: it appends objects to the last copy, or begins a new one.

A copy is continued only if all its files are there, the log still has its last batch, and compaction has removed
nothing after it: that may have been a tombstone for a key of the copy. So a manifest is one history without gaps (R2).
"""

import asyncio
from typing import Final

from archive.checkpoints import Gap, GapCause, PartitionCopy
from archive.manifests import Manifest
from archive.names import Writer
from archive.partition_files import PartitionFiles
from archive.store import DamagedFileError, MissingFileError
from broker.copying.next_object import LastBatch, NextObject
from cli.copying.partition_routes import PartitionReader
from cli.copying.workers import CopyProgress
from cli.terminal.failure import Failure

SAVE_S: Final = 5.0
"""How often the progress is written to the store, for a backup that is cut short."""
POLL_S: Final = 0.2
"""How often to ask whether an open transaction has ended."""
SETBACKS_MAX: Final = 5
"""How often a copy may have to begin again, or get nothing, before the backup gives the partition up."""


class UnsettledError(Failure):
    """The partition changes faster than it can be copied."""


class PartitionBackup:
    """For one backup."""

    def __init__(self, files: PartitionFiles, writer: Writer, earlier: PartitionCopy | None, *, name: str) -> None:
        self.name = name
        self.copy = earlier or PartitionCopy()
        """The best copy that is complete in the store, also after a failure."""
        self._files = files
        self._writer = writer
        self._last_crc: int | None = None
        """Of the draft's last batch; None before the first object of a new copy."""
        self._is_continued = False
        """Whether the draft has records of an earlier backup."""
        self._setbacks = 0
        self._wanted_offset = 0
        """The high watermark of the first answer: a complete copy reaches it (R5)."""
        self._open_producer_id: int | None = None
        """Of the last answer; None before the first."""

    @property
    def gap(self) -> Gap | None:
        """After a `run` without a failure, what an open transaction keeps out of the copy."""
        if self._open_producer_id is None or self.copy.end_offset >= self._wanted_offset:
            return None
        return Gap(
            partition=self._files.partition,
            cause=GapCause.TRANSACTION,
            end_offset=self._wanted_offset,
            producer_id=self._open_producer_id,
        )

    async def run(self, reader: PartitionReader, progress: CopyProgress, *, wait_until_s: float = 0.0) -> None:
        """Copy up to the last stable offset of the first answer. Raises Failure and StoreError.

        Until `wait_until_s` on the loop's clock, it also waits for open transactions and copies on, to close the `gap`.
        """
        draft = await self._first_draft(progress)
        now_s = asyncio.get_running_loop().time
        goal: int | None = None
        replaces_copy, saved_s = False, now_s()
        try:
            while goal is None or draft.end_offset < goal:
                last = None if self._last_crc is None else LastBatch(draft.last_leader_epoch, self._last_crc)
                found = await reader.read_object(draft.end_offset, last)
                if found is None or self._may_lack_tombstones(draft, found):
                    self._count_setback("compaction or a new leader changes its records")
                    draft = self._files.empty_manifest(number=draft.number, offset=0)
                    goal, self._last_crc, self._is_continued = None, None, False
                    replaces_copy = self.copy.manifest is not None
                else:
                    goal = min(found.last_stable_offset, found.last_stable_offset if goal is None else goal)
                    draft = await self._extend(draft, found, goal)
                    progress.add(found.stored.head.size_bytes)
                    self._note_end(found)
                del found  # before the next one arrives
                if goal is not None and goal <= draft.end_offset < self._wanted_offset and now_s() < wait_until_s:
                    goal = None
                    await asyncio.sleep(POLL_S)
                if not replaces_copy and now_s() - saved_s >= SAVE_S:
                    draft, saved_s = await self._save(draft), now_s()
        except (Failure, asyncio.CancelledError):
            if not replaces_copy and draft.end_offset > self.copy.end_offset:
                await self._save(draft)
            raise
        if replaces_copy or (draft.start_offset, draft.end_offset) != (self.copy.start_offset, self.copy.end_offset):
            await self._save(draft)

    def _note_end(self, answer: NextObject) -> None:
        # A later high watermark is lower only after an unclean election, when the records above it are gone.
        if self._open_producer_id is None or answer.high_watermark < self._wanted_offset:
            self._wanted_offset = answer.high_watermark
        self._open_producer_id = answer.open_producer_id

    async def _first_draft(self, progress: CopyProgress) -> Manifest:
        files, copy = self._files, self.copy
        if copy.manifest is not None:
            try:
                manifest = await files.read_manifest(copy.manifest)
                await files.check_sizes(manifest, copy.start_offset)
            except (DamagedFileError, MissingFileError) as error:
                progress.notice(f"{error}; copying {self.name} again.")
                self.copy = PartitionCopy()
            else:
                self._last_crc, self._is_continued = copy.last_crc, True
                return files.next_manifest(manifest)
        return files.empty_manifest(number=1, offset=0)

    def _may_lack_tombstones(self, draft: Manifest, found: NextObject) -> bool:
        return self._is_continued and found.is_cleaned and found.log_start_offset < draft.end_offset

    async def _extend(self, draft: Manifest, found: NextObject, goal: int) -> Manifest:
        if found.log_start_offset >= draft.end_offset:
            self._is_continued = False
        draft = await self._files.trim(draft, found.log_start_offset)
        if found.stored.head.end_offset > draft.end_offset:
            draft = await self._files.append(draft, found.stored, self._writer)
            self._last_crc = found.last_crc
        elif draft.end_offset < goal:
            self._count_setback("its leader returns no records")
        return draft

    def _count_setback(self, reason: str) -> None:
        self._setbacks += 1
        if self._setbacks > SETBACKS_MAX:
            raise UnsettledError(f"{reason} again and again")

    async def _save(self, draft: Manifest) -> Manifest:
        """Make the draft the copy; returns the next draft."""
        has_records = draft.start_offset < draft.end_offset
        self.copy = PartitionCopy(
            manifest=await self._files.put_manifest(draft, self._writer) if has_records else None,
            start_offset=draft.start_offset,
            end_offset=draft.end_offset,
            last_leader_epoch=draft.last_leader_epoch,
            size_bytes=draft.size_bytes,
            last_crc=-1 if self._last_crc is None else self._last_crc,
        )
        return self._files.next_manifest(draft)
