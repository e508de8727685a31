"""Both clients list and delete topics, and explain an address that has Kafka's port."""

import pytest

from kraft_log import KraftError, Refused
from kraft_log.core.requests import session
from tests.cli.harness.closed_port import closed_port
from tests.python.harness.both_clients import values


def test_list_has_internal_topics_only_on_request(kraft, topic):
    kraft.declare_queue(topic, topics=topic)  # a group makes the cluster create its internal topic
    names = kraft.list_topics()
    assert topic in names
    assert names == sorted(names)
    assert "__consumer_offsets" not in names
    assert "__consumer_offsets" in kraft.list_topics(internal=True)


def test_deleted_topic_is_gone_and_can_be_recreated(kraft, topic):
    kraft.send(topic, "old")
    kraft.delete_topic(topic)
    assert topic not in kraft.list_topics()
    with pytest.raises(Refused, match="does not exist"):
        kraft.delete_topic(topic)
    kraft.delete_topic(topic, missing_ok=True)
    kraft.create_topic(topic)
    kraft.send(topic, "new")
    assert values(kraft.read(topic)) == ["new"]


def test_missing_ok_hides_no_other_refusal(kraft):
    with pytest.raises(Refused, match="a name is empty"):
        kraft.delete_topic("", missing_ok=True)


def test_p4_deletion_names_the_topics_id_and_survives_a_lost_response(kraft, connect, proxy, topic):
    topic_id = kraft.api.get_topic(topic)["topic_id"]
    proxy.losses.append("DELETE")
    connect(proxy.address).delete_topic(topic)
    assert proxy.losses == []
    assert f"DELETE /v3/clusters/-/topics/{topic}?topic_id={topic_id} HTTP/1.1" in proxy.requests
    assert topic not in kraft.list_topics()


def test_kafka_port_is_reported_with_the_http_port(connect, kraft_cluster, monkeypatch):
    port = int(kraft_cluster.bootstrap_servers.rpartition(":")[2])
    monkeypatch.setattr(session, "usual_http_port", {port: 8082}.get)
    client = connect(f"127.0.0.1:{port}")
    for call in (client.list_topics, lambda: client.create_topic("a"), lambda: client.send("a", "b")):
        with pytest.raises(KraftError, match=rf"{port} is by default a port for Kafka .* use 127\.0\.0\.1:8082"):
            call()


def test_other_port_is_not_called_a_kafka_port(connect):
    with pytest.raises(KraftError, match=r"\(connection refused\)$"):
        connect(f"127.0.0.1:{closed_port()}").list_topics()
