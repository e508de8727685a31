"""One backup: reads the groups and the other state, copies the new records of each partition, writes the checkpoint.

The groups' offsets are read first, and each partition is then copied up to the high watermark that it has afterwards.
So no group is ahead of the records that it reads, or of the results that it has written (R5).

The checkpoint is written last, so an interrupted backup changes nothing for a restore. The file `unfinished` lets the
next backup continue the work. No file that an earlier checkpoint needs is deleted, or replaced unless it is damaged.
"""

import asyncio
import contextlib
import re
import secrets
from collections.abc import Mapping
from typing import Final, NamedTuple
from uuid import UUID

import click
from msgspec import UNSET
from msgspec.structs import replace

from archive.archived_files import find_archived_file
from archive.checkpoints import (
    Checkpoint,
    CheckpointGap,
    GapCause,
    TopicCopy,
    checkpoint_key,
    checkpoint_numbers,
    create_checkpoint,
    encode_checkpoint,
    read_checkpoint,
    schedule_pages_of,
    with_schedule_pages,
)
from archive.completeness import hold_groups_back, may_lack_results, with_gaps
from archive.histories import continues
from archive.names import Writer
from archive.partition_files import PartitionFiles
from archive.store import DamagedFileError, MissingFileError, Store, StoreError
from cli.backups.cluster_state import keep_topics, read_cluster_state, select_topics
from cli.backups.earlier_backups import UNFINISHED, EarlierBackups, covers, read_earlier_backups
from cli.backups.hidden_names import check_nothing_is_hidden
from cli.backups.partition_backup import SAVE_S, PartitionBackup, UnsettledError
from cli.backups.partition_routes import PartitionRoutes
from cli.backups.schedule_copies import with_schedules
from cli.backups.schema_restore import with_schemas
from cli.backups.workers import CopyProgress, run_requests
from cli.client.cluster_partitions import list_topics
from cli.client.http_client import HttpClient, RequestFailure
from cli.terminal.failure import ExitCode, Failure
from metadata.image import LATEST_METADATA_VERSION
from metadata.remote.topic_rules import is_compacted
from metadata.topic_configs import MAX_COMPACTION_LAG, in_force
from wire.identifiers import uuid_to_text

WRITER: Final = Writer(UUID(int=0), secrets.randbits)
"""Names the files of backups. All backups share the writer id 0, by which `--keep` recognizes their files."""


class BackupResult(NamedTuple):
    checkpoint: Checkpoint
    bases: set[int]
    """The numbers of the earlier checkpoints whose copies the new checkpoint continues."""
    new_bytes: int
    failures: list[str]
    """A message for each partition that could not be brought up to date because a request for it failed."""
    lost_objects: list[str]
    """A message for each damaged object of earlier checkpoints that the cluster could not replace."""


class BackupChoices(NamedTuple):
    """The options of `kraft backup` that say what is copied, and which refusals the operator overrules."""

    pattern: re.Pattern[str] | None
    takes_over: bool = False
    leaves_out_hidden: bool = False
    verifies: bool | None = None
    """Whether to verify a share of the earlier objects. None means yes in a folder, and no in S3."""


async def prepare(client: HttpClient, store: Store, choices: BackupChoices) -> tuple[Checkpoint, EarlierBackups]:
    """Return the next checkpoint without its records, and what it builds on. Nothing is written.

    Raises Failure if the backup must not be made.
    """
    state = replace(_read_state(client, choices.pattern), number=1, writer_version=LATEST_METADATA_VERSION)
    earlier = EarlierBackups()
    if not await store.is_missing():
        numbers = await checkpoint_numbers(store)
        state = replace(state, number=max(numbers, default=0) + 1)
        earlier = await read_earlier_backups(store, numbers, state, takes_over=choices.takes_over)
        if not choices.leaves_out_hidden:
            await check_nothing_is_hidden(client, store, numbers, state)
    if state.pattern is not None and not state.topics:
        raise Failure(f"--topics {state.pattern} matches the whole name of no topic", ExitCode.NOT_FOUND)
    return replace(state, abandoned_numbers=tuple(sorted(earlier.abandoned_numbers))), earlier


