"""Reports the replicas of this broker that damage has stopped to the controller (S18).

Invariants: A damaged replica stops fetching before it is reported. It starts again with an empty log only after the
controller has processed the report, so that no earlier fetch or decision can count the damaged log (S3). The only
replica of a partition is not reported, and goes on serving its intact records.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from broker.event_log import logger

if TYPE_CHECKING:
    from collections.abc import Callable
    from uuid import UUID

    from broker.controller.heartbeats import Heartbeats
    from broker.node_context import NodeContext
    from broker.replication.fetchers import Fetchers
    from broker.replication.replica_context import LeadingReplica


class DamageReports:
    """Stops the fetches of each damaged replica, and reports the replica once. Use it on the node's loop."""

    def __init__(self, node: NodeContext, fetchers: Fetchers, heartbeats: Callable[[], Heartbeats | None]) -> None:
        self._node = node
        self._fetchers = fetchers
        self._heartbeats = heartbeats
        self._reported: dict[tuple[UUID, int], int] = {}
        self._log = logger()

    def report(self, replica: LeadingReplica) -> bool:
        """Report a damaged replica unless it was reported, and return whether the controller has processed the report.

        True means that the controller has stopped counting on the replica. A partition's only replica gets False.
        """
        heartbeats, state = self._heartbeats(), self._node.image.partition(*replica.key)
        if heartbeats is None or state is None or len(state.replicas) == 1:
            return False
        generation = replica.log.generation  # changes when the log starts again
        if self._reported.get(replica.key) != generation:
            self._reported[replica.key] = generation
            self._log.error("partition damaged: other replicas take over", log=replica.name)
            self._fetchers.unfollow(replica.key)
            heartbeats.report_lost("DAMAGED", [replica.key])
        return heartbeats.has_reported("DAMAGED", replica.key)

    def forget(self, key: tuple[UUID, int]) -> None:
        """Note that a replica's damage has ended, so that new damage is reported again."""
        self._reported.pop(key, None)
