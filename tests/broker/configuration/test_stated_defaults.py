"""What a node states from its file, and how a difference between the files is shown (S32)."""

from uuid import UUID

import pytest

from broker.configuration.broker_configs import describe_broker
from broker.configuration.config import load_config
from broker.configuration.config_keys import KEYS
from broker.configuration.group_configs import describe_group
from broker.configuration.stated_defaults import overruled_defaults, stated_defaults
from broker.health.differing_files import differing_file_notices
from metadata import features
from metadata.broker_settings import CLUSTER_WIDE
from metadata.file_defaults import FILE_DEFAULTS, value_in
from metadata.image import Broker, Endpoint, Image
from metadata.topic_configs import TOPIC_CONFIGS

CAUTIOUS = {
    "log.retention.ms": "5",
    "log.retention.bytes": "5",
    "log.cleanup.policy": "compact",
    "log.cleaner.delete.retention.ms": "5",
    "log.cleaner.min.compaction.lag.ms": "5",
    "log.flush.interval.messages": "5",
    "min.insync.replicas": "5",
    "unclean.leader.election.enable": "true",
    "offsets.retention.minutes": "5",
    "group.share.delivery.count.limit": "7",
}
"""Each key with a value other than its default."""
REPORTED = {
    "log.cleaner.enable": "false",
    "log.message.timestamp.type": "LogAppendTime",
    "message.max.bytes": "5",
    "http.proxy.dialect": "strimzi",
}
HARMLESS = {
    "It changes how or when records are stored, and not which are kept.": """
        compression.type compression.gzip.level compression.lz4.level compression.zstd.level log.index.interval.bytes
        log.index.size.max.bytes log.roll.ms log.segment.bytes log.cleaner.max.compaction.lag.ms
        log.cleaner.min.cleanable.ratio log.cleaner.backoff.ms log.cleaner.dedupe.buffer.size
        log.cleaner.io.max.bytes.per.second offsets.topic.segment.bytes offsets.retention.check.interval.ms""",
    "It only removes local copies of records that remote storage has.": """
        log.local.retention.bytes log.local.retention.ms""",
    "It acts only if all files have given up the fsync of each write.": "log.flush.interval.ms",
    "A request is refused, so its client knows.": """
        log.message.timestamp.after.max.ms log.message.timestamp.before.max.ms group.min.session.timeout.ms
        group.max.session.timeout.ms group.max.size group.share.max.share.sessions offset.metadata.max.bytes
        offsets.commit.timeout.ms""",
    "It changes when members get partitions or jobs, which are delivered again.": """
        group.initial.rebalance.delay.ms group.consumer.session.timeout.ms group.consumer.heartbeat.interval.ms
        group.consumer.assignment.interval.ms group.share.session.timeout.ms group.share.heartbeat.interval.ms
        group.share.record.lock.duration.ms group.share.partition.max.record.locks""",
    "It acts once, and the result is stored with the new topic or group.": """
        offsets.topic.num.partitions offsets.topic.replication.factor group.share.presets.enable""",
}
"""By the reason why a difference between the files costs no record, offset or delivery attempt."""


def config_of(*lines: str):
    return load_config(None, {}, lines)[0]


def image_of(*files: tuple[str, ...] | None, dynamic: dict[str, str] | None = None) -> Image:
    """None is a node that is down and has never stated its file."""
    at = Endpoint("h", 1)
    brokers = [
        Broker(
            broker_id=n, epoch=n, incarnation_id=UUID(int=n), directory_ids=(), http=at, peer=at, fenced=file is None
        )
        for n, file in enumerate(files, start=1)
    ]
    stated = {n: stated_defaults(config_of(*file)) for n, file in enumerate(files, start=1) if file is not None}
    parts = {"file_defaults": stated, "broker_configs": {CLUSTER_WIDE: dynamic or {}}}
    return Image.of("c", features.CAUTIOUS_DEFAULTS, applied_index=9, topics=(), brokers=brokers, answers={}, **parts)


def notices(*files: tuple[str, ...] | None, dynamic: dict[str, str] | None = None) -> list[str]:
    found = list(differing_file_notices(image_of(*files, dynamic=dynamic)))
    assert not any(finding.is_reason for finding in found), "a rolling restart waits for a healthy cluster"
    return [finding.text for finding in found]


def test_every_default_of_topics_and_groups_is_classed():
    of_topics = {TOPIC_CONFIGS[key.topic_key].broker_key for key in KEYS.values() if key.topic_key}
    defaults = (
        of_topics | {name for name, key in KEYS.items() if key.part in ("groups", "cleaning")} | {"http.proxy.dialect"}
    )
    classed = [*CAUTIOUS, *REPORTED, *" ".join(HARMLESS.values()).split()]
    assert sorted(defaults) == sorted(classed), (
        "decide what a node with another value can cost: add the key to FILE_DEFAULTS in metadata/file_defaults.py and "
        "to CAUTIOUS or REPORTED here, or give the reason why it is HARMLESS"
    )
    assert set(CAUTIOUS) == {default.key for default in FILE_DEFAULTS.values() if default.choose}
    assert set(REPORTED) == {default.key for default in FILE_DEFAULTS.values() if not default.choose}


def test_an_empty_file_states_the_built_in_defaults():
    own = stated_defaults(config_of())
    assert [one.built_in for one in FILE_DEFAULTS.values()] == [value_in(own, name) for name in FILE_DEFAULTS]


@pytest.mark.parametrize(("key", "value"), (CAUTIOUS | REPORTED).items())
def test_a_difference_in_any_stated_default_is_named(key, value):
    (notice,) = notices((), (), (f"{key}={value}",))
    assert f"differ in {key} (" in notice
    assert f" on nodes 1 and 2; {value} on node 3)" in notice
    assert (key in REPORTED) == ("each node uses its own value" in notice)


def test_a_notice_names_the_value_in_force():
    expected = (
        "the nodes' files differ in log.retention.bytes (1000 on node 1; -1 on node 2), and log.retention.bytes=-1 "
        "(no limit) is in force on all nodes: make the files equal, and restart the changed nodes"
    )
    assert [expected] == notices(("log.retention.bytes=1000",), ())


def test_other_spellings_and_overridden_values_are_no_difference():
    one = "log.retention.hours=168", "log.cleanup.policy=delete,compact", "min.insync.replicas=2"
    assert [] == notices(one, ("log.cleanup.policy=compact,delete",), dynamic={"min.insync.replicas": "3"})


def test_a_node_that_is_down_and_has_never_stated_its_file_is_named():
    (notice,) = notices((), None)
    assert "the file of node 2 are unknown" in notice


def test_settings_of_brokers_and_groups_are_described_with_the_value_in_force():
    own = "log.retention.ms=5", "group.share.delivery.count.limit=2", "message.max.bytes=7"
    config, image = config_of(*own), image_of(own, ("log.retention.hours=1",))
    entries = {one.name: one for one in describe_broker(config, {}, overruled=overruled_defaults(config, image))}
    assert ["3600000", "5", "604800000"] == [one.value for one in entries["log.retention.ms"].synonyms]
    assert ("3600000", "7") == (entries["log.retention.ms"].value, entries["message.max.bytes"].value)
    of_group = {one.config.name: one.value for one in describe_group("g", {}, config, image)}
    assert "5" == of_group["share.delivery.count.limit"]
