"""The end of a round: stop the writers, read everything through leaders and from disks, and run the checker.

The checker runs in every case: a failure on the way (a partition without a leader, a client that hangs, a replica that
stays behind) is noted, and the rest is still read. A round counts as judged only if everything could be read. If the
cluster is not healthy, only the disks are read, since a leader may not know its high watermark yet.
"""

import contextlib
from collections.abc import Iterator
from dataclasses import dataclass, field, replace

from tests.faults.harness.checkers.checker import Violation, check
from tests.faults.harness.checkers.history import Final
from tests.faults.harness.checkers.replica_logs import read_replicas, settled_replicas
from tests.faults.harness.clients.replicated_workload import ReplicatedWorkload
from tests.faults.harness.cluster import HEALED_S, Cluster, Deadline

REPLICAS = 3


@dataclass(slots=True)
class Judgement:
    """The results of one round."""

    violations: list[Violation] = field(default_factory=list)
    failures: list[Exception] = field(default_factory=list)
    """Failures before the checker ran: of L1, and of clients."""
    is_judged: bool = False
    """Whether the cluster was healthy, every partition was read through its leader and from each disk, and the checker
    ran."""

    @contextlib.contextmanager
    def attempt(self) -> Iterator[None]:
        """Note an exception, and continue after the block."""
        try:
            yield
        except Exception as error:  # noqa: BLE001 - raised by `raise_first`, after all attempts
            self.failures.append(error)

    def raise_first(self) -> None:
        """Raise the first failure, with the others as its notes."""
        for error in self.failures[1:]:
            if error is not self.failures[0]:
                self.failures[0].add_note(f"and then: {type(error).__name__}: {error}")
        if self.failures:
            raise self.failures[0]


def judge(judgement: Judgement, cluster: Cluster, topic: str, partitions: int, workload: ReplicatedWorkload) -> None:
    """Add everything that can be read to the workload's history, and the checker's findings to the judgement."""
    is_well = False
    with judgement.attempt():
        workload.stop_writing()
    with judgement.attempt():
        cluster.wait_well(topic, partitions, Deadline(HEALED_S))
        is_well = True
    if is_well:
        with judgement.attempt():
            workload.read_everything(Deadline(HEALED_S))
        with judgement.attempt():
            workload.wait_for_readers(Deadline(HEALED_S))
    with judgement.attempt():
        workload.stop()
    workload.abandon()
    _read_disks(judgement, cluster, topic, partitions, workload, is_well=is_well)
    with judgement.attempt():
        workload.note_unanswered()
        history = list(workload.history)  # a client that hangs may still add to it
        judgement.violations += check(history)
        finals = sum(isinstance(operation, Final) for operation in history)
        judgement.is_judged = is_well and finals == partitions * (1 + REPLICAS)


def _read_disks(
    judgement: Judgement, cluster: Cluster, topic: str, partitions: int, workload: ReplicatedWorkload, *, is_well: bool
) -> None:
    nodes, deadline = list(cluster.nodes.values()), Deadline(HEALED_S)
    for partition in range(partitions):
        with judgement.attempt():
            if is_well:
                finals = settled_replicas(nodes, topic, partition, replicas=REPLICAS, deadline=deadline)
                workload.history += finals
                assert len(finals) == REPLICAS, f"{len(finals)} replicas of {topic}-{partition} lie on the nodes' disks"
            else:
                finals = read_replicas(nodes, topic, partition)
                workload.history += [replace(final, is_settled=False) for final in finals]
