"""One backup: read the groups and the rest of the state, copy what is new in each partition, write the checkpoint.

The groups come first, so none is ahead of the records (R5). The checkpoint comes last, so a backup that is cut short
changes nothing for a restore; the file `unfinished` lets the next one go on. No other file is deleted or replaced.
"""

import asyncio
import contextlib
import re
import secrets
from typing import Final, NamedTuple
from uuid import UUID

from msgspec.structs import replace

from archive.checkpoints import (
    Checkpoint,
    TopicCopy,
    checkpoint_numbers,
    create_checkpoint,
    decode_checkpoint,
    encode_checkpoint,
    read_checkpoint,
)
from archive.folder_store import FolderStore
from archive.names import Writer
from archive.partition_files import PartitionFiles
from archive.store import DamagedFileError, MissingFileError, Store, StoreError
from cli.client.cluster_partitions import list_topics
from cli.client.http_client import HttpClient, RequestFailure
from cli.copying.cluster_state import keep_topics, read_cluster_state, select_topics
from cli.copying.partition_backup import SAVE_S, PartitionBackup, UnsettledError
from cli.copying.partition_routes import PartitionRoutes
from cli.copying.schema_restore import with_schemas
from cli.copying.workers import Progress, run_requests
from cli.terminal.failure import ExitCode, Failure
from wire.identifiers import uuid_to_text

WRITER: Final = Writer(UUID(int=0), secrets.randbits)
UNFINISHED: Final = "unfinished"
CHECKPOINTS_SEARCHED: Final = 10
"""How far back a backup looks for a topic's last copy; backups of different topics may alternate."""


class BackupResult(NamedTuple):
    checkpoint: Checkpoint
    new_bytes: int
    failures: list[str]
    """Of the partitions whose copy is not up to date."""


async def back_up(client: HttpClient, store: Store, pattern: re.Pattern[str] | None) -> BackupResult:
    state = _read_state(client, pattern)
    if isinstance(store, FolderStore):
        store.make_folder()
    numbers = await checkpoint_numbers(store)
    state = replace(state, number=max(numbers, default=0) + 1)
    earlier = await _earlier_copies(store, numbers, state)
    run = _Run(store, state, earlier)
    await run.copy_records(client)
    checkpoint = run.checkpoint()
    if any(failure.exit_code is ExitCode.NOT_FOUND for failure in run.failures.values()):
        existing = {topic.topic_id for topic in read_cluster_state(client, is_whole=pattern is None).topics}
        checkpoint = keep_topics(checkpoint, lambda topic: topic.topic_id in existing or not topic.stale_partitions)
    checkpoint = with_schemas(client, checkpoint, is_whole=pattern is None)
    if not await create_checkpoint(store, checkpoint):
        raise Failure(f"another backup has just written checkpoint {state.number} in {store.url}", ExitCode.CONFLICT)
    with contextlib.suppress(StoreError):  # its number is used up, so the next backup ignores it
        await store.delete([UNFINISHED])
    failures = [
        f"{topic.name}-{index}: {run.failures[topic.topic_id, index].message}"
        for topic in checkpoint.topics
        for index in topic.stale_partitions
    ]
    return BackupResult(checkpoint, run.progress.size_bytes, failures)


def _read_state(client: HttpClient, pattern: re.Pattern[str] | None) -> Checkpoint:
    if pattern is None:
        return select_topics(read_cluster_state(client, is_whole=True), None)
    before = _matching_names(client, pattern)
    state = select_topics(read_cluster_state(client, is_whole=False), pattern)
    hidden = before - {topic.name for topic in state.topics}
    if hidden and (hidden := hidden & _matching_names(client, pattern)):
        raise Failure(f"a backup of topic {min(hidden)} needs DESCRIBE_CONFIGS and READ on it", ExitCode.DENIED)
    if not state.topics:
        raise Failure(f"--topics {pattern.pattern} matches the whole name of no topic", ExitCode.NOT_FOUND)
    return state


def _matching_names(client: HttpClient, pattern: re.Pattern[str]) -> set[str]:
    return set(filter(pattern.fullmatch, (row["topic_name"] for row in list_topics(client, internal=False))))


