"""What the previous release offered is still there: commands, options, routes, Kafka APIs, settings, metrics, fixtures
and the Python client.
"""

import inspect
import json
import operator
import re
import typing
from pathlib import Path

import click
import pytest

import kraft_log.api
import kraft_log.api_types
import kraft_log.tasks
from api.http.settings import HttpSettings
from broker.configuration.config_keys import KEYS
from kraft_bundle import pytest_plugin
from kraft_log import testing
from metadata.group_configs import GROUP_CONFIGS
from metadata.topic_configs import TOPIC_CONFIGS
from tests.api.kafka.harness.raw_client import RawClient
from tests.clusters import RealCluster
from wire.messages import ApiKey
from wire.messages.metadata import MetadataRequest

SURFACE = json.loads(Path(__file__).with_name("surface-18.json").read_text(encoding="utf-8"))
"""What the previous release offered. It includes what all earlier releases offered."""
REMOVED_ROUTES = {
    ("GET", "/v3/clusters/{cluster_id}/retention-preview"),
    ("GET", "/v3/clusters/{cluster_id}/topics/{topic}/retention-preview"),
    ("POST", "/v3/clusters/{cluster_id}/trim-preview"),
}
"""These routes and the following names of the client are gone on purpose, with a step in the changelog."""
REMOVED_NAMES = {
    "Client.api.preview_cluster_retention",
    "Client.api.preview_topic_retention",
    "Client.api.preview_trim",
    "api_types.JobLosses",
    "api_types.PlannedTrim",
    "api_types.PlannedTrims",
    "api_types.RetentionPreview",
}


def options(command: click.Command, context: click.Context, path: str = "") -> dict[str, set[str]]:
    """The options that the help of each command names, by its path; the root's at ""."""
    found = {path: set(re.findall(r"(?<![\w-])--?[A-Za-z][a-z-]*", command.get_help(context)))}
    if isinstance(command, click.Group):
        for name in command.list_commands(context):
            child = command.get_command(context, name)
            assert child is not None
            found |= options(
                child,
                click.Context(child, info_name=name, parent=context, **child.context_settings),
                f"{path} {name}".strip(),
            )
    return found


def test_every_command_has_its_options():
    from cli.main import root  # noqa: PLC0415 - the click tree is only wanted here

    today = options(root, click.Context(root, info_name="kraft", **root.context_settings))
    # A name that ends with a dash is only the first half of an option, where the release's help wrapped its line.
    whole = {name: {word for word in words if not word.endswith("-")} for name, words in SURFACE["commands"].items()}
    missing = {name: wanted - today.get(name, set()) for name, wanted in whole.items()}
    assert {name: lacking for name, lacking in missing.items() if lacking} == {}


def test_every_route_is_served():
    from api.http.routes import routes  # noqa: PLC0415 - aiohttp takes a good part of a second

    served = {(route.method, route.path) for route in routes()}
    assert {tuple(route) for route in SURFACE["routes"]} - served == REMOVED_ROUTES


def test_every_kafka_api_is_served_in_its_versions():
    from api.kafka.registry import VERSIONS  # noqa: PLC0415 - as above

    today = {str(key.value): set(versions) for key, versions in VERSIONS.items()}
    released = {key: set(range(first, last + 1)) for key, (first, last) in SURFACE["kafka"].items()}
    assert {key: versions for key, versions in released.items() if not versions <= today.get(key, set())} == {}


def test_every_setting_is_known():
    assert set(SURFACE["settings"]) - {*KEYS, *TOPIC_CONFIGS, *GROUP_CONFIGS} == set()


@pytest.mark.ci
async def test_every_metric_is_served(tmp_path):
    async with RealCluster(tmp_path, settings=["node.memory.bytes=8GiB"], http=HttpSettings()) as cluster:
        client = await RawClient.connect(cluster.nodes[0].listener.port)
        await client.ask(ApiKey.METADATA, MetadataRequest())
        client.close()
        for route in ("lines", "webhook"):  # their metrics appear with the first refusal
            async with cluster.client.post(cluster.url(f"/v3/clusters/-/topics/absent/{route}"), data=b"x") as refusal:
                assert not refusal.ok
        async with cluster.client.get(cluster.url("/metrics")) as answer:
            served = set(re.findall(r"^# TYPE (\w+)", await answer.text(), flags=re.MULTILINE))
    assert set(SURFACE["metrics"]) - served == set()


@pytest.mark.parametrize(("name", "parameters"), SURFACE["testing"].items(), ids=list(SURFACE["testing"]))
def test_every_fixture_and_function_for_tests_takes_its_arguments(name, parameters):
    if name.startswith("fixture "):
        assert "pytest_fixture" in repr(getattr(pytest_plugin, name.removeprefix("fixture ")))
    else:
        today = list(inspect.signature(operator.attrgetter(name)(testing)).parameters)
        assert [one for one in today if one in parameters] == parameters


def test_every_name_of_the_python_client_takes_its_arguments_in_their_order():
    changed = {}
    for name, parameters in SURFACE["client"].items():
        if name in REMOVED_NAMES:
            continue
        found = operator.attrgetter(name.replace("Client.api.", "api.Api."))(kraft_log)
        # Users call neither the constructor of `Client.api` nor that of a TypedDict, which has no signature.
        if parameters and name != "Client.api" and not typing.is_typeddict(found):
            today = list(inspect.signature(found).parameters)
            if parameters != [one for one in today if one in parameters]:
                changed[name] = today
    assert changed == {}
