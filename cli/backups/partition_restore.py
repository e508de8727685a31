"""Restores one partition: writes the committed records of its copy, at their offsets, to a read-only topic (R5).

Each write names the offset at which it expects the log to end, and the leader answers with the true end if that is
wrong. So a restore needs no state of its own. It can continue after any failure, and writes nothing twice.
"""

import asyncio
import contextlib
from collections.abc import AsyncGenerator
from typing import Final

from archive.checkpoints import PartitionCopy
from archive.manifests import Manifest
from archive.partition_files import PartitionFiles
from broker.backups.append_limits import append_runs
from broker.errors import ExpectedOffsetError
from broker.transactions.batch_stamps import without_producers
from cli.backups.archived_records import committed_batches, read_manifest_of, read_pieces
from cli.backups.malformed_batches import append_well_formed
from cli.backups.partition_routes import PartitionWriter
from cli.backups.workers import CopyProgress
from cli.terminal.failure import ExitCode, Failure
from wire.record_batch import RecordBatch

SETBACKS_MAX: Final = 20
"""How often the log may end elsewhere than expected without any progress in between."""


class PartitionRestore:
    def __init__(self, files: PartitionFiles, copy: PartitionCopy, writer: PartitionWriter, *, name: str) -> None:
        """`name` is the name of the partition that is written, for messages."""
        self._files = files
        self._copy = copy
        self._writer = writer
        self._name = name
        self._end_offset = 0
        """The offset at which the restored log is believed to end. The leader corrects it by refusing a write."""

    async def run(self, progress: CopyProgress) -> None:
        """Write the records that the log still lacks, and give the log the copy's start and end offsets.

        Raises Failure if the cluster refuses or the log ends at an unexpected offset, and StoreError for a bad file.
        """
        copy = self._copy
        manifest = None if copy.manifest is None else await read_manifest_of(self._files, copy)
        reached = -1
        setbacks = 0
        while copy.end_offset:
            try:
                if manifest is not None:
                    await self._write_records(manifest, progress)
                await self._writer.end_at(self._end_offset, copy.end_offset)
                break
            except ExpectedOffsetError as refused:
                self._end_offset = refused.log_end_offset
            if self._end_offset > reached:
                reached = self._end_offset
                setbacks = 0
            else:
                setbacks += 1
            if self._end_offset > copy.end_offset or setbacks > SETBACKS_MAX:
                raise Failure(
                    f"{self._name} ends at offset {self._end_offset}, where this restore did not leave it: "
                    "delete the topic, and restore it again",
                    ExitCode.CONFLICT,
                )
        if copy.start_offset:
            await self._writer.start_at(copy.start_offset)

    async def _write_records(self, manifest: Manifest, progress: CopyProgress) -> None:
        """Append the copy's records from the log's end on. The next append is prepared while one is being sent."""

        def warn(text: str) -> None:
            progress.warn(f"{self._name}: {text}")

        async with contextlib.aclosing(self._appends(manifest, progress)) as appends:
            batches = await anext(appends, None)
            if (
                batches is not None
                and self._end_offset < (start := self._copy.start_offset) < RecordBatch(batches, 0).base_offset
            ):
                # The copy starts in a range without records. Without a marker, the log's first segment could begin
                # after the copy's start, and a restart of the node would move the log's start there.
                await self._writer.end_at(self._end_offset, start)
                self._end_offset = start
            while batches is not None:
                appending = asyncio.create_task(append_well_formed(self._writer, self._end_offset, batches, warn))
                try:
                    # Let the task send its request before the next batches are prepared.
                    await asyncio.sleep(0)
                    batches = await anext(appends, None)
                finally:
                    self._end_offset, _ = await appending

    async def _appends(self, manifest: Manifest, progress: CopyProgress) -> AsyncGenerator[bytearray, None]:
        offset = max(self._end_offset, self._copy.start_offset)
        async with contextlib.aclosing(read_pieces(self._files, manifest, offset)) as pieces:
            async for piece in pieces:
                for batches in append_runs(committed_batches(piece, offset, self._copy.end_offset)):
                    yield without_producers(batches)
                progress.add(len(piece.slice.data))
