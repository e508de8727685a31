"""Writes that arrive together are one batch, and each gets what it would get alone (S14, S15), through any node."""

import asyncio
import json
import time
from base64 import b64encode
from contextlib import AsyncExitStack

import pytest
import pytest_asyncio

from api.http.forwarding.forwarder import Forwarder
from api.http.settings import HttpSettings
from api.http.writes import joined_writes
from metadata.access.access_state import AccessControl
from metadata.access.acls import Acl, AclEntry, Operation, PatternType, Permission, ResourcePattern, ResourceType
from metadata.access.client_quotas import QuotaKey
from metadata.access.scram import credentials_of
from metadata.requests import AlterAclsRequest, AlterUserRequest, SetAccessControlRequest
from tests.api.http.conftest import Api
from tests.api.http.harness.quota_requests import limit
from tests.api.http.harness.raw_connection import RawConnection
from tests.clusters import RealCluster
from tests.waiting import until
from wire.record_batch import iterate_batches

pytestmark = pytest.mark.asyncio(loop_scope="module")
LEADER, OTHER = 1, 2
THROUGH = pytest.mark.parametrize("node", [LEADER, OTHER])


def may(user, operation):
    pattern = ResourcePattern(ResourceType.TOPIC, PatternType.LITERAL, "*")
    return Acl(pattern, AclEntry(f"User:{user}", "*", operation, Permission.ALLOW))


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory):
    """Nodes that apply ACLs: ann, bob and the throttled tom may write, eve may not, and tests are anonymous."""
    long_waits = HttpSettings(unknown_topic_wait_s=5.0, fetch_timeout_s=10.0, drain_kept_s=0.0)
    settings = ["super.users=User:ANONYMOUS"]
    async with RealCluster(tmp_path_factory.mktemp("joined"), 3, http=long_waits, settings=settings) as cluster:
        api, first = Api(cluster), cluster.running_nodes[0]
        await until(lambda: all(node.image.has_transactions for node in cluster.running_nodes))
        requests = [
            AlterUserRequest(name=user, credentials=credentials_of(user, salt=user.encode()))
            for user in ("ann", "bob", "tom", "eve")
        ]
        requests.append(AlterAclsRequest(added=tuple(may(user, Operation.WRITE) for user in ("ann", "bob", "tom"))))
        await limit(api, {"user": "tom"}, **{QuotaKey.PRODUCER_BYTE_RATE.value: 1})
        for request in [*requests, SetAccessControlRequest(control=AccessControl.ON)]:
            await first.admin(request, timeout_s=30)
        await until(lambda: not any(node.authorizer.is_off for node in cluster.running_nodes))
        await api.replicated("warm", [[LEADER]])
        for node in (LEADER, OTHER):  # a node remembers a password that it has checked, and tom uses up his quota
            await together(api, node, [post("warm", "x" * 5000, user=user) for user in ("ann", "bob", "tom", "eve")])
        yield api


@pytest.fixture
def topic(request):
    return "".join(filter(str.isalnum, request.node.name))


def post(topic, value, *, user="ann", key="k", query="", **fields):
    record = {"value": {"type": "STRING", "data": value}, **fields}
    body = json.dumps(record | ({"key": {"type": "STRING", "data": key}} if key else {})).encode()
    login = b64encode(f"{user}:{user}".encode()).decode()
    head = f"POST /v3/clusters/-/topics/{topic}/records{query} HTTP/1.1\r\nHost: test\r\nAuthorization: Basic {login}"
    return f"{head}\r\nContent-Length: {len(body)}\r\n\r\n".encode() + body


async def together(api, node, sent, *, answers_each=1):
    """Send each on a connection of its own before the node, which shares this loop, reads any."""
    port = int(api.cluster.url("", node=node).rpartition(":")[2])
    async with AsyncExitStack() as stack:
        connections = [await stack.enter_async_context(RawConnection(port)) for _ in sent]
        for connection in connections:
            await connection.ask(b"GET /healthz HTTP/1.1\r\nHost: test\r\n\r\n")
        for connection, request in zip(connections, sent, strict=True):
            connection.writer.write(request)
        answers = []
        for connection in connections:
            for _ in range(answers_each):
                head = await connection.read_head()
                answers.append((head.status, json.loads(await connection.read_body(head))))
        return answers


