"""What decides which records a topic keeps or takes, or which a group gets, is the same here or is named (M5)."""

import re
from pathlib import Path

import pytest

from cli.mirroring.followed_settings import (
    GROUP_RULES,
    TOPIC_RULES,
    Rule,
    followed_group_settings,
    followed_topic_settings,
)
from metadata.access.acls import Operation, ResourceType
from metadata.broker_settings import PRESETS_FOR_ALL
from metadata.group_configs import GROUP_CONFIGS, STREAMS_CONFIGS
from metadata.topic_configs import TOPIC_CONFIGS, validate
from tests.api.kafka.harness.rights import allow, set_acls
from tests.cli.backups.sites import records, running_site
from tests.cli.mirroring.kafka_settings import GROUP_KEYS_4_3, TOPIC_KEYS_2_8, TOPIC_KEYS_4_3
from tests.waiting import until
from wire.messages.describe_configs import DescribeConfigsResourceResult
from wire.record_batch import Compression

OF_TOPIC, OF_BROKERS, BUILT_IN, OF_GROUP = 1, 4, 5, 8
FOREVER = str(2**63 - 1)
BEFORE, AFTER, DIFFERENCE = (f"message.timestamp.{word}.max.ms" for word in ("before", "after", "difference"))
START, LOCK = "share.auto.offset.reset", "share.record.lock.duration.ms"


def described(values, config_source):
    return [DescribeConfigsResourceResult(key, value, config_source=config_source) for key, value in values.items()]


def test_m5_every_setting_of_kafka_and_of_kraft_has_a_rule():
    """For a new setting, decide in `followed_settings.py` whether it changes which records are kept, taken or got."""
    assert TOPIC_RULES.keys() == TOPIC_KEYS_2_8 | TOPIC_KEYS_4_3 | TOPIC_CONFIGS.keys()
    assert GROUP_RULES.keys() == GROUP_KEYS_4_3 | GROUP_CONFIGS.keys() | STREAMS_CONFIGS.keys()
    for rules, configs in ((TOPIC_RULES, TOPIC_CONFIGS), (GROUP_RULES, GROUP_CONFIGS)):
        assert all(configs[key].has_effect for key, rule in rules.items() if rule in (Rule.IN_FORCE, Rule.SWITCH))


@pytest.mark.parametrize(
    ("there", "here"),
    [
        ({"segment.ms": "31536000000", "segment.bytes": "1048576"}, None),
        ({DIFFERENCE: FOREVER}, {BEFORE: FOREVER, AFTER: FOREVER}),
        ({DIFFERENCE: "604800000"}, {BEFORE: "604800000", AFTER: "604800000"}),
        ({DIFFERENCE: "7", BEFORE: FOREVER, AFTER: "5"}, {BEFORE: "7", AFTER: "5"}),
        ({"min.cleanable.dirty.ratio": "1.0E-4"}, None),
        ({"retention.bytes": "-5", "segment.index.bytes": "4"}, {"retention.bytes": "-1", "segment.index.bytes": "12"}),
        ({"internal.segment.bytes": "100", "segment.bytes": "1048576"}, {"segment.bytes": "100"}),
    ],
)
@pytest.mark.parametrize("config_source", [OF_TOPIC, OF_BROKERS, BUILT_IN])
def test_m5_a_value_in_force_is_copied_in_a_form_that_this_cluster_takes(there, here, config_source):
    followed = followed_topic_settings(described(there, config_source))
    assert (followed.values, followed.left_out) == (here or there, [])
    for key, value in followed.values.items():
        validate(key, value)


@pytest.mark.parametrize(
    ("config_source", "retention_ms", "waits"),
    [
        (BUILT_IN, "604800000", True),
        (OF_BROKERS, "1000", True),
        (OF_BROKERS, "-1", False),
        (OF_TOPIC, "1000", False),
    ],
)
def test_s37_the_sources_default_retention_becomes_no_hard_limit(config_source, retention_ms, waits):
    followed = followed_topic_settings(described({"retention.ms": retention_ms}, config_source))
    assert followed.values == {"retention.ms": retention_ms} | ({"retention.waits": "true"} if waits else {})


