"""A broker that the cluster has removed comes back with its disk: it joins, and deletes no record (S21)."""

from uuid import UUID

import pytest
from msgspec import structs

from metadata.directory_proofs import DirectoryProof, Position, is_of_removed_broker
from metadata.image import Image, Timeline
from metadata.requests import DeleteTopicRequest, UnregisterBrokerRequest
from tests.broker.nodes import ready, send, set_aside
from tests.clusters import RealCluster
from tests.waiting import until


@pytest.mark.ci
async def test_a_removed_broker_joins_again_and_sets_its_records_aside(tmp_path):
    async with RealCluster(tmp_path, 3) as cluster:
        first = cluster.members[1].node
        await until(lambda: first.image.timelines)
        topic = await cluster.create(replicas=3)
        await send(cluster.leader(topic).node.replica(topic.topic_id, 0), b"kept")
        await cluster.members[3].leave()
        await until(lambda: first.image.brokers[3].fenced)
        await first.admin(DeleteTopicRequest(topic_id=topic.topic_id), timeout_s=30)
        await first.admin(UnregisterBrokerRequest(broker_id=3), timeout_s=30)
        await ready((await cluster.start_node(3)).node)
        assert set_aside(cluster.directories[3] / "data") == [b"kept"]


@pytest.mark.parametrize(
    ("positions", "is_removed"),
    [
        ([(1, 10)], True),
        ([(1, 10), (None, 0)], True),
        ([(1, 11)], False),
        ([(2, 5)], False),
        ([(None, 0)], False),
        ([(1, 10), (2, 5)], False),
        ([], False),
    ],
)
def test_only_metadata_that_descends_from_the_directories_proves_a_removal(positions, is_removed):
    timelines = (Timeline(timeline_id=UUID(int=1), after_index=2),)
    image = structs.replace(Image.empty("c"), applied_index=10, timelines=timelines)
    proofs = [
        DirectoryProof(position=Position(index=at, timeline_id=line and UUID(int=line))) for line, at in positions
    ]
    assert is_of_removed_broker(image, proofs) == is_removed
