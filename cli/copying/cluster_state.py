"""Reads from a cluster what a checkpoint holds besides the records, and selects the part of some topics."""

import re
from collections.abc import Callable

from msgspec.structs import replace

from archive.checkpoints import SCHEMAS, Checkpoint, TopicCopy, decode_checkpoint
from cli.client.http_client import HttpClient, RequestFailure
from cli.copying.workers import ATTEMPT_S
from cli.terminal.failure import Failure


def read_cluster_state(client: HttpClient, *, is_whole: bool) -> Checkpoint:
    """The whole state needs Alter on the cluster; the other has only the topics and groups that the user may see."""
    api = client.api.using(attempt_s=ATTEMPT_S)
    try:
        content = api.get_cluster_state() if is_whole else api.get_topics_state()
    except RequestFailure as failure:
        if failure.status == 404:
            raise Failure(f"{client.server} has no backups: upgrade all nodes, then kraft cluster upgrade") from None
        if failure.status == 403 and is_whole:
            failure.message += "; --topics needs only rights on topics and groups"
        raise
    return decode_checkpoint(content, place=f"the answer of {client.server}")


def keep_topics(checkpoint: Checkpoint, is_wanted: Callable[[TopicCopy], object]) -> Checkpoint:
    """The checkpoint with only some topics, and only their offsets."""
    topics = {topic.name: topic for topic in checkpoint.topics if is_wanted(topic)}
    groups = {
        group_id: kept
        for group_id, offsets in checkpoint.groups.items()
        if (kept := tuple(one for one in offsets if one.topic in topics))
    }
    return replace(checkpoint, topics=tuple(topics[name] for name in sorted(topics)), groups=groups)


def select_topics(checkpoint: Checkpoint, pattern: re.Pattern[str] | None) -> Checkpoint:
    """What `--topics` selects: the topics whose whole name matches, with offsets and schemas; without it, all."""
    if pattern is None:
        return keep_topics(checkpoint, lambda _: True)
    sections = {name: section for name, section in checkpoint.sections.items() if name == SCHEMAS}
    return replace(
        keep_topics(checkpoint, lambda one: pattern.fullmatch(one.name)), settings={}, access=None, sections=sections
    )
