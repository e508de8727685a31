"""The names in the field `unanswered`, with which a response says what it lacks.

A partition is named as `orders-2`, and a broker as `broker 3`. `the controller` means that the response shows which
brokers are online, lead or are in sync as this node has last heard it, which may have changed long ago.

Such a response is no error, because clients, the console and `kraft status` need its addresses and its other parts most
when something is down.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Container, Iterable

    from api.http.routing.context import Context
    from metadata.image import Topic

CONTROLLER: Final = "the controller"


def partition_name(topic_name: str, partition: int) -> str:
    return f"{topic_name}-{partition}"


def broker_names(broker_ids: Iterable[int]) -> list[str]:
    return [f"broker {broker_id}" for broker_id in sorted(broker_ids)]


def silent_controller(context: Context) -> list[str]:
    """Name the controller if this node has lost it, or has not reached it since its start."""
    node = context.node
    return [CONTROLLER] if node.is_controller_unreachable or node.broker_epoch is None else []


def silent_partitions(
    context: Context, partitions: Iterable[tuple[Topic, int]], states: Container[tuple[str, int]]
) -> list[str]:
    """Name what a description of these partitions lacks: the controller, and each partition without a state."""
    names = [partition_name(topic.name, index) for topic, index in partitions if (topic.name, index) not in states]
    return [*silent_controller(context), *names]
