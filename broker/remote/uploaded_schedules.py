"""Puts the pending schedules into a checkpoint of the cluster's store, and deletes the files that are left over.

Only the stretches of the coordinators' logs that have changed are read and uploaded
(`broker/schedules/stretches.py`). For the others, the checkpoint names the files of the previous checkpoint.

Invariant (D5): a schedule that changes while it is being read moves to the end of its log. So whenever a stretch was
read, whatever follows the last stretch is read afterwards too.
"""

from collections import Counter
from collections.abc import Iterable
from typing import Final
from uuid import UUID

from msgspec import Raw

from archive.checkpoints import Checkpoint, read_checkpoint
from archive.lost_index import LOST_FILE
from archive.schedule_files import (
    SCHEDULES_PREFIX,
    ScheduleFile,
    checkpoint_number_in,
    schedule_file_key,
    schedule_files_of,
    schedule_sections,
)
from archive.schedule_pages import decode_export, encode_export
from archive.schedules import ScheduleExport, SchedulePage
from archive.store import Store, StoreError
from broker.event_log import logger
from broker.remote.context import RemoteContext
from broker.steps import gather, runs
from metadata.integers import MAX_INT64
from metadata.topic_names import SCHEDULE_SHARDS
from wire.errors import ErrorCode, RefusedError

PAGES_BYTES_MAX: Final = 128 << 20
"""The most bytes of compressed schedules in such a checkpoint. The controller and a restore may hold all in memory."""
UPLOADS_AT_ONCE: Final = 8


class ScheduleCopy:
    """Copies the schedules for the checkpoint after `previous_number`."""

    def __init__(self, context: RemoteContext, store: Store, previous_number: int) -> None:
        self._context = context
        self._host = context.coordinators.schedules
        self._store = store
        self._previous_number = previous_number
        self._size_bytes = 0

    async def sections(self) -> dict[str, Raw]:
        """Return the checkpoint's sections for all pending schedules, after writing the files that they name.

        Raises StoreError, or RefusedError if a coordinator does not answer or the schedules are too large.
        """
        if not self._host.has_topic:
            return {}
        earlier = await self._earlier_files()
        files: list[ScheduleFile] = []
        changed: list[tuple[str, list[SchedulePage]]] = []
        for shard in range(SCHEDULE_SHARDS):
            log = await self._host.client.stretches(shard)
            changed_count = len(changed)
            for stretch in log.stretches:
                version = f"{log.coordinator_id.hex} {stretch.start_offset} {stretch.count} {stretch.offsets_sum}"
                if (file := earlier.get(version)) is None:
                    changed.append((version, await self._read(shard, stretch.start_offset, stretch.end_offset)))
                else:
                    files.append(file)
                    self._count(file.size_bytes)
            if len(changed) > changed_count:
                changed.append(("", await self._read(shard, log.end_offset, MAX_INT64)))
        with_pages = ((version, pages) for version, pages in changed if pages)
        for some in runs(with_pages, UPLOADS_AT_ONCE):
            files += await gather(self._upload(version, pages) for version, pages in some)
        return schedule_sections([], files)

    async def _earlier_files(self) -> dict[str, ScheduleFile]:
        """Return the previous checkpoint's files that the store still has whole, by their versions.

        Each checkpoint also reads one of them in rotation. Otherwise all later checkpoints could share a damaged file.
        """
        try:
            files = schedule_files_of(await read_checkpoint(self._store, self._previous_number))
        except LOST_FILE:
            return {}
        if not files:
            return {}
        sizes = await self._store.sizes(SCHEDULES_PREFIX)
        key = sorted(file.key for file in files)[self._previous_number % len(files)]
        try:
            decode_export(await self._store.read(key), label=f"{key} in {self._store.url}")
        except StoreError as error:
            logger().warning("file of schedules not reused", reason=str(error))
            sizes.pop(key, None)
        return {file.version: file for file in files if sizes.get(file.key) == file.size_bytes}

    async def _read(self, shard: int, offset: int, end_offset: int | None) -> list[SchedulePage]:
        """Return the pending schedules between these offsets of a coordinator's log."""
        pages: list[SchedulePage] = []
        while True:
            part = await self._host.client.export(shard, offset, end_offset)
            pages += part.pages
            self._count(sum(len(page.packed) for page in part.pages))
            if part.following is None or part.following[0] != shard:
                return pages
            offset = part.following[1]

    def _count(self, size_bytes: int) -> None:
        self._size_bytes += size_bytes
        if self._size_bytes > PAGES_BYTES_MAX:
            reason = f"they take more than {PAGES_BYTES_MAX >> 20} MiB, which only `kraft backup URL` copies"
            raise RefusedError(ErrorCode.POLICY_VIOLATION, reason)

    async def _upload(self, version: str, pages: list[SchedulePage]) -> ScheduleFile:
        key = schedule_file_key(self._previous_number + 1, self._context.node.machine.new_id())
        data = encode_export(ScheduleExport(pages, None))
        counts = Counter[UUID]()
        for page in pages:
            counts[page.topic_id] += page.count
        await self._store.create(key, data)  # unlike `put`, it keeps the file as private as a checkpoint
        return ScheduleFile(key, len(data), dict(counts), version)


async def unneeded_schedule_files(store: Store, kept: Iterable[Checkpoint], newest_number: int) -> list[str]:
    """Return the keys of the files that no kept checkpoint names, and that no later checkpoint can name (R3)."""
    named = {file.key for checkpoint in kept for file in schedule_files_of(checkpoint)}
    numbers = {key: checkpoint_number_in(key) async for key in store.list(SCHEDULES_PREFIX) if key not in named}
    return [key for key, number in numbers.items() if number is not None and number <= newest_number]
