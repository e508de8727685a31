"""`kraft topic`: text and JSON output, and exit codes."""

import json

import pytest

from cli.client.cluster_partitions import INTERNAL_TOPICS
from cli.client.http_client import HttpClient
from metadata import topic_names


def test_a_topic_is_created_listed_described_and_deleted(kraft, cluster):
    assert kraft("topic", "create", "access", "-p", "6")[:2] == (0, "Created topic access.\n")
    assert len(cluster.topics["access"]) == 6
    assert [line.split()[0] for line in kraft("topic", "list").out.splitlines()] == ["TOPIC", "access"]
    assert kraft("topic", "list", "-q").out == "access\n"
    lines = kraft("topic", "describe", "access").out.splitlines()
    assert lines[0].startswith(
        "Topic: access\tTopicId: AAAAAAAAAAAAAAAAAAAAAA\tPartitionCount: 6\tReplicationFactor: 1\t"
    )
    assert lines[6] == "\tTopic: access\tPartition: 5\tLeader: 1\tReplicas: 1\tIsr: 1\tElr: -"
    assert kraft("topic", "delete", "access")[:2] == (0, "Deleted topic access.\n")
    assert cluster.topics == {}


def test_internal_topics_are_hidden_unless_asked_for(kraft, cluster):
    assert INTERNAL_TOPICS == topic_names.INTERNAL_TOPICS
    cluster.add_topic("__consumer_offsets", 50)
    assert kraft("topic", "list") == (0, "", "No topics yet: kraft topic create NAME\n")
    cluster.add_topic("a", 1)
    assert kraft("topic", "list", "-q").out == "a\n"
    assert kraft("topic", "list", "-q", "--internal").out == "__consumer_offsets\na\n"
    assert len(json.loads(kraft("topic", "describe", "--format", "json").out)) == 1
    assert len(json.loads(kraft("topic", "describe", "--internal", "--format", "json").out)) == 2
    assert "PartitionCount: 50" in kraft("topic", "describe", "__consumer_offsets").out


@pytest.mark.parametrize(
    ("typed", "sent"),
    [
        ("retention.ms=1h", "retention.ms=3600000"),
        ("retention.ms = 1.5 D", "retention.ms=129600000"),
        ("segment.ms=90s", "segment.ms=90000"),
        ("retention.bytes=1GB", "retention.bytes=1000000000"),
        ("segment.bytes=64MiB", "segment.bytes=67108864"),
        ("retention.ms=-1", "retention.ms=-1"),
        ("flush.ms=9223372036854775807", "flush.ms=9223372036854775807"),
        ("message.timestamp.type=CreateTime", "message.timestamp.type=CreateTime"),
        ("flush.messages=1k", "flush.messages=1k"),
    ],
)
def test_times_and_sizes_of_settings_may_have_units(kraft, cluster, monkeypatch, typed, sent):
    seen = []
    monkeypatch.setattr(HttpClient, "ask", lambda _, call: seen.append(json.loads(call.body)))
    cluster.add_topic("a", 1)
    assert kraft("topic", "config", "a", "-c", typed, "-y").code == 0
    assert seen[0]["data"] == [{"name": sent.split("=")[0], "value": sent.split("=")[1], "operation": "SET"}]


@pytest.mark.parametrize(
    ("typed", "expected"),
    [("retention.ms=1y", "90s, 30m, 12h or 7d"), ("retention.bytes=1GB/s", "500MB"), ("retention.bytes=x", "500MB")],
)
def test_an_unknown_unit_is_refused_with_the_valid_ones(kraft, cluster, typed, expected):
    ended = kraft("topic", "create", "a", "-c", typed)
    assert (ended.code, cluster.topics) == (2, {})
    assert f"{typed}: expected" in ended.err
    assert expected in ended.err


