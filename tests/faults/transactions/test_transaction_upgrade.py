"""An older cluster is upgraded node by node while clients try transactions, and restarted while they run (T1 to T5).

Until `kraft cluster upgrade` no log gets a transactional record or a marker, which an older node would misread.
"""

import random
import time
from pathlib import Path

import confluent_kafka
import pytest

from tests.faults.conftest import Form
from tests.faults.harness.cluster import HEALED_S, Cluster, Deadline, Node, kafka_servers
from tests.faults.harness.rolling_restarts import ask
from tests.faults.harness.upgrades import RELEASE_OF_VERSION_1, Upgrade, unpack
from tests.faults.transactions.judgement import wait_until_healed
from tests.faults.transactions.loaded_cluster import under_load
from tests.faults.transactions.stored_logs import read_logs
from tests.faults.transactions.workload import ENDED_S, SMALL_INTERNAL_TOPICS, TransactionWorkload

ADVICE = "run `kraft cluster upgrade`"


def assert_refused(cluster: Cluster, node: Node, transactions: TransactionWorkload) -> None:
    entry = {"topic_name": transactions.topic, "value": {"type": "STRING", "data": "too early"}}
    refusal = ask(node, "POST", "/records:batch", {"atomic": True, "entries": [entry]}, status=(400,))
    assert ADVICE in refusal["message"]
    assert [one for one in transactions.transactions if one.committed_s] == []
    assert list(cluster.directory.glob("node-*/data/__transaction_state-*")) == []
    nodes = cluster.nodes.values()
    for partition in range(transactions.partitions):
        assert [log.end for log in read_logs(nodes, transactions.topic, partition)] == [0, 0, 0]
        assert not any(log.markers or log.undecided for log in read_logs(nodes, "__consumer_offsets", partition))


@pytest.mark.long
@pytest.mark.suite("upgrades")
@pytest.mark.timeout(900)
@pytest.mark.parametrize(("commit", "metadata_version"), [(RELEASE_OF_VERSION_1, 1), ("363cbc6a", 2)])
def test_transactions_begin_with_the_upgrade_and_outlast_restarts(
    form: Form, chance: random.Random, tmp_path: Path, commit: str, metadata_version: int
):
    older = unpack(commit, tmp_path / "older")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTHONPATH", older)
        cluster = form(3, "log.retention.ms=-1", *(one for one in SMALL_INTERNAL_TOPICS if one.startswith("offsets.")))
    with under_load(cluster, chance) as (workload, transactions):
        upgrade = Upgrade(cluster, workload)
        upgrade.settle()
        for node in cluster.nodes.values():
            upgrade.install(node)
            assert_refused(cluster, node, transactions)
        upgrade.install(cluster[3], older)  # the way back is still open
        upgrade.install(cluster[3])
        settings = {"bootstrap.servers": kafka_servers([cluster[1]]), "transactional.id": "early", "log_level": 0}
        with pytest.raises(confluent_kafka.KafkaException, match=ADVICE):
            confluent_kafka.Producer(settings).init_transactions(HEALED_S)
        assert_refused(cluster, cluster[1], transactions)
        assert ask(cluster[1], "GET", "/metadata-version")["version"] == metadata_version

        cluster.kraft("cluster", "upgrade")
        transactions.wait_for_progress(Deadline(ENDED_S))
        for node in cluster.nodes.values():
            upgrade.restart(node)
            wait_until_healed(cluster, transactions, time.monotonic())
