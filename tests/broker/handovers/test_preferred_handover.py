"""After the cluster has moved a partition, its leader hands it to the preferred broker, even if an election is lost."""

import asyncio
from types import SimpleNamespace
from uuid import UUID

import pytest
from msgspec import structs

from broker.handovers import preferred_handover
from broker.handovers.preferred_handover import ATTEMPTS_MAX, PreferredHandover
from metadata.delta import Delta
from metadata.image import Partition
from tests.waiting import until

KEY = (UUID(int=1), 0)


class Cluster:
    """One partition that broker 1 leads while it moves to broker 2. The first elections of broker 2 are refused."""

    def __init__(self, refusals_count):
        self.state = Partition(replicas=(2, 1), in_sync_replicas=(1,), leader=1, adding_replicas=(2,))
        self.topics = {KEY[0]: SimpleNamespace(automatic_moves={0: "growth"})}
        self.replicas = {KEY: SimpleNamespace(is_leader=True)}
        self.elections_count, self._refusals_count = 0, refusals_count

    def partition(self, _topic_id, _index):
        return self.state

    async def transfer(self, by_successor):
        assert by_successor == {2: [self.replicas[KEY]]}
        self.elections_count += 1
        if self.elections_count > self._refusals_count:
            self.state = structs.replace(self.state, leader=2)
        return int(self.state.leader == 2)


@pytest.mark.parametrize(("refusals_count", "elections_count", "leader"), [(0, 1, 2), (2, 3, 2), (99, ATTEMPTS_MAX, 1)])
async def test_a_refused_election_is_repeated_a_few_times(monkeypatch, refusals_count, elections_count, leader):
    """The end of a growth raises every partition's epoch, so the quorum refuses an election that was under way."""
    monkeypatch.setattr(preferred_handover, "GATHER_S", 0)
    cluster, delta = Cluster(refusals_count), Delta(changed_partitions={KEY[0]: frozenset((0,))})
    handover = PreferredHandover(SimpleNamespace(image=cluster, broker_id=1), cluster, cluster)
    handover.on_image_change(cluster, delta)
    cluster.state = structs.replace(cluster.state, in_sync_replicas=(2, 1), adding_replicas=())
    handover.on_image_change(cluster, delta)
    running = asyncio.create_task(handover.run())
    await until(lambda: not handover._attempts_left)
    running.cancel()
    assert (cluster.elections_count, cluster.state.leader) == (elections_count, leader)
