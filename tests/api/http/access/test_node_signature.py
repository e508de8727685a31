"""What nodes send each other for a client: believed from nodes only, once, and as they sent it."""

import aiohttp
import pytest

from api.http.access.node_signature import WINDOW_SIZE, NodeSignature, SequenceWindow
from api.http.protocol.errors import NODE_ONLY
from api.http.protocol.node_headers import FORWARDED, IDENTITY, NODE_HEADERS
from metadata.access.access_state import AccessControl
from metadata.access.acls import Operation, ResourceType
from metadata.requests import AlterAclsRequest, SetAccessControlRequest
from tests.api.http.harness.fake_node import FakeNode
from tests.api.kafka.harness.rights import allow, deny

RECORDS = "/v3/clusters/-/topics/t/partitions/{}/records"


def login(user):
    return {} if user is None else {"Authorization": aiohttp.encode_basic_auth(user, user)}


@pytest.fixture
async def closed(two_nodes):
    """A topic with a partition on each of two nodes; alice may write, bob may read."""
    await two_nodes.topic("t", partitions=2)
    cluster = two_nodes.cluster
    cluster.apply_acls("alice", "bob", "root")
    write, read = (
        allow(*right, ResourceType.TOPIC, "t") for right in (("alice", Operation.WRITE), ("bob", Operation.READ))
    )
    cluster.ask(AlterAclsRequest(added=(write, read)))
    return two_nodes


@pytest.fixture
def sent(monkeypatch):
    """The signed requests: receiver, method, path and headers."""
    seen = []
    sign = NodeSignature.sign

    def record(self, receiver, method, path, headers, *, as_node):
        signed = sign(self, receiver, method, path, headers, as_node=as_node)
        seen.append((receiver.broker_id, method, path, {**headers, **signed}))
        return signed

    monkeypatch.setattr(NodeSignature, "sign", record)
    return seen


async def write_elsewhere(api, user="alice", **options):
    """Write by way of node 1 to a partition that node 2 leads."""
    path = RECORDS.format(api.cluster.led_by("t", 2))
    return await api("POST", path, json={"value": None}, headers=login(user), **options)


@pytest.mark.ci
async def test_a_request_has_the_clients_rights_at_the_other_node_too(closed, sent):
    assert (await write_elsewhere(closed)).status == 200
    assert (await closed.fetch("t", closed.cluster.led_by("t", 2), headers=login("bob"))).status == 200
    assert ",User%3Aalice,127.0.0.1," in sent[0][3][IDENTITY]
    assert ",User%3Abob," in sent[1][3][IDENTITY]
    closed.cluster.ask(AlterAclsRequest(added=(deny("alice", Operation.WRITE, ResourceType.TOPIC, "t"),)))
    assert (await write_elsewhere(closed)).status == 403


async def test_only_a_request_that_says_so_has_the_rights_of_a_node(closed):
    """What no client is known for has those of an anonymous one."""
    signature, receiver = closed.cluster.context(1).node_signature, closed.cluster.image.brokers[2]
    principals = [
        signature.sign(receiver, "GET", "/", {}, as_node=as_node)[IDENTITY].split(",")[6] for as_node in (True, False)
    ]
    assert principals == ["", "User%3AANONYMOUS"]


@pytest.mark.sampled(2)
@pytest.mark.parametrize("name", NODE_HEADERS)
async def test_a_client_cannot_send_the_headers_of_nodes(closed, name):
    for user in ("alice", "root"):
        answer = await closed("GET", "/v3/clusters", headers={**login(user), name: "1"})
        assert (answer.status, answer.body["error_code"]) == (400, NODE_ONLY)


async def test_a_copy_of_a_signed_request_is_refused(closed, sent):
    assert (await write_elsewhere(closed)).status == 200
    node, method, path, headers = sent[0]
    answer = await closed(method, path, node=node, headers=headers, data=b"")
    assert (answer.status, answer.body["error_code"]) == (400, NODE_ONLY)


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    "change",
    [
        lambda node, method, path, headers: (1, method, path, headers),
        lambda node, method, path, headers: (node, "GET", path, headers),
        lambda node, method, path, headers: (node, method, path + "&x=1", headers),
        lambda node, method, path, headers: (node, method, path, {**headers, FORWARDED: "3"}),
        lambda node, method, path, headers: (
            node, method, path, {**headers, IDENTITY: headers[IDENTITY].replace("alice", "root")}
        ),
        lambda node, method, path, headers: (node, method, path, {**headers, IDENTITY: "1,é,,"}),
        lambda node, method, path, headers: (node, method, path, {**headers, IDENTITY: ""}),
    ],
    ids=["receiver", "method", "path", "another header", "principal", "nonsense", "empty"],
)  # fmt: skip
async def test_a_signature_fits_one_request_only(closed, sent, monkeypatch, change):
    """The request has not arrived: only the change can be the reason."""
    monkeypatch.setattr(SequenceWindow, "accept", lambda *_: True)
    assert (await write_elsewhere(closed)).status == 200
    node, method, path, headers = sent[0]
    assert (await closed(method, path, node=node, headers=headers, data=b"")).body.get("error_code") != NODE_ONLY
    node, method, path, headers = change(*sent[0])
    answer = await closed(method, path, node=node, headers=headers, data=b"")
    assert (answer.status, answer.body["error_code"]) == (400, NODE_ONLY)


@pytest.mark.ci
async def test_a_restart_of_the_receiver_makes_old_signatures_worthless(closed, sent, monkeypatch):
    assert (await write_elsewhere(closed)).status == 200
    node, method, path, headers = sent[0]
    closed.cluster.context(node).node_signature._seen.clear()
    monkeypatch.setattr(FakeNode, "broker_epoch", 1_000)
    assert (await closed(method, path, node=node, headers=headers, data=b"")).body["error_code"] == NODE_ONLY


async def test_a_node_that_does_not_know_the_secret_yet_tries_again(closed, monkeypatch):
    """It learns of a new metadata version some milliseconds later than others."""
    sign, calls = NodeSignature.sign, []

    def late(self, *request, as_node):
        calls.append(request)
        return {} if len(calls) == 1 else sign(self, *request, as_node=as_node)

    monkeypatch.setattr(NodeSignature, "sign", late)
    assert (await write_elsewhere(closed)).status == 200
    assert len(calls) == 2


async def test_a_wrong_signature_is_refused_while_access_control_is_off_too(closed):
    """The node that sent it tries again; it must not become an anonymous client."""
    closed.cluster.ask(SetAccessControlRequest(control=AccessControl.OFF))
    assert (await closed("GET", "/v3/clusters", headers={IDENTITY: "1"})).body["error_code"] == NODE_ONLY


async def test_an_open_cluster_signs_its_requests_and_believes_every_client(two_nodes, sent):
    await two_nodes.topic("t", partitions=2)
    here = RECORDS.format(two_nodes.cluster.led_by("t", 1))
    assert (await write_elsewhere(two_nodes, None)).status == 200
    assert IDENTITY in sent.pop()[3]
    assert (await two_nodes("POST", here, json={"value": None}, headers={FORWARDED: "2"})).status == 200


def test_numbers_are_new_once_in_any_order():
    window = SequenceWindow()
    assert [window.accept(number) for number in (5, 5, 3, 4, 3)] == [True, False, True, True, False]
    assert window.accept(3 + WINDOW_SIZE)
    assert not window.accept(3)
