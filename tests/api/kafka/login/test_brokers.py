"""Brokers prove to each other who they are, and replication goes on when access control begins."""

import pytest

from broker.access.identity import Identity
from broker.access.listener_security import ListenerSecurity, SaslMechanism
from broker.calls.messages import CALLS_MECHANISM
from broker.replication.leader_connection import open_connection
from metadata.access.access_state import AccessControl
from metadata.image import Endpoint
from metadata.requests import SetAccessControlRequest
from tests.api.kafka.harness.messages import fetch, produce, produced
from tests.api.kafka.harness.raw_client import RawClient
from tests.api.kafka.login.logins import create_user, handshake
from tests.clusters import LOOPBACK, RealCluster
from tests.waiting import until
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.describe_quorum import DescribeQuorumRequest, QuorumPartition, QuorumTopic

WITH_SASL = ListenerSecurity(mechanisms=(SaslMechanism.PLAIN,), failure_delay_ms=5)
WRITER = Identity("User:writer", LOOPBACK)
ALL_NODES = {"Node:1", "Node:2", "Node:3"}


def cluster_of(folder, *settings, listener="open"):
    """Three nodes that replicate over a listener with or without SASL."""
    replication = {"PLAINTEXT": WITH_SASL} if listener == "SASL" else {}
    own = ["replica.lag.time.max.ms=60000", f"super.users={WRITER.principal}"]
    return RealCluster(folder, size=3, settings=[*own, *settings], security=replication)


def followers(cluster):
    """The principals of the brokers that follow partitions."""
    connections = [one for member in cluster.nodes for one in member.listener._connections]
    return {one.identity.principal for one in connections if getattr(one, "_has_follower", False)}


async def write(cluster, topic):
    """A record that all three replicas acknowledge."""
    leader = cluster.leader(topic).clients
    client = await RawClient.connect(leader.port)
    await until(lambda: leader._connections)
    for connection in leader._connections:
        connection.identity = WRITER  # as if a certificate had named it
    assert produced(await client.ask(ApiKey.PRODUCE, produce(topic.topic_id, b"one"))).error_code == ErrorCode.NONE
    client.close()


@pytest.mark.sampled(1)
@pytest.mark.parametrize("listener", ["open", "SASL"])
async def test_leaders_know_their_followers(tmp_path, listener):
    async with cluster_of(tmp_path, listener=listener) as cluster:
        topic = await cluster.create("t", partitions=3, replicas=3, min_insync_replicas="3")
        await write(cluster, topic)
        await until(lambda: followers(cluster) == ALL_NODES)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("listener", ["open", "SASL"])
async def test_replication_goes_on_when_access_control_begins(tmp_path, listener):
    async with cluster_of(tmp_path, listener=listener) as cluster:
        topic = await cluster.create("t", replicas=3, min_insync_replicas="3")
        await write(cluster, topic)
        await cluster.nodes[0].node.admin(SetAccessControlRequest(control=AccessControl.ON), timeout_s=30)
        await write(cluster, topic)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("listener", ["open", "SASL"])
async def test_every_node_of_a_secure_cluster_learns_the_progress_of_the_voters_from_their_leader(tmp_path, listener):
    async with cluster_of(tmp_path, "authorizer.class.name=StandardAuthorizer", listener=listener) as cluster:
        status = cluster.members[cluster.nodes[0].node.quorum.leader_id].node.quorum.status
        await until(lambda: all(voter.match_index for voter in status().voters))
        for member in cluster.nodes:
            client = await RawClient.connect(member.clients.port)
            await until(lambda member=member: member.clients._connections)
            for connection in member.clients._connections:
                connection.identity = WRITER
            asked = DescribeQuorumRequest([QuorumTopic("__cluster_metadata", [QuorumPartition(0)])])
            (partition,) = (await client.ask(ApiKey.DESCRIBE_QUORUM, asked)).topics[0].partitions
            client.close()
            assert all(voter.log_end_offset > 0 for voter in partition.current_voters)


class TestProof:
    @pytest.fixture
    async def connection(self, cluster):
        at = Endpoint(LOOPBACK, cluster.nodes[0].clients.port)
        made = await open_connection(at, client_id="test", leader_id=1, tls=None)
        yield made
        made.close()

    async def test_only_the_secret_of_the_cluster_proves_a_broker(self, cluster, connection):
        with pytest.raises(ConnectionRefusedError, match="no broker of this cluster"):
            await connection.log_in(2, b"0123456789abcdef")

    @pytest.mark.ci
    async def test_a_broker_logs_in_once(self, cluster, connection):
        secret = cluster.nodes[0].node.image.access.secret
        await connection.log_in(2, secret)
        await connection.log_in(2, secret)
        (known,) = cluster.nodes[0].clients._connections
        assert known.identity == ("Node:2", LOOPBACK, True)

    async def test_a_connection_that_closes_as_it_switches_is_not_passed_on(self, cluster, connection, monkeypatch):
        await connection.log_in(2, cluster.nodes[0].node.image.access.secret)
        ask = connection.ask

        async def ask_and_close(*arguments, **options):
            response = await ask(*arguments, **options)
            assert not response.error_code
            connection.close()
            return response

        monkeypatch.setattr(connection, "ask", ask_and_close)
        with pytest.raises(ConnectionRefusedError):
            await connection.switch_to(CALLS_MECHANISM)

    async def test_a_broker_fetches_for_itself_only(self, cluster):
        node, topic = cluster.nodes[0].node, await cluster.create("t")
        at = Endpoint(LOOPBACK, cluster.nodes[0].listener.port)
        connection = await open_connection(at, client_id="test", leader_id=1, tls=None)
        await connection.log_in(2, node.image.access.secret)
        asked = fetch(topic.topic_id, follower=(1, node.broker_epoch))
        answer = await connection.ask(ApiKey.FETCH, 17, asked, timeout_s=10)
        assert answer.error_code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED
        connection.close()

    @pytest.mark.ci
    async def test_a_broker_that_comes_before_the_secret_tries_again_later(self, cluster, connection, monkeypatch):
        monkeypatch.setattr("broker.replication.leader_connection.LOGIN_RETRY_S", 0.0)
        await create_user(cluster.nodes[0].node, "carol", "secret")
        at = Endpoint(LOOPBACK, cluster.nodes[0].listener.port)
        early = await open_connection(at, client_id="test", leader_id=1, tls=None)
        monkeypatch.setattr("api.kafka.login.login.NODE_MECHANISM", "not yet")
        await early.log_in(2, b"any secret")
        monkeypatch.undo()
        await early.log_in(2, cluster.nodes[0].node.image.access.secret)
        (known,) = cluster.nodes[0].listener._connections
        assert known.identity.is_node
        early.close()


@pytest.mark.ci
async def test_a_client_sees_no_mechanism_of_brokers(cluster, connect):
    assert "KRAFT-NODE" not in (await handshake(await connect(), "PLAIN")).mechanisms
