"""Nodes of the last release keep responding while a newer coordinator reports an inbox's parked records."""

import signal

import pytest

from tests.broker.groups.lag.inbox_marks import mark
from tests.faults.conftest import Form
from tests.faults.harness.rolling_restarts import ask
from tests.faults.harness.upgrades import Release
from tests.waiting import wait_until


@pytest.mark.long
@pytest.mark.suite("upgrades")
def test_an_older_node_lists_the_lags_of_an_inbox_with_a_newer_coordinator(form: Form, older: Release):
    cluster = form(3, "offsets.topic.num.partitions=1", "auto.leader.rebalance.enable=false")
    ask(cluster[1], "POST", "/topics", {"topic_name": "t", "partitions_count": 1}, status=(201,))
    commit = {"topic_name": "t", "partition_id": 0, "offset": 0, "metadata": mark(parked_count=7)}
    ask(cluster[1], "POST", "/consumer-groups/g/offsets:commit", {"offsets": [commit]})
    cluster.kraft("group", "config", "g", "-c", "consumer.stuck.timeout.ms=1s")
    coordinator_id = ask(cluster[1], "GET", "/consumer-groups/g")["coordinator_id"]
    old, new = (node for node in cluster.nodes.values() if node.node_id != coordinator_id)
    old.signal(signal.SIGTERM)
    wait_until(lambda: not old.is_running(), "the node has stopped")
    old.environment = {"PYTHONPATH": older.path}
    old.start()
    cluster.wait_ready()
    assert ask(old, "GET", "/consumer-groups/g")["coordinator_id"] == coordinator_id

    wait_until(lambda: "inbox 'g' has 7 parked records" in str(ask(new, "GET", "/health")), "the notice has spread")
    seek = {"method": "POST", "path": "/v3/clusters/-/consumer-groups/g/offsets:reset", "body": {"to": "latest"}}
    for node in old, new:
        lags = ask(node, "GET", "/consumer-lags")
        assert (lags["is_complete"], ["inbox" in entry for entry in lags["data"]]) == (True, [node is new])
        assert ask(node, "GET", "/consumer-groups/g/lag-summary")["inbox"]["parked_count"] == 7
        assert ask(node, "GET", "/health")["reasons"] == []
        consequences = str(ask(node, "POST", "/changes:preview", {"changes": [seek]}))
        assert ("belongs to an inbox" in consequences, "Could not" in consequences) == (node is new, False)