def test_scripts_get_json_without_links(kraft, cluster):
    created = json.loads(kraft("topic", "create", "a", "-p", "2", "--format", "json").out)
    assert [{key: topic[key] for key in ("topic_name", "partitions_count")} for topic in created] == [
        {"topic_name": "a", "partitions_count": 2}
    ]
    assert "metadata" not in created[0]
    assert "partitions" not in created[0]
    assert [topic["topic_name"] for topic in json.loads(kraft("--format", "json", "topic", "list").out)] == ["a"]
    lines = kraft("topic", "describe", "--format", "ndjson").out.splitlines()
    assert json.loads(lines[0])["configs"] == {"retention.ms": "1"}


def test_a_setting_that_has_no_full_effect_is_described_with_a_warning(kraft, cluster):
    cluster.add_topic("a", 1)
    cluster.config_warning = {"warning": "it is too short"}
    ended = kraft("topic", "describe", "a")
    assert (ended.code, ended.err) == (0, "a: retention.ms: it is too short\n")


def test_an_existing_topic_is_a_conflict_unless_allowed(kraft, cluster):
    cluster.add_topic("a", 1)
    ended = kraft("topic", "create", "a")
    assert (ended.code, ended.err) == (4, "kraft: topic a exists already\n")
    assert kraft("topic", "create", "a", "--if-not-exists").code == 0


def test_a_refusal_is_printed_in_the_words_of_the_cluster(kraft):
    ended = kraft("topic", "create", "a", "-r", "3")
    assert (ended.code, ended.err) == (1, "kraft: replication_factor must be 1: replication comes later\n")


def test_a_missing_topic_or_group_ends_with_3(kraft):
    ended = kraft("topic", "describe", "nothing")
    assert ended.code == 3
    assert "topic 'nothing' does not exist" in ended.err
    assert kraft("topic", "delete", "nothing").code == 3
    assert kraft("topic", "delete", "nothing", "--if-exists").code == 0


def test_any_name_is_one_segment_of_the_path(kraft, cluster):
    kraft("topic", "describe", "../../x y")
    assert cluster.requests[-1] == ("GET", "/v3/clusters/-/topics/..%2F..%2Fx%20y")


def test_partitions_are_added_up_to_a_number_or_by_one(kraft, cluster):
    cluster.add_topic("a", 2)
    assert kraft("topic", "add-partitions", "a", "-p", "6").out == "Topic a has 6 partitions now.\n"
    assert kraft("topic", "add-partitions", "a", "-n", "2").out == "Topic a has 8 partitions now.\n"
    assert kraft("topic", "add-partitions", "a").code == 2


def test_settings_are_shown_and_changed(kraft, cluster):
    cluster.add_topic("a", 1)
    assert kraft("topic", "config", "a").out.split()[:3] == ["SETTING", "VALUE", "SOURCE"]
    assert (
        kraft("topic", "config", "a", "-c", "retention.ms=5", "-d", "flush.ms").out
        == "Changed 2 settings of topic a.\n"
    )
    assert kraft("topic", "config", "a", "-c", "retention.ms").code == 2


@pytest.mark.parametrize("kind", ["topic", "group"])
def test_a_deletion_with_an_unknown_outcome_says_so(kraft, cluster, kind):
    unknown = {"error_code": 50003, "message": "no answer from the controller", "outcome": "unknown"}
    cluster.add_topic("a", 1)
    cluster.rules.append(lambda method, _: (503, unknown) if method == "DELETE" else None)
    ended = kraft("--timeout", "1", kind, "delete", "a")
    assert ended.code == 5
    assert f"{kind} a may have been deleted: kraft {kind} list" in ended.err


def test_a_creation_with_an_unknown_outcome_says_so(kraft, cluster):
    unknown = {"error_code": 50003, "message": "no answer from the controller", "outcome": "unknown"}
    cluster.rules.append(lambda method, _: (503, unknown) if method == "POST" else None)
    ended = kraft("topic", "create", "a")
    assert ended.code == 5
    assert "may have been created" in ended.err
    assert len(cluster.requests) == 1
