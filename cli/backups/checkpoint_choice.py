"""Finds the checkpoint that a restore takes, and checks its files."""

import contextlib
import re
import shlex
from collections.abc import AsyncIterator
from typing import Final

from archive.checkpoints import Checkpoint, PartitionCopy, checkpoint_numbers, read_checkpoint, read_checkpoint_head
from archive.completeness import is_half_restored
from archive.partition_files import PartitionFiles
from archive.store import DamagedFileError, MissingFileError, Store
from cli.backups.archived_records import CurrentCopies, read_manifest_of, read_pieces
from cli.backups.arguments import CheckpointChoice
from cli.backups.checkpoint_texts import lines_text, size_of
from cli.backups.cluster_state import select_topics
from cli.backups.damaged_topics import earlier_copy_advice
from cli.backups.earlier_backups import UNFINISHED
from cli.backups.workers import CopyProgress, run_jobs
from cli.client.cluster_partitions import list_topics
from cli.client.http_client import HttpClient
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import current
from cli.terminal.rendering import count

_RESTORE_SOURCE: Final = re.compile(r".*:checkpoint:(\d+):(\d+)")
"""Matches the `mirror.source` of a topic that is being restored, and captures its checkpoint's number and time."""


class UnusableFilesError(Failure):
    """Files of a checkpoint are missing or damaged."""


async def existing_numbers(store: Store) -> list[int]:
    """The numbers of the checkpoints, oldest first; raises Failure if there is none."""
    numbers = await checkpoint_numbers(store)
    if numbers:
        return numbers
    try:
        await store.read(UNFINISHED)
    except MissingFileError:
        raise Failure(f"there is no backup in {store.url}: it has no checkpoint", ExitCode.NOT_FOUND) from None
    raise Failure(
        f"the first backup there is running, or was interrupted: `kraft backup {shlex.quote(store.url)}` completes it",
        ExitCode.NOT_FOUND,
    )


async def choose_checkpoint(store: Store, choice: CheckpointChoice, pattern: re.Pattern[str] | None) -> Checkpoint:
    """Return the checkpoint to restore, reduced to the topics that match `pattern`. Raises Failure if there is none.

    Unless `choice` has a number, this is the newest checkpoint, up to the chosen time, that has a matching topic. A
    checkpoint whose matching topics were all half restored themselves is taken only if no earlier checkpoint is better.
    """
    numbers = await existing_numbers(store)
    notice = current().notice
    if choice.number is not None and choice.number not in numbers:
        raise Failure(
            f"there is no checkpoint {choice.number} in {store.url}: the newest is {numbers[-1]}; --list shows all",
            ExitCode.NOT_FOUND,
        )
    candidates = numbers[::-1] if choice.number is None else [choice.number]
    if choice.time_ms is not None:
        candidates = await _numbers_until(store, candidates, choice.time_ms)
    half_restored = None
    for number in candidates:
        try:
            checkpoint = select_topics(await read_checkpoint(store, number), pattern)
        except DamagedFileError as error:
            raise Failure(f"{error}; choose another one with --list and --checkpoint") from None
        if pattern is None or not all(map(is_half_restored, checkpoint.topics)):
            if number != candidates[0]:
                that_is = "" if half_restored is None else " that was not being restored itself"
                notice(f"Checkpoint {number} is the newest with such a topic{that_is}.")
            return checkpoint
        if checkpoint.topics and half_restored is None:
            half_restored = checkpoint
    if half_restored is not None:
        return half_restored
    assert pattern is not None
    where = store.url if choice == CheckpointChoice() else f"checkpoint {candidates[0]}"
    raise Failure(f"--topics {pattern.pattern} matches the whole name of no topic in {where}", ExitCode.NOT_FOUND)


async def _numbers_until(store: Store, newest_first: list[int], time_ms: int) -> list[int]:
    """Return the checkpoint numbers, newest first, beginning with the newest checkpoint at or before `time_ms`.

    Times are compared in whole seconds, because `--list` shows them so.
    """
    for position, number in enumerate(newest_first):
        try:
            if (await read_checkpoint_head(store, number)).created_ms // 1000 <= time_ms // 1000:
                return newest_first[position:]
        except (DamagedFileError, MissingFileError) as error:
            current().notice(f"Skipped checkpoint {number}: {error}.")
    raise Failure(f"no checkpoint in {store.url} is as old as that; --list shows their times", ExitCode.NOT_FOUND)


