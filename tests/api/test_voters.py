"""Voters are changed over HTTP and with Kafka's APIs, at any node, and a refusal changes nothing."""

from uuid import uuid4

import pytest

from api.http.settings import HttpSettings
from tests.api.kafka.harness.raw_client import RawClient
from tests.clusters import RealCluster
from tests.waiting import until
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.raft_voters import AddRaftVoterRequest, RemoveRaftVoterRequest


@pytest.fixture
async def three(tmp_path):
    async with RealCluster(tmp_path, size=3, http=HttpSettings()) as made:
        await until(lambda: all(node.quorum.status().are_voters_logged for node in made.running_nodes))
        yield made


async def ask(cluster: RealCluster, method: str, path: str, body: object = None, *, node: int = 1) -> tuple[int, dict]:
    async with cluster.client.request(method, cluster.url(f"/v3/clusters/-/{path}", node=node), json=body) as answer:
        return answer.status, await answer.json()


async def has_voters(cluster: RealCluster, *voter_ids: int) -> None:
    await until(lambda: all(list(voter_ids) == node.quorum.status().voter_ids for node in cluster.running_nodes))


@pytest.mark.ci
async def test_voters_are_changed_by_hand_until_the_cluster_keeps_them_again(three):
    leader = three.running_nodes[0].quorum.leader_id
    other, last = sorted({1, 2, 3} - {leader})
    assert (await ask(three, "GET", "keeping"))[1]["wanted_voters"] == 3
    for _ in range(2):
        status, body = await ask(three, "DELETE", f"quorum/voters/{leader}", node=other)
        assert (status, body["voter_ids"]) == (200, [other, last])
    assert (await ask(three, "DELETE", f"quorum/voters/{other}", node=leader))[0] == 200
    status, body = await ask(three, "DELETE", f"quorum/voters/{last}")
    assert status == 409
    assert "last voter" in body["message"]
    assert [(await ask(three, "PUT", f"quorum/voters/{text}"))[0] for text in ("9", "one")] == [404, 400]
    await has_voters(three, last)
    assert (await ask(three, "GET", "keeping"))[1]["wanted_voters"] == 0

    assert (await ask(three, "PUT", "keeping", {"wanted_voters": 2}))[0] == 400
    assert (await ask(three, "PUT", "keeping", {"wanted_voters": 3}))[0] == 200
    await has_voters(three, 1, 2, 3)


async def test_kafkas_apis_change_a_voter_only_with_its_directory_id(three):
    client = await RawClient.connect(three.members[1].listener.port)
    node_id = max({2, 3} - {three.running_nodes[0].quorum.leader_id})
    own, cluster_id = three.members[node_id].node.quorum.status().directory_id, three.cluster_id

    async def remove(*arguments) -> ErrorCode:
        return (await client.ask(ApiKey.REMOVE_RAFT_VOTER, RemoveRaftVoterRequest(*arguments), 0)).error_code

    async def add(directory_id, version: int) -> ErrorCode:
        request = AddRaftVoterRequest(cluster_id, 30_000, node_id, directory_id)
        return (await client.ask(ApiKey.ADD_RAFT_VOTER, request, version)).error_code

    try:
        assert await add(own, 0) == ErrorCode.DUPLICATE_VOTER
        assert await remove("another", node_id, own) == ErrorCode.INCONSISTENT_CLUSTER_ID
        assert await remove(cluster_id, node_id, uuid4()) == ErrorCode.VOTER_NOT_FOUND
        assert await remove(None, node_id, own) == ErrorCode.NONE
        assert await remove(None, node_id, own) == ErrorCode.VOTER_NOT_FOUND
        assert await add(uuid4(), 1) == ErrorCode.INVALID_REQUEST
        await has_voters(three, *sorted({1, 2, 3} - {node_id}))
        assert await add(own, 1) == ErrorCode.NONE
        await has_voters(three, 1, 2, 3)
    finally:
        client.close()
