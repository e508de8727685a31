"""The APIs of delegation tokens are listed, and return the errors of Kafka 4.4.0 with tokens turned off."""

import pytest

from tests.api.kafka.harness.raw_client import RawClient
from tests.api.kafka.login.logins import log_in
from wire.messages import API, ApiKey
from wire.messages.api_versions import ApiVersionsRequest

TOKEN_APIS = {38: (1, 3), 39: (1, 2), 40: (1, 2), 41: (1, 3)}
AUTH_DISABLED = 61
REQUEST_NOT_ALLOWED = 64


@pytest.fixture
async def anonymous(cluster):
    return await RawClient.connect(cluster.nodes[0].listener.port)


async def errors_of_all_versions(client):
    return {
        (await client.ask(ApiKey(key), API[key].request(), version)).error_code
        for key, (first, last) in TOKEN_APIS.items()
        for version in range(first, last + 1)
    }


async def test_tokens_are_listed_but_telemetry_and_streams_groups_are_not(anonymous):
    response = await anonymous.ask(ApiKey.API_VERSIONS, ApiVersionsRequest("test", "1"), 3)
    listed = {api.api_key: (api.min_version, api.max_version) for api in response.api_keys}
    assert {key: listed.get(key) for key in TOKEN_APIS} == TOKEN_APIS
    assert listed.keys() & {71, 72, 88, 89} == set()
    assert "metadata.version" not in [feature.name for feature in response.supported_features]


async def test_token_requests_get_an_error_that_depends_on_the_login(anonymous, connect):
    assert await errors_of_all_versions(anonymous) == {REQUEST_NOT_ALLOWED}
    alice = await connect()
    await log_in(alice, "alice", "secret", "PLAIN")
    assert await errors_of_all_versions(alice) == {AUTH_DISABLED}
