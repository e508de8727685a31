"""The words with which `kraft status` and `kraft top` sum up a cluster's health and size."""

from collections.abc import Collection, Iterable
from typing import TYPE_CHECKING, Final

from broker.health.conditions import Condition
from cli.terminal.rendering import count

if TYPE_CHECKING:
    from kraft_log.api_types import ConditionData

WELL: Final = "All well"
NOT_KNOWN: Final = "NOT KNOWN YET"
NOT_WELL: Final = "NOT WELL"
VERDICT_COLORS: Final = {WELL: "green", NOT_KNOWN: "yellow", NOT_WELL: "red"}
OFFLINE: Final = "offline"
"""The state shown for a fenced node. Only a node of this machine whose process is gone is known to be `down`."""


def verdict_of(reasons: Collection[str], conditions: Iterable["ConditionData"]) -> str:
    """Return the verdict for these reasons. It is `NOT_KNOWN` if they only name checks that have not run yet (H4)."""
    if not reasons:
        return WELL
    pending = {condition["message"] for condition in conditions if condition["name"] == Condition.NOT_KNOWN_YET.label}
    return NOT_KNOWN if pending.issuperset(reasons) else NOT_WELL


def size_text(*, topics_count: int, partitions_count: int, internal_topics: int, internal_partitions: int) -> str:
    """Return a text such as `2 topics with 11 partitions, 57 internal partitions`.

    The first two counts are the cluster's totals. The text counts internal topics apart, as the console does.
    """
    topics = topics_count - internal_topics
    partitions = partitions_count - internal_partitions
    text = count(topics, "topic") + (f" with {count(partitions, 'partition')}" if topics else "")
    return text + (f", {count(internal_partitions, 'internal partition')}" if internal_partitions else "")
