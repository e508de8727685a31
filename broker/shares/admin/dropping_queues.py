"""Names the queues that would drop a failed job, before one fails.

Such a queue was begun by a Kafka client without the presets. A queue whose own setting switches dead letters off is not
named, because somebody has chosen that.
"""

import shlex
from typing import Final

from broker.groups.host import GroupHost
from broker.health.conditions import Condition, Finding
from broker.node_context import NodeContext
from metadata.dead_letter_topics import preset_name
from metadata.group_configs import DEAD_LETTER_COPY, DEAD_LETTER_TOPIC
from metadata.topic_configs import TAKES_DEAD_LETTERS

SEARCH_INTERVAL_MS: Final = 5_000
NAME_SHOWN_MAX: Final = 249


class DroppingQueues:
    """A source of findings about the share groups that this broker coordinates."""

    def __init__(self, node: NodeContext, groups: GroupHost) -> None:
        self._node = node
        self._groups = groups
        self._found: list[Finding] = []
        self._valid_until_ms = 0.0

    def findings(self) -> list[Finding]:
        """Return the notice of the last search, which is repeated only now and then, because every heartbeat asks."""
        now_ms = self._node.clock.monotonic_ms()
        if now_ms >= self._valid_until_ms:
            self._valid_until_ms = now_ms + SEARCH_INTERVAL_MS
            own = self._node.image.group_configs
            group_ids = [
                group_id
                for shard in self._groups.loaded_shards()
                for group_id, group in shard.core.shares.groups.items()
                if group.presets == {} and DEAD_LETTER_TOPIC not in own.get(group_id, ())
            ]
            self._found = [_notice(min(group_ids), len(group_ids) - 1)] if group_ids else []
        return self._found


def _notice(group_id: str, others_count: int) -> Finding:
    topic = preset_name(group_id)
    is_shown = group_id.isprintable() and len(group_id) <= NAME_SHOWN_MAX and not group_id.startswith("-")
    argument = shlex.quote(group_id) if is_shown else "GROUP"
    others = f", like {others_count:,} more" if others_count else ""
    return Finding(
        Condition.QUEUE_DROPS_JOBS,
        f"queue {group_id[:NAME_SHOWN_MAX]!r} has no dead-letter queue{others}, so it drops each job that fails: run "
        f"`kraft topic create {topic} -c {TAKES_DEAD_LETTERS}=true -c retention.ms=-1 -c cleanup.policy=delete` and "
        f"`kraft group config {argument} -c {DEAD_LETTER_TOPIC}={topic} -c {DEAD_LETTER_COPY}=true`, or set an empty "
        "name to keep dropping them",
    )
