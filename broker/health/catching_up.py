"""Decides whether a broker that has come into service has caught up, so that the next broker may be stopped (L5).

A broker serves clients before its replicas are in sync. If another broker stops during that time, partitions have too
few in-sync replicas for writes. So a rolling restart must wait until each replica has been in sync once.

Orchestrators also use this answer to choose the nodes that get clients. Therefore nothing that happens to other nodes
later changes the answer: a replica that has caught up counts as caught up until this broker is fenced. The module is
pure.
"""

from uuid import UUID

from metadata.delta import Delta
from metadata.image import Image, Partition

Key = tuple[UUID, int]


class CatchingUp:
    """Tracks which replicas of this broker have not been in sync since the broker came into service."""

    def __init__(self, broker_id: int) -> None:
        self._broker_id = broker_id
        self._behind: list[Key] | None = None
        """The partitions whose replica here has not been seen in sync yet.

        It is None until `reasons` is first called in this period of service, so that a node without probes pays
        nothing.
        """

    def on_image_change(self, image: Image, delta: Delta) -> None:
        """Forget what has caught up if this broker is fenced, because it then leaves the in-sync replicas."""
        if self._broker_id in delta.changed_brokers:
            broker = image.brokers.get(self._broker_id)
            if broker is None or broker.fenced:
                self._behind = None

    def reasons(self, image: Image) -> list[str]:
        """Return a text that names the replicas that are still catching up, or an empty list if there is none.

        Call this method only while the broker is in service.
        """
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
        """Whether this broker has a replica of the partition that is not in sync.

        A replica that a move adds does not count, because the partition keeps its former replicas until the new replica
        is in sync.
        """
        return (
            state is not None
            and self._broker_id in state.replicas
            and self._broker_id not in (*state.in_sync_replicas, *state.adding_replicas)
        )
