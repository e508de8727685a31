"""Brings the backup of one partition up to date, by appending objects to the last copy or by beginning a new copy.

A copy is continued only if all its files can be read, the log still has its last batch, and compaction has removed no
record after that batch. A removed record may have been the tombstone for a key in the copy. So a manifest always
describes one history without gaps (R2).

Where the log is damaged, the copy has placeholders and names their offsets. It begins again once the log can be read
there, whether the batches were repaired or given up.

A share of the copy's objects is verified first, and a damaged object is replaced (`archive.object_checks`).

Deleted records must leave the backup too (E1). So the first object is written again after a trim, and the copy of a
compacted topic begins again at its `renewal_age_ms`, and when its compaction has ended. The new copy reuses the objects
whose bytes have not changed.

The *draft* is the manifest that is being built. It becomes the partition's copy when it is saved to the store.
"""

import asyncio
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from archive.checkpoints import CheckpointGap, GapCause, PartitionCopy
from archive.manifests import SHORTENING_INTERVAL_MS, Entry, Manifest, renewal_age_ms
from archive.names import Writer
from archive.object_checks import find_damaged_objects, replace_object
from archive.objects import ArchiveObject, is_part_at, shorten_object
from archive.partition_files import PartitionFiles
from archive.store import ArchivedFileError, DamagedFileError, MissingFileError
from broker.backups.next_object import LastBatch, NextObject
from cli.backups.partition_routes import PartitionReader
from cli.backups.workers import CopyProgress
from cli.terminal.failure import Failure
from wire.record_batch import iterate_batches
from wire.record_filter import delete_horizon_ms

SAVE_S: Final = 5.0
"""How often the progress is written to the store, so that the next backup can continue an interrupted one."""
POLL_S: Final = 0.2
"""How often to ask whether an open transaction has ended."""
SETBACKS_MAX: Final = 5
"""How often a copy may have to begin again, or get an empty answer, before the backup gives the partition up."""


class UnsettledError(Failure):
    """The partition changes faster than it can be copied."""