async def copy_cluster(client: HttpClient, store: Store, choices: BackupChoices, *, wait_s: float) -> BackupResult:
    """Copy the cluster's new records to the store, and return the new checkpoint, which `publish` then writes.

    `wait_s` is the longest wait for open transactions to end.
    """
    pattern = choices.pattern
    state, earlier = await prepare(client, store, choices)
    await store.make_folder()
    has_archived_files = await _examine_store(store, earlier)
    run = _BackupRun(
        store,
        await _with_newest_schedules(client, store, state),
        earlier,
        may_be_archived=has_archived_files,
        verifies=not store.has_server if choices.verifies is None else choices.verifies,
    )
    await run.copy_records(client, wait_s)
    checkpoint = run.checkpoint(_transactional_ids(client) if run.waiting_jobs() else {})
    if gone_ids := {key[0] for key, failure in run.failures.items() if failure.exit_code is ExitCode.NOT_FOUND}:
        # A topic that was deleted during the backup is left out, so that it does not make the checkpoint incomplete.
        # The topics of a cluster that has taken this cluster's address meanwhile say nothing about that.
        present = read_cluster_state(client, is_whole=pattern is None)
        if continues(present, state):
            gone_ids -= {topic.topic_id for topic in present.topics}
            checkpoint = keep_topics(checkpoint, lambda topic: topic.topic_id not in gone_ids)
    if may_lack_results(checkpoint):
        previous = await _previous_checkpoint(store, await checkpoint_numbers(store), checkpoint)
        checkpoint = hold_groups_back(checkpoint, previous)
    checkpoint = with_schemas(client, checkpoint, is_whole=pattern is None)
    failures = [
        f"{topic.name}-{index}: {run.failures[topic.topic_id, index].message}"
        for topic in checkpoint.topics
        for index in topic.stale_partitions
        if (topic.topic_id, index) in run.failures
    ]
    return BackupResult(checkpoint, earlier.bases, run.progress.size_bytes, failures, run.lost_objects())


async def _examine_store(store: Store, earlier: EarlierBackups) -> bool:
    """Warn of what a bucket does to backups, even with --quiet. Return whether it has archived a needed file."""
    if not await store.honours_conditions():
        click.echo(
            f"kraft: the server of {store.url} ignores conditional writes, so simultaneous backups to this URL "
            "overwrite each other's checkpoints: run only one at a time",
            err=True,
        )
    if (archived := await find_archived_file(store, earlier.copies.values())) is not None:
        click.echo(
            f"kraft: {archived}. Partitions with such files are copied again. Exempt this URL from the bucket's "
            "lifecycle rule, because new checkpoints use old files",
            err=True,
        )
    return archived is not None


async def publish(store: Store, result: BackupResult) -> None:
    """Write the checkpoint. Raises Failure if another backup to the same URL has finished meanwhile.

    That the checkpoint's number is free does not rule out another backup, because `--keep` frees numbers. Its `--keep`
    may also have deleted files that this checkpoint builds on. `--keep` deletes checkpoints before it decides about
    files, and this function checks the earlier checkpoints again after writing its own. So at least one of the two
    backups notices the other (R7).
    """
    number = result.checkpoint.number

    async def is_undisturbed(newest_number: int) -> bool:
        numbers = await checkpoint_numbers(store)
        return max(numbers, default=0) <= newest_number and result.bases.issubset(numbers)

    if await is_undisturbed(number - 1) and await create_checkpoint(store, result.checkpoint):
        if await is_undisturbed(number):
            # If the file stays, the next backup ignores it, because it has the number of a finished checkpoint.
            with contextlib.suppress(StoreError):
                await store.delete([UNFINISHED])
            return
        await store.delete([checkpoint_key(number)])
    raise Failure(
        f"another backup has just written or deleted a checkpoint in {store.url}, so this backup was not recorded: "
        "run it again",
        ExitCode.CONFLICT,
    )


async def _with_newest_schedules(client: HttpClient, store: Store, state: Checkpoint) -> Checkpoint:
    """Return `state` with the pending schedules, or with those of the previous checkpoint if a coordinator is away.

    The checkpoint is then incomplete. The records of a cluster in trouble must still be backed up.
    """
    try:
        return with_schedules(client, state)
    except Failure as failure:
        if failure.exit_code is not ExitCode.UNAVAILABLE:
            raise
        previous = await _previous_checkpoint(store, await checkpoint_numbers(store), state)
        pages = [] if previous is None else schedule_pages_of(previous)
        return replace(with_schedule_pages(state, pages), earlier_schedules_reason=failure.message)


