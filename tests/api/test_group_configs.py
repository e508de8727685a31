"""A group id has its settings on every node and through both listeners, whether the group exists or not."""

from contextlib import closing

import aiohttp
import pytest

from broker.shares import service
from metadata.access.acls import Operation, ResourceType
from metadata.access.scram import credentials_of
from metadata.requests import AlterBrokerConfigsRequest, AlterUserRequest, ConfigChange
from tests.api.http.harness.queues import HttpQueue
from tests.api.http.harness.real_groups import C, group_cluster
from tests.api.kafka.harness.raw_client import RawClient
from tests.api.kafka.harness.rights import CLOSED, allow, connect_as, set_acls
from wire.errors import ErrorCode
from wire.messages import ApiKey, alter_configs
from wire.messages.config_resources import GROUP
from wire.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from wire.messages.incremental_alter_configs import (
    SET,
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from wire.messages.list_config_resources import ListConfigResourcesRequest

SESSION, INTERVAL = "consumer.session.timeout.ms", "consumer.heartbeat.interval.ms"
DEAD_LETTERS = "errors.deadletterqueue.topic.name"
CREATES_TOPICS = "errors.deadletterqueue.auto.create.topics.enable"
CONFIGS = f"{C}/groups/a%2Fb/configs"


async def test_both_listeners_change_and_show_the_same_settings(tmp_path):
    async with group_cluster(tmp_path, size=1, settings=[f"group.{INTERVAL}=700"]) as api:
        with closing(await RawClient.connect(api.cluster.nodes[0].clients.port)) as kafka:

            async def alter(group_id, name, value):
                resource = AlterConfigsResource(GROUP, group_id, [AlterableConfig(name, SET, value)])
                answer = await kafka.ask(ApiKey.INCREMENTAL_ALTER_CONFIGS, IncrementalAlterConfigsRequest([resource]))
                return answer.responses[0].error_code

            async def described():
                request = DescribeConfigsRequest([DescribeConfigsResource(GROUP, "a/b", [SESSION, INTERVAL])])
                [result] = (await kafka.ask(ApiKey.DESCRIBE_CONFIGS, request)).results
                return [(one.value, one.config_source) for one in result.configs]

            assert await described() == [("700", 4), ("45000", 5)]
            assert await alter("a/b", SESSION, "900") == ErrorCode.NONE
            assert await alter("a/b", SESSION, "99") == ErrorCode.INVALID_CONFIG
            assert await alter("", SESSION, "900") == ErrorCode.INVALID_REQUEST
            shown = (await api("GET", f"{CONFIGS}/{SESSION}")).body
            assert (shown["value"], shown["source"], shown["is_default"]) == ("900", "DYNAMIC_GROUP_CONFIG", False)
            assert (await api("PUT", f"{CONFIGS}/{INTERVAL}", json={"value": 200})).status == 204
            assert (await api("DELETE", f"{CONFIGS}/{SESSION}")).status == 204
            assert await described() == [("200", 8), ("45000", 5)]
            listed = await kafka.ask(ApiKey.LIST_CONFIG_RESOURCES, ListConfigResourcesRequest([GROUP]))
            assert [one.resource_name for one in listed.config_resources] == ["a/b"]
            typo = await api("GET", f"{CONFIGS}/consumer.session.timeout")
            assert typo.status == 404
            assert f"did you mean '{SESSION}'" in typo.body["message"]


@pytest.mark.ci
async def test_every_node_shows_the_presets_or_says_that_it_cannot(tmp_path, monkeypatch):
    async with group_cluster(tmp_path, replicas=1) as api:
        queue = await HttpQueue(api).create(share_isolation_level="read_uncommitted")
        await queue.acquire()
        coordinator_id = api.coordinator(queue.name)
        other_id, path = coordinator_id % 3 + 1, f"{C}/groups/{queue.name}/configs"
        in_force = (await queue.described())["settings"]
        listed = {row["name"]: row for row in (await api("GET", path, node=other_id)).body["data"]}
        assert {name: listed[name]["value"] for name in in_force} == in_force
        assert listed[DEAD_LETTERS]["source"] == "PRESET_CONFIG"
        overridden = [synonym["source"] for synonym in listed["share.isolation.level"]["synonyms"]]
        assert overridden == ["DYNAMIC_GROUP_CONFIG", "PRESET_CONFIG", "DEFAULT_CONFIG"]
        with closing(await RawClient.connect(api.cluster.members[other_id].clients.port)) as kafka:
            request = DescribeConfigsRequest([DescribeConfigsResource(GROUP, queue.name, list(in_force))])
            [result] = (await kafka.ask(ApiKey.DESCRIBE_CONFIGS, request)).results
            assert {config.name: config.value for config in result.configs} == in_force

            await api.cluster.members[coordinator_id].stop()
            monkeypatch.setattr(service, "PRESETS_WAIT_S", 0.1)
            [result] = (await kafka.ask(ApiKey.DESCRIBE_CONFIGS, request)).results
            assert result.error_code == ErrorCode.COORDINATOR_NOT_AVAILABLE
        assert (await api("GET", path, node=other_id)).status == 503
        assert (await api("GET", f"{path}/{SESSION}", node=other_id)).status == 200


async def test_naming_a_topic_for_dead_letters_needs_the_right_to_write_it_on_every_way(tmp_path):
    async with group_cluster(tmp_path, size=1, settings=CLOSED) as api:
        node, path = api.cluster.running_nodes[0], f"{C}/groups/own/configs"
        await node.admin(AlterUserRequest(name="eve", credentials=credentials_of("password", salt=b"s")), timeout_s=30)
        eve = {"Authorization": aiohttp.encode_basic_auth("eve", "password")}
        configures = allow("eve", Operation.ALTER_CONFIGS, ResourceType.GROUP, "own")
        with closing(await connect_as(api.cluster.nodes[0].clients, "eve")) as kafka:

            async def outcomes(topic):
                """What each way answers, with 0 for a success."""
                changes = {"data": [{"name": DEAD_LETTERS, "value": topic}]}
                answers = [
                    await api("PUT", f"{path}/{DEAD_LETTERS}", json={"value": topic}, headers=eve),
                    await api("POST", f"{path}:alter", json=changes, headers=eve),
                    await api("POST", f"{C}/group-configs:alter", json=changes | {"group_id": "own"}, headers=eve),
                ]
                changed = AlterConfigsResource(GROUP, "own", [AlterableConfig(DEAD_LETTERS, SET, topic)])
                replaced = alter_configs.AlterConfigsResource(
                    GROUP, "own", [alter_configs.AlterableConfig(DEAD_LETTERS, topic)]
                )
                responses = [
                    await kafka.ask(ApiKey.INCREMENTAL_ALTER_CONFIGS, IncrementalAlterConfigsRequest([changed])),
                    await kafka.ask(ApiKey.ALTER_CONFIGS, alter_configs.AlterConfigsRequest([replaced])),
                ]
                statuses = [0 if answer.status == 204 else answer.status for answer in answers]
                return statuses + [response.responses[0].error_code for response in responses]

            allowed, refused = [0] * 5, [403] * 3 + [ErrorCode.TOPIC_AUTHORIZATION_FAILED] * 2
            await set_acls(node, configures)
            assert await outcomes("dlq.billing") == await outcomes(" dlq.billing ") == refused
            assert "own" not in node.image.group_configs
            assert await outcomes("dlq.own") == await outcomes("") == allowed
            await set_acls(node, configures, allow("eve", Operation.WRITE, ResourceType.TOPIC, "dlq.billing"))
            assert await outcomes("dlq.billing") == allowed
            await set_acls(node, configures)
            assert await outcomes("dlq.billing") == allowed, "it is stored already"
            assert await outcomes("dlq.other") == refused

            cluster_wide = {"errors.deadletterqueue.topic.name.prefix": "", CREATES_TOPICS: "true"}
            changes = tuple(ConfigChange(name=name, value=value) for name, value in cluster_wide.items())
            await node.admin(AlterBrokerConfigsRequest(broker_id=-1, changes=changes), timeout_s=30)
            assert await outcomes("own") == refused, "the group's own name is not free with an empty prefix"
            assert await outcomes("dlq.own") == allowed
            writes = allow("eve", Operation.WRITE, ResourceType.TOPIC, "*")
            await set_acls(node, configures, writes)
            assert await outcomes("missing") == refused, "its first dead letter would create it"
            await api.cluster.create("present")
            assert await outcomes("present") == allowed
            await set_acls(node, configures, writes, allow("eve", Operation.CREATE, ResourceType.TOPIC, "missing"))
            assert await outcomes("missing") == allowed
