"""Parts of responses that depend on a permission, which the matrix of `test_rights_matrix.py` does not compare."""

from contextlib import closing

import pytest
import pytest_asyncio

from metadata.access.acls import Operation, ResourceType
from tests.api.http.harness.queues import HttpQueue
from tests.api.http.harness.real_groups import group_cluster
from tests.api.kafka.harness.rights import CLOSED, allow, connect_as, coordinate, deny, set_acls
from wire.errors import ErrorCode
from wire.messages import API, ApiKey
from wire.messages.delete_topics import DeleteTopicState
from wire.messages.describe_share_group_offsets import RequestGroup
from wire.messages.describe_topic_partitions import TopicRequest

pytestmark = pytest.mark.asyncio(loop_scope="module")

TOPIC, GROUP = ResourceType.TOPIC, ResourceType.GROUP
EVERYTHING = [allow("*", Operation.ALL, kind, "*") for kind in (TOPIC, GROUP)]
READ_AND_DESCRIBE = 1 << 3 | 1 << 8
"""The bits of Kafka's codes for these operations."""


class World:
    """One node with a topic and a group of each type."""

    async def begin(self, api):
        self.node = api.cluster.running_nodes[0]
        self.listener = api.cluster.nodes[0].clients
        await set_acls(self.node, *EVERYTHING)
        await coordinate(self.node)
        queue = await HttpQueue(api).create("job")
        await queue.acquire(timeout=30_000)
        self.topic, self.queue = queue.topic, queue.name
        await api.commit("classic", {(self.topic.name, 0): 0})
        member = {"rebalance_timeout_ms": 1000, "subscribed_topic_names": [self.topic.name], "topic_partitions": []}
        joined = await self.ask(ApiKey.CONSUMER_GROUP_HEARTBEAT, "consumer", "member", 0, **member)
        assert joined.error_code == 0

    async def ask(self, key, *values, version=None, **fields):
        with closing(await connect_as(self.listener, "alice")) as client:
            return await client.ask(key, API[key].request(*values, **fields), version)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def world(tmp_path_factory):
    async with group_cluster(tmp_path_factory.mktemp("withheld"), size=1, settings=CLOSED) as api:
        made = World()
        await made.begin(api)
        yield made


async def test_a_description_names_only_the_operations_that_the_client_may_do(world):
    await set_acls(world.node, *(allow("alice", Operation.READ, kind, "*") for kind in (TOPIC, GROUP)))
    for key, name in (
        (ApiKey.DESCRIBE_GROUPS, "classic"),
        (ApiKey.CONSUMER_GROUP_DESCRIBE, "consumer"),
        (ApiKey.SHARE_GROUP_DESCRIBE, world.queue),
    ):
        (group,) = (await world.ask(key, [name], include_authorized_operations=True)).groups
        assert (group.error_code, group.authorized_operations) == (0, READ_AND_DESCRIBE), key
    (topic,) = (await world.ask(ApiKey.DESCRIBE_TOPIC_PARTITIONS, [TopicRequest(world.topic.name)])).topics
    assert topic.topic_authorized_operations == READ_AND_DESCRIBE


@pytest.mark.parametrize(("operation", "bits"), [(Operation.DESCRIBE, 1 << 8), (Operation.CREATE, 0)])
async def test_the_operations_on_the_cluster_are_shown_only_with_describe(world, operation, bits):
    await set_acls(world.node, allow("alice", operation, ResourceType.CLUSTER))
    answer = await world.ask(ApiKey.DESCRIBE_CLUSTER, include_cluster_authorized_operations=True)
    assert answer.cluster_authorized_operations == bits


async def test_all_offsets_of_a_group_leave_out_a_hidden_topic(world):
    for denials, count in ([], 1), ([deny("alice", Operation.DESCRIBE, TOPIC, world.topic.name)], 0):
        await set_acls(world.node, *EVERYTHING, *denials)
        classic = await world.ask(ApiKey.OFFSET_FETCH, "classic", topics=None, version=7)
        (share,) = (await world.ask(ApiKey.DESCRIBE_SHARE_GROUP_OFFSETS, [RequestGroup(world.queue, None)])).groups
        assert [(one.error_code, len(one.topics)) for one in (classic, share)] == [(0, count)] * 2


async def test_a_refused_deletion_by_id_names_the_topic_only_with_describe(world):
    wanted = DeleteTopicState(name=None, topic_id=world.topic.topic_id)
    for acls, name in ([allow("alice", Operation.DESCRIBE, TOPIC, "*")], world.topic.name), ([], None):
        await set_acls(world.node, *acls)
        (refused,) = (await world.ask(ApiKey.DELETE_TOPICS, topics=[wanted], version=6)).responses
        assert (refused.error_code, refused.name) == (ErrorCode.TOPIC_AUTHORIZATION_FAILED, name)
