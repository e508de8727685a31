"""The requests that set a group's offsets or settings, for every name that a Kafka client can give a group."""

from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from cli.client.http_client import CLUSTER, segment
from cli.terminal.plain_text import printable

OFFSETS_AT_ONCE: Final = 1_000
NAMES_BYTES_MAX: Final = 250_000
"""Of one commit. It becomes one batch in the offsets topic, in which each offset repeats the group's name."""
SEGMENT_LENGTH_MAX: Final = 1_000
SHOWN_MAX: Final = 80


class GroupRoute(NamedTuple):
    """A route with the name in the path, which release 0.2.0 has too, and its twin with the name in the body."""

    with_name: str
    without_name: str

    def request(self, group_id: str, document: Mapping[str, Any]) -> tuple[str, Mapping[str, Any]]:
        """The path and the body."""
        if fits_into_path(group_id):
            return CLUSTER + self.with_name.format(segment(group_id)), document
        return CLUSTER + self.without_name, {"group_id": group_id, **document}


COMMIT: Final = GroupRoute("/consumer-groups/{}/offsets:commit", "/consumer-groups:commit")
QUEUE_RESTORE: Final = GroupRoute("/share-groups/{}/offsets:restore", "/share-groups:restore")
CONFIGS: Final = GroupRoute("/groups/{}/configs:alter", "/group-configs:alter")


def fits_into_path(group_id: str) -> bool:
    name = segment(group_id)
    return bool(name.strip(".")) and len(name) <= SEGMENT_LENGTH_MAX  # a path loses "", "." and ".." on its way


def offsets_at_once(group_id: str) -> int:
    return max(1, min(OFFSETS_AT_ONCE, NAMES_BYTES_MAX // (len(group_id.encode()) + 1)))


def group_text(group_id: str) -> str:
    """A group's name for a message."""
    return printable(group_id[:SHOWN_MAX] + "..." * (len(group_id) > SHOWN_MAX)) or '""'
