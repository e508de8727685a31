"""Brings the backup of one partition up to date: it appends objects to the last copy, or begins a new one.

A copy is continued only if all its files are there, the log still has its last batch, and compaction has removed
nothing after it: that may have been a tombstone for a key of the copy. So a manifest is one history without gaps (R2).
"""

import asyncio
import secrets
import time
from typing import Final, NamedTuple
from uuid import UUID

from archive.checkpoints import PartitionCopy, TopicCopy
from archive.manifests import Manifest
from archive.names import Writer
from archive.objects import StoredObject, decode_object
from archive.partition_files import PartitionFiles
from archive.store import DamagedFileError, MissingFileError, Store
from cli.client.cluster_partitions import topic_path
from cli.client.http_client import HttpClient, RequestFailure
from cli.copying.cluster_state import STORE_FILE
from cli.copying.workers import ATTEMPT_S, Progress, turn_to_leader
from cli.terminal.failure import Failure
from wire.identifiers import uuid_to_text

SAVE_S: Final = 5.0
"""How often the progress is written to the store, for a backup that is cut short."""
SETBACKS_MAX: Final = 5
"""How often a copy may have to begin again, or get nothing, before the backup gives the partition up."""
WRITER: Final = Writer(UUID(int=0), secrets.randbits)


class UnsettledError(Failure):
    """The partition changes faster than it can be copied."""


class NextObject(NamedTuple):
    stored: StoredObject
    log_start_offset: int
    last_stable_offset: int
    last_crc: int
    is_cleaned: bool


class PartitionBackup:
    def __init__(self, store: Store, topic: TopicCopy, partition: int, earlier: PartitionCopy | None) -> None:
        self.name = f"{topic.name}-{partition}"
        self.copy = earlier or PartitionCopy()
        """The best copy that is complete in the store."""
        self.failure: Failure | None = None
        """Why the copy is not up to date."""
        self._files = PartitionFiles(store, topic.topic_id, partition)
        self._path = f"{topic_path(topic.name)}/partitions/{partition}/batches?topic_id={uuid_to_text(topic.topic_id)}"
        self._last_crc: int | None = None
        """Of the draft's last batch; None before the first object of a new copy."""
        self._is_continued = False
        """Whether the draft has records of an earlier backup."""
        self._setbacks = 0

    async def run(self, client: HttpClient, progress: Progress, *, is_patient: bool) -> None:
        """Copy up to the last stable offset of the first answer. `is_patient`: wait for a partition's leader.

        A refusal that concerns only this partition becomes `failure`; all other errors are raised.
        """
        draft = await self._first_draft(progress)
        try:
            await self._copy(client, draft, progress, is_patient=is_patient)
        except UnsettledError as failure:
            self.failure = failure
        except RequestFailure as failure:
            if failure.status in {401, 403}:
                raise
            self.failure = failure

    async def _first_draft(self, progress: Progress) -> Manifest:
        files, copy = self._files, self.copy
        if copy.manifest is not None:
            try:
                manifest = await files.read_manifest(copy.manifest)
                await files.check_presence(manifest, copy.start_offset)
            except (DamagedFileError, MissingFileError) as error:
                progress.notice(f"{error}; copying {self.name} again.")
                self.copy = PartitionCopy()
            else:
                self._last_crc, self._is_continued = copy.last_crc, True
                return files.next_manifest(manifest)
        return files.empty_manifest(number=1, offset=0)

    async def _copy(self, client: HttpClient, draft: Manifest, progress: Progress, *, is_patient: bool) -> None:
        goal: int | None = None
        replaces_copy, saved_s = False, time.monotonic()
        try:
            while goal is None or draft.end_offset < goal:
                found = await asyncio.to_thread(self._read, client, draft, is_patient=is_patient)
                if found is None or self._may_lack_tombstones(draft, found):
                    self._count_setback("compaction or a new leader changes its records")
                    draft = self._files.empty_manifest(number=draft.number, offset=0)
                    goal, self._last_crc, self._is_continued = None, None, False
                    replaces_copy = self.copy.manifest is not None
                else:
                    goal = min(found.last_stable_offset, found.last_stable_offset if goal is None else goal)
                    draft = await self._extend(draft, found, goal)
                    progress.add(found.stored.head.size_bytes)
                del found  # before the next one arrives
                if not replaces_copy and time.monotonic() - saved_s >= SAVE_S:
                    draft, saved_s = await self._save(draft), time.monotonic()
        except (Failure, asyncio.CancelledError):
            if not replaces_copy and draft.end_offset > self.copy.end_offset:
                await self._save(draft)
            raise
        if replaces_copy or (draft.start_offset, draft.end_offset) != (self.copy.start_offset, self.copy.end_offset):
            await self._save(draft)

    def _read(self, client: HttpClient, draft: Manifest, *, is_patient: bool) -> NextObject | None:
        """The object after the draft; None if the log does not continue it."""
        path = f"{self._path}&offset={draft.end_offset}"
        if self._last_crc is not None:
            path += f"&last_crc={self._last_crc}&last_leader_epoch={draft.last_leader_epoch}"
        try:
            answer = client.request(
                "GET",
                path,
                headers={"Accept": STORE_FILE},
                repeatable=True,
                retry=is_patient,
                attempt_s=ATTEMPT_S,
                patient=True,
            )
        except RequestFailure as failure:
            if failure.status in {409, 416}:
                return None
            raise
        stored, headers = decode_object(answer.body, place=f"the answer of {client.server}"), answer.headers
        start_offset, stable_offset = int(headers["Log-Start-Offset"]), int(headers["Last-Stable-Offset"])
        if stored.head.end_offset < stable_offset:
            turn_to_leader(client, answer)
        is_cleaned = headers["Is-Cleaned"] == "true"
        return NextObject(stored, start_offset, stable_offset, int(headers["Last-Batch-Crc"]), is_cleaned)

    def _may_lack_tombstones(self, draft: Manifest, found: NextObject) -> bool:
        return self._is_continued and found.is_cleaned and found.log_start_offset < draft.end_offset

    async def _extend(self, draft: Manifest, found: NextObject, goal: int) -> Manifest:
        if found.log_start_offset >= draft.end_offset:
            self._is_continued = False
        draft = await self._files.trim(draft, found.log_start_offset)
        if found.stored.head.end_offset > draft.end_offset:
            draft = await self._files.append(draft, found.stored, WRITER)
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
            manifest=await self._files.put_manifest(draft, WRITER) if has_records else None,
            start_offset=draft.start_offset,
            end_offset=draft.end_offset,
            last_leader_epoch=draft.last_leader_epoch,
            size_bytes=draft.size_bytes,
            last_crc=-1 if self._last_crc is None else self._last_crc,
        )
        return self._files.next_manifest(draft)