def test_m5_a_setting_that_is_not_copied_is_named_if_the_topic_or_the_brokers_have_changed_it():
    changed = {"min.insync.replicas": "2", "segment.jitter.ms": "9", "of.a.later.kafka": "1"}
    for config_source, expected in ((OF_TOPIC, list(changed)), (OF_BROKERS, list(changed)), (BUILT_IN, [])):
        followed = followed_topic_settings(described(changed, config_source))
        assert (followed.values, followed.left_out) == ({}, expected)
    assert followed_topic_settings(described({"min.insync.replicas": "1"}, OF_BROKERS)).left_out == []


def test_m5_only_a_share_group_gets_the_brokers_defaults_and_what_it_cannot_get_is_named():
    refused = {"streams.num.standby.replicas": "1", "errors.deadletterqueue.topic.name": "no name"}
    entries = [
        *described({LOCK: "60000", "share.session.timeout.ms": "50000", "share.of.a.later.kafka": "1"}, OF_BROKERS),
        *described({START: "by_duration:P1D", **refused}, OF_GROUP),
    ]
    share, other = (followed_group_settings(entries, is_share=is_share) for is_share in (True, False))
    assert share.values == {LOCK: "60000", START: "by_duration:P1D"}
    assert share.left_out == ["share.of.a.later.kafka", *refused]
    assert (other.values, other.left_out) == ({START: "by_duration:P1D"}, list(refused))


@pytest.mark.ci
async def test_m5_topics_and_groups_get_what_is_in_force_and_the_brokers_differences_are_named(kraft, target, tmp_path):
    async def mirror():
        return (await kraft(target, "mirror", "--from", source.cluster.bootstrap, "--once")).err

    async def configure(site, group, key, value):
        await site.http("PUT", f"/groups/{group}/configs/{key}", json={"value": value})

    settings = "log.roll.hours=8760", "offsets.retention.minutes=43200", f"group.{LOCK}=60000"
    async with running_site(tmp_path / "source", settings=settings) as source:
        await source.create("t", min_cleanable_dirty_ratio="1.0E-5")
        await source.write(records(b"old", age_ms=86_400_000))
        await source.http("PUT", f"/topics/t/configs/{BEFORE}", json={"value": "1000"})
        await source.http("PUT", "/topics/t/configs/confluent.value.schema.validation", json={"value": "true"})
        for group in ("jobs", "tuned"):
            await source.http("POST", f"/share-groups/{group}/offsets:reset", json={"topics": ["t"], "offset": 0})
        await configure(source, "jobs", START, "earliest")
        await configure(source, "jobs", "share.paused", "true")
        await configure(source, "not-begun", START, "earliest")
        await configure(target, "tuned", LOCK, "90000")
        await target.http("PUT", f"/broker-configs/{PRESETS_FOR_ALL}", json={"value": "false"})

        said = await mirror()
        assert "offsets.retention.minutes is not copied" not in said, "this cluster keeps offsets longer"
        assert f"{PRESETS_FOR_ALL} is not copied: it is true at the source, and false here." in said
        assert f"group tuned keeps {LOCK}=90000, which it has here already, but at the source it has {LOCK}=6" in said
        assert dict(target.node.image.group_configs) == {
            "jobs": {START: "earliest", LOCK: "60000", "share.paused": "true"},
            "not-begun": {START: "earliest"},
            "tuned": {LOCK: "90000"},
        }
        configs = target.node.image.topic("t").configs
        keys = "segment.ms", "min.cleanable.dirty.ratio", BEFORE, "confluent.value.schema.validation"
        assert [configs[key] for key in keys] == ["31536000000", "1e-05", "1000", "true"]
        assert await target.read() == await source.read()

        await source.http("DELETE", "/topics/t/configs/confluent.value.schema.validation")
        await mirror()
        assert "confluent.value.schema.validation" not in target.node.image.topic("t").configs


