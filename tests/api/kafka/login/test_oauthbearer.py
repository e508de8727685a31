"""Logins with signed tokens, as RFC 7628 and Kafka's clients send them."""

import json
import time

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec

from broker.access.listener_security import ListenerSecurity, SaslMechanism
from tests.api.kafka.harness.raw_client import RawClient
from tests.api.kafka.login.logins import authenticate, create_user, handshake
from tests.clusters import RealCluster
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.describe_cluster import DescribeClusterRequest
from wire.messages.sasl_authenticate import SaslAuthenticateRequest

KEY = ec.generate_private_key(ec.SECP256R1())
SECURITY = ListenerSecurity(mechanisms=(SaslMechanism.OAUTHBEARER,), failure_delay_ms=5)


@pytest.fixture
async def cluster(tmp_path):
    keys = [jwt.algorithms.ECAlgorithm.to_jwk(KEY.public_key(), as_dict=True) | {"kid": "a"}]
    (tmp_path / "keys.json").write_text(json.dumps({"keys": keys}))
    settings = [
        f"sasl.oauthbearer.jwks.endpoint.url=file:{tmp_path / 'keys.json'}",
        "sasl.oauthbearer.expected.issuer=*",
    ]
    async with RealCluster(tmp_path, settings=settings, security={"CLIENTS": SECURITY}) as made:
        yield made


@pytest.fixture
async def client(cluster):
    made = await RawClient.connect(cluster.nodes[0].clients.port)
    assert (await handshake(made, "OAUTHBEARER")).error_code == ErrorCode.NONE
    return made


def token(*, user="alice", lifetime_s=600, key=KEY, **claims):
    now_s = int(time.time())
    return jwt.encode(
        {"sub": user, "iat": now_s, "exp": now_s + lifetime_s, **claims}, key, "ES256", {"kid": "a"}
    ).encode()


def message(text, header=b"n,,"):
    return header + b"\x01auth=Bearer " + text + b"\x01\x01"


async def test_a_token_proves_its_user_for_its_lifetime(cluster, client):
    last = await authenticate(client, message(token()))
    assert last.error_code == ErrorCode.NONE
    assert 590_000 < last.session_lifetime_ms <= 631_000
    (connection,) = cluster.nodes[0].clients._connections
    assert connection.identity.principal == "User:alice"
    assert (await client.ask(ApiKey.DESCRIBE_CLUSTER, DescribeClusterRequest())).error_code == ErrorCode.NONE


async def test_a_tokens_login_ends_when_a_user_of_its_name_gets_a_password(cluster, client):
    await authenticate(client, message(token()))
    (connection,) = cluster.nodes[0].clients._connections
    assert not connection._login.is_revoked()
    await create_user(cluster.nodes[0].node, "alice", "secret")
    assert connection._login.is_revoked()
    again = await RawClient.connect(cluster.nodes[0].clients.port)
    await handshake(again, "OAUTHBEARER")
    assert b"invalid_token" in (await authenticate(again, message(token()))).auth_bytes


async def test_a_token_that_cannot_be_checked_yet_closes_the_connection_instead_of_failing(client, tmp_path):
    (tmp_path / "keys.json").unlink()
    client.send(ApiKey.SASL_AUTHENTICATE, SaslAuthenticateRequest(message(token())))
    assert await client.closed() == b""


async def test_a_new_cluster_refuses_the_token_of_another_application(client):
    assert b"invalid_token" in (await authenticate(client, message(token(aud="shop")))).auth_bytes
    assert "set sasl.oauthbearer.expected.audience" in (await authenticate(client, b"\x01")).error_message


@pytest.mark.ci
@pytest.mark.parametrize("header", [b"n,a=alice,", b"n,,\x01traceId=1"])
async def test_an_authorization_id_and_extensions_are_accepted(client, header):
    assert (await authenticate(client, message(token(), header))).error_code == ErrorCode.NONE


async def test_a_refused_token_is_answered_in_json_before_the_login_fails(client):
    forged = token(key=ec.generate_private_key(ec.SECP256R1()))
    answer = await authenticate(client, message(forged))
    assert (answer.error_code, json.loads(answer.auth_bytes)) == (ErrorCode.NONE, {"status": "invalid_token"})
    last = await authenticate(client, b"\x01")
    assert last.error_code == ErrorCode.SASL_AUTHENTICATION_FAILED
    assert "signature" in last.error_message
    assert await client.closed() == b""


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    "text",
    [b"", b"n,,", b"n,,\x01auth=Basic x\x01\x01", b"n,,\x01a=b\x01\x01", b"y,,\x01auth=Bearer x\x01\x01", b"\xff"],
)
async def test_other_messages_fail_at_once(client, text):
    answer = await authenticate(client, text)
    assert answer.error_code == ErrorCode.SASL_AUTHENTICATION_FAILED
    assert "with a token" in answer.error_message


async def test_a_token_is_only_for_its_own_user(client):
    answer = await authenticate(client, message(token(), b"n,a=bob,"))
    assert answer.error_code == ErrorCode.SASL_AUTHENTICATION_FAILED
