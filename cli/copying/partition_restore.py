"""Writes a partition's copy into a topic with `mirror.source`: its committed records, at their offsets (R5).

Each write names the end that it expects, and the leader answers with the true one if that is wrong. So a restore has no
state of its own: it goes on after any failure, and writes nothing twice.
"""

import asyncio
import contextlib
from collections.abc import Iterable, Iterator
from typing import Final

from archive.checkpoints import PartitionCopy
from archive.manifests import Manifest
from archive.partition_files import PartitionFiles
from broker.copying.copied_batches import BATCHES_MAX, BYTES_MAX, OFFSET_SPAN_MAX
from broker.replication.fetched import Fetched
from broker.transactions.batch_stamps import without_transaction
from cli.client.cluster_partitions import topic_path
from cli.client.http_client import HttpClient, RequestFailure
from cli.copying.stored_records import committed_batches, read_manifest_of, read_pieces
from cli.copying.workers import ATTEMPT_S, Progress, turn_to_leader
from cli.terminal.failure import ExitCode, Failure
from wire.record_batch import NO_PRODUCER_ID, RecordBatch

SETBACKS_MAX: Final = 20
"""How often the log may end elsewhere than expected without any progress in between."""
_HEADERS: Final = {"Content-Type": "application/vnd.kafka.recordbatch"}


class PartitionRestore:
    def __init__(self, files: PartitionFiles, copy: PartitionCopy, *, topic_name: str, topic_id: str) -> None:
        """`topic_name`, `topic_id`: of the topic that is written."""
        self._files = files
        self._copy = copy
        self._name = f"{topic_name}-{files.partition}"
        self._path = f"{topic_path(topic_name)}/partitions/{files.partition}"
        self._topic_id = topic_id
        self._end_offset = 0
        """Where the log is believed to end."""

    async def run(self, client: HttpClient, progress: Progress) -> None:
        copy = self._copy
        manifest = None if copy.manifest is None else await read_manifest_of(self._files, copy)
        reached, setbacks = -1, 0
        while copy.end_offset:
            try:
                if manifest is not None:
                    await self._write_records(client, manifest, progress)
                await asyncio.to_thread(self._post, client, b"", f"&end_offset={copy.end_offset}")
                break
            except RequestFailure as failure:
                if failure.status != 412:
                    raise
                self._end_offset = failure.document["log_end_offset"]
            reached, setbacks = max(reached, self._end_offset), 0 if self._end_offset > reached else setbacks + 1
            if self._end_offset > copy.end_offset or setbacks > SETBACKS_MAX:
                raise Failure(
                    f"{self._name} ends at offset {self._end_offset}, where this restore did not leave it: "
                    "delete the topic, and restore it again",
                    ExitCode.CONFLICT,
                )
        if copy.start_offset:
            start = {"before_offset": copy.start_offset}
            await asyncio.to_thread(client.send, "POST", f"{self._path}/records:trim", start, repeatable=True)

    async def _write_records(self, client: HttpClient, manifest: Manifest, progress: Progress) -> None:
        """Read the next piece while one is written."""
        pieces = read_pieces(self._files, manifest, max(self._end_offset, self._copy.start_offset))
        async with contextlib.aclosing(pieces):
            piece = await anext(pieces, None)
            while piece is not None:
                writing = asyncio.ensure_future(asyncio.to_thread(self._write_piece, client, piece))
                size_bytes = len(piece.slice.data)
                try:
                    piece = await anext(pieces, None)
                finally:
                    await writing
                progress.add(size_bytes)

    def _write_piece(self, client: HttpClient, piece: Fetched) -> None:
        offset = max(self._end_offset, self._copy.start_offset)
        for batches in _requests(committed_batches(piece, offset, self._copy.end_offset)):
            parts = [one.buffer if one.producer_id == NO_PRODUCER_ID else without_transaction(one) for one in batches]
            self._post(client, b"".join(parts))

    def _post(self, client: HttpClient, body: bytes, query: str = "") -> None:
        path = f"{self._path}/batches?topic_id={self._topic_id}&expected_offset={self._end_offset}{query}"
        answer = client.request(
            "POST", path, body=body, headers=_HEADERS, repeatable=True, attempt_s=ATTEMPT_S, patient=True
        )
        self._end_offset = answer.document()["log_end_offset"]
        if self._end_offset < self._copy.end_offset:
            turn_to_leader(client, answer)


def _requests(batches: Iterable[RecordBatch]) -> Iterator[list[RecordBatch]]:
    """The batches in runs that one write may have."""
    run: list[RecordBatch] = []
    size_bytes = 0
    for batch in batches:
        size_bytes += batch.size_bytes
        if run and (
            len(run) == BATCHES_MAX
            or size_bytes > BYTES_MAX
            or batch.next_offset - run[0].base_offset > OFFSET_SPAN_MAX
        ):
            yield run
            run, size_bytes = [], batch.size_bytes
        run.append(batch)
    if run:
        yield run
