"""Finds what a restore leaves of groups: their settings, and the offsets that only a repeat can set.

The cluster refuses the offsets of a group that is in use, and the restore makes its topics writable all the same. Such
a topic has no mark any more, so a repeat recognizes it by its records. It then sets only the offsets that are missing
or lower than in the checkpoint, so it never takes back what a group has done since.
"""

import contextlib
import shlex
from collections import defaultdict
from collections.abc import Iterator, Mapping

import click
from msgspec.structs import replace

from archive.checkpoints import GROUP_SETTINGS, Checkpoint, TopicCopy, group_settings_of, read_checkpoint
from archive.group_offsets import GroupOffset
from archive.partition_files import PartitionFiles
from archive.store import Store
from broker.transactions.batch_stamps import without_producers
from cli.backups.archived_records import committed_batches, read_manifest_of, read_pieces
from cli.backups.checkpoint_texts import names_text
from cli.backups.cluster_state import read_cluster_state
from cli.backups.group_requests import config_command, fits_into_path, group_text
from cli.backups.partition_routes import PartitionRoutes
from cli.backups.workers import in_threads
from cli.client.cluster_partitions import list_topics
from cli.client.concurrent_requests import ask_each
from cli.client.http_client import HttpClient, RequestFailure
from cli.terminal.invocation import current
from cli.terminal.plain_text import printable
from wire.record_batch import iterate_batches


async def running_groups(client: HttpClient, checkpoint: Checkpoint) -> list[str]:
    """Return the names of the checkpoint's groups that have members or workers, so that their offsets can't be set."""
    if not checkpoint.groups:
        return []
    members = {row["consumer_group_id"]: row["members_count"] for row in client.api.list_consumer_groups()["data"]}
    queues = {row["share_group_id"]: row["members_count"] for row in client.api.list_share_groups()["data"]}
    running = {group_id for group_id, count in (members | queues).items() if count}

    def look_for_workers(own: HttpClient, group_id: str) -> None:
        """Note the queue if it has workers over HTTP, which are not members."""
        try:
            if own.api.get_share_group(group_id)["http_workers"]:
                running.add(group_id)
        except RequestFailure as failure:
            if failure.status != 404:
                raise

    asked = (queues.keys() & checkpoint.groups.keys()) - running
    await in_threads(client, filter(fits_into_path, asked), look_for_workers)
    return [group_text(group_id) for group_id in sorted(running & checkpoint.groups.keys())]


def groups_behind(checkpoint: Checkpoint, present: Checkpoint) -> Checkpoint:
    """Return the checkpoint with only the offsets that the cluster lacks, or in which its group is further back."""
    ends = partition_ends(checkpoint)
    groups = {}
    for group_id, offsets in checkpoint.groups.items():
        known = {(committed.topic, committed.partition): committed for committed in present.groups.get(group_id, ())}
        behind = tuple(
            committed
            for committed in offsets
            if committed.offset >= 0 and (end := ends.get(key := (committed.topic, committed.partition))) is not None
            if key not in known or _progress(known[key], end) < _progress(committed, end)
        )
        if behind:
            groups[group_id] = behind
    return replace(checkpoint, groups=groups)


def partition_ends(checkpoint: Checkpoint) -> dict[tuple[str, int], int]:
    """Return the end offset of each partition's copy, by topic name and partition."""
    return {
        (topic.name, index): copy.end_offset
        for topic in checkpoint.topics
        for index, copy in enumerate(topic.partitions)
    }


def _progress(offset: GroupOffset, end: int) -> tuple[int, int]:
    return min(offset.offset, end), min(offset.offset if offset.queue is None else offset.queue.next_offset, end)


async def left_by_earlier_run(client: HttpClient, store: Store, checkpoint: Checkpoint) -> Checkpoint | None:
    """Return the checkpoint with only the offsets that an earlier, finished run has not set.

    Return None if there are no such offsets, or if the cluster's topics are not restored from this checkpoint. Ask the
    operator before a group skips records, because the group may have been moved back on purpose.
    """
    rows = {row["topic_name"]: row for row in list_topics(client, internal=False)} if checkpoint.groups else {}
    if not rows or any(topic.name not in rows or "mirror_source" in rows[topic.name] for topic in checkpoint.topics):
        return None
    present = read_cluster_state(client, is_whole=False)
    left = groups_behind(checkpoint, present)
    topics = {topic.name: topic for topic in present.topics}
    if not left.groups:
        return None
    matches = []
    for copy in checkpoint.topics:
        topic = topics.get(copy.name)
        if topic is None or topic.topic_id == copy.topic_id or len(topic.partitions) < len(copy.partitions):
            return None
        matches.append(await _has_records_of(client, store, copy, str(rows[copy.name]["topic_id"])))
    if False in matches or True not in matches:
        return None
    current().notice("An earlier run has restored the topics, and this one sets the offsets that it has left.")
    moved = [
        group_text(group_id)
        for group_id, offsets in sorted(left.groups.items())
        if {(committed.topic, committed.partition) for committed in offsets}
        & {(committed.topic, committed.partition) for committed in present.groups.get(group_id, ())}
    ]
    if moved:
        current().confirm(f"These groups are behind the checkpoint's offsets: {names_text(moved)}. Move them forward?")
    return left