async def led_topic(api, name, **configs):
    await api.replicated(name, [[LEADER]], **configs)
    await api.cluster.led(name, 1)


async def batch_sizes(api, topic):
    answer = await api.fetch(topic, headers={"Accept": "application/vnd.kafka.recordbatch"})
    return [batch.record_count for batch in iterate_batches(answer.body)]


@THROUGH
async def test_the_writes_of_several_users_are_one_batch_and_need_no_request_between_nodes(
    nodes, topic, node, monkeypatch
):
    monkeypatch.delattr(Forwarder, "_call")
    await led_topic(nodes, topic)
    now_ms = int(time.time() * 1000)
    sent = [post(topic, str(i), user=("ann", "bob")[i % 2], timestamp=now_ms - i) for i in range(20)]
    receipts = [body for _, body in await together(nodes, node, sent)]
    assert await batch_sizes(nodes, topic) == [20]
    stored = (await nodes.fetch(topic, node=node)).body["records"]
    assert [receipt["timestamp"] for receipt in receipts] == [now_ms - i for i in range(20)]
    assert [
        (stored[receipt["offset"]]["value"]["data"], stored[receipt["offset"]]["timestamp"]) for receipt in receipts
    ] == [(str(i), now_ms - i) for i in range(20)]


@pytest.mark.sampled(2)
@THROUGH
@pytest.mark.parametrize("with_too_large", [False, True])
async def test_good_invalid_too_large_forbidden_and_throttled_records_each_get_what_they_would_get_alone(
    nodes, topic, node, with_too_large
):
    await led_topic(nodes, topic, cleanup_policy="compact", max_message_bytes="2000")
    sent = [
        post(topic, "first"),
        post(topic, "without a key", key=None),
        post(topic, "forbidden", user="eve"),
        post(topic, "second", user="bob"),
        post(topic, "throttled", user="tom"),
        post(topic, "misplaced", query="?expected_offset=99"),
        post(topic, "x" * 3000, partition_id=0 if with_too_large else 5),
        post(topic, "third"),
    ]
    joined = await together(nodes, node, sent)
    assert [status for status, _ in joined] == [200, 400, 403, 200, 429, 412, 413 if with_too_large else 404, 200]
    assert await batch_sizes(nodes, topic) == [3]
    values = await nodes.values(topic)
    assert [values[joined[index][1]["offset"]] for index in (0, 3, 7)] == ["first", "second", "third"]
    for index in (1, 2, 6):
        assert await together(nodes, node, [sent[index]]) == [joined[index]]


@pytest.mark.sampled(1)
@THROUGH
async def test_offsets_follow_the_order_of_each_connection(nodes, topic, node):
    await led_topic(nodes, topic)
    queries = ["", "?acks=1", "?acks=0", "?timeout=20000"]
    sent = [
        b"".join(
            post(topic, f"{i}" + "." * (40_000 * (i == client)), key=str(client), query=queries[(client + i) % 4])
            for i in range(6)
        )
        for client in range(8)
    ]
    assert {status for status, _ in await together(nodes, node, sent, answers_each=6)} == {200}
    await together(nodes, node, [post(topic, "committed", key="last")])
    stored = (await nodes.fetch(topic)).body["records"]
    for client in range(8):
        assert [one["value"]["data"][0] for one in stored if one["key"]["data"] == str(client)] == list("012345")


async def test_other_acks_a_condition_and_far_times_get_batches_of_their_own(nodes, topic):
    await led_topic(nodes, topic)
    kinds = [{"query": "?acks=1"}, {}, {"timestamp": 5}] * 2
    sent = [post(topic, "x", query="?expected_offset=0"), *(post(topic, "x", **kind) for kind in kinds)]
    assert {status for status, _ in await together(nodes, LEADER, sent)} == {200}
    assert await batch_sizes(nodes, topic) == [1, 2, 2, 2]


