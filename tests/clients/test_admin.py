"""The administration calls of real clients do what they say."""

import uuid

import pytest

from tests.clients.calls import produce
from tests.clients.conversation import ClientError
from tests.clients.members import TIMEOUT_S, Member, new_group
from tests.clients.records import numbered
from tests.waiting import wait_until

pytestmark = pytest.mark.long


@pytest.mark.feature("topics")
def test_topics_are_created_listed_described_and_deleted(client, topics):
    name = f"made-{uuid.uuid4().hex[:8]}"
    wish = {"topic": name, "partitions": 3, "replication_factor": 2}
    client.call("create_topic", **wish, config={"retention.ms": "3600000"})
    wait_until(lambda: name in client.call("list_topics"), "it is listed")
    described = client.call("describe_topic", topic=name)
    assert [partition for partition, *_ in described] == [0, 1, 2]
    assert {len(replicas) for _, _, replicas, _ in described} == {2}
    assert all(leader in replicas for _, leader, replicas, _ in described)
    settings = topics.ask(f"/{name}/configs")["data"]
    assert {one["name"]: one["value"] for one in settings}["retention.ms"] == "3600000"
    with pytest.raises(ClientError):
        client.call("create_topic", **wish, config={})
    client.call("delete_topic", topic=name)
    wait_until(lambda: name not in client.call("list_topics"), "it is gone")


@pytest.mark.feature("partitions")
def test_a_topic_gets_more_partitions(client, topics):
    topic = topics.new()
    client.call("add_partitions", topic=topic, partitions=3)
    wait_until(lambda: topics.ask(f"/{topic}")["partitions_count"] == 3, "every node knows it")
    with pytest.raises(ClientError):
        client.call("add_partitions", topic=topic, partitions=2)


@pytest.mark.feature("configs")
def test_settings_are_shown_and_changed(client, topics):
    topic = topics.new(retention_ms="1000000")
    assert client.call("describe_config", topic=topic)["retention.ms"] == "1000000"
    client.call("alter_config", topic=topic, config={"retention.ms": "2000000"})
    wait_until(
        lambda: client.call("describe_config", topic=topic)["retention.ms"] == "2000000", "the new value is shown"
    )
    with pytest.raises(ClientError):
        client.call("alter_config", topic=topic, config={"retention.ms": "soon"})


@pytest.mark.feature("groups")
def test_groups_are_listed_described_and_deleted(name, client, clients, topics):
    topic, group = topics.new(), new_group()
    produce(client, topic, numbered(range(10)))
    member = Member(clients.another(name), group, topic)
    wait_until(lambda: member.has(range(10)), "the member reads", timeout_s=TIMEOUT_S)
    member.client.call("commit")
    assert group in client.call("list_groups")
    assert client.call("describe_group", group=group) == {"state": "Stable", "members": 1}
    member.client.call("leave")
    wait_until(lambda: client.call("describe_group", group=group)["state"] == "Empty", "the group is empty")
    client.call("delete_group", group=group)
    assert group not in client.call("list_groups")


@pytest.mark.feature("delete records")
def test_records_are_deleted_up_to_an_offset(client, topics):
    topic = topics.new()
    produce(client, topic, numbered(range(100)))
    client.call("delete_records", topic=topic, partition=0, before=40)
    wait_until(lambda: client.call("ends", topic=topic, partition=0) == [40, 100], "the beginning has moved")


@pytest.mark.feature("cluster")
def test_the_cluster_is_described(client, cluster):
    assert client.call("describe_cluster") == sorted(cluster.nodes)
