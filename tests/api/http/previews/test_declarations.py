"""Every setting and every writing route declares its consequences, and every interface shows the node's sentences."""

import json
import re
import shlex
from pathlib import Path

import pytest
from structlog.testing import capture_logs

import api.http.console
from api.http.access.needs import LOGIN
from api.http.routes import routes
from api.http.routing.consequences import NO_CONSEQUENCES
from api.http.routing.declaration import route
from api.http.routing.route import SecondCopy
from cli.applying.settings import LEFT_ALONE
from cli.terminal.failure import Failure
from cli.terminal.invocation import Invocation
from metadata.broker_settings import DYNAMIC_SETTINGS
from metadata.consequences import REMOTE_RECORDS
from metadata.group_configs import DEAD_LETTER_TOPIC, GROUP_CONFIGS
from metadata.topic_configs import TOPIC_CONFIGS, ConfigType, TopicConfig
from tests.api.http.harness.logins import basic
from tests.api.http.previews import examples
from tests.api.http.previews.examples import REQUESTS, SETTINGS, C, Setting
from tests.cli.applying.harness.applied_cluster import applied_cluster
from tests.waiting import until

CONFIGS = [*TOPIC_CONFIGS.values(), *GROUP_CONFIGS.values(), *(each.config for each in DYNAMIC_SETTINGS.values())]
WITH_CONSEQUENCES = {each.name for each in routes() if each.consequences not in (None, NO_CONSEQUENCES)}
NOT_IN_THIS_CLUSTER = REMOTE_RECORDS
"""These effects need remote storage."""


def test_a_setting_or_a_write_without_a_declaration_is_refused():
    async def handler() -> None:
        """Do it."""

    with pytest.raises(TypeError, match="effects"):
        TopicConfig(name="new", type=ConfigType.INT, default="1", broker_key="new", documentation="New.")
    with pytest.raises(AssertionError, match="consequences"):
        route("POST", "/new", "postNew", needs=LOGIN, second_copy=SecondCopy.HARMLESS)(handler)
    assert [each.name for each in routes() if each.is_write != (each.consequences is not None)] == []


def test_each_route_with_consequences_has_an_example():
    assert REQUESTS.keys() | examples.TESTED_ELSEWHERE == WITH_CONSEQUENCES


def test_the_console_names_the_changes_of_each_such_operation_that_it_calls():
    for path in Path(api.http.console.__file__).with_name("assets").glob("*.js"):
        source = path.read_text()
        called = set(re.findall(r'(?:call|callUnlessLockedOut)\(\s*"(\w+)"', source)) & WITH_CONSEQUENCES
        assert called <= set(re.findall(r'changeOf\(\s*"(\w+)"', source)), path.name