async def _has_records_of(client: HttpClient, store: Store, topic: TopicCopy, topic_id: str) -> bool | None:
    """Return whether the cluster's topic continues the copy: it reaches as far, and a partition has equal batches.

    Return None if the topic has none of the copy's offsets. That proves nothing, but no group can skip a record there.
    """
    overlapping = {}
    listed = ask_each(
        client, lambda at: client.api.list_partition_offsets(topic.name, at), range(len(topic.partitions))
    )
    for index, (copy, offsets) in enumerate(zip(topic.partitions, listed, strict=True)):
        if offsets["latest_offset"] < copy.end_offset:
            return False
        if offsets["earliest_offset"] < copy.end_offset:
            overlapping[index] = max(offsets["earliest_offset"], copy.start_offset)
    for index, offset in overlapping.items():
        if crcs := await _archived_crcs(store, topic, index, offset):
            routes = PartitionRoutes(client, topic_name=topic.name, topic_id=topic_id, partition=index)
            found = await routes.read_object(offset, None)
            batches = () if found is None else iterate_batches(found.archived.batches)
            return any(crcs.get(batch.base_offset) == batch.crc for batch in batches)
    return False if overlapping else None


async def _archived_crcs(store: Store, topic: TopicCopy, partition: int, offset: int) -> dict[int, int]:
    """Return the CRCs that a restore gives the copy's first batches from `offset` on, by their base offsets."""
    copy = topic.partitions[partition]
    files = PartitionFiles(store, topic.topic_id, partition)
    if copy.manifest is not None:
        async with contextlib.aclosing(read_pieces(files, await read_manifest_of(files, copy), offset)) as pieces:
            async for piece in pieces:
                if batches := list(committed_batches(piece, offset, copy.end_offset)):
                    return {batch.base_offset: batch.crc for batch in iterate_batches(without_producers(batches))}
    return {}


def seek_commands(checkpoint: Checkpoint, groups: Mapping[str, object]) -> Iterator[str]:
    """Yield the commands that give these groups the checkpoint's offsets. A queue gets its first unfinished job.

    A queue's command has -y, because it skips the jobs that were finished at the backup, and may run in a script (Q12).
    """
    ends = partition_ends(checkpoint)
    for group_id in sorted(groups):
        partitions: defaultdict[tuple[str, int, bool], list[str]] = defaultdict(list)
        for committed in checkpoint.groups[group_id]:
            if committed.offset >= 0 and (end := ends.get((committed.topic, committed.partition))) is not None:
                target = committed.topic, min(committed.offset, end), committed.queue is not None
                partitions[target].append(str(committed.partition))
        for (topic, offset, is_queue), indexes in partitions.items():
            options = f"-t {topic}:{','.join(indexes)} --to {offset}{' --queue -y' * is_queue}"
            yield printable(f"kraft group seek {shlex.quote(group_id)} {options}")


async def note_left_out_settings(store: Store, restored: Checkpoint, *, is_selection: bool) -> None:
    """Print a `kraft group config` command for each restored group whose settings were left out, also with --quiet.

    A restore of some topics changes no group setting, because the group may be working on other topics. But a queue
    without its pause, its rate limit or its dead-letter topic behaves differently, so the restore must say so.

    With `is_selection`, `restored` is only the part of the stored checkpoint that `--topics` has selected.
    """
    if not restored.groups:
        return
    stored = await read_checkpoint(store, restored.number) if is_selection else restored
    if GROUP_SETTINGS not in stored.sections and stored.access is None:
        queues = sorted(
            name for name, offsets in restored.groups.items() if any(committed.queue for committed in offsets)
        )
        if queues:
            problem = "a backup of some topics has no settings of queues, such as a pause or a rate limit"
            click.echo(
                f"kraft: {problem}; check these with kraft group config: {printable(names_text(queues))}", err=True
            )
    elif is_selection:
        settings = group_settings_of(stored)
        if commands := [config_command(name, settings[name]) for name in sorted(restored.groups) if settings.get(name)]:
            heading = "kraft: --topics changes no settings of groups and queues. To restore those of the backup, run:"
            click.echo("\n  ".join([heading, *commands]), err=True)
