"""`kafka-configs` and the tools of health checks against a node."""

import asyncio
from collections.abc import AsyncIterator

import click
import pytest

from api.http.settings import HttpSettings
from cli.kafka_tools.shims import run_shim
from cli.local.ports import free_ports
from cli.main import root
from cli.terminal.failure import Failure
from cli.terminal.invocation import Invocation
from metadata.access.scram import is_password
from tests.clusters import RealCluster
from tests.waiting import until


@pytest.fixture
async def node(tmp_path, away) -> AsyncIterator[RealCluster]:
    async with RealCluster(tmp_path, http=HttpSettings()) as made:
        await until(lambda: made.running_nodes[0].image.cluster_metadata_version > 1)
        yield made


@pytest.fixture
def run(node, capsys):
    async def run_tool(line: str, server: str = node.url("")) -> list[str]:
        name, *arguments = line.split()
        capsys.readouterr()
        await asyncio.to_thread(run_shim, root, name, [*arguments, "--bootstrap-server", server])
        return [one for one in capsys.readouterr().out.splitlines() if "[info" not in one]

    return run_tool


async def test_health_checks_answer_at_a_port_without_a_host_and_fail_without_a_node(node, run):
    port = node.nodes[0].listener.port
    for server in (f":{port}", node.url("")):
        assert await run("kafka-cluster cluster-id", server) == [f"Cluster ID: {node.cluster_id}"]
        for line in ("kafka-cluster api-versions", "kafka-broker-api-versions"):
            title, *apis = await run(line, server)
            assert title.endswith("(id: 1 rack: null isFenced: false) -> (")
            assert "\tMetadata(3): 0 to 13," in apis
    assert "LeaderId:       1" in await run("kafka-metadata-quorum describe")
    for line in ("kafka-cluster cluster-id", "kafka-cluster api-versions", "kafka-broker-api-versions"):
        with pytest.raises(Failure, match="no broker responds"):
            await run(line, f"127.0.0.1:{free_ports(1)[0]}")


async def test_the_tools_warn_of_a_loss_and_act_even_at_a_terminal(node, run, monkeypatch):
    await node.create("t")
    said = []
    monkeypatch.setattr(Invocation, "may_prompt", True)
    monkeypatch.setattr(Invocation, "notice", lambda _, text: said.append(text))
    for value, tool in enumerate(("kafka-configs --add-config", "kafka-topics --config"), 30):
        await run(f"{tool} retention.ms={value} --alter --topic t")
        assert f"deleted after only {value} ms" in said.pop()
        assert node.running_nodes[0].image.topic("t").configs["retention.ms"] == str(value)
    await run("kafka-configs --add-config retention.ms=1 --alter --topic t --force")
    assert said == []
    await run("kafka-topics --delete --topic t")
    assert "Topic t has no records." in said.pop()
    assert node.running_nodes[0].image.topic("t") is None


async def test_settings_of_a_topic(node, run):
    await node.create("t")
    added = "--add-config cleanup.policy=[compact,delete],retention.ms=5,segment.ms=70000"
    assert await run(f"kafka-configs --alter --entity-type topics --entity-name t {added}") == [
        "Completed updating config for topic t."
    ]
    await run("kafka-configs --alter --topic t --delete-config segment.ms")
    title, *settings = await run("kafka-configs --describe --entity-type=topics")
    assert title == "Dynamic configs for topic t are:"
    assert sorted(line.split()[0] for line in settings) == ["cleanup.policy=compact,delete", "retention.ms=5"]
    assert len(await run("kafka-configs --describe --topic t --all")) > 10


@pytest.mark.ci
async def test_each_mechanism_of_a_user_is_added_and_deleted_by_itself(node, run):
    added = "SCRAM-SHA-256=[iterations=8192,password=one],SCRAM-SHA-512=[password=two]"
    await run(f"kafka-configs --alter --entity-type users --entity-name a/b --add-config {added}")
    credentials = node.running_nodes[0].image.access.users["a/b"]
    assert all(is_password(credentials[one], one, word) for one, word in zip(credentials, ("one", "two"), strict=True))
    await run("kafka-configs --alter --user a/b --delete-config SCRAM-SHA-512")
    described = "SCRAM credential configs for user-principal 'a/b' are SCRAM-SHA-256=iterations=8192"
    assert await run("kafka-configs --describe --entity-type users") == [described]
    await run("kafka-configs --alter --user a/b --delete-config SCRAM-SHA-256")
    assert not node.running_nodes[0].image.access.users


async def test_quotas_belong_to_the_entities_in_their_order(run):
    entity = "--entity-type users --entity-default --entity-type clients --entity-name app"
    await run(f"kafka-configs --alter {entity} --add-config producer_byte_rate=1024,request_percentage=0.5")
    await run("kafka-configs --alter --user-defaults --client app --delete-config request_percentage")
    described = "Quota configs for the default user-principal, client-id 'app' are producer_byte_rate=1024.0"
    assert await run(f"kafka-configs --describe {entity}") == [described]
    assert await run("kafka-configs --describe --client app") == []


@pytest.mark.parametrize(
    "options",
    [
        "--topic t",
        "--alter --topic t",
        "--alter --entity-type topics --add-config a=b",
        "--alter --topic t --add-config cleanup.policy=compact,delete",
        "--alter --user a --add-config SCRAM-SHA-256=[iterations=8192]",
        "--alter --user a --add-config SCRAM-SHA-256=[password=x],producer_byte_rate=1",
        "--alter --user a --add-config producer_byte_rate=nan",
        "--describe --entity-type brokers",
        "--describe --topic t --typo",
    ],
)
def test_what_kafka_configs_cannot_do_is_refused_before_any_request(away, options):
    with pytest.raises(click.UsageError):
        run_shim(
            root, "kafka-configs", [*options.split(), "--bootstrap-server", f"http://127.0.0.1:{free_ports(1)[0]}"]
        )