@pytest.mark.ci
async def test_m5_settings_that_the_user_may_not_give_a_group_are_named_also_with_quiet(
    mirror, source, target, tmp_path
):
    acls = allow("bob", Operation.READ, ResourceType.GROUP, "q"), allow("bob", Operation.ALL, ResourceType.TOPIC, "t")
    await set_acls(target.node, *acls)
    await target.http("POST", "/users", json={"user_name": "bob", "password": "a password"})
    await target.http("PUT", "/access-control", json={"control": "on", "force": True})
    (tmp_path / "password").write_text("a password")
    await source.create("t")
    await source.http("POST", "/share-groups/q/offsets:reset", json={"topics": ["t"], "offset": 0})
    said = (await mirror("-q", "--user", "bob", "--password-file", "password")).err
    assert "kraft: the settings of group q are not copied: User:bob needs DESCRIBE_CONFIGS" in said
    assert [view.start_offset for view in await target.node.shares.coordinator.inspect("q")] == [0]


def test_the_way_back_sends_kafka_no_setting_that_it_refuses_and_all_that_decide_what_it_keeps():
    page = (Path(__file__).parents[3] / "docs" / "guides" / "moving-in.md").read_text()
    (patterns,) = re.findall(r"(?m)^config\.properties\.exclude = (.*)$", page)
    sent = {key for key in TOPIC_CONFIGS if not re.fullmatch(patterns.replace(", ", "|"), key)}
    assert sent <= TOPIC_KEYS_4_3
    # With these two, Kafka would replace the time of the copied records, or refuse the old ones.
    assert {key for key, rule in TOPIC_RULES.items() if rule is Rule.IN_FORCE and key not in sent} == {
        "message.timestamp.type",
        BEFORE,
    }


async def test_a_mirror_gets_the_protection_of_its_source_only_when_it_is_promoted(source, target, mirror, promote):
    await source.create("t", **{"deletion.protection": "true"})
    await source.create("plain")
    assert "deletion.protection is copied only by `kraft mirror promote --from`: t." in (await mirror()).err
    assert "deletion.protection" not in target.node.image.topic("t").configs
    await promote("t", "plain")
    assert [target.node.image.topic(one).configs.get("deletion.protection") for one in ("t", "plain")] == ["true", None]


@pytest.mark.ci
async def test_m5_a_mirror_follows_the_decompressed_limit_and_copies_older_records_above_it(source, target, mirror):
    limit = "max.decompressed.message.bytes"
    await source.create("t")
    await source.write(records(bytes(5_000)), compression=Compression.GZIP)
    await source.http("PUT", f"/topics/t/configs/{limit}", json={"value": "1000"})
    await mirror()
    assert target.node.image.topic("t").configs[limit] == "1000"
    assert await target.read() == await source.read()
    await source.http("DELETE", f"/topics/t/configs/{limit}")
    await mirror()
    assert limit not in target.node.image.topic("t").configs


@pytest.mark.ci
async def test_s37_a_mirror_applies_no_retention_until_its_promotion(mirror, promote, source, target):
    await source.create("t", **{"retention.ms": "3600000"})
    await source.create("plain")
    await source.write(records(b"old", age_ms=7_200_000))
    await mirror()
    target.node.apply_retention()
    assert target.replica().earliest_offset == 0, "the source may have raised its retention since the last look"
    await promote("t", "plain")
    assert [target.node.image.topic(name).configs.get("retention.waits") for name in ("t", "plain")] == [None, "true"]
    target.node.apply_retention()
    assert target.replica().earliest_offset == 1


@pytest.mark.ci
async def test_q10_a_mirror_copies_retention_queue_which_deletes_only_after_the_promotion(
    mirror, promote, source, target
):
    async def trim():
        await target.http("GET", "/share-groups/q")
        await target.node.shares.leader.finished_jobs.trim_all(is_check=True)
        return target.replica().earliest_offset

    await source.create("t", retention_queue="q")
    await source.fill(5)
    await source.http("POST", "/share-groups/q/offsets:reset", json={"topics": ["t"], "offset": 3})
    await mirror()
    assert await trim() == 0
    await promote("t", "-y")
    await until(lambda: not target.replica().log.config.mirror_source)
    assert await trim() == 3
