"""Decides whether a broker that has come into service may be counted on again, so that the next one may stop (L5).

A broker serves clients before its replicas are in sync. If another broker stops during that time, partitions have too
few in-sync replicas for writes. So a rolling restart must wait until each replica has been in sync once.

Orchestrators also use this answer to choose the nodes that get clients. Therefore nothing that happens to other nodes
later changes it: a replica that has caught up stays counted until this broker is fenced.

Pure: no disk, no clock, no network.
"""

from uuid import UUID

from metadata.delta import Delta
from metadata.image import Image, Partition

Key = tuple[UUID, int]


class CatchingUp:
    """The replicas of one broker that have not been in sync since it came into service."""

    def __init__(self, broker_id: int) -> None:
        self._broker_id = broker_id
        self._behind: list[Key] | None = None
        """None until `reasons` is first called in this period of service, so a node without probes pays nothing."""

    def on_image_change(self, image: Image, delta: Delta) -> None:
        """Begin again if this broker is fenced, since it then leaves the in-sync replicas."""
        if self._broker_id in delta.changed_brokers:
            broker = image.brokers.get(self._broker_id)
            if broker is None or broker.fenced:
                self._behind = None

    def reasons(self, image: Image) -> list[str]:
        """Say which replicas still catch up; empty if none does. Call it only while the broker is in service."""
        if self._behind is None:
            topics = image.topics.values()
            self._behind = [(topic.topic_id, index) for topic in topics for index in range(len(topic.partitions))]
        self._behind = [key for key in self._behind if self._is_behind(image.partition(*key))]
        # A partition without a leader has no log to copy from, perhaps for ever, and accepts no writes anyway.
        led = [(topic_id, index) for topic_id, index in self._behind if image.leader_of(image.topics[topic_id], index)]
        if not led:
            return []
        topic_id, index = led[0]
        others = f" and {len(led) - 1:,} more" if len(led) > 1 else ""
        return [f"not in sync yet: {image.topics[topic_id].name}-{index}{others}"]

    def _is_behind(self, state: Partition | None) -> bool:
        """A replica that a move adds does not count: the partition keeps its former replicas until it is in sync."""
        return (
            state is not None
            and self._broker_id in state.replicas
            and self._broker_id not in (*state.in_sync_replicas, *state.adding_replicas)
        )
