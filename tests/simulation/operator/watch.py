"""Follows the metadata through all its histories, and checks that an old directory counts for nothing (S22).

The checkers of `tests/simulation/harness/checkers/watch.py` know one history and disks that never go back, so they do
not run here. Whether a directory is old follows from the ids that its processes drew, not from what a node reports.
"""

import contextlib
from collections.abc import Iterator
from typing import TYPE_CHECKING

from metadata import codec
from metadata.applying.apply import apply
from metadata.commands import ChangePartitions, Proposal, Recover
from metadata.directory_proofs import RECOVERED_INCARNATION
from metadata.image import Image, Partition
from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.harness.checkers.watch import Key, Watch

if TYPE_CHECKING:
    from uuid import UUID

    from tests.simulation.operator.cluster import OperatedCluster


class HistoryWatch(Watch):
    def __init__(self, cluster: "OperatedCluster") -> None:
        super().__init__(cluster.node_ids, min_in_sync_replicas=2, cluster_id=cluster.cluster_id)
        self.deleted_topics: set[UUID] = set()
        """In the history of the last leader."""
        self._cluster = cluster
        self._old: set[tuple[int, Key]] = set()
        """Replicas in directories that were older than the registration before, and on which the image counts."""

    @contextlib.contextmanager
    def installed(self) -> Iterator[None]:
        yield

    def forked(self) -> None:
        """Apply the history of a leader that lacks committed entries."""
        self.image = Image.empty(self.image.cluster_id)
        self.deleted_topics.clear()
        self._old.clear()
        for index, entry in enumerate(self._cluster.metadata.entries):
            if entry.command is not None:
                self._apply(index, codec.decode_proposal(entry.command))

    def _apply(self, index: int, proposal: Proposal) -> None:
        before, self.image = self.image, apply(self.image, index, proposal).image
        self.deleted_topics |= before.topics.keys() - self.image.topics.keys()

    def committed(self, index: int, command: bytes) -> None:
        before, proposal = self.image, codec.decode_proposal(command)
        self._apply(index, proposal)
        if isinstance(proposal.command, Recover):
            self._cluster.ledger.accept_loss()
            self._old.clear()
        changes = proposal.command.changes if isinstance(proposal.command, ChangePartitions) else ()
        unclean = {(one.topic_id, one.partition) for one in changes if one.unclean}
        for key, state in partitions_of(self.image):
            if (old := before.partition(*key)) is not None and old != state:
                self._on_change(key, old, state, is_unclean=key in unclean)
        self._note_old_directories(before)
        self.check(self._old_replicas_do_not_count)

    def _on_change(self, key: Key, old: Partition, new: Partition, *, is_unclean: bool) -> None:
        cluster = self._cluster
        self.elections += old.leader_epoch != new.leader_epoch
        if is_unclean:
            cluster.ledger.accept_loss(key)
            self._old -= {(node_id, key) for node_id in cluster.node_ids}
        elif old.leader_epoch == new.leader_epoch and self._runs(new.leader):
            for joiner in sorted({*new.in_sync_replicas} - {*old.in_sync_replicas}):
                if self._runs(joiner):
                    self.check(cluster.ledger.check_joiner, joiner, new.leader, key)

    def _runs(self, node_id: int) -> bool:
        """Whether the registered process of this broker still runs."""
        process = self._cluster.processes.get(node_id)
        node = None if process is None else process.node
        return node is not None and node.broker_epoch == self.image.brokers[node_id].epoch

    def _note_old_directories(self, before: Image) -> None:
        for node_id, earlier in before.brokers.items():
            drawn_ids = self._cluster.machines[node_id].drawn_ids
            is_old = earlier.incarnation_id not in drawn_ids and earlier.incarnation_id != RECOVERED_INCARNATION
            if is_old and self.image.brokers[node_id].incarnation_id in drawn_ids:
                self._old |= {(node_id, key) for key, _ in partitions_of(before)}

    def _old_replicas_do_not_count(self) -> None:
        """A fenced broker can't be elected, so it may still have to report its replicas."""
        for node_id, key in sorted(self._old):
            state = self.image.partition(*key)
            if state is None or node_id not in (*state.in_sync_replicas, *state.eligible_leader_replicas):
                self._old.remove((node_id, key))
            elif not self.image.brokers[node_id].fenced:
                raise ViolationError("S22", f"node {node_id} has an old directory, and counts in {key}: {state}")


def partitions_of(image: Image) -> Iterator[tuple[Key, Partition]]:
    for topic in image.topics.values():
        for index, state in enumerate(topic.partitions):
            yield (topic.topic_id, index), state
