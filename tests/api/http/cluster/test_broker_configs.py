"""Settings of brokers over HTTP: any node shows those of any broker, and changes the dynamic ones."""

import asyncio

import pytest
import pytest_asyncio

from tests.api.http.harness.real_groups import C, group_cluster

NAME = "log.cleaner.backoff.ms"
ALL = f"{C}/broker-configs"
TWO = f"{C}/brokers/2/configs"


@pytest_asyncio.fixture
async def api(tmp_path):
    async with group_cluster(tmp_path, replicas=1, settings=["ssl.key.password=hush"]) as made:
        yield made


@pytest.mark.ci
async def test_settings_are_shown_set_and_deleted(api):
    async def shown(path, node=1):
        answer = await api("GET", f"{path}/{NAME}", node=node)
        return answer.body.get("value"), answer.body.get("source")

    async def becomes(value, source):
        async with asyncio.timeout(60):
            for node in (1, 2, 3):
                while (value, source) != await shown(TWO, node):  # noqa: ASYNC110 - the other end of a socket
                    await asyncio.sleep(0.01)  # sleeps: a change reaches each node by itself

    await becomes("15000", "DEFAULT_CONFIG")
    assert (await api("GET", ALL)).body["data"] == []
    assert (await api("GET", f"{ALL}/{NAME}")).status == 404
    assert (await api("PUT", f"{ALL}/{NAME}", json={"value": 6000}, node=3)).status == 204
    await becomes("6000", "DYNAMIC_DEFAULT_BROKER_CONFIG")
    assert await shown(ALL, 3) == ("6000", "DYNAMIC_DEFAULT_BROKER_CONFIG")
    assert (await api("PUT", f"{TWO}/{NAME}", json={"value": "7000"})).status == 204
    await becomes("7000", "DYNAMIC_BROKER_CONFIG")
    assert (await shown(f"{C}/brokers/1/configs"))[0] == "6000", "the others keep theirs"
    changes = {"data": [{"name": NAME, "operation": "DELETE"}, {"name": "max.connections", "value": "77"}]}
    assert (await api("POST", f"{TWO}:alter", json=changes | {"validate_only": True})).status == 204
    assert (await api("POST", f"{TWO}:alter", json=changes)).status == 204
    await becomes("6000", "DYNAMIC_DEFAULT_BROKER_CONFIG")
    assert (await api("DELETE", f"{ALL}/{NAME}")).status == 204
    await becomes("15000", "DEFAULT_CONFIG")
    by_broker = {}
    for one in (await api("GET", f"{C}/brokers/-/configs")).body["data"]:
        if one["name"] in ("node.id", "max.connections"):
            by_broker.setdefault(one["broker_id"], []).append(one["value"])
    assert by_broker == {1: ["10000", "1"], 2: ["77", "2"], 3: ["10000", "3"]}

    for path, body, status, said in (
        (f"{TWO}/{NAME}", {"value": "soon"}, 400, NAME),
        (f"{TWO}/node.id", {"value": "7"}, 400, "can't be changed while brokers run"),
        (f"{TWO}/log.retention.ms", {"value": "7"}, 400, "holds for the whole cluster"),
        (f"{C}/brokers/9/configs/{NAME}", {"value": "7"}, 404, "broker 9 is not registered"),
    ):
        refused = await api("PUT", path, json=body)
        assert refused.status == status, refused
        assert said in refused.body["message"], refused
    assert (await api("PUT", f"{ALL}/ssl.client.auth", json={"value": "none"})).status == 204
    assert (await api("GET", f"{TWO}/no.such.setting")).status == 404


@pytest.mark.ci
async def test_no_secret_is_shown(api):
    for path in (TWO, f"{C}/brokers/-/configs"):
        settings = (await api("GET", path)).body["data"]
        assert "ssl.key.password" in {one["name"] for one in settings if one["is_sensitive"]}
        assert "hush" not in str(settings)


@pytest.mark.ci
async def test_a_broker_that_is_away_is_named(api):
    await api.cluster.nodes[1].stop()
    for path in (TWO, f"{TWO}/{NAME}"):
        answer = await api("GET", path)
        assert answer.status == 503
        assert "broker 2" in answer.body["message"]


async def test_the_password_in_the_address_of_a_schema_registry_is_not_shown(tmp_path):
    async with group_cluster(tmp_path, size=1, settings=["schema.registry.url=http://u:s3cret@127.0.0.1:1"]) as api:
        answer = await api("GET", "/v3/clusters/-/brokers/1/configs/schema.registry.url")
    assert answer.body["is_sensitive"] is True
    assert "s3cret" not in str(answer.body)