class PartitionBackup:
    """Copies one partition during one backup. `earlier` is the copy that a previous backup has left, if any."""

    def __init__(
        self,
        files: PartitionFiles,
        writer: Writer,
        earlier: PartitionCopy | None,
        *,
        name: str,
        may_be_archived: bool = False,
        now_ms: int = 0,
        lag_ms: int | None = None,
        has_ended_compaction: bool = False,
        verified_ms: int | None = None,
    ) -> None:
        """With `may_be_archived`, every object of the earlier copy is tried before that copy is continued.

        `now_ms` is the time of the backup by the cluster's clock. With `lag_ms`, an old copy begins again. With
        `verified_ms`, the objects that have become due since that time are verified.
        """
        self.name = name
        self.copy = earlier or PartitionCopy()
        """The latest copy whose files are all in the store. A checkpoint can use it even after `run` has failed."""
        self.has_lost_records = False
        """Whether the partition has lost records of the earlier copy, which retention or compaction can't explain."""
        self.damaged: tuple[tuple[int, int], ...] = ()
        """The `Manifest.damaged` of `copy`."""
        self.is_verified = False
        """Whether the objects that were due are verified, and `copy` has none that was found damaged."""
        self.lost_objects: list[str] = []
        """The error of each damaged object that could not be replaced. Earlier checkpoints lack its records."""
        self._verified_ms = verified_ms
        self._damaged_objects: dict[Entry, DamagedFileError] = {}
        self._files = files
        self._writer = writer
        self._now_ms = now_ms
        self._lag_ms = lag_ms
        self._has_ended_compaction = has_ended_compaction
        self._last_crc: int | None = None
        """The CRC of the draft's last batch, or None before the first object of a new copy."""
        self._is_continued = False
        """Whether the draft has records of an earlier backup."""
        self._may_be_archived = may_be_archived
        self._begins_again = False
        """Whether the copy must be replaced, because it is too old or one of its files can't be read.

        The log is still asked first whether it continues that copy, so that lost records are noticed (R8).
        """
        self._reusable: dict[int, Entry] = {}
        """The objects of a copy that begins again for its age, by base offset."""
        self._setbacks = 0
        self._wanted_offset = 0
        """The offset that a complete copy must reach: the high watermark in the leader's first answer (R5)."""
        self._open_producer_id: int | None = None
        """The producer of the oldest open transaction in the last answer, or -1. It is None before the first answer."""

    @property
    def gap(self) -> CheckpointGap | None:
        """The records that an open transaction keeps out of the copy, or None. It is valid after a successful `run`."""
        if self._open_producer_id is None or self.copy.end_offset >= self._wanted_offset:
            return None
        return CheckpointGap(
            partition=self._files.partition,
            cause=GapCause.TRANSACTION,
            end_offset=self._wanted_offset,
            producer_id=self._open_producer_id,
        )

    async def run(self, reader: PartitionReader, progress: CopyProgress, *, wait_until_s: float = 0.0) -> None:
        """Copy the partition up to the last stable offset in the leader's first answer. Raises Failure and StoreError.

        Each answer from which compaction has removed a record moves that goal to its own last stable offset. The
        record's successor may lie beyond the first goal, and the copy would then lack the key altogether (R5).

        If an open transaction leaves a `gap`, keep polling and copying until the gap is closed or the event loop's
        clock reaches `wait_until_s`.
        """
        draft = await self._first_draft(reader, progress)
        await self._replace_damaged_objects(reader, draft, progress)
        await self._check_damaged(reader, draft)
        now_s = asyncio.get_running_loop().time
        goal: int | None = None
        replaces_copy = False
        saved_s = now_s()
        is_refused = False  # whether the log has refused to continue the earlier copy at its end
        is_cleaned = False  # whether compaction may be the reason for that
        shortened_ms = draft.shortened_ms
        try:
            while goal is None or draft.end_offset < goal or self._begins_again:
                last = None if self._last_crc is None else LastBatch(draft.last_leader_epoch, self._last_crc)
                found = await reader.read_object(draft.end_offset, last)
                if found is None or self._begins_again or self._may_lack_tombstones(draft, found):
                    self._count_setback("compaction or a new leader changes its records")
                    is_at_end_of_copy = self._is_continued and draft.end_offset == self.copy.end_offset
                    if found is None and is_at_end_of_copy:
                        is_refused = True
                    draft = self._files.empty_manifest(number=draft.number, offset=0)
                    goal = None
                    self._last_crc = None
                    self._is_continued = False
                    self._begins_again = False
                    # A draft that replaces an existing copy is saved only at the end, so that a failure leaves the old
                    # copy in place.
                    replaces_copy = self.copy.manifest is not None
                else:
                    if goal is None or found.is_cleaned or found.last_stable_offset < goal:
                        goal = found.last_stable_offset
                    draft = await self._extend(draft, found, goal, progress)
                    draft = await self._shorten_if_due(draft, progress)
                    self._note_end(found)
                    if found.is_cleaned or (is_refused and self._has_marked_last_batch(found)):
                        is_cleaned = True
                # Free this object's memory before the next object arrives.
                del found
                has_gap = goal is not None and goal <= draft.end_offset < self._wanted_offset
                if has_gap and now_s() < wait_until_s:
                    goal = None
                    await asyncio.sleep(POLL_S)
                if not replaces_copy and now_s() - saved_s >= SAVE_S:
                    draft = await self._save(draft)
                    saved_s = now_s()
        except (Failure, asyncio.CancelledError):
            if not replaces_copy and draft.end_offset > self.copy.end_offset:
                await self._save(draft)
            raise
        self._reusable.clear()
        if is_refused and self._is_refusal_a_loss(draft, is_cleaned=is_cleaned):
            self.has_lost_records = True
        has_moved = (draft.start_offset, draft.end_offset) != (self.copy.start_offset, self.copy.end_offset)
        was_shortened = draft.shortened_ms != shortened_ms
        if replaces_copy or has_moved or was_shortened:
            await self._save(draft)
        if self._verified_ms is not None:
            self.is_verified = True
            self._verified_ms = None

    async def _replace_damaged_objects(self, reader: PartitionReader, draft: Manifest, progress: CopyProgress) -> None:
        """Write the damaged objects again. If the log can't replace an object that it has not deleted, begin again."""
        damaged = self._damaged_objects
        if not damaged:
            return

        async def read_log(offset: int) -> ArchiveObject | None:
            found = await reader.read_object(offset, None)
            return None if found is None or found.is_damaged else found.archived

        self._damaged_objects = {}
        copy = self.copy
        end = await reader.read_object(copy.end_offset, LastBatch(copy.last_leader_epoch, copy.last_crc))
        for entry, error in damaged.items():
            # A log that does not continue the copy may have other records of the same size at these offsets (R2).
            if end is not None and await replace_object(self._files, entry, read_log):
                progress.warn(f"{error}; it was copied again from {self.name}: check the backup's disk")
                continue
            self.lost_objects.append(f"{self.name}: {error}")
            is_trimmed_away = end is not None and end.log_start_offset >= entry.end_offset
            if not is_trimmed_away:
                self._begins_again = True
        if self._begins_again and end is not None:
            entries = self._files.objects_from(draft, draft.start_offset)
            self._reusable = {entry.base_offset: entry async for entry in entries if entry not in damaged}

    async def _check_damaged(self, reader: PartitionReader, draft: Manifest) -> None:
        """Let the copy begin again if the log now has batches where the copy has placeholders."""
        self.damaged = draft.damaged or ()
        for offset, next_offset in self.damaged:
            found = await reader.read_object(offset, None)
            if found is None or found.log_start_offset >= next_offset:
                continue
            is_still_damaged = found.is_damaged and found.archived.head.end_offset >= next_offset
            if not is_still_damaged:
                self._begins_again = True
        if self.damaged and self._begins_again:
            entries = self._files.objects_from(draft, draft.start_offset)
            self._reusable = {entry.base_offset: entry async for entry in entries}

    def _is_refusal_a_loss(self, draft: Manifest, *, is_cleaned: bool) -> bool:
        """Whether a log that has refused to continue `copy` has lost records. `draft` is the new copy of that log."""
        if self._ends_in_damage():
            return False
        is_copy_trimmed_away = draft.start_offset >= self.copy.end_offset
        if is_copy_trimmed_away:
            return False
        # Compaction may have removed the copy's last batch, but it never makes a log end earlier.
        log_ends_earlier = self._wanted_offset < self.copy.end_offset
        return log_ends_earlier or not is_cleaned

    def _ends_in_damage(self) -> bool:
        return any(next_offset == self.copy.end_offset for _, next_offset in self.damaged)

    def _note_end(self, answer: NextObject) -> None:
        # A later high watermark is lower only after an unclean election, when the records above it are gone.
        if self._open_producer_id is None or answer.high_watermark < self._wanted_offset:
            self._wanted_offset = answer.high_watermark
        self._open_producer_id = answer.open_producer_id

    async def _first_draft(self, reader: PartitionReader, progress: CopyProgress) -> Manifest:
        """Return a draft that continues the existing copy, or an empty draft if there is no intact copy."""
        files = self._files
        copy = self.copy
        if copy.manifest is None:
            return files.empty_manifest(number=1, offset=0)
        try:
            manifest = await files.read_manifest(copy.manifest)
            await files.check_sizes(manifest, copy.start_offset)
            if self._may_be_archived:
                await files.check_not_archived(manifest, copy.start_offset)
            if self._verified_ms is not None:
                self._damaged_objects = await find_damaged_objects(
                    files, manifest, copy.start_offset, since_ms=self._verified_ms, now_ms=self._now_ms
                )
            if await self._is_due_for_renewal(manifest, copy):
                entries = files.objects_from(manifest, copy.start_offset)
                self._reusable = {entry.base_offset: entry async for entry in entries}
                self._begins_again = True
        except ArchivedFileError:
            # Archived records are not lost. So before `run` begins a new copy, it must still ask whether the log
            # continues this one, or else `--keep` could delete records that only this copy has (R8).
            self._last_crc = copy.last_crc
            self._is_continued = True
            self._begins_again = True
            draft = files.empty_manifest(number=1, offset=copy.end_offset)
            return replace(draft, last_leader_epoch=copy.last_leader_epoch)
        except (DamagedFileError, MissingFileError) as error:
            progress.notice(f"{error}; copying {self.name} again.")
            # The copy's other files may have records that the log has lost, and `--keep` must spare them (R8).
            if await _has_lost_end(reader, copy):
                self.has_lost_records = True
            self.copy = PartitionCopy()
            return files.empty_manifest(number=1, offset=0)
        self._last_crc = copy.last_crc
        self._is_continued = True
        return files.next_manifest(manifest)

    async def _is_due_for_renewal(self, manifest: Manifest, copy: PartitionCopy) -> bool:
        """Whether the copy must begin again, because it is old and compacted, or its compaction has ended (E1)."""
        if self._has_ended_compaction:
            return True
        if self._lag_ms is None:
            return False
        if manifest.pages:
            oldest_objects = await self._files.read_page(manifest.pages[0])
        else:
            oldest_objects = manifest.objects
        age_ms = self._now_ms - oldest_objects[0].stored_ms
        return age_ms >= renewal_age_ms(self._lag_ms, copy.size_bytes)

    def _may_lack_tombstones(self, draft: Manifest, found: NextObject) -> bool:
        """Whether compaction may have removed a tombstone for a key that the draft has from an earlier backup."""
        return self._is_continued and found.is_cleaned and found.log_start_offset < draft.end_offset

    async def _extend(self, draft: Manifest, found: NextObject, goal: int, progress: CopyProgress) -> Manifest:
        """Return the draft with the new object added, and without the records that the log has deleted at its start."""
        if found.log_start_offset >= draft.end_offset:
            self._is_continued = False
        draft = await self._files.trim(draft, found.log_start_offset)
        new = found.archived
        if draft.damaged or found.is_damaged:
            draft = _with_damaged_ranges(draft, found)
        if new.head.end_offset <= draft.end_offset:
            if draft.end_offset < goal:
                self._count_setback("its leader returns no records")
            return draft
        draft, reused_crc = await self._reuse_objects(draft, new)
        if reused_crc is not None:
            # If the next former object reaches beyond `new`, the next read begins where that object does.
            if draft.end_offset == new.head.end_offset or draft.end_offset in self._reusable:
                self._last_crc = reused_crc
                return draft
            new = await asyncio.to_thread(shorten_object, new, draft.end_offset)
        draft = await self._files.append(draft, new, self._writer, now_ms=self._now_ms)
        self._last_crc = found.last_crc
        progress.add(new.head.size_bytes)
        return draft

    async def _reuse_objects(self, draft: Manifest, new: ArchiveObject) -> tuple[Manifest, int | None]:
        """Add the former objects with which `new` begins to the draft, up to the first that differs or is unreadable.

        There may be many, because each backup of a growing table has added one. Return the draft, and the CRC of the
        last reused batch or None. `--keep` leaves these objects, as it does all that a manifest names (R7).
        """
        position = 0
        last_crc = None
        while draft.end_offset in self._reusable:
            entry = self._reusable[draft.end_offset]
            if entry.end_offset > new.head.end_offset:
                break
            del self._reusable[entry.base_offset]
            try:
                former = await self._files.read_object(entry)
            except (ArchivedFileError, DamagedFileError, MissingFileError):
                break
            if not await asyncio.to_thread(is_part_at, new, position, former):
                break
            draft = await self._files.add_entry(draft, replace(entry, stored_ms=self._now_ms), self._writer)
            draft = replace(draft, last_leader_epoch=former.head.last_leader_epoch)
            *_, last_batch = iterate_batches(former.batches[former.head.blocks[-1].position :])
            position += entry.size_bytes
            last_crc = last_batch.crc
        return draft, last_crc

    async def _shorten_if_due(self, draft: Manifest, progress: CopyProgress) -> Manifest:
        """Return the draft without the trimmed batches of its first object, unless that was done within a day."""
        is_recent = draft.shortened_ms is not UNSET and abs(self._now_ms - draft.shortened_ms) < SHORTENING_INTERVAL_MS
        if is_recent or not draft.has_trimmed_records:
            return draft
        try:
            shortened = await self._files.shorten(draft, self._writer)
        except (ArchivedFileError, DamagedFileError, MissingFileError) as error:
            progress.notice(f"{error}; copying {self.name} again.")
            self._begins_again = True
            return draft
        return replace(shortened, shortened_ms=self._now_ms)

    def _has_marked_last_batch(self, found: NextObject) -> bool:
        """Whether the object has the earlier copy's last batch with a delete horizon.

        The cleaner writes that into a batch with a tombstone. So it changes the CRC even if it removes no record.
        """
        head = found.archived.head
        copy = self.copy
        if not head.base_offset < copy.end_offset <= head.end_offset:
            return False
        for batch in iterate_batches(found.archived.batches):
            is_last = batch.next_offset == copy.end_offset and batch.partition_leader_epoch == copy.last_leader_epoch
            if is_last and delete_horizon_ms(batch) is not None:
                return True
        return False

    def _count_setback(self, reason: str) -> None:
        self._setbacks += 1
        if self._setbacks > SETBACKS_MAX:
            raise UnsettledError(f"{reason} repeatedly")

    async def _save(self, draft: Manifest) -> Manifest:
        """Write the draft to the store and make it the partition's `copy`. Returns the draft that continues it."""
        has_records = draft.start_offset < draft.end_offset
        self.copy = PartitionCopy(
            manifest=await self._files.put_manifest(draft, self._writer) if has_records else None,
            start_offset=draft.start_offset,
            end_offset=draft.end_offset,
            last_leader_epoch=draft.last_leader_epoch,
            size_bytes=draft.size_bytes,
            last_crc=-1 if self._last_crc is None else self._last_crc,
        )
        self.damaged = draft.damaged or ()
        return self._files.next_manifest(draft)


def _with_damaged_ranges(draft: Manifest, found: NextObject) -> Manifest:
    """Return the draft with the range of `found` if that is damaged, and without the ranges that were trimmed away."""
    ranges = list(draft.damaged or ())
    if found.is_damaged:
        head = found.archived.head
        ranges.append((head.base_offset, head.end_offset))
    kept = tuple((offset, next_offset) for offset, next_offset in ranges if next_offset > draft.start_offset)
    return replace(draft, damaged=kept or UNSET)


async def _has_lost_end(reader: PartitionReader, copy: PartitionCopy) -> bool:
    """Return whether the log lacks the copy's last batch, and neither retention nor compaction explains that."""
    continuation = await reader.read_object(copy.end_offset, LastBatch(copy.last_leader_epoch, copy.last_crc))
    if continuation is not None:
        return False
    found = await reader.read_object(copy.end_offset - 1, None)
    if found is None:
        return True
    log_ends_earlier = found.high_watermark < copy.end_offset
    return log_ends_earlier or not found.is_cleaned