def _transactional_ids(client: HttpClient) -> dict[int, str]:
    """Return the transactional id of each open transaction that the user may describe, by producer id.

    The ids only improve messages, so a failure gives an empty result.
    """
    with contextlib.suppress(Failure):
        rows = client.api.list_transactions(state="open")["data"]
        return {row["producer_id"]: row["transactional_id"] for row in rows}
    return {}


async def _previous_checkpoint(store: Store, numbers: list[int], state: Checkpoint) -> Checkpoint | None:
    """Return the newest readable checkpoint that `state` continues, as a source of earlier offsets and schedules.

    A checkpoint of other topics is not used, because its groups may be ahead of results in topics that it leaves out.
    """
    for number in reversed(numbers):
        with contextlib.suppress(DamagedFileError, MissingFileError):
            if covers(checkpoint := await read_checkpoint(store, number), state.pattern) and continues(
                state, checkpoint
            ):
                return checkpoint
    return None


def _read_state(client: HttpClient, pattern: re.Pattern[str] | None) -> Checkpoint:
    """Read the cluster's state, and return it as a checkpoint that still lacks its number and its records.

    Raises Failure if `pattern` matches a topic that the user may see but not back up.
    """
    if pattern is None:
        return select_topics(read_cluster_state(client, is_whole=True), None)
    before = _matching_names(client, pattern)
    state = select_topics(read_cluster_state(client, is_whole=False), pattern)
    hidden = before - {topic.name for topic in state.topics}
    # The state leaves out the topics for which the user lacks rights. The names are listed a second time, because a
    # topic may also be missing because it was just deleted.
    if hidden and (hidden := hidden & _matching_names(client, pattern)):
        raise Failure(f"a backup of topic {min(hidden)} needs DESCRIBE_CONFIGS and READ on it", ExitCode.DENIED)
    return replace(state, pattern=pattern.pattern)


def _matching_names(client: HttpClient, pattern: re.Pattern[str]) -> set[str]:
    return set(filter(pattern.fullmatch, (row["topic_name"] for row in list_topics(client, internal=False))))


def _compaction_lag_ms(topic: TopicCopy) -> int | None:
    """Return the `max.compaction.lag.ms` of a compacted topic, or None for any other topic."""
    return int(in_force(MAX_COMPACTION_LAG, topic.configs, topic.retention)) if is_compacted(topic.retention) else None


