"""Topic settings: Kafka's names and bounds; a wrong one is refused with the key and what it may be."""

from dataclasses import replace

import pytest

from metadata import topic_configs
from metadata.deciding.config_changes import check_topic_settings
from metadata.image import LATEST_METADATA_VERSION, Image
from metadata.topic_configs import TOPIC_CONFIGS, ConfigSource, validate
from wire.errors import ErrorCode, RefusedError


@pytest.mark.parametrize("config", TOPIC_CONFIGS.values(), ids=lambda config: config.name)
def test_every_default_is_allowed(config):
    assert validate(config.name, config.default) == config.default


@pytest.mark.parametrize(
    ("name", "text", "allowed"),
    [
        ("retention.ms", "-2", "from -1 to 9223372036854775807"),
        ("retention.ms", "1_000", "whole number"),
        ("retention.ms", "٣", "whole number"),
        ("retention.ms", "1e3", "whole number"),
        ("retention.ms", "", "whole number"),
        ("retention.ms", "9" * 5000, "whole number"),
        ("segment.bytes", "13", "from 14 to 2147483647"),
        ("min.insync.replicas", "0", "from 1 to"),
        ("flush.messages", "0", "from 1 to"),
        ("cleanup.policy", "compact,", "comma-separated list of compact, delete, or empty"),
        ("cleanup.policy", "compact,keep", "comma-separated list of compact, delete, or empty"),
        ("segment.jitter.ms", "-1", "from 0 to"),
        ("min.cleanable.dirty.ratio", "1.5", "a number from 0 to 1"),
        ("min.cleanable.dirty.ratio", "nan", "a number from 0 to 1"),
        ("min.cleanable.dirty.ratio", "1e1", "a number from 0 to 1"),
        ("delete.retention.ms", "-1", "from 0 to"),
        ("compression.type", "brotli", "one of producer, uncompressed, gzip, snappy, lz4, zstd"),
        ("message.timestamp.type", "createtime", "one of CreateTime, LogAppendTime"),
        ("unclean.leader.election.enable", "yes", "true or false"),
    ],
)
def test_a_value_out_of_bounds_is_refused_with_what_it_may_be(name, text, allowed):
    with pytest.raises(RefusedError) as caught:
        validate(name, text)
    assert caught.value.code == ErrorCode.INVALID_CONFIG
    assert repr(name) in caught.value.message
    assert allowed in caught.value.message
    assert len(caught.value.message) < 300


def test_every_topic_setting_of_kafka_is_taken():
    """The names that DescribeConfigs of Apache Kafka 4.3.1 gives: a tool that copies a topic sets any of them."""
    kafkas = """cleanup.policy compression.gzip.level compression.lz4.level compression.type compression.zstd.level
        delete.retention.ms file.delete.delay.ms flush.messages flush.ms follower.replication.throttled.replicas
        index.interval.bytes leader.replication.throttled.replicas local.retention.bytes local.retention.ms
        max.compaction.lag.ms max.message.bytes message.timestamp.after.max.ms message.timestamp.before.max.ms
        message.timestamp.type min.cleanable.dirty.ratio min.compaction.lag.ms min.insync.replicas preallocate
        remote.log.copy.disable remote.log.delete.on.disable remote.storage.enable retention.bytes retention.ms
        segment.bytes segment.index.bytes segment.jitter.ms segment.ms unclean.leader.election.enable"""
    assert TOPIC_CONFIGS.keys() >= set(kafkas.split())


def test_a_setting_is_refused_until_the_cluster_has_the_version_that_it_declares(monkeypatch):
    new = replace(TOPIC_CONFIGS["retention.ms"], name="new.ms", metadata_version=LATEST_METADATA_VERSION)
    monkeypatch.setitem(TOPIC_CONFIGS, new.name, new)
    check_topic_settings(Image.empty("cluster", cluster_metadata_version=LATEST_METADATA_VERSION), TOPIC_CONFIGS)
    with pytest.raises(RefusedError, match=r"new\.ms") as refused:
        check_topic_settings(Image.empty("cluster", cluster_metadata_version=LATEST_METADATA_VERSION - 1), [new.name])
    assert refused.value.code == ErrorCode.UNSUPPORTED_VERSION


def test_a_setting_without_effect_says_so():
    ignored = {name for name, config in TOPIC_CONFIGS.items() if not config.has_effect}
    assert "segment.jitter.ms" in ignored
    assert {name for name, one in TOPIC_CONFIGS.items() if "without effect" in one.documentation} == ignored


def test_a_topic_may_be_kept_whole():
    assert validate("cleanup.policy", "") == ""


def test_a_setting_that_kafka_4_has_removed_is_refused():
    with pytest.raises(RefusedError, match="removed in Kafka 4: leave it out"):
        validate("message.format.version", "3.0")


def test_a_typo_is_answered_with_the_likely_name():
    with pytest.raises(RefusedError, match=r"did you mean 'cleanup\.policy'"):
        validate("cleanup.polcy", "delete")
    with pytest.raises(RefusedError, match="the known ones are"):
        validate("x", "1")


def test_the_topic_wins_over_the_broker_over_the_default():
    entries = {
        e.config.name: e for e in topic_configs.describe({"retention.ms": "5"}, {"retention.ms": "6", "flush.ms": "7"})
    }
    assert list(entries) == sorted(entries) == list(TOPIC_CONFIGS)
    retention, flush = entries["retention.ms"], entries["flush.ms"]
    assert (retention.value, retention.source, retention.is_default) == ("5", ConfigSource.TOPIC, False)
    assert [s.name for s in retention.synonyms] == ["retention.ms", "log.retention.ms", "log.retention.ms"]
    assert (flush.value, flush.source, flush.is_default) == ("7", ConfigSource.BROKER, True)
    assert entries["segment.ms"].source == ConfigSource.DEFAULT


def test_an_acknowledged_record_is_synced_unless_the_topic_relaxed_it():
    assert not topic_configs.counts_unsynced_offsets({}, {})
    assert topic_configs.counts_unsynced_offsets({}, {"flush.messages": "2"})
    assert not topic_configs.counts_unsynced_offsets({"flush.messages": "1"}, {"flush.messages": "2"})


@pytest.mark.parametrize("text", ["1.0E-4", "0.00001", "0.00012345678901234567", "4.9E-324", "1e0"])
def test_a_small_number_is_taken_as_java_prints_it_and_again_as_it_is_stored(text):
    stored = validate("min.cleanable.dirty.ratio", text)
    assert (float(stored), validate("min.cleanable.dirty.ratio", stored)) == (float(text), stored)