async def unfinished_choice(
    client: HttpClient, store: Store, pattern: re.Pattern[str] | None, prefix: str
) -> CheckpointChoice:
    """Return the checkpoint that an interrupted run of this restore was using, or an empty choice if there is none.

    The restore must continue with that checkpoint, although a backup may have added newer checkpoints since.
    """
    numbers = await existing_numbers(store)
    begun = {
        (int(source[1]), int(source[2]))
        for row in list_topics(client, internal=False)
        if (source := _RESTORE_SOURCE.match(row.get("mirror_source", "")))
        and row["topic_name"].startswith(prefix)
        and (pattern is None or pattern.fullmatch(row["topic_name"].removeprefix(prefix)))
    }
    for number, created_ms in sorted(begun, reverse=True):
        if number in numbers and (await read_checkpoint_head(store, number)).created_ms == created_ms:
            current().notice(f"Resuming the restore from checkpoint {number}.")
            return CheckpointChoice(number=number)
    return CheckpointChoice()


@contextlib.asynccontextmanager
async def explaining_deletion(store: Store, checkpoint: Checkpoint) -> AsyncIterator[None]:
    """Turn an error about missing files into a clear Failure, if `kraft backup --keep` has deleted the checkpoint."""
    try:
        yield
    except (MissingFileError, UnusableFilesError) as error:
        if checkpoint.token is not None or checkpoint.number in await checkpoint_numbers(store):
            raise
        raise Failure(
            f"checkpoint {checkpoint.number} was deleted meanwhile, as `kraft backup --keep` does: delete the "
            f"read-only topics that this restore has left, if any, and restore a later checkpoint\nkraft: {error}"
        ) from None


def copies_in(store: Store, checkpoint: Checkpoint) -> list[tuple[str, PartitionFiles, PartitionCopy]]:
    """Return the name, the files and the copy of each partition of which the checkpoint has records."""
    return [
        (f"{topic.name}-{index}", PartitionFiles(store, topic.topic_id, index), copy)
        for topic in checkpoint.topics
        for index, copy in enumerate(topic.partitions)
        if copy.manifest is not None
    ]


async def check_files(store: Store, checkpoint: Checkpoint, *, reads_objects: bool) -> dict[str, str]:
    """Check the checkpoint's files, and return the first error of each topic with a missing or damaged file, by name.

    Raise UnusableFilesError instead with `reads_objects`, if no topic is intact, or if the checkpoint is gone.

    With `reads_objects`, every byte is read and checked. Otherwise the objects only have to exist. A lost manifest or
    page is a Failure only with `reads_objects`, and otherwise a notice, because a restore works without it.
    """
    copies = copies_in(store, checkpoint)
    progress = CopyProgress("Checked", len(copies), total_bytes=size_of(checkpoint) if reads_objects else None)
    problems = []
    current_copies = CurrentCopies(store, checkpoint)
    rebuilt: list[str] = []
    damaged: dict[str, str] = {}

    async def check(job: tuple[str, PartitionFiles, PartitionCopy]) -> None:
        name, files, first_copy = job
        offset = 0

        async def check_rest(copy: PartitionCopy) -> None:
            nonlocal offset
            if copy.manifest is None:
                return
            manifest = await read_manifest_of(files, copy, lambda error: rebuilt.append(f"{name}: {error}"))
            offset = max(offset, copy.start_offset)
            if not reads_objects:
                await files.check_presence(manifest, offset)
                return
            async for piece in read_pieces(files, manifest, offset):
                offset = piece.slice.next_offset
                progress.add(len(piece.slice.data))

        try:
            await current_copies.read(files, first_copy, check_rest)
        except (DamagedFileError, MissingFileError) as error:
            problems.append(f"{name}: {error}")
            damaged.setdefault(name.rpartition("-")[0], str(error))
        progress.add(partitions=1)

    with progress.line:
        await run_jobs(copies, check)
    has_intact_topics = len(damaged) < len(checkpoint.topics)
    if problems and (
        reads_objects or not has_intact_topics or checkpoint.number not in await checkpoint_numbers(store)
    ):
        heading = (
            f"{count(len(problems), 'partition')} of checkpoint {checkpoint.number} can't be restored; "
            "--topics restores other topics, and --checkpoint another checkpoint"
        )
        advice = await earlier_copy_advice(store, checkpoint, damaged)
        raise UnusableFilesError("\nkraft: ".join([lines_text(heading, sorted(problems)), *advice]))
    # A cluster deletes the manifests of all but its last two checkpoints, and that is no loss.
    if rebuilt and checkpoint.number in (await checkpoint_numbers(store))[0 if checkpoint.token is None else -2 :]:
        heading = f"checkpoint {checkpoint.number} has lost lists of its files, but all its records can be restored"
        if reads_objects:
            raise Failure(lines_text(heading, sorted(rebuilt)))
        current().notice(lines_text(heading, sorted(rebuilt)))
    return damaged
