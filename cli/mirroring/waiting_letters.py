"""Finds the dead letters that wait at a Kraft source, and that could not be retried after a promotion (M5).

A retry needs the letter's record, the group's setting that names its topic, and the group's state with the key of its
seal. Kafka's share groups have no waiting letters, because Kafka can't retry them.
"""

from bisect import bisect_right
from collections.abc import Collection, Mapping, Sequence
from functools import partial

from archive.group_offsets import GroupOffset, QueueCopy
from cli.backups.cluster_state import read_cluster_state
from cli.backups.group_requests import config_command
from cli.mirroring.groups import SourceGroup
from cli.mirroring.mirror_run import MirrorRun
from cli.mirroring.offset_differences import Key
from metadata.group_configs import DEAD_LETTER_TOPIC, SHARE_PAUSED


async def stranded_letters(run: MirrorRun, promoted: Collection[str]) -> dict[str, str]:
    """Return the cause and the remedy for each queue whose letters would be stranded. Call it after the last copy."""
    reasons = {}
    present: Mapping[str, Sequence[GroupOffset]] | None = None
    for group_id, group in sorted(run.groups.groups.items()):
        settings = run.groups.settings.at_source(group_id)
        if not _may_have_letters(group, settings):
            continue
        reason = await _topic_obstacle(run, group, promoted)
        if reason is None and not group.queues:
            reason = _unknown_letters(run, settings[DEAD_LETTER_TOPIC])
        elif reason is None:
            if present is None:
                present = (await run.target.call(partial(read_cluster_state, is_whole=False))).groups
            here = {(copy.topic, copy.partition): copy.queue for copy in present.get(group_id, ())}
            reason = _state_obstacle(group, here)
        if reason is not None:
            reasons[group_id] = reason
    return reasons


def _may_have_letters(group: SourceGroup, settings: Mapping[str, str]) -> bool:
    if not group.is_share or settings.get(DEAD_LETTER_TOPIC) == "":
        return False
    if group.queues:
        return any(queue.dead_count for queue in group.queues.values())
    # Only Kraft has this setting, and it tells no states before 0.16.0.
    return bool(group.offsets) and SHARE_PAUSED in settings and DEAD_LETTER_TOPIC in settings


async def _topic_obstacle(run: MirrorRun, group: SourceGroup, promoted: Collection[str]) -> str | None:
    """Return why the group would not find the records of its letters here, or None."""
    topic = run.groups.settings.at_source(group.group_id).get(DEAD_LETTER_TOPIC)
    if topic is None:
        return "its dead-letter topic is unknown: the source's user needs DescribeConfigs on the group"
    if topic not in promoted and (group.queues or topic in run.source.topics):
        return f"mirror its dead-letter topic {topic}, and name that topic in this command too"
    here = (await run.groups.settings.read_here(group.group_id)).get(DEAD_LETTER_TOPIC)
    if here is not None and here.value != topic:
        command = config_command(group.group_id, {DEAD_LETTER_TOPIC: topic})
        return f"it has another dead-letter topic here: run `{command}`"
    return None


def _unknown_letters(run: MirrorRun, topic: str) -> str | None:
    """Judge a source that tells no states: any record in the dead-letter topic may be a letter that waits."""
    copies = [feed.mirror for (name, _), feed in run.feeds.items() if name == topic and feed.mirror is not None]
    if all(copy.start_offset == copy.end_offset for copy in copies):
        return None
    return (
        f"the source does not tell which dead letters in {topic} wait: upgrade it to 0.16.0, or retry or discard them "
        f"there and then empty that topic with `kraft topic trim {topic} -o end`"
    )


def _state_obstacle(group: SourceGroup, here: Mapping[Key, QueueCopy | None]) -> str | None:
    """Return why the group's states here lack letters that wait at the source, or None if they have them all."""
    waiting = {key: queue for key, queue in group.queues.items() if queue.dead_count}
    if all(_has_letters_of(here.get(key), queue) for key, queue in waiting.items()):
        return None
    if any(queue.letters is None for queue in waiting.values()):
        cause = "the source's user needs Read on the group"
    else:
        cause = "it keeps the state that it has here, unless you delete it here with `kraft group delete`"
    return f"{cause}; or retry or discard its dead letters at the source"


def _has_letters_of(here: QueueCopy | None, there: QueueCopy) -> bool:
    if here is None or here.letters is None or there.letters is None:
        return False
    if here.letters.seal_key != there.letters.seal_key or here.dead_count < there.dead_count:
        return False
    ranges = here.letters.waiting
    for first, count, _ in there.letters.waiting:
        index = bisect_right(ranges, first, key=lambda letters: letters[0]) - 1
        if index < 0 or ranges[index][0] + ranges[index][1] < first + count:
            return False
    return True