async def test_writes_without_a_key_share_a_partition_only_while_they_arrive_together(nodes, topic):
    await nodes.replicated(topic, [[LEADER]] * 3)
    await nodes.cluster.led(topic, 3)
    for partition in (0, 1, 2, 0):
        answers = await together(nodes, LEADER, [post(topic, "x", key=None)] * (1 + 2 * partition))
        assert {receipt["partition_id"] for _, receipt in answers} == {partition}


async def test_a_time_that_no_batch_can_hold_refuses_its_own_write_only(nodes, topic):
    await led_topic(nodes, topic)
    answers = await together(nodes, LEADER, [post(topic, "x", timestamp=time_ms) for time_ms in (2**63 - 1, 1000)])
    assert [status for status, _ in answers] == [400, 200]


async def test_a_leader_that_knows_of_a_lost_right_refuses_that_user_alone(nodes, topic, monkeypatch):
    await led_topic(nodes, topic)
    monkeypatch.setattr(nodes.cluster.members[OTHER].node.authorizer, "is_off", True)  # as with older metadata
    answers = await together(nodes, OTHER, [post(topic, user, user=user) for user in ("ann", "eve", "bob")])
    assert [status for status, _ in answers] == [200, 403, 200]
    assert set(await nodes.values(topic)) == {"ann", "bob"}


async def test_a_forwarded_read_has_the_errors_of_the_leader_and_a_long_poll_delays_no_write(nodes, topic, monkeypatch):
    monkeypatch.delattr(Forwarder, "_call")
    await led_topic(nodes, topic)
    beyond = [await nodes.fetch(topic, 0, "offset=7", node=node) for node in (LEADER, OTHER)]
    assert (beyond[1].status, beyond[1].body) == (416, beyond[0].body)
    polling = asyncio.ensure_future(nodes.fetch(topic, 0, "offset=0&timeout=30000", node=OTHER))
    await until(lambda: nodes.cluster.members[LEADER].node.calls.records.incoming._calls)
    assert (await together(nodes, OTHER, [post(topic, "awaited")]))[0][0] == 200
    assert [one["value"]["data"] for one in (await polling).body["records"]] == ["awaited"]


@pytest.mark.parametrize("end", ["the answers", "the time", "?acks=1", "?timeout=999"])
async def test_behind_many_writes_to_several_partitions_new_ones_are_held_and_joined(nodes, topic, end, monkeypatch):
    await nodes.replicated(topic, [[LEADER]] * 3)
    await nodes.cluster.led(topic, 3)
    may_go_on, stalled, joins = asyncio.Event(), [], []
    append, join = joined_writes.append_batches, joined_writes.JoinedWrites._join

    async def stalling(context, known, partition, *rest, **options):
        if partition:
            stalled.append(partition)
            await may_go_on.wait()
        return await append(context, known, partition, *rest, **options)

    monkeypatch.setattr(joined_writes, "append_batches", stalling)
    monkeypatch.setattr(joined_writes.JoinedWrites, "_join", lambda *given: (joins.append(0), join(*given))[1])
    if end != "the time":
        monkeypatch.setattr(joined_writes, "HOLD_S_MAX", 30)
    busy = [post(topic, "v", partition_id=1 + i % 2) for i in range(joined_writes.BUSY_WRITES)]
    first = asyncio.create_task(together(nodes, LEADER, busy))
    await until(lambda: len(stalled) == 2)
    held = []
    for count in range(len(busy) + 1, len(busy) + 4):
        held.append(asyncio.create_task(together(nodes, LEADER, [post(topic, "v", partition_id=0)])))
        await until(lambda count=count: len(joins) == count)
    if end == "the answers":
        may_go_on.set()
    elif end.startswith("?"):  # a write with this query must not be held
        await asyncio.wait_for(together(nodes, LEADER, [post(topic, "v", partition_id=0, query=end)]), 20)
    assert [(status, body["offset"]) for ((status, body),) in await asyncio.gather(*held)] == [
        (200, offset) for offset in range(3)
    ]
    may_go_on.set()
    assert {status for status, _ in await first} == {200}
    assert end == "the time" or (await batch_sizes(nodes, topic))[0] == 3
