"""Finds the topics of a queue whose jobs wait while no worker asks for them. It changes nothing.

The queue as a whole may have workers all the same, because a worker can be started for some of its topics.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from broker.groups.share.coordinator import NAME_SHOWN_MAX
from broker.groups.share.state import HTTP_IDLE_MS
from broker.health.conditions import Condition, Finding
from broker.steps import Pace
from metadata.group_configs import is_paused
from metadata.retention_changes import counted
from metadata.topic_configs import MIRROR_SOURCE

if TYPE_CHECKING:
    from collections.abc import Collection, Container, Iterable, Iterator

    from broker.groups.share.group import ShareGroup
    from broker.shares.partition_view import PartitionView
    from metadata.image import Image

UNREAD_SHOWN_AFTER_MS: Final = 60_000
"""How long a topic must stay unread before health names it. A restart of the workers is no reason for a notice."""
UNATTENDED_SHOWN_AFTER_MS: Final = 900_000
"""The same for a queue without any worker, whose workers may be started on demand."""
NAMED_MAX: Final = 3


async def find_unread_topics(subscribed: Container[str], views: Collection[PartitionView], pace: Pace) -> list[str]:
    """Return the sorted names of the topics with waiting jobs that no member has `subscribed` and no HTTP worker reads.

    A busy HTTP worker asks for no jobs. So a topic counts as read if it was asked for about when the queue's oldest
    running job began, or later. A topic is left out while one of its leaders does not respond.
    """
    longest_run_ms = max((view.progress.longest_run_ms or 0 for view in views if view.progress), default=0)
    waiting = set[str]()
    maybe_read = set[str]()
    for view in views:
        await pace.pause_if_due()
        name = view.state.topic_name
        if (progress := view.progress) is None:
            maybe_read.add(name)
            continue
        idle_ms = progress.http_use.idle_ms
        was_asked = idle_ms is not None and idle_ms < longest_run_ms + HTTP_IDLE_MS
        if was_asked or progress.acquired_count or name in subscribed:
            maybe_read.add(name)
        elif progress.lag > progress.delayed_count + progress.dying_count:
            waiting.add(name)
    return sorted(waiting - maybe_read)


class UnreadTopics:
    """A source of findings about the queues that this broker coordinates."""

    def __init__(self) -> None:
        self.findings: list[Finding] = []
        self._since_ms: dict[tuple[str, str], float] = {}
        """Since when each topic is unread, by the group id and the topic's name."""

    async def observe(
        self, queues: Iterable[tuple[ShareGroup, list[PartitionView]]], image: Image, now_ms: float
    ) -> None:
        """Take a round over all queues. The jobs of a paused queue and of a mirror are meant to wait."""
        pace = Pace()
        since_ms = {}
        lasting = []
        for group, views in queues:
            if is_paused(image.group_configs.get(group.group_id, {})):
                continue
            has_workers = bool(group.members or group.http_workers_count)
            wait_ms_max = UNREAD_SHOWN_AFTER_MS if has_workers else UNATTENDED_SHOWN_AFTER_MS
            for name in await find_unread_topics(group.members.topics, views, pace):
                if (topic := image.topic(name)) is None or topic.configs.get(MIRROR_SOURCE):
                    continue
                pair = (group.group_id, name)
                since_ms[pair] = self._since_ms.get(pair, now_ms)
                if now_ms - since_ms[pair] >= wait_ms_max:
                    lasting.append(pair)
        self._since_ms = since_ms
        self.findings = [Finding(Condition.JOBS_UNREAD, text) for text in _texts(lasting)]


def _texts(unread: list[tuple[str, str]]) -> Iterator[str]:
    for group_id, topic in unread[:NAMED_MAX]:
        yield (
            f"jobs of queue {group_id[:NAME_SHOWN_MAX]!r} wait in topic {topic}, and no worker asks for them: start a "
            "worker that reads this topic, or pause or delete the queue"
        )
    if more_count := len(unread[NAMED_MAX:]):
        yield f"no worker asks for the jobs that wait in {counted(more_count, 'more topic')}"
