"""Kraft accepts every setting in the jars of the Kafka that `drivers/kafka-servers/pom.xml` names.

After a change of that version, the failures list the keys to add.
"""

import subprocess
from collections import defaultdict

import pytest

from broker.configuration.config import ConfigError, load_config
from broker.configuration.restart_settings import without_settled
from cli.mirroring.followed_settings import GROUP_RULES, TOPIC_RULES
from metadata import broker_settings, group_configs, topic_configs
from metadata.requests import AlterBrokerConfigsRequest, ConfigChange
from tests.clients.installation import DRIVERS, MissingError, environment_of, kafka_servers
from wire.errors import RefusedError

pytestmark = [pytest.mark.regression, pytest.mark.timeout(900)]
NO_DEFAULT = "-"
OF_KAFKAS_TESTS = {"internal.segment.bytes"}
"""Kafka has it only for its own tests. A mirror translates it to `segment.bytes`."""


@pytest.fixture(scope="module")
def kafka():
    """The default and the dynamic scope of each setting by name, under `broker`, `topic` and `group`."""
    try:
        command = [*kafka_servers(), DRIVERS / "kafka-servers" / "KafkaSettings.java"]
    except MissingError as error:
        pytest.skip(str(error))
    printed = subprocess.run(command, capture_output=True, text=True, check=True, env=environment_of("java")).stdout
    settings = defaultdict(dict)
    for owner, name, default, scope in (line.split("\t") for line in printed.splitlines()):
        settings[owner][name] = default, scope
    assert len(settings["broker"]) > 300
    return settings


def refusals(settings, use):
    """Return the message for each setting that `use` refuses. It gets the name, and the default or None."""
    found = {}
    for name, (default, _) in settings.items():
        try:
            use(name, None if default == NO_DEFAULT else default)
        except (ConfigError, RefusedError) as error:
            found[name] = str(error)
    return found


def test_a_node_starts_with_every_setting_of_a_broker(kafka):
    refused = refusals(kafka["broker"], lambda name, default: load_config(None, {}, [f"{name}={default or ''}"]))
    # Without a default there is no valid value to try, so only the name counts.
    wrong = {name for name, text in refused.items() if "no such" in text or kafka["broker"][name][0] != NO_DEFAULT}
    assert wrong == set()


def test_every_dynamic_setting_of_a_broker_can_be_deleted_at_run_time(kafka):
    config = load_config(None, {}, [])[0]

    def delete(name, _):
        request = AlterBrokerConfigsRequest(broker_id=-1, changes=(ConfigChange(name=name, operation="DELETE"),))
        if without_settled(request, config, {}).changes:
            broker_settings.find_setting(name, broker_id=-1)

    dynamic = {name: facts for name, facts in kafka["broker"].items() if facts[1] != "no"}
    assert "log.retention.ms" in dynamic
    assert refusals(dynamic, delete) == {}


@pytest.mark.parametrize(
    ("owner", "configs", "mirror_rules"), [("topic", topic_configs, TOPIC_RULES), ("group", group_configs, GROUP_RULES)]
)
def test_every_setting_of_topics_and_groups_is_accepted_and_has_a_rule_for_mirrors(kafka, owner, configs, mirror_rules):
    def use(name, default):
        return configs.find_config(name) if default is None else configs.validate(name, default)

    assert refusals(kafka[owner], use).keys() - OF_KAFKAS_TESTS == set()
    assert kafka[owner].keys() - mirror_rules.keys() == set()
