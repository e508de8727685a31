"""Decides what becomes of topics with a missing or damaged file, so that they do not block the others.

A take-over can't copy such a topic to the disks if it is compacted. Its damaged copy stays in the store as a read-only
topic, so that no file is deleted that an operator might still repair. If the previous checkpoint has an intact copy,
the topic is restored from there, and the damaged copy gets another name. An uncompacted topic is adopted even if it
lacks a file, and the command names that file.

Any other restore only names an earlier checkpoint with an intact copy, which may be much older.
"""

import shlex
from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from msgspec.structs import replace

from archive.checkpoints import Checkpoint, TopicCopy, checkpoint_numbers, is_adoptable, read_checkpoint
from archive.lost_index import LOST_FILE
from archive.partition_files import PartitionFiles
from archive.store import DamagedFileError, MissingFileError, Store, StoreError
from cli.backups.archived_records import read_manifest_of, read_pieces
from cli.backups.checkpoint_texts import names_text, time_text
from cli.backups.workers import CopyProgress, run_jobs
from cli.terminal.invocation import current

_SUFFIX: Final = "-damaged"
_NAME_CHARACTERS_MAX: Final = 249


class DamagedTopics(NamedTuple):
    """The compacted topics of a checkpoint that a take-over can't copy, and their replacements."""

    reasons: dict[str, str]
    """The error about the first missing or damaged file that was found in each damaged topic, by topic name."""
    earlier: Checkpoint | None = None
    """The previous checkpoint, reduced to the damaged topics of which it has an intact copy."""

    @property
    def earlier_topics(self) -> dict[str, TopicCopy]:
        return {} if self.earlier is None else {topic.name: topic for topic in self.earlier.topics}

    @property
    def new_names(self) -> dict[str, str]:
        """The name that each damaged copy gets in the cluster. It ends in `-damaged` if an earlier copy replaces it."""
        replaced = self.earlier_topics
        kept_count = _NAME_CHARACTERS_MAX - len(_SUFFIX)
        return {name: name[:kept_count] + _SUFFIX if name in replaced else name for name in self.reasons}

    def without_damage(self, checkpoint: Checkpoint) -> Checkpoint:
        """Return the checkpoint with each damaged topic replaced by its earlier copy, or left out if it has none.

        The groups' offsets in a replaced topic come from the earlier checkpoint too, so that they match its records
        (R5).
        """
        replaced = self.earlier_topics
        topics = [replaced.get(topic.name, topic) for topic in checkpoint.topics]
        groups = {
            group_id: tuple(offset for offset in offsets if offset.topic not in replaced)
            for group_id, offsets in checkpoint.groups.items()
        }
        for group_id, offsets in ({} if self.earlier is None else self.earlier.groups).items():
            groups[group_id] = (*groups.get(group_id, ()), *(offset for offset in offsets if offset.topic in replaced))
        copied = tuple(topic for topic in topics if topic.name in replaced or topic.name not in self.reasons)
        return replace(checkpoint, topics=copied, groups=groups)

    def problems(self, url: str) -> list[str]:
        """Return a message for each damaged topic: what the cluster has of it and what the operator can do."""
        lines = []
        for name, new_name in sorted(self.new_names.items()):
            if self.earlier is not None and new_name != name:
                state = f"It has its records of {time_text(self.earlier.created_ms)}, and the later copy is {new_name}."
            else:
                state = "It is read-only, and its records stay in remote storage."
            pattern = shlex.quote(new_name.replace(".", "[.]"))
            lines.append(
                f"topic {name}: {self.reasons[name]}. {state} Once the file is repaired, "
                f"`kraft restore {shlex.quote(url)} --topics {pattern} --prefix repaired- -c cleanup.policy=compact` "
                f"copies it; `kraft topic delete {new_name}` discards it"
            )
        return lines


async def find_damaged_topics(store: Store, checkpoint: Checkpoint, known: Sequence[str]) -> DamagedTopics:
    """Read every byte of the checkpoint's topics, and return the damaged topics with their intact earlier copies.

    `known` names the topics that an interrupted take-over found damaged. They count as damaged in any case.
    """
    reasons = dict.fromkeys(known, "an earlier run found its copy damaged") | await _damage(store, checkpoint.topics)
    numbers = [number for number in await checkpoint_numbers(store) if number < checkpoint.number] if reasons else []
    if numbers:
        with suppress(MissingFileError, DamagedFileError):
            earlier = await read_checkpoint(store, numbers[-1])
            wanted = {topic.topic_id for topic in checkpoint.topics if topic.name in reasons}
            copies = [topic for topic in earlier.topics if topic.topic_id in wanted and _has_compacted_records(topic)]
            unusable = await _damage(store, copies)
            return DamagedTopics(
                reasons, replace(earlier, topics=tuple(copy for copy in copies if copy.name not in unusable))
            )
    return DamagedTopics(reasons)


