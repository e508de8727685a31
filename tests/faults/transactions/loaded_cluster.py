"""A cluster with plain and transactional clients, for directed tests; both histories are judged at the end."""

import contextlib
import random
import time
from collections.abc import Iterator

from tests.faults.harness.checkers.judgement import Judgement
from tests.faults.harness.clients.replicated_workload import ReplicatedWorkload
from tests.faults.harness.cluster import Cluster
from tests.faults.harness.replicated_topic import TOPIC, end, made_topic
from tests.faults.harness.tally import transaction_table
from tests.faults.transactions.history import count_endings, save
from tests.faults.transactions.judgement import judge_transactions, wait_until_healed
from tests.faults.transactions.workload import TransactionWorkload

THINK_S = 0.05


@contextlib.contextmanager
def under_load(cluster: Cluster, chance: random.Random) -> Iterator[tuple[ReplicatedWorkload, TransactionWorkload]]:
    workload = made_topic(cluster, chance)
    workload.think_s = THINK_S
    transactions = TransactionWorkload(list(cluster.nodes.values()), TOPIC, chance)
    with cluster[1].client() as client:
        assert client.create_topic(transactions.topic, transactions.partitions, replication_factor=3).topic_id
    cluster.wait_well(transactions.topic, transactions.partitions)
    workload.start_replicated(idempotent=1, consumers=1)
    transactions.start()
    try:
        yield workload, transactions
        wait_until_healed(cluster, transactions, time.monotonic())
        judgement = Judgement()
        judge_transactions(judgement, cluster, transactions)
        assert judgement.violations == []
        judgement.raise_first()
        end(cluster, workload)
    finally:
        save(transactions.history, cluster.directory / "transactions.jsonl")
        print(transaction_table(count_endings(transactions.history)), transactions.context.counts, sep="\n")  # noqa: T201 - how much the run proved
        transactions.abandon()
        workload.stop()
        transactions.stop()
