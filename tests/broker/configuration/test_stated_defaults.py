"""What a node states from its file, and how a difference between the files is shown (S32, S35)."""

import pytest

from broker.configuration.broker_configs import describe_broker
from broker.configuration.config_keys import KEYS
from broker.configuration.group_configs import describe_group
from broker.configuration.stated_defaults import overruled_defaults, stated_defaults
from broker.health.differing_files import differing_file_notices
from metadata.file_defaults import FILE_DEFAULTS, value_in
from metadata.topic_configs import TOPIC_CONFIGS
from tests.broker.configuration.setting_classes import ACCESS, AUTHORITIES, CAUTIOUS, MAY_DIFFER, REPORTED
from tests.broker.configuration.stated_files import config_of, image_of


def notices(*files: tuple[str, ...] | None, dynamic: dict[str, str] | None = None) -> list[str]:
    found = list(differing_file_notices(image_of(*files, dynamic=dynamic)))
    assert not any(finding.is_reason for finding in found), "a rolling restart waits for a healthy cluster"
    return [finding.text for finding in found]


def test_every_node_setting_is_classed():
    settings = {TOPIC_CONFIGS[key.topic_key].broker_key if key.topic_key else name for name, key in KEYS.items()}
    classed = [*CAUTIOUS, *REPORTED, *ACCESS, *AUTHORITIES, *" ".join(MAY_DIFFER.values()).split()]
    assert sorted(classed) == sorted(settings), (
        "decide in setting_classes.py what a node with another value can do. If it can cost records, add the key to "
        "CAUTIOUS or REPORTED, and to metadata/file_defaults.py. If it can let a client in, add it to ACCESS, and to "
        "broker/configuration/stated_access.py. Otherwise give the reason why it MAY_DIFFER."
    )
    assert {default.key for default in FILE_DEFAULTS.values() if default.choose} == set(CAUTIOUS)
    assert {default.key for default in FILE_DEFAULTS.values() if not default.choose} == set(REPORTED)


def test_an_empty_file_states_the_built_in_defaults():
    own = stated_defaults(config_of())
    assert [value_in(own, name) for name in FILE_DEFAULTS] == [one.built_in for one in FILE_DEFAULTS.values()]


@pytest.mark.parametrize(("key", "value"), (CAUTIOUS | REPORTED).items())
def test_a_difference_in_any_stated_default_is_named(key, value):
    (notice,) = notices((), (), (f"{key}={value}",))
    assert f"differ in {key} (" in notice
    assert f" on nodes 1 and 2; {value} on node 3)" in notice
    assert ("each node uses its own value" in notice) == (key in REPORTED)


def test_a_notice_names_the_value_in_force():
    expected = (
        "the nodes' files differ in log.retention.bytes (1000 on node 1; -1 on node 2), and log.retention.bytes=-1 "
        "(no limit) is in force on all nodes: make the files equal, and restart the changed nodes"
    )
    assert notices(("log.retention.bytes=1000",), ()) == [expected]


def test_other_spellings_and_overridden_values_are_no_difference():
    one = "log.retention.hours=168", "log.cleanup.policy=delete,compact", "min.insync.replicas=2"
    assert notices(one, ("log.cleanup.policy=compact,delete",), dynamic={"min.insync.replicas": "3"}) == []


def test_a_node_that_is_down_and_has_never_stated_its_file_is_named():
    (notice,) = notices((), None)
    assert "the file of node 2 are unknown" in notice


def test_settings_of_brokers_and_groups_are_described_with_the_value_in_force():
    own = "log.retention.ms=5", "group.share.delivery.count.limit=2", "message.max.bytes=7"
    config, image = config_of(*own), image_of(own, ("log.retention.hours=1",))
    entries = {one.name: one for one in describe_broker(config, {}, overruled=overruled_defaults(config, image))}
    assert [one.value for one in entries["log.retention.ms"].synonyms] == ["3600000", "5", "604800000"]
    assert (entries["log.retention.ms"].value, entries["message.max.bytes"].value) == ("3600000", "7")
    of_group = {one.config.name: one.value for one in describe_group("g", {}, config, image)}
    assert of_group["share.delivery.count.limit"] == "5"