def _has_compacted_records(topic: TopicCopy) -> bool:
    """Whether an earlier copy is compacted and has records, so that it can replace a damaged copy.

    An empty copy must not do so, because applications would take the topic for an empty table.
    """
    return not is_adoptable(topic) and any(copy.manifest is not None for copy in topic.partitions)


async def find_lost_objects(store: Store, checkpoint: Checkpoint) -> dict[str, list[str]]:
    """Check the topics whose records stay in the store, and return a message for each partition that lacks a file.

    The messages are grouped by topic name. Only the objects' presence and sizes are checked, because a take-over must
    not take longer with more records.
    """
    jobs = [
        (topic, index)
        for topic in filter(is_adoptable, checkpoint.topics)
        for index, copy in enumerate(topic.partitions)
        if copy.manifest is not None
    ]
    progress = CopyProgress("Checked", len(jobs))
    lines = dict[str, list[str]]()

    async def check(job: tuple[TopicCopy, int]) -> None:
        topic, index = job
        files = PartitionFiles(store, topic.topic_id, index)
        copy = topic.partitions[index]
        try:
            await files.check_sizes(await read_manifest_of(files, copy), copy.start_offset)
        except (MissingFileError, DamagedFileError) as error:
            lines.setdefault(topic.name, []).append(f"a part of {topic.name}-{index}: {error}")
        progress.add(partitions=1)

    with progress.line:
        await run_jobs(jobs, check)
    return lines


async def _damage(store: Store, topics: Sequence[TopicCopy]) -> dict[str, str]:
    """Read every byte of these topics, and return the first error of each damaged topic, by topic name."""
    jobs = [(topic, index) for topic in topics for index, copy in enumerate(topic.partitions) if copy.manifest]
    progress = CopyProgress("Checked", len(jobs))
    reasons = dict[str, str]()

    async def check(job: tuple[TopicCopy, int]) -> None:
        topic, index = job
        files = PartitionFiles(store, topic.topic_id, index)
        copy = topic.partitions[index]
        try:
            async for piece in read_pieces(files, await read_manifest_of(files, copy), copy.start_offset):
                progress.add(len(piece.slice.data))
        except (MissingFileError, DamagedFileError) as error:
            reasons.setdefault(topic.name, str(error))
        progress.add(partitions=1)

    with progress.line:
        await run_jobs(jobs, check)
    return reasons


async def earlier_copy_advice(
    store: Store, checkpoint: Checkpoint, names: Collection[str], prefix: str = ""
) -> list[str]:
    """Return messages that name, for each of these topics, the newest earlier checkpoint that can restore it."""
    wanted = {topic.topic_id: topic.name for topic in checkpoint.topics if topic.name in names}
    if not wanted:
        return []
    lines = []
    is_intact = dict[str, bool]()
    with suppress(StoreError):  # the damage is the error to report
        numbers = [number for number in reversed(await checkpoint_numbers(store)) if number < checkpoint.number]
        if numbers:
            current().notice(f"Looking for an intact copy of {names_text(sorted(names))} in earlier checkpoints.")
        for number in numbers:
            try:
                earlier = await read_checkpoint(store, number)
            except LOST_FILE:
                continue
            copies = [topic for topic in earlier.topics if topic.topic_id in wanted]
            if found := [wanted.pop(copy.topic_id) for copy in copies if await _is_intact(store, copy, is_intact)]:
                pattern = "|".join(sorted(found)).replace(".", "[.]")
                words = ["kraft", "restore", store.url, "--topics", pattern, "--checkpoint", str(number)]
                lines.append(
                    f"checkpoint {number} of {time_text(earlier.created_ms)} has an intact copy of "
                    f"{names_text(sorted(found))}: `{shlex.join([*words, *(['--prefix', prefix] if prefix else [])])}`"
                )
            if not wanted:
                return lines
        lines.append(f"no earlier checkpoint has intact records of {names_text(sorted(wanted.values()))}")
    return lines


async def _is_intact(store: Store, topic: TopicCopy, is_intact: dict[str, bool]) -> bool:
    """Return whether the copy has records, and all its objects are intact.

    `is_intact` remembers the result for each object, because checkpoints share most of their objects.
    """
    for index, copy in enumerate(topic.partitions):
        if copy.manifest is None:
            continue
        files = PartitionFiles(store, topic.topic_id, index)
        try:
            async for entry in files.objects_from(await read_manifest_of(files, copy), copy.start_offset):
                if entry.name not in is_intact:
                    is_intact[entry.name] = False
                    await files.verify_object(entry)
                    is_intact[entry.name] = True
                if not is_intact[entry.name]:
                    return False
        except LOST_FILE:
            return False
    return any(copy.manifest is not None for copy in topic.partitions)
