"""The end of a transactional workload: wait until all transactions have ended, read everything, and run the checker.

The checker runs in every case. Each replica's disk counts as one more reader, which follows the markers by itself.
"""

import contextlib
import time

from tests.faults.harness.checkers.judgement import REPLICAS, Judgement
from tests.faults.harness.clients.client import TOPICS
from tests.faults.harness.cluster import HEALED_S, Cluster, Deadline
from tests.faults.transactions.checker import check
from tests.faults.transactions.history import End, Read
from tests.faults.transactions.kafka_requests import KafkaRequests
from tests.faults.transactions.stored_logs import INTERNAL_TOPICS, settled_logs
from tests.faults.transactions.workload import ENDED_S, PARTITIONS, READERS, TransactionWorkload


def judge_transactions(judgement: Judgement, cluster: Cluster, workload: TransactionWorkload) -> None:
    """Add violations and failures to the judgement; without a failure the history has its `End`."""
    with judgement.attempt():
        workload.stop_writing()
        _read_everything(judgement, cluster, workload)
    with judgement.attempt():
        workload.stop()
    workload.abandon()
    with judgement.attempt():
        judgement.violations += check(list(workload.history))


def wait_until_healed(cluster: Cluster, workload: TransactionWorkload, healed_s: float) -> None:
    """Wait for L1 in the topics of transactions and for T3, both counted from `healed_s`, and read all again."""
    for topic, partitions in _topics(cluster, workload).items():
        cluster.wait_well(topic, partitions, Deadline(HEALED_S, healed_s))
    workload.wait_for_progress(Deadline(ENDED_S, healed_s))
    workload.reread(cluster[1], Deadline(HEALED_S))


def _topics(cluster: Cluster, workload: TransactionWorkload) -> dict[str, int]:
    """The numbers of partitions."""
    names = (workload.topic, *INTERNAL_TOPICS)
    return {name: cluster[1].ask(f"{TOPICS}/{name}", timeout_s=HEALED_S)["partitions_count"] for name in names}


def _read_everything(judgement: Judgement, cluster: Cluster, workload: TransactionWorkload) -> None:
    nodes, ended, logs = list(cluster.nodes.values()), Deadline(ENDED_S), {}
    for topic, partitions in _topics(cluster, workload).items():
        for at in range(partitions):
            logs[topic, at], violations = settled_logs(nodes, topic, at, replicas=REPLICAS, deadline=ended)
            judgement.violations += violations
    stored, committed = set(), set()
    for at in range(PARTITIONS):
        for log in logs[workload.topic, at]:
            records = tuple(sorted((record.offset, record.value.decode()) for record in log.committed))
            workload.history.append(Read(log.source, at, time.monotonic(), records))
            committed.update(value for _, value in records)
            stored.update(record.value.decode() for record in log.data)
    with judgement.attempt():
        workload.wait_until_read(committed, Deadline(HEALED_S))
    readers = (*READERS, workload.reread(cluster[1], Deadline(HEALED_S)))
    groups = {one.progress.group for one in workload.transactions if one.progress is not None}
    with contextlib.closing(KafkaRequests(nodes)) as requests:
        positions = {one: requests.committed_offset(one, workload.context.source, is_stable=True) for one in groups}
    workload.history.append(End(readers, positions, frozenset(stored)))
