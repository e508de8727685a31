"""Who a client is, and what becomes of its long requests when that, or its rights, end."""

import asyncio
import base64
import contextlib
import json
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import Mock

import pytest

from api.http.access.login import log_in
from api.http.protocol.errors import ApiError
from api.http.writes import record_stream
from broker.access import passwords
from broker.access.principal_mapping import UnmappedCertificateError
from broker.access.token_settings import TokenSettings
from broker.access.tokens import Tokens
from metadata.access.acls import Operation, ResourceType
from metadata.access.scram import credentials_of
from metadata.requests import AlterAclsRequest, AlterUserRequest
from runtime.background.tasks import Tasks, raise_bug
from tests.api.http.harness.logins import basic
from tests.api.http.harness.raw_connection import RawConnection
from tests.api.http.harness.record_documents import document
from tests.api.kafka.harness.rights import allow
from tests.broker.access.token_issuer import NOW_S, RSA, Clock, Issuer, key_set, signed
from tests.waiting import until

SOON_S = 0.5
"""Kafka stops a reader within this time."""
RECORDS = "/v3/clusters/-/topics/t/partitions/{}/records"
READ, WRITE = (allow("alice", one, ResourceType.TOPIC, "t") for one in (Operation.READ, Operation.WRITE))


@pytest.fixture
async def closed(two_nodes):
    """A topic with a partition on each of two nodes, and alice, who may read and write it."""
    await two_nodes.topic("t", partitions=2)
    two_nodes.cluster.apply_acls("alice")
    two_nodes.cluster.ask(AlterAclsRequest(added=(READ, WRITE)))
    return two_nodes


@pytest.fixture
def tokens(closed):
    """Accepted by all nodes."""
    settings = TokenSettings(keys_url="https://idp/keys", audiences=("kafka",), issuer="https://idp", clock_skew_s=0)
    made = Tokens(
        settings,
        Tasks(raise_bug),
        clock=Clock(),
        threads=lambda count, _: ThreadPoolExecutor(count),
        read=Issuer(key_set(("a", RSA))),
    )
    for node in closed.cluster.nodes:
        node.tokens = made
    yield made
    made.close()


# -- credentials ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "given",
    [
        "Basic", "Basic !", "Basic YQ==", "Basic /w==", "Digest x", "Bearer x", "", "alice",
        "Basic " + base64.b64encode(b"alice:wrong").decode(), "Basic " + base64.b64encode(b":").decode(),
    ],
)  # fmt: skip
async def test_credentials_that_are_none_are_refused_even_where_nothing_is_needed(closed, given):
    answer = await closed("GET", "/healthz", headers={"Authorization": given})
    assert (answer.status, answer.body["error_code"]) == (401, 40101)
    assert answer.headers["WWW-Authenticate"] == 'Basic realm="kraft", charset="UTF-8"'


async def test_wrong_credentials_are_refused_while_access_control_is_off_but_not_before_there_are_users(two_nodes):
    """A proxy with logins of its own may forward them."""
    assert (await two_nodes("GET", "/v3/clusters", headers=basic("alice"))).status == 200
    two_nodes.cluster.ask(AlterUserRequest(name="bob", credentials=credentials_of("bob", salt=b"salt" * 4)))
    assert (await two_nodes("GET", "/v3/clusters", headers=basic("alice"))).status == 401


async def test_a_certificate_that_names_no_user_is_refused_and_audited():
    node, request = Mock(), Mock(headers={}, remote="127.0.0.1")
    with pytest.raises(ApiError) as refused:
        await log_in(node, request, principal_of_certificate=Mock(side_effect=UnmappedCertificateError("CN=eve")))
    assert refused.value.status == 401
    assert "CN=eve" in str(node.audit.login_failed.call_args)


async def test_too_many_logins_at_once_are_refused(closed, monkeypatch):
    monkeypatch.setattr(passwords, "CHECKS_PER_ADDRESS_MAX", 0)
    answer = await closed("GET", "/v3/clusters", headers=basic("alice"))
    assert (answer.status, answer.headers["Retry-After"]) == (429, "1")


async def test_a_token_proves_its_user(closed, tokens):
    assert (await closed.fetch("t", 0, headers={"Authorization": f"Bearer {signed()}"})).status == 200
    answer = await closed.fetch("t", 0, headers={"Authorization": f"bearer {signed(exp=NOW_S - 1)}"})
    assert (answer.status, answer.body["message"]) == (401, "the token has expired")
    assert answer.headers["WWW-Authenticate"] == 'Bearer realm="kraft", error="invalid_token"'
    anonymous = await closed.fetch("t", 0)
    assert anonymous.headers["WWW-Authenticate"].endswith('charset="UTF-8", Bearer realm="kraft"')


async def test_a_token_with_many_groups_is_taken_also_for_another_node(closed, tokens):
    token = signed(groups=[f"{number:036}" for number in range(1200)])
    assert 60_000 < len(token) <= 64 * 1024
    for partition in (0, 1):
        assert (await closed.fetch("t", partition, headers={"Authorization": f"Bearer {token}"})).status == 200


async def test_large_headers_do_not_add_up_without_end(closed):
    reader, writer = await asyncio.open_connection("127.0.0.1", closed.cluster.listeners[0].port)
    writer.write(b"GET /healthz HTTP/1.1\r\n" + b"".join(b"x-%d: %b\r\n" % (n, b"x" * 60_000) for n in range(20)))
    with contextlib.suppress(ConnectionError):
        assert await asyncio.wait_for(reader.read(), 5) == b"", "closed long before the deadline of a head"
    writer.close()


