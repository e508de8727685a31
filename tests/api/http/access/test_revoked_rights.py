"""A group loses a topic with the permission to read it, also in requests that have begun or do not name the topic.

The cluster has one node, because another leader would refuse the forwarded read, and so hide a missing check.
"""

import pytest
import pytest_asyncio

from broker.shares.context import ShareContext
from metadata.access.acls import Operation, ResourceType
from tests.api.http.harness.queues import HttpQueue
from tests.api.http.harness.real_groups import C, group_cluster
from tests.api.kafka.harness.rights import CLOSED, allow, deny, set_acls

pytestmark = pytest.mark.asyncio(loop_scope="module")

ALL_GROUPS, ALL_TOPICS = (allow("*", Operation.ALL, kind, "*") for kind in (ResourceType.GROUP, ResourceType.TOPIC))


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def api(tmp_path_factory):
    async with group_cluster(tmp_path_factory.mktemp("revoked"), size=1, settings=CLOSED) as made:
        yield made


@pytest_asyncio.fixture(loop_scope="module")
async def node(api):
    (only,) = api.cluster.running_nodes
    await set_acls(only, ALL_GROUPS, ALL_TOPICS)
    return only


async def revoke_reading(node, topic):
    await set_acls(node, ALL_GROUPS, ALL_TOPICS, deny("*", Operation.READ, ResourceType.TOPIC, topic))


def assert_lacks_read(answer):
    assert answer.status in (401, 403), answer
    assert "READ" in answer.body["message"]


async def test_a_consumer_instance_stops_reading_its_assignment(api, node):
    await api.cluster.create("t", 1, 1)
    await api.produce("t", 0, "secret")
    await api("POST", "/consumers/g", json={"name": "i", "auto.offset.reset": "earliest"})
    wanted = {"partitions": [{"topic": "t", "partition": 0}]}
    assert (await api("POST", "/consumers/g/instances/i/assignments", json=wanted)).status == 204
    await revoke_reading(node, "t")
    assert_lacks_read(await api("GET", "/consumers/g/instances/i/records?format=string&timeout=30000"))


async def test_a_job_that_was_locked_for_a_worker_meanwhile_goes_back_without_a_delivery(api, node, monkeypatch):
    queue, ask_leader = await HttpQueue(api).create("secret"), ShareContext.ask_leader

    async def revoke_after_the_lock(*arguments):
        response = await ask_leader(*arguments)
        if getattr(response, "jobs", None):
            await revoke_reading(node, queue.name)
        return response

    with monkeypatch.context() as patch:
        patch.setattr(ShareContext, "ask_leader", revoke_after_the_lock)
        assert_lacks_read(await queue.ask(timeout=30_000))
    await set_acls(node, ALL_GROUPS, ALL_TOPICS)
    assert [job["delivery_count"] for job in await queue.acquire(timeout=30_000)] == [1]


async def test_a_reset_of_all_offsets_needs_each_topic_of_the_group(api, node):
    await api.cluster.create("committed", 1, 1)
    await api.commit("reset", {("committed", 0): 0})
    await revoke_reading(node, "committed")
    answer = await api("POST", f"{C}/consumer-groups/reset/offsets:reset", json={"to": "latest"})
    assert_lacks_read(answer)
    assert "committed" not in answer.body["message"], "the refusal reveals a topic that the client has not named"


async def test_a_retry_of_a_chosen_dead_letter_needs_the_topic_of_its_job(api, node):
    queue = await HttpQueue(api).create("secret")
    await queue.acknowledge("reject", await queue.acquire(timeout=30_000))
    await queue.described(dead_count=1)
    await revoke_reading(node, queue.name)
    assert_lacks_read(await api("POST", f"{queue.path}/dead-letters:retry", json={"letters": [{"offset": 0}]}))