class _BackupRun:
    """Copies the records of all partitions for one backup, and saves its progress every few seconds."""

    def __init__(
        self, store: Store, state: Checkpoint, earlier: EarlierBackups, *, may_be_archived: bool, verifies: bool
    ) -> None:
        self._store = store
        self._state = state
        self._earlier_numbers = earlier.own_numbers
        self._partitions: dict[tuple[UUID, int], PartitionBackup] = {}
        self._verified_ms: dict[UUID, int] = {}
        for topic in state.topics:
            former = earlier.copies.get(topic.topic_id, topic)
            copies = dict(enumerate(former.partitions))
            self._verified_ms[topic.topic_id] = state.created_ms if former.verified_ms is UNSET else former.verified_ms
            lag_ms = None if earlier.is_resumed else _compaction_lag_ms(topic)
            has_ended_compaction = is_compacted(former.retention) and not is_compacted(topic.retention)
            for index in range(len(topic.partitions)):
                files = PartitionFiles(store, topic.topic_id, index)
                name = f"{topic.name}-{index}"
                self._partitions[topic.topic_id, index] = PartitionBackup(
                    files,
                    WRITER,
                    copies.get(index),
                    name=name,
                    may_be_archived=may_be_archived,
                    now_ms=state.created_ms,
                    lag_ms=lag_ms,
                    has_ended_compaction=has_ended_compaction,
                    verified_ms=self._verified_ms[topic.topic_id] if verifies else None,
                )
        self._jobs = [(topic, index) for topic in state.topics for index in range(len(topic.partitions))]
        self.failures: dict[tuple[UUID, int], Failure] = {}
        """The error of each partition whose copy could not be brought up to date, by topic id and partition."""
        self.progress = CopyProgress("Copied", len(self._partitions))
        self._waits_for_leaders = True

    async def copy_records(self, client: HttpClient, wait_s: float) -> None:
        copying = asyncio.create_task(self._copy_all(client, wait_s))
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

    async def _copy_all(self, client: HttpClient, wait_s: float) -> None:
        """Copy the stable records of all partitions, and then wait up to `wait_s` for the transactions still open.

        In this order most transactions end during the first pass, and all partitions share one wait.
        """
        await run_requests(client, self._jobs, self._copy)
        if wait_s and (waiting := self.waiting_jobs()):
            until_s = asyncio.get_running_loop().time() + wait_s
            self.progress.line.show(f"Waiting up to {wait_s:g} s for open transactions")
            await run_requests(client, waiting, lambda own, job: self._copy(own, job, wait_until_s=until_s))

    def waiting_jobs(self) -> list[tuple[TopicCopy, int]]:
        """Return the partitions in which an open transaction keeps records out of the copy."""
        return [
            (topic, index)
            for topic, index in self._jobs
            if (key := (topic.topic_id, index)) not in self.failures and self._partitions[key].gap is not None
        ]

    def lost_objects(self) -> list[str]:
        return [text for partition in self._partitions.values() for text in partition.lost_objects]

    async def _copy(self, client: HttpClient, job: tuple[TopicCopy, int], *, wait_until_s: float = 0.0) -> None:
        """Copy one partition. Note an error of only this partition in `failures`, and raise any other error."""
        topic, index = job
        routes = PartitionRoutes(
            client,
            topic_name=topic.name,
            topic_id=uuid_to_text(topic.topic_id),
            partition=index,
            waits_for_leader=self._waits_for_leaders,
            skips_damage=True,
        )
        try:
            await self._partitions[topic.topic_id, index].run(routes, self.progress, wait_until_s=wait_until_s)
        except (RequestFailure, UnsettledError) as failure:
            if failure.exit_code is ExitCode.DENIED:
                raise
            if failure.exit_code is ExitCode.UNAVAILABLE:
                # This wait gave a failover enough time, so the remaining partitions do not each wait again.
                self._waits_for_leaders = False
            self.failures[topic.topic_id, index] = failure
        if not wait_until_s:
            self.progress.add(partitions=1)

    async def _save_progress(self) -> None:
        if self.progress.size_bytes:
            progress = replace(self.checkpoint({}), groups={}, settings={}, access=None, sections={})
            await self._store.put(UNFINISHED, encode_checkpoint(progress))

    def checkpoint(self, transactional_ids: Mapping[int, str]) -> Checkpoint:
        """Return a checkpoint of what has been copied so far.

        For each partition whose copy is incomplete, the checkpoint has a `CheckpointGap` that says why.
        """

        def gap_of(topic_id: UUID, index: int) -> CheckpointGap | None:
            partition = self._partitions[topic_id, index]
            gap = partition.gap
            if (topic_id, index) in self.failures:
                gap = CheckpointGap(partition=index, cause=GapCause.UNANSWERED)
            if partition.damaged:
                gap = replace(gap or CheckpointGap(partition=index, cause=GapCause.DAMAGED), damaged=partition.damaged)
            return gap and replace(gap, transactional_id=transactional_ids.get(gap.producer_id))

        topics = []
        for topic in self._state.topics:
            indexes = range(len(topic.partitions))
            copies = tuple(self._partitions[topic.topic_id, index].copy for index in indexes)
            gaps = filter(None, (gap_of(topic.topic_id, index) for index in indexes))
            # After a failure the time stays, so that the next backup finds the same damage before it deletes anything.
            is_verified = all(self._partitions[topic.topic_id, index].is_verified for index in indexes)
            verified_ms = self._state.created_ms if is_verified else self._verified_ms[topic.topic_id]
            topics.append(with_gaps(replace(topic, partitions=copies, verified_ms=verified_ms), gaps))
        abandoned = {
            self._earlier_numbers[topic_id]
            for (topic_id, _), partition in self._partitions.items()
            if partition.has_lost_records and topic_id in self._earlier_numbers
        }
        abandoned.update(self._state.abandoned_numbers)
        return replace(self._state, topics=tuple(topics), abandoned_numbers=tuple(sorted(abandoned)))
