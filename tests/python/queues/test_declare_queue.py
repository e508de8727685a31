"""`declare_queue` creates a queue before its first worker, and leaves an operator's settings alone."""

from datetime import timedelta

import pytest

from kraft_log import Refused, Reject


def test_a_declared_queue_has_its_topics_settings_and_presets_before_any_worker(kraft, topic, caplog):
    urgent = f"{topic}-urgent"
    kraft.declare_queue(
        topic,
        topics=[topic, urgent],
        partitions=2,
        max_deliveries=3,
        retry_delays_s=[0.5, timedelta(minutes=1)],
        rate_limit="100/m",
        order="key",
        urgent_topics=urgent,
        configs={"share.paused": True},
    )
    queue = kraft.api.get_share_group(topic)
    expected = {
        "share.delivery.count.limit": "3",
        "share.retry.delays.ms": "500,60000",
        "share.rate.limit": "100/min",
        "share.order": "key",
        "share.urgent.topics": urgent,
        "share.paused": "true",
        "share.auto.offset.reset": "earliest",
    }
    assert {name: queue["settings"][name] for name in expected} == expected
    assert sorted(row["topic_name"] for row in queue["partitions"]) == [topic, urgent, urgent]
    assert kraft.api.get_topic(f"dlq.{topic}")
    assert "keeps the order of a key only within each topic" in caplog.text


def test_a_restart_keeps_an_operators_setting_unless_it_overwrites(kraft_client, topic, caplog):
    def declare(**more):
        kraft_client.declare_queue(topic, topics=topic, rate_limit="100/m", **more)
        settings = kraft_client.api.get_share_group(topic)["settings"]
        return settings["share.rate.limit"], settings["share.delivery.count.limit"]

    assert declare() == declare() == ("100/min", "5")
    assert caplog.messages == []
    kraft_client.api.update_group_config(topic, "share.rate.limit", {"value": "1/h"})
    assert declare(max_deliveries=9) == ("1/h", "9")
    assert ["keeps share.rate.limit=1/h, although '100/m'" in line for line in caplog.messages] == [True]
    assert declare(overwrite=True) == ("100/min", "9")


def test_the_settings_apply_before_the_queue_starts(kraft_client, topic):
    kraft_client.send(topic, "old")
    configs = {"share.auto.offset.reset": "latest", "errors.deadletterqueue.topic.name": ""}
    kraft_client.declare_queue(topic, topics=topic, configs=configs)
    assert kraft_client.api.get_share_group(topic)["lag"] == 0
    assert f"dlq.{topic}" not in kraft_client.api.list_topics_v2()


@pytest.mark.long
def test_a_declaration_recreates_deleted_topics_with_the_dead_letter_queue(kraft_client, kraft_cluster, topic):
    def reject(_):
        raise Reject

    for text in ("first", "second"):
        kraft_client.declare_queue(topic, topics=topic)
        kraft_client.send(topic, text)
        assert kraft_client.work(topic, reject, group=topic, drain="ready") == (0, 0, 1)
        assert [letter.text for letter in kraft_client.read(f"dlq.{topic}")] == [text]
        for name in (topic, f"dlq.{topic}"):
            kraft_cluster.delete_topic(name)


@pytest.mark.parametrize(
    ("arguments", "error", "words"),
    [
        ({"retry_delays_s": 5}, ValueError, "a list of seconds"),
        ({"retry_delays_s": ["5m"]}, ValueError, "a list of seconds"),
        ({"urgent_topics": "typo"}, ValueError, "not one of the queue's topics"),
        ({"max_deliveries": 2, "configs": {"share.delivery.count.limit": 3}}, ValueError, "leave out one"),
        ({"rate_limit": 20}, Refused, "such as 20/s"),
        ({"configs": {"share.pause": True}}, Refused, "did you mean"),
    ],
)
def test_a_wrong_declaration_creates_no_queue(kraft_client, topic, arguments, error, words):
    with pytest.raises(error, match=words):
        kraft_client.declare_queue(topic, topics=topic, **arguments)
    assert topic not in [row["share_group_id"] for row in kraft_client.api.list_share_groups()["data"]]


def test_a_consumer_group_of_that_name_gets_no_setting(kraft_client, topic):
    with kraft_client.consume(topic, group=topic), pytest.raises(Refused) as refusal:
        kraft_client.declare_queue(topic, topics=topic, max_deliveries=2)
    assert refusal.value.status == 409
    assert kraft_client.api.get_group_config(topic, "share.delivery.count.limit")["is_default"]


def test_a_group_shows_its_future_presets_until_it_is_a_queue(kraft_client, topic):
    def future_presets():
        rows = kraft_client.api.list_group_configs(topic)["data"]
        return {row["name"]: row["future_preset"] for row in rows if row["future_preset"]}

    kraft_client.api.update_group_config(topic, "share.retry.delays.ms", {"value": "5"})
    announced = future_presets()
    kraft_client.declare_queue(topic, topics=topic)
    presets = kraft_client.api.get_share_group(topic)["presets"]
    del presets["share.retry.delays.ms"]
    assert (announced, future_presets()) == (presets, {})


def test_declared_settings_follow_the_code_unless_an_operator_has_changed_them(kraft, topic, caplog):
    def declare(**settings):
        caplog.clear()
        kraft.declare_queue(topic, topics=topic, overwrite="declared", **settings)
        in_force = kraft.api.get_share_group(topic)["settings"]
        return [in_force[f"share.{name}"] for name in ("rate.limit", "delivery.count.limit", "order")]

    assert declare(rate_limit="8/m", max_deliveries=2, order="key") == ["8/min", "2", "key"]
    assert declare(rate_limit="9/m", max_deliveries=3) == ["9/min", "3", "none"]
    assert caplog.messages == []
    assert "share.declared" not in str([kraft.api.list_group_configs(topic), kraft.api.get_share_group(topic)])

    kraft.api.delete_group_config(topic, "share.rate.limit")
    kraft.api.update_group_config(topic, "share.delivery.count.limit", {"value": "20"})
    for _ in range(2):
        assert declare(rate_limit="7/s", max_deliveries=4) == ["", "20", "none"]
        assert f"kraft group config {topic} -c share.delivery.count.limit=4" in caplog.text
        assert "keeps the default of share.rate.limit" in caplog.text

    kraft.api.update_group_config(topic, "share.rate.limit", {"value": "7/s"})  # as the warning advises
    assert declare(rate_limit="6/s") == ["6/s", "20", "none"]
