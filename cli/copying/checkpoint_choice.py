"""Finds the checkpoint that a restore takes, lists all of a store, and checks the files of one."""

import re
import shlex
from typing import Any, Final

from archive.checkpoints import Checkpoint, PartitionCopy, checkpoint_numbers, read_checkpoint
from archive.partition_files import PartitionFiles
from archive.store import DamagedFileError, MissingFileError, NewerFormatError, Store
from cli.copying.backup_run import UNFINISHED
from cli.copying.checkpoint_texts import checkpoint_facts, lines_text, names_text, size_of
from cli.copying.cluster_state import select_topics
from cli.copying.stored_records import CurrentCopies, read_manifest_of, read_pieces
from cli.copying.workers import Progress, run_jobs
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import current
from cli.terminal.rendering import Column, count, size

COLUMNS: Final = (
    Column("CHECKPOINT", "checkpoint"),
    Column("TIME", "time"),
    Column("TOPICS", lambda row: len(row["topics"]) if "topics" in row else None),
    Column("PARTITIONS", "partitions_count", spare=1),
    Column("GROUPS", "groups_count", spare=1),
    Column("SIZE", lambda row: size(row["size_bytes"]) if "size_bytes" in row else None),
    Column("CLUSTER", "cluster_id", wide=True),
    Column("NOTE", "note"),
)


async def _numbers(store: Store) -> list[int]:
    numbers = await checkpoint_numbers(store)
    if numbers:
        return numbers
    try:
        await store.read(UNFINISHED)
    except MissingFileError:
        raise Failure(f"there is no backup in {store.url}: it has no checkpoint", ExitCode.NOT_FOUND) from None
    raise Failure(
        f"the first backup there is running, or was cut short: `kraft backup {shlex.quote(store.url)}` completes it",
        ExitCode.NOT_FOUND,
    )


async def list_checkpoints(store: Store, pattern: re.Pattern[str] | None) -> list[dict[str, Any]]:
    """A row for each checkpoint; with a pattern, for those that have such topics, and only about these."""
    rows: list[dict[str, Any]] = []
    for number in await _numbers(store):
        try:
            whole = await read_checkpoint(store, number)
        except (DamagedFileError, MissingFileError, NewerFormatError) as error:
            rows.append({"checkpoint": number, "note": str(error)})
            continue
        facts = checkpoint_facts(select_topics(whole, pattern))
        notes = ["some topics"] if whole.access is None else []
        notes += [f"behind in {names_text(stale)}"] if (stale := facts["stale_partitions"]) else []
        if pattern is None or facts["topics"]:
            rows.append(facts | {"is_whole": whole.access is not None, "note": "; ".join(notes) or None})
    return rows


async def choose_checkpoint(store: Store, number: int | None, pattern: re.Pattern[str] | None) -> Checkpoint:
    """The selected part of checkpoint `number`; by default of the newest one that has a matching topic."""
    numbers = await _numbers(store)
    if number is not None and number not in numbers:
        raise Failure(
            f"there is no checkpoint {number} in {store.url}: the newest is {numbers[-1]}; --list shows all",
            ExitCode.NOT_FOUND,
        )
    for candidate in reversed(numbers) if number is None else [number]:
        try:
            checkpoint = select_topics(await read_checkpoint(store, candidate), pattern)
        except DamagedFileError as error:
            raise Failure(f"{error}; choose another one with --list and --checkpoint") from None
        if pattern is None or checkpoint.topics:
            if number is None and candidate != numbers[-1]:
                current().notice(f"Checkpoint {candidate} is the newest with such a topic.")
            return checkpoint
    assert pattern is not None
    where = store.url if number is None else f"checkpoint {number}"
    raise Failure(f"--topics {pattern.pattern} matches the whole name of no topic in {where}", ExitCode.NOT_FOUND)


def copies_in(store: Store, checkpoint: Checkpoint) -> list[tuple[str, PartitionFiles, PartitionCopy]]:
    """The name, the files and the copy of each partition with records."""
    return [
        (f"{topic.name}-{index}", PartitionFiles(store, topic.topic_id, index), copy)
        for topic in checkpoint.topics
        for index, copy in enumerate(topic.partitions)
        if copy.manifest is not None
    ]


async def check_files(store: Store, checkpoint: Checkpoint, *, reads_objects: bool) -> None:
    """Raise Failure with every partition that has a missing or damaged file; objects are read, or only looked for."""
    copies = copies_in(store, checkpoint)
    progress = Progress("Checked", len(copies), total_bytes=size_of(checkpoint) if reads_objects else None)
    problems, current_copies = [], CurrentCopies(store, checkpoint)

    async def check(job: tuple[str, PartitionFiles, PartitionCopy]) -> None:
        name, files, first_copy = job
        offset = 0

        async def check_rest(copy: PartitionCopy) -> None:
            nonlocal offset
            if copy.manifest is None:
                return
            manifest, offset = await read_manifest_of(files, copy), max(offset, copy.start_offset)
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
        progress.add(partitions=1)

    with progress.line:
        await run_jobs(copies, check)
    if problems:
        heading = (
            f"{count(len(problems), 'partition')} of checkpoint {checkpoint.number} can't be restored; "
            "--topics restores other topics, and --checkpoint another checkpoint"
        )
        raise Failure(lines_text(heading, sorted(problems)))
