"""Calls between brokers: who may make them, their order, and how they end."""

import asyncio
from contextlib import closing

import pytest

from broker.calls.broker_calls import BrokerCalls
from broker.calls.messages import CALLS_MECHANISM, BrokerCall, Relay
from broker.errors import OutcomeUnknownError
from tests.api.kafka.harness.raw_client import RawClient
from tests.clusters import RealCluster
from tests.waiting import until
from wire.errors import ErrorCode, RefusedError
from wire.messages import ApiKey
from wire.messages.sasl_handshake import SaslHandshakeRequest


class Echo(BrokerCall[bytes], frozen=True):
    data: bytes


class OfLaterRelease(BrokerCall[None], frozen=True):
    pass


async def echo(call):
    if call.data == b"wait":
        await asyncio.Event().wait()
    if call.data == b"refuse":
        raise RefusedError(ErrorCode.INVALID_REQUEST, "as asked")
    return call.data


@pytest.fixture
async def cluster(tmp_path):
    async with RealCluster(tmp_path, 3) as made:
        await until(lambda: all(node.image.has_transactions for node in made.running_nodes))
        await until(lambda: made.members[1].node.image.brokers[2].in_service)
        made.members[2].node.calls.incoming.serve(Echo, echo)
        yield made


@pytest.mark.ci
async def test_a_call_that_waits_delays_no_other_and_doubt_is_no_refusal(cluster):
    calls = cluster.members[1].node.calls
    waiting = asyncio.ensure_future(calls.call(2, Echo(b"wait"), timeout_s=600))
    sent = [b"a", bytes(3 << 20), b"b"]
    assert await asyncio.gather(*(calls.call(2, Echo(data)) for data in sent)) == sent
    with pytest.raises(RefusedError, match="as asked"):
        await calls.call(2, Echo(b"refuse"))
    with pytest.raises(RefusedError, match="same release"):
        await calls.call(2, OfLaterRelease())
    await cluster.members[2].stop()
    with pytest.raises(OutcomeUnknownError):
        await waiting
    with pytest.raises(RefusedError, match="not reachable"):
        await calls.call(9, Echo(b"a"))


async def test_neither_a_client_nor_a_call_that_was_overtaken_gets_through(cluster):
    with closing(await RawClient.connect(cluster.members[2].listener.port)) as client:
        answer = await client.ask(ApiKey.SASL_HANDSHAKE, SaslHandshakeRequest(CALLS_MECHANISM))
    assert answer.error_code == ErrorCode.ILLEGAL_SASL_STATE
    node = cluster.members[1].node
    for _ in range(2):
        await node.calls.call(2, Echo(b"newer"))
    earlier_connection = BrokerCalls(node)
    with pytest.raises(RefusedError, match="overtaken"):
        await earlier_connection.call(2, Echo(b"late"))
    await earlier_connection.close()


@pytest.mark.ci
async def test_calls_go_through_a_third_broker_in_their_order_while_a_link_is_cut(cluster, monkeypatch):
    nodes = cluster.running_nodes
    await until(lambda: all(sum(one.in_service for one in node.image.brokers.values()) == 3 for node in nodes))
    calls, third = cluster.members[1].node.calls, cluster.members[3].node.calls
    blocked, relayed, log_in = {2}, [], calls._log_in

    async def log_in_unless_blocked(broker_id, mechanism):
        if broker_id in blocked:
            raise TimeoutError
        return await log_in(broker_id, mechanism=mechanism)

    async def relay(call):
        relayed.append(call)
        return await third._relay(call)

    monkeypatch.setattr(calls, "_log_in", log_in_unless_blocked)
    third.incoming.serve(Relay, relay)
    with pytest.raises(RefusedError, match="not reachable"):
        await calls.call(2, Echo(b"a"))
    assert await asyncio.gather(calls.call(2, Echo(b"a")), calls.call(2, Echo(b"b"))) == [b"a", b"b"]
    assert "overtaken" in (await third._relay(relayed[0])).failure.message
    blocked.clear()
    with pytest.raises(RefusedError, match="as asked"):
        await calls.call(2, Echo(b"refuse"))
    await calls._links[2]._connecting
    assert (await calls.call(2, Echo(b"c")), len(relayed)) == (b"c", 3)