# -- what outlives them -----------------------------------------------------------------------------------------------


def take_right(cluster):
    cluster.ask(AlterAclsRequest(removed=(READ, WRITE)))


def delete_user(cluster):
    cluster.ask(AlterUserRequest(name="alice", credentials={}))


ENDS = pytest.mark.parametrize(("end", "status"), [(take_right, 403), (delete_user, 401)])


def begin_poll(api, node, headers):
    """A long poll by way of node 1, of the partition that `node` leads."""
    partition = api.cluster.led_by("t", node)
    return asyncio.create_task(api.fetch("t", partition, "offset=latest&timeout=60000", headers=headers))


async def is_waiting(api, node):
    """Until the poll waits at the leader."""
    key = api.cluster.image.topic("t").topic_id, api.cluster.led_by("t", node)
    await until(lambda: key in api.cluster.logs and api.cluster.logs[key].grown._waiters)


@pytest.mark.sampled(2)
@ENDS
@pytest.mark.parametrize("node", [1, 2])
async def test_a_long_poll_ends_with_the_right_and_with_the_user(closed, end, status, node):
    poll = begin_poll(closed, node, basic("alice"))
    await is_waiting(closed, node)
    end(closed.cluster)
    async with asyncio.timeout(SOON_S):
        answer = await poll
    assert (answer.status, answer.body["message"][answer.body["message"].index("User") :][:10]) == (
        status,
        "User:alice",
    )


@pytest.mark.sampled(1)
@pytest.mark.parametrize("node", [1, 2])
async def test_a_long_poll_ends_with_its_token(closed, tokens, node):
    poll = begin_poll(closed, node, {"Authorization": f"Bearer {signed(exp=NOW_S + 0.3)}"})
    async with asyncio.timeout(0.3 + SOON_S):
        assert (await poll).status == 401


async def test_other_changes_of_users_and_acls_disturb_no_poll(closed):
    poll = begin_poll(closed, 1, basic("alice"))
    await is_waiting(closed, 1)
    closed.cluster.ask(AlterAclsRequest(removed=(WRITE,)))
    closed.cluster.ask(AlterUserRequest(name="bob", credentials={}))
    closed.cluster.ask(AlterAclsRequest(added=(WRITE,)))
    written = await closed(
        "POST", RECORDS.format(closed.cluster.led_by("t", 1)), json={"value": None}, headers=basic("alice")
    )
    assert (written.status, (await poll).status) == (200, 200)


@pytest.mark.sampled(1)
@ENDS
async def test_a_stream_ends_with_the_right_and_with_the_user(closed, end, status):
    async with RawConnection(closed.cluster.listeners[0].port) as connection:
        login = f"Authorization: {basic('alice')['Authorization']}"
        path = "/v3/clusters/-/topics/t/records"
        await connection.send_head("POST", path, "Transfer-Encoding: chunked", "Content-Type: application/json", login)
        await connection.send_chunk(document("v"))
        assert (await connection.read_head()).status == 200
        assert json.loads(await connection.read_chunk())["error_code"] == 200
        end(closed.cluster)
        async with asyncio.timeout(SOON_S):
            last = json.loads(await connection.read_chunk())
            assert (last["error_code"] // 100, last["outcome"]) == (status, "not_written")
            assert await connection.read_chunk() == b""


@pytest.mark.sampled(2)
@ENDS
@pytest.mark.parametrize("node", [1, 2])
async def test_a_stream_of_records_ends_with_the_right_and_with_the_user(closed, end, status, node):
    """And says why, in its last event."""
    partition = closed.cluster.led_by("t", node)
    url = closed.cluster.url(f"/v3/clusters/-/topics/t/partitions/{partition}/records:stream")
    headers = {**basic("alice"), "Accept": "application/x-ndjson"}
    async with closed.cluster.client.get(url, headers=headers) as response:
        assert response.status == 200
        assert json.loads(await response.content.readline())["event"] == "start"
        await is_waiting(closed, node)
        end(closed.cluster)
        async with asyncio.timeout(SOON_S):
            last = json.loads(await response.content.readline())
            assert (last["event"], last["reason"], last["error_code"] // 100) == ("end", "error", status)
            assert await response.content.read() == b""


async def test_a_stream_of_writes_ends_if_its_permission_ends_during_a_write(closed, monkeypatch):
    """The stream does not wait for its client at that moment, so nothing interrupts it."""
    write = record_stream.receipts_of

    async def write_and_revoke(*arguments):
        receipts = await write(*arguments)
        take_right(closed.cluster)
        return receipts

    monkeypatch.setattr(record_stream, "receipts_of", write_and_revoke)
    async with RawConnection(closed.cluster.listeners[0].port) as connection:
        login = f"Authorization: {basic('alice')['Authorization']}"
        path = RECORDS.format(closed.cluster.led_by("t", 1))
        await connection.send_head("POST", path, "Transfer-Encoding: chunked", "Content-Type: application/json", login)
        await connection.send_chunk(document("allowed"))
        await connection.read_head()
        assert json.loads(await connection.read_chunk())["error_code"] == 200
        await connection.send_chunk(document("refused"))
        assert json.loads(await connection.read_chunk())["error_code"] == 40301
