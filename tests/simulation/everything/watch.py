"""What the clients of other kinds of runs expect of a `Watch`, for a cluster whose quorum is the real one."""

import contextlib
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from tests.simulation.harness.checkers.watch import Key, Watch
from tests.simulation.operator.listings import Record

if TYPE_CHECKING:
    from tests.simulation.everything.cluster import WholeCluster


class LeaderWatch(Watch):
    """`image` is that of the quorum's last leader. Nothing in the nodes is wrapped: the ledger judges from outside."""

    def __init__(self, cluster: "WholeCluster") -> None:
        super().__init__(cluster.node_ids, min_in_sync_replicas=2, cluster_id=cluster.cluster_id)
        self.voters: list[int] = []
        self._cluster = cluster

    @contextlib.contextmanager
    def installed(self) -> Iterator[None]:
        with self._cluster.running():
            yield

    def update_image(self) -> None:
        """Take the leader's image. If two quorums have a leader, clients stay with the one that has more brokers."""
        leaders = [node for node in self._cluster.nodes().values() if node.quorum.is_leader and node.broker_epoch]
        if not leaders:
            return
        leader = max(leaders, key=lambda node: (len(node.image.brokers), node.quorum.term))
        image, self.voters = leader.image, leader.quorum.status().voter_ids
        if image.topics is not self.image.topics:
            self._cluster.ledger.names |= {topic.topic_id: topic.name for topic in image.topics.values()}
            self.elections += 1
        self.image = image

    def of(self, key: Key) -> Any:
        return _Acknowledgements(self._cluster, key)


class _Acknowledgements:
    """Passes what a transactional producer reports to the checkers of a partition on to the ledger."""

    last_acknowledged = -1

    def __init__(self, cluster: "WholeCluster", key: Key) -> None:
        self.sent: set[int] = set()
        self._cluster = cluster
        self._key = key

    def acknowledge(self, offset: int, value: int, *, sent_after: int) -> None:
        self._cluster.ledger.acknowledge(Record(self._key, offset, value))