@pytest.fixture
async def real(tmp_path, capfd, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("api.http.previews.usage.COUNTING_S", 60)  # for a busy machine
    monkeypatch.setattr("broker.shares.usage.readers.LEADERS_S", 60)
    monkeypatch.setattr("broker.groups.share.group.HTTP_IDLE_MS", 0)
    settings = ["default.replication.factor=3", "offsets.topic.num.partitions=3"]
    async with applied_cluster(tmp_path, capfd, monkeypatch, size=3, settings=settings, users=("alice",)) as cluster:
        with capture_logs():
            await prepare(cluster)
            yield cluster


async def prepare(real):
    commit = {"offsets": [{"topic_name": "jobs", "partition_id": 0, "offset": 1}]}
    quotas = [{"entity": {"user": user}, "limits": {"producer_byte_rate": 10**6}} for user in ("alice", None)]
    for method, path, body in (
        *examples.preparations(),
        ("POST", "/consumer-groups/billing/offsets:commit", commit),
        ("POST", "/topics/jobs/schedules", {"id": "task:tidy", "delay_s": 3600, "value": None}),
        ("POST", "/acls:batch", {"data": [examples.ALICE_READS, examples.ADMIN_ALTERS]}),
        ("POST", "/quotas:alter", {"data": quotas}),
        ("PUT", "/broker-configs/log.dir.shared.percent", {"value": "1"}),
        ("PUT", "/brokers/1/configs/max.connections.per.ip", {"value": "9000"}),
        ("PUT", "/keeping", {"wanted_voters": 3, "replica_moves": "repair"}),
    ):
        await real.http(method, C + path, body)
    await real.http("POST", "/subjects/jobs-value/versions", {"schema": '"string"'})
    for scope, level, mode in (("/jobs-value", "FULL", "READWRITE"), ("", "NONE", "READONLY")):
        await real.http("PUT", f"/config{scope}", {"compatibility": level})
        await real.http("PUT", f"/mode{scope}", {"mode": mode})
    await until(lambda: len({node.image.applied_index for node in real.cluster.running_nodes}) == 1)


async def judged(real, change):
    preview = await real.http("POST", f"{C}/changes:preview", {"changes": [change]})
    assert preview["invalid"] == [], change
    return preview["consequences"]


def pattern_of(effect):
    return re.sub(r"\\\{\w+\\\}", ".*", re.escape(effect.sentence))


async def check_interfaces(real, monkeypatch, example, *, command, file):
    """Return the node's sentences. The command's question is declined, and `apply` only plans."""
    found = await judged(real, example.change())
    sentences = [consequence["sentence"] for consequence in found]
    assert example.words in " ".join(sentences), example

    def decline(_, question):
        raise Failure(question)

    if command is not None:
        with monkeypatch.context() as patch:
            patch.setattr(Invocation, "may_prompt", property(lambda _: True))
            patch.setattr(Invocation, "confirm", decline)
            ended = await real.kraft(command)
        assert "\n".join(sentences) in ended.err, (command, ended)
    if file is not None:
        steps = (await real.plan(file))["steps"]
        (step,) = (step for step in steps if step["warnings"][: len(sentences)] == sentences)
        assert step["is_destructive"] == any(consequence["is_destructive"] for consequence in found)
    return sentences


def file_of(setting):
    own = (examples.TOPICS if setting.kind == "topic" else examples.GROUPS).get(setting.owner, {})
    values = {**own, setting.name: "default" if setting.value is None else setting.value}
    lines = [f"{json.dumps(name)} = {json.dumps(value)}" for name, value in values.items() if name not in LEFT_ALONE]
    return "\n".join([f'[{setting.kind}s."{setting.owner}"]', *lines])


@pytest.mark.long
async def test_the_command_and_apply_show_the_nodes_sentences_for_each_effect_of_a_setting(real, monkeypatch):
    said = []
    for setting in SETTINGS:
        option = (
            f"-d {setting.name}" if setting.value is None else f"-c {shlex.quote(f'{setting.name}={setting.value}')}"
        )
        is_offered = setting.kind != "broker"
        command = f"{setting.kind} config {setting.owner} {option}" if is_offered else None
        file = file_of(setting) if is_offered and setting.name not in LEFT_ALONE else None
        said += await check_interfaces(real, monkeypatch, setting, command=command, file=file)
    effects = {effect for config in CONFIGS for effect in config.effects if effect not in NOT_IN_THIS_CLUSTER}
    assert [each.sentence for each in effects if not any(re.search(pattern_of(each), text) for text in said)] == []


@pytest.mark.ci
async def test_the_command_and_apply_show_the_nodes_sentences_for_each_route(real, monkeypatch):
    for request in REQUESTS.values():
        await check_interfaces(real, monkeypatch, request, command=request.command, file=request.file)


@pytest.mark.long
async def test_a_client_learns_only_what_it_may_describe_and_what_it_would_hide_from_itself(real):
    async def as_alice(*changes):
        url = real.cluster.url(f"{C}/changes:preview")
        async with real.cluster.client.post(url, json={"changes": changes}, headers=basic("alice", "secret")) as answer:
            return answer.status, await answer.json()

    status, preview = await as_alice(REQUESTS["deleteKafkaTopic"].change())
    assert (status, "mails" in str(preview)) == (200, False)
    hidden = preview["consequences"][-1]
    assert hidden["sentence"] == "A queue that you may not describe is affected."
    assert (hidden["counts"], hidden["needs_confirmation"]) == ({"unfinished_jobs": None}, True)
    for path in ("topics/state", "topics/missing", "share-groups/mails"):
        assert (await as_alice({"method": "DELETE", "path": f"{C}/{path}"}))[0] == 403
    _, preview = await as_alice({"method": "POST", "path": f"{C}/acls", "body": examples.HIDING_DENY})
    assert "you can't list the ACLs" in preview["consequences"][-1]["sentence"]

    grants = [("TOPIC", "waiting", "ALTER_CONFIGS"), ("GROUP", "billing", "ALL"), ("GROUP", "ordered", "ALL")]
    acls = [examples.acl("alice", operation, "ALLOW", kind, name) for kind, name, operation in grants]
    await real.http("POST", f"{C}/acls:batch", {"data": acls})
    await real.http("POST", f"{C}/topics/waiting/records", {"value": {"type": "STRING", "data": "job"}})
    await real.do("group seek ordered --to end -t waiting --queue")
    _, preview = await as_alice(Setting("topic", "waiting", "retention.queue", "ordered", "").change())
    counts = [each["counts"] for each in preview["consequences"] if each["counts"]]
    assert counts == [{"records": None}, {"unfinished_jobs": None}], preview
    _, preview = await as_alice(Setting("group", "billing", DEAD_LETTER_TOPIC, "dlq.compacted", "").change())
    assert preview == {"consequences": [], "invalid": []}


@pytest.mark.long
async def test_one_request_takes_many_changes_and_names_those_that_are_invalid(real):
    harmless = {"method": "PUT", "path": f"{C}/topics/jobs/configs/segment.ms", "body": {"value": "1000"}}
    invalid = [harmless | {"body": {"value": "soon"}}, harmless | {"path": "nowhere?%"}, harmless | {"body": 7}]
    flush = REQUESTS["updateKafkaTopicConfig"].change()
    preview = await real.http("POST", f"{C}/changes:preview", {"changes": [flush, harmless, *invalid, flush]})
    assert [consequence["change_indexes"] for consequence in preview["consequences"]] == [[0, 5]]
    assert [change["change_index"] for change in preview["invalid"]] == [2, 3, 4]
