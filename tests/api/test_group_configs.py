"""A group id has its settings on every node and through both listeners, whether the group exists or not."""

from contextlib import closing

from tests.api.http.real_groups import C, group_cluster
from tests.api.kafka.raw_client import RawClient
from wire.errors import ErrorCode
from wire.messages import ApiKey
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

            assert [("700", 4), ("45000", 5)] == await described()
            assert ErrorCode.NONE == await alter("a/b", SESSION, "900")
            assert ErrorCode.INVALID_CONFIG == await alter("a/b", SESSION, "99")
            assert ErrorCode.INVALID_REQUEST == await alter("", SESSION, "900")
            shown = (await api("GET", f"{CONFIGS}/{SESSION}")).body
            assert ("900", "DYNAMIC_GROUP_CONFIG", False) == (shown["value"], shown["source"], shown["is_default"])
            assert 204 == (await api("PUT", f"{CONFIGS}/{INTERVAL}", json={"value": 200})).status
            assert 204 == (await api("DELETE", f"{CONFIGS}/{SESSION}")).status
            assert [("200", 8), ("45000", 5)] == await described()
            listed = await kafka.ask(ApiKey.LIST_CONFIG_RESOURCES, ListConfigResourcesRequest([GROUP]))
            assert ["a/b"] == [one.resource_name for one in listed.config_resources]
            typo = await api("GET", f"{CONFIGS}/consumer.session.timeout")
            assert 404 == typo.status
            assert f"did you mean '{SESSION}'" in typo.body["message"]
