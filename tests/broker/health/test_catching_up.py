"""A rolling restart waits until a restarted node has caught up, and for nothing else (L5)."""

from uuid import UUID

import pytest
from msgspec import structs

from api.http.settings import HttpSettings
from broker.health.catching_up import CatchingUp
from broker.replication.fetchers import Fetchers
from metadata.delta import Delta
from metadata.image import Broker, Endpoint, Image, Partition, Topic
from tests.broker.nodes import ready
from tests.clusters import RealCluster
from tests.waiting import until

AT = Endpoint("127.0.0.1", 1)
BEHIND = Partition(replicas=(1, 2, 3), in_sync_replicas=(2, 3), leader=2, leader_broker_epoch=0)
IN_SYNC = structs.replace(BEHIND, in_sync_replicas=(1, 2, 3))
LEADERLESS = structs.replace(BEHIND, in_sync_replicas=(), leader=-1)


def image(*partitions: Partition, fenced: int = 0) -> Image:
    brokers = [
        Broker(broker_id=n, epoch=0, incarnation_id=UUID(int=n), directory_ids=(), http=AT, peer=AT, fenced=n == fenced)
        for n in (1, 2, 3)
    ]
    topics = [Topic(topic_id=UUID(int=9), name="pay", partitions=partitions)] if partitions else []
    return Image.of("c", 5, applied_index=1, topics=topics, brokers=brokers, answers={})


def test_each_replica_must_have_been_in_sync_once_but_not_all_at_once():
    broker = CatchingUp(1)
    assert broker.reasons(image(BEHIND, BEHIND)) == ["not in sync yet: pay-0 and 1 more"]
    assert broker.reasons(image(IN_SYNC, BEHIND)) == ["not in sync yet: pay-1"]
    assert broker.reasons(image(BEHIND, IN_SYNC)) == []


@pytest.mark.parametrize(
    "later",
    [
        image(LEADERLESS),
        image(BEHIND, fenced=2),
        image(structs.replace(BEHIND, replicas=(2, 3))),
        image(structs.replace(BEHIND, adding_replicas=(1,))),
        image(structs.replace(BEHIND, in_sync_replicas=(1, 2)), fenced=3),
        image(),
    ],
    ids=["no leader", "the leader is down", "moved away", "being added", "another node is down", "deleted"],
)
def test_a_broker_waits_only_for_what_it_can_copy_and_is_needed_for(later):
    broker = CatchingUp(1)
    assert broker.reasons(image(BEHIND))
    assert broker.reasons(later) == []


def test_a_partition_counts_when_it_gets_its_leader():
    broker = CatchingUp(1)
    assert broker.reasons(image(LEADERLESS)) == []
    assert broker.reasons(image(BEHIND))


@pytest.mark.parametrize("fenced", [1, 3])
def test_only_its_own_fence_makes_a_broker_catch_up_again(fenced):
    broker = CatchingUp(1)
    assert broker.reasons(image(IN_SYNC)) == []
    broker.on_image_change(image(BEHIND, fenced=fenced), Delta(changed_brokers=frozenset((fenced,))))
    assert bool(broker.reasons(image(BEHIND))) == (fenced == 1)


@pytest.mark.ci
async def test_a_restarted_node_is_ready_before_it_has_caught_up(tmp_path, monkeypatch):
    async def status(path: str) -> int:
        async with cluster.client.get(cluster.url(path, node=3)) as answer:
            return answer.status

    async with RealCluster(tmp_path, 3, http=HttpSettings()) as cluster:
        topic = await cluster.create(replicas=3)
        await cluster.members[3].leave()
        with monkeypatch.context() as patch:
            patch.setattr(Fetchers, "follow", lambda *_, **__: None)
            node = await ready((await cluster.start_node(3)).node)
            assert (await status("/readyz"), await status("/caughtupz")) == (200, 503)
        node._reconciler.reconcile_soon([(topic.topic_id, 0)])
        await until(lambda: 3 in node.image.partition(topic.topic_id, 0).in_sync_replicas)
        assert await status("/caughtupz") == 200
