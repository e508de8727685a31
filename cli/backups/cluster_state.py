"""Reads the state of a cluster that a checkpoint holds besides the records, and reduces a checkpoint to some topics."""

import re
from collections.abc import Callable

from msgspec.structs import replace

from archive.checkpoints import SCHEDULE_FILES, SCHEDULES, SCHEMAS, Checkpoint, TopicCopy, decode_checkpoint
from cli.backups.workers import ATTEMPT_S
from cli.client.http_client import HttpClient, RequestFailure


def read_cluster_state(client: HttpClient, *, is_whole: bool) -> Checkpoint:
    """Return the cluster's current state as a checkpoint without records.

    With `is_whole`, it includes users, ACLs and the brokers' settings, and the user needs Alter on the cluster.
    Otherwise it has only the topics and groups that the user may see.
    """
    api = client.api.using(attempt_s=ATTEMPT_S)
    try:
        content = api.get_cluster_state() if is_whole else api.get_topics_state()
    except RequestFailure as failure:
        if failure.status == 403 and is_whole:
            failure.message += "; --topics needs only permissions on topics and groups"
        raise
    return decode_checkpoint(content, label=f"the response of {client.server}")


def keep_topics(checkpoint: Checkpoint, is_wanted: Callable[[TopicCopy], object]) -> Checkpoint:
    """Return the checkpoint with only the wanted topics, sorted by name, and the groups' offsets in them."""
    topics = {topic.name: topic for topic in checkpoint.topics if is_wanted(topic)}
    groups = {
        group_id: kept
        for group_id, offsets in checkpoint.groups.items()
        if (kept := tuple(committed for committed in offsets if committed.topic in topics))
    }
    return replace(checkpoint, topics=tuple(topics[name] for name in sorted(topics)), groups=groups)


def select_topics(checkpoint: Checkpoint, pattern: re.Pattern[str] | None) -> Checkpoint:
    """Return the part of a checkpoint that `--topics` selects, or the whole checkpoint if `pattern` is None.

    That part has the topics whose whole name matches, their groups' offsets and schedules, and the schemas. It has no
    users, ACLs, quotas, or settings of brokers or groups.
    """
    if pattern is None:
        return keep_topics(checkpoint, lambda _: True)
    kept = SCHEMAS, SCHEDULES, SCHEDULE_FILES
    sections = {name: section for name, section in checkpoint.sections.items() if name in kept}
    return replace(
        keep_topics(checkpoint, lambda topic: pattern.fullmatch(topic.name)),
        settings={},
        access=None,
        sections=sections,
    )
