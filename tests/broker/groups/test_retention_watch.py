"""Retention or a trim overtakes a consumer group: health has a notice, a metric counts, and the cluster stays well."""

from itertools import count

import pytest

from broker.groups import retention_watch
from broker.groups.group import LONG_IDLE_MS
from broker.groups.offsets import TopicPartition
from broker.groups.retention_watch import LogStart, NoteLogStarts
from tests.api.http.harness.real_groups import group_cluster
from tests.api.http.harness.scrapes import Scraped
from tests.waiting import until
from wire.errors import RefusedError

CLUSTER = "/v3/clusters/-"
T0 = TopicPartition("t", 0)


async def trim(api, offset):
    answer = await api("POST", f"{CLUSTER}/topics/t/partitions/0/records:trim", json={"before_offset": offset})
    assert answer.status == 200


async def commit(api, group, offset):
    assert (await api.commit(group, {("t", 0): offset})).status == 200


def counts(node):
    return {group: lost for group, _, lost in node.coordinators.overtaken_groups.expired_counts()}


@pytest.mark.ci
async def test_a_group_on_another_node_than_the_leader_is_named_by_all_nodes(tmp_path):
    async with group_cluster(tmp_path) as api:
        await api.ready("t", 1)
        await api.produce("t", 0, *"abcdefghij")
        await commit(api, "ahead", 10)
        nodes = api.cluster.running_nodes
        leader = api.cluster.leader(nodes[0].image.topic("t")).node
        group = next(f"g{number}" for number in count() if api.coordinator(f"g{number}") != leader.broker_id)
        coordinator = api.cluster.members[api.coordinator(group)]
        await commit(api, group, 1)
        await trim(api, 4)
        await until(lambda: counts(coordinator.node) == {group: 3})
        await commit(api, group, 5)
        await trim(api, 7)
        text = f"group '{group}' has lost up to 5 records of topic t"
        await until(lambda: all(node.health().healthy and text in "".join(node.health().notices) for node in nodes))
        name = "kraft_consumer_group_expired_records_total"
        assert (await Scraped.all(api)).sum(name, consumergroup=group, topic="t") == 5

        await coordinator.leave()
        others = [node for node in nodes if node.broker_id != coordinator.node.broker_id]
        await until(lambda: {group: 2} in map(counts, others))  # the successor finds what the group still lacks


async def test_retention_counts_once_and_its_notice_ends(tmp_path, monkeypatch):
    async with group_cluster(tmp_path, size=1) as api:
        (node,) = api.cluster.running_nodes
        await api.ready("t", 1)
        await api.produce("t", 0, *"abc")
        for group, offset in {"deleted": 0, "stopped": 2, "done": 3}.items():
            await commit(api, group, offset)
        assert (await api("PUT", f"{CLUSTER}/topics/t/configs/retention.ms", json={"value": "1"})).status < 300
        await until(lambda: node.apply_retention() or counts(node) == {"deleted": 3, "stopped": 1})
        await commit(api, "at a marker", 2)
        again = [LogStart(node.image.topic_ids["t"], 0, 3, has_transactions=True)]
        await node.calls.call(1, NoteLogStarts(again, 0))
        with pytest.raises(RefusedError):
            await node.calls.call(1, NoteLogStarts(again, node.image.applied_index + 1000))
        assert counts(node) == {"deleted": 3, "stopped": 1}
        assert (await api("DELETE", f"{CLUSTER}/consumer-groups/deleted")).status < 300
        (notice,) = node.health().notices
        assert "'stopped' has lost up to 1 record of" in notice
        monkeypatch.setattr(retention_watch, "NOTICE_MS", 0)
        assert (node.health().notices, counts(node)) == ([], {"stopped": 1})


async def test_idle_group_and_a_topic_that_a_group_has_left_raise_no_alert(tmp_path):
    async with group_cluster(tmp_path, size=1) as api:
        (node,) = api.cluster.running_nodes
        await api.ready("t", 1)
        await api.ready("new", 1)
        await api.produce("t", 0, *"abc")
        for name in ("idle", "moved", "active"):
            await commit(api, name, 0)
        await api.commit("moved", {("new", 0): 0})
        for name in ("idle", "moved"):
            offsets = node.groups.group(name).offsets
            offsets.commit(T0, offsets.get(T0)._replace(commit_timestamp_ms=node.clock.wall_ms() - LONG_IDLE_MS))
        await trim(api, 2)
        await until(lambda: counts(node))
        assert counts(node) == {"active": 2}
        await node.coordinators.lag_watch.take_round()
        scraped = await Scraped.all(api)
        lags = {
            name: scraped.sum("kafka_consumergroup_lag", consumergroup=name) for name in ("idle", "moved", "active")
        }
        assert lags == {"idle": None, "moved": 0, "active": 3}