async def _earlier_copies(store: Store, numbers: list[int], state: Checkpoint) -> dict[UUID, TopicCopy]:
    """The last copy of each topic; refuses a store that is not this cluster's backup."""
    wanted = {topic.topic_id for topic in state.topics}
    found: dict[UUID, TopicCopy] = {}

    def take(checkpoint: Checkpoint) -> None:
        _check_owner(store, checkpoint, state)
        for topic in checkpoint.topics:
            if topic.topic_id in wanted:
                found.setdefault(topic.topic_id, topic)

    with contextlib.suppress(DamagedFileError, MissingFileError):
        unfinished = decode_checkpoint(await store.read(UNFINISHED), place=f"{UNFINISHED} in {store.url}")
        if unfinished.number == state.number:
            take(unfinished)
    for number in numbers[::-1][:CHECKPOINTS_SEARCHED]:
        try:
            take(await read_checkpoint(store, number))
        except DamagedFileError as error:
            if number == numbers[-1]:  # only it says whose store this is
                raise Failure(f"{error}; move that file away, or back up to another URL") from None
        if len(found) == len(wanted):
            break
    return found


def _check_owner(store: Store, checkpoint: Checkpoint, state: Checkpoint) -> None:
    if checkpoint.token is not None:
        owner = "this cluster" if checkpoint.cluster_id == state.cluster_id else f"cluster {checkpoint.cluster_id}"
        raise Failure(
            f"{store.url} is the store of {owner}, which deletes old files there: back up to another URL",
            ExitCode.CONFLICT,
        )
    if checkpoint.cluster_id != state.cluster_id:
        raise Failure(
            f"{store.url} has a backup of cluster {checkpoint.cluster_id}, and this is {state.cluster_id}: "
            "back up to another URL",
            ExitCode.CONFLICT,
        )


class _Run:
    def __init__(self, store: Store, state: Checkpoint, earlier: dict[UUID, TopicCopy]) -> None:
        self._store = store
        self._state = state
        self._partitions: dict[tuple[UUID, int], PartitionBackup] = {}
        for topic in state.topics:
            copies = dict(enumerate(earlier[topic.topic_id].partitions)) if topic.topic_id in earlier else {}
            for index in range(len(topic.partitions)):
                files, name = PartitionFiles(store, topic.topic_id, index), f"{topic.name}-{index}"
                self._partitions[topic.topic_id, index] = PartitionBackup(files, WRITER, copies.get(index), name=name)
        self.failures: dict[tuple[UUID, int], Failure] = {}
        """Why a partition's copy is not up to date."""
        self.progress = Progress("Copied", len(self._partitions))
        self._waits_for_leaders = True

    async def copy_records(self, client: HttpClient) -> None:
        jobs = ((topic, index) for topic in self._state.topics for index in range(len(topic.partitions)))
        copying = asyncio.create_task(run_requests(client, jobs, self._copy))
        try:
            with self.progress.line:
                while not (await asyncio.wait([copying], timeout=SAVE_S))[0]:
                    await self._save_progress()
                await copying
        except BaseException:
            copying.cancel()
            await asyncio.gather(copying, return_exceptions=True)
            with contextlib.suppress(StoreError):
                await self._save_progress()
            raise

    async def _copy(self, client: HttpClient, job: tuple[TopicCopy, int]) -> None:
        """Note a refusal that concerns only this partition, and raise all other errors."""
        topic, index = job
        routes = PartitionRoutes(
            client,
            topic_name=topic.name,
            topic_id=uuid_to_text(topic.topic_id),
            partition=index,
            waits_for_leader=self._waits_for_leaders,
        )
        try:
            await self._partitions[topic.topic_id, index].run(routes, self.progress)
        except (RequestFailure, UnsettledError) as failure:
            if failure.exit_code is ExitCode.DENIED:
                raise
            if failure.exit_code is ExitCode.UNAVAILABLE:
                self._waits_for_leaders = False  # a failover has had its time
            self.failures[topic.topic_id, index] = failure
        self.progress.add(partitions=1)

    async def _save_progress(self) -> None:
        if self.progress.size_bytes:
            progress = replace(self.checkpoint(), groups={}, settings={}, access=None, sections={})
            await self._store.put(UNFINISHED, encode_checkpoint(progress))

    def checkpoint(self) -> Checkpoint:
        topics = []
        for topic in self._state.topics:
            indexes = range(len(topic.partitions))
            copies = tuple(self._partitions[topic.topic_id, index].copy for index in indexes)
            stale = tuple(index for index in indexes if (topic.topic_id, index) in self.failures)
            topics.append(replace(topic, partitions=copies, stale_partitions=stale))
        return replace(self._state, topics=tuple(topics))
