"""L4: a node with a slow disk gives up what faster replicas can do without it, and gets it back when it is well."""

import threading
from types import SimpleNamespace

import pytest

from broker.disks import log_directories, sync_times
from broker.handovers import slow_disks, unfit_handover
from broker.health.cluster_health import recovering_disk_notices, slow_disk_reasons
from broker.machine import Machine
from broker.node import Node
from broker.replication.leader import FollowerFetch, PartitionLeader
from logstore.storage import PosixStorage
from metadata.broker_reports import BrokerReport, ClusterTroubles, DiskSpeed
from metadata.broker_settings import SLOW_DISK_HANDOVER
from metadata.deciding.disk_speeds import DiskSpeeds
from metadata.image import Partition
from metadata.requests import (
    AlterBrokerConfigsRequest,
    ConfigChange,
    CreateTopicRequest,
    ElectLeadersRequest,
    PartitionName,
)
from tests import clusters
from tests.clusters import RealCluster
from tests.metadata.harness.world import World, outcome
from tests.waiting import until
from wire.errors import ErrorCode


def disks_of(*syncs_ms, **of_slow):
    """The disks of brokers 1, 2 and so on; None: no time is known."""
    return tuple(
        DiskSpeed(broker_id=broker_id, path="/data", sync_ms=sync_ms, is_slow=True, **of_slow)
        if sync_ms > 500
        else DiskSpeed(broker_id=broker_id, path="/data", sync_ms=sync_ms)
        for broker_id, sync_ms in enumerate(syncs_ms, 1)
        if sync_ms is not None
    )


def wanted_in_sync(disks, in_sync, *, replicas=(1, 2, 3), minimum=1, removing=()):
    """What leader 1 wants after each follower has fetched at its end."""
    leader = PartitionLeader(
        broker_id=1,
        state=Partition(replicas=replicas, in_sync_replicas=in_sync, leader=1, removing_replicas=removing),
        min_in_sync_replicas=minimum,
        high_watermark=0,
        log_end_offset=0,
        durable_end_offset=0,
        lag_time_max_ms=30_000,
        now_ms=0,
        epoch_in_service=lambda _: 1,
        disk_speeds=lambda: DiskSpeeds(disks),
    )
    for broker_id in replicas[1:]:
        fetch = FollowerFetch(
            broker_id=broker_id, broker_epoch=1, leader_epoch=0, fetch_offset=0, last_fetched_epoch=-1
        )
        leader.on_fetch(fetch, SimpleNamespace(log_start_offset=0, log_end_offset=0), now_ms=0)
    change = leader.wanted_change(log_end_offset=0, now_ms=0)
    return in_sync if change is None else tuple(broker_id for broker_id, _ in change.in_sync_replicas)


ALL, FIVE = (1, 2, 3), (1, 2, 3, 4, 5)
STORIES = {
    "one slow disk leaves": (disks_of(2, 2, 1500), ALL, {}, (1, 2)),
    "it stays out although it has caught up": (disks_of(2, 2, 1500), (1, 2), {}, (1, 2)),
    "it stays out while it waits for its return": (disks_of(2, 2, 1500, well_in_ms=1), (1, 2), {}, (1, 2)),
    "it does not leave once its syncs are fast": (disks_of(2, 2, 1500, well_in_ms=1), ALL, {}, ALL),
    "it joins when it is needed": (disks_of(2, 2, 1500), (1,), {}, ALL),
    "two replicas stay": (disks_of(2, 1500), (1, 2), {"replicas": (1, 2)}, (1, 2)),
    "min.insync.replicas stay": (disks_of(2, 2, 1500), ALL, {"minimum": 3}, ALL),
    "a replica that is being removed is no help": (disks_of(2, 2, 1500), ALL, {"removing": (2,)}, ALL),
    "two slow disks of three stay": (disks_of(2, 1500, 1500), ALL, {}, ALL),
    "two slow disks of five leave": (disks_of(2, 1500, 2, 1500, 2), FIVE, {"replicas": FIVE}, (1, 3, 5)),
    "all disks are slow": (disks_of(600, 900, 1500), ALL, {}, ALL),
    "a disk without a time is not fast": (disks_of(2, None, 1500), ALL, {}, ALL),
    "nine times as slow is no reason to leave": (disks_of(2, 100, 900), ALL, {}, ALL),
    "nor to join": (disks_of(2, 100, 900), (1, 2), {}, (1, 2)),
    "the setting is off": (disks_of(2, 2, 1500, may_yield=False), (1, 2), {}, ALL),
}


@pytest.mark.parametrize("story", STORIES)
def test_a_slow_follower_is_in_sync_only_where_it_is_needed(story):
    disks, in_sync, options, wanted = STORIES[story]
    assert wanted_in_sync(disks, in_sync, **options) == wanted


BALANCED_MS = 310_000


class SlowDisks(World):
    """Three brokers, which report `disks`, and the topic `t` on 1, 2 and 3."""

    disks = ()

    def __init__(self):
        super().__init__(brokers=3)
        self.create("t", ALL)

    def elect(self, election, leader=None):
        names = (PartitionName(topic_id=self.image.topic("t").topic_id, partition=0),)
        return outcome(self.ask(ElectLeadersRequest(partitions=names, election=election, leader=leader)))

    def beat(self, broker_id, **requests):
        own = tuple(disk for disk in self.disks if disk.broker_id == broker_id)
        return super().beat(broker_id, report=BrokerReport(disk_speeds=own), **requests)

    def leader_after(self, passed_ms):
        self.pass_time(passed_ms, alive=ALL)
        return self.image.topic("t").partitions[0].leader


def test_no_election_gives_a_partition_to_a_slow_disk_until_it_is_well():
    world = SlowDisks()
    world.disks = disks_of(1500, 2, 2)
    world.leader_after(500)
    assert world.elect("DESIGNATED", 2) == ErrorCode.NONE
    assert world.elect("PREFERRED") == ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE
    assert world.elect("DESIGNATED", 1) == ErrorCode.INELIGIBLE_REPLICA
    assert world.leader_after(BALANCED_MS) == 2
    world.ask(CreateTopicRequest(name="new", partitions_count=3, replication_factor=3))
    assert 1 not in {state.leader for state in world.image.topic("new").partitions}
    world.disks = ()
    assert world.leader_after(BALANCED_MS) == 1


def test_the_successor_of_a_dead_leader_is_a_fast_replica():
    world = SlowDisks()
    world.disks = disks_of(2, 1500, 2)
    world.die(1)
    assert world.image.topic("t").partitions[0].leader == 3


@pytest.mark.parametrize(
    ("disks", "ending"),
    [
        (disks_of(2, 2, 1500), "wherever enough faster replicas remain"),
        (disks_of(2, 2, 1500, may_yield=False), f"{SLOW_DISK_HANDOVER}=false"),
        (disks_of(200, 200, 1500), "so this node keeps its leaderships"),
        (disks_of(900, 900, 1500), "node 3 needs 1.5 s for an fsync in /data): write less, or use faster disks"),
    ],
)
def test_health_names_the_disk_and_says_what_follows(disks, ending):
    brokers = {broker_id: SimpleNamespace(broker_id=broker_id, fenced=False) for broker_id in ALL}
    (reason,) = slow_disk_reasons(DiskSpeeds(disks), SimpleNamespace(brokers=brokers))
    assert reason.text.endswith(ending)
    assert not list(recovering_disk_notices(DiskSpeeds(disks)))


def test_a_new_controller_that_knows_no_disk_yet_does_not_bring_the_slow_one_back():
    clock = SimpleNamespace(monotonic_ms=lambda: 0)
    handover = slow_disks.SlowDisks(SimpleNamespace(clock=clock), SimpleNamespace(), None)
    handover.on_troubles(ClusterTroubles(disk_speeds=disks_of(2, 2, 1500)))
    handover.on_troubles(ClusterTroubles())
    assert handover.speeds.must_wait(3, behind=1)
    clock.monotonic_ms = lambda: slow_disks.REMEMBERED_MS
    handover.on_troubles(ClusterTroubles())
    assert not handover.speeds


def test_a_node_that_is_well_again_says_so_for_as_long_as_others_remember_that_it_was_slow():
    clock, directories = SimpleNamespace(monotonic_ms=lambda: 0), SimpleNamespace()
    handover = slow_disks.SlowDisks(SimpleNamespace(clock=clock), directories, None)
    for disks in (disks_of(2, 2, 1500), disks_of(2, 2, 2)):
        handover.on_troubles(ClusterTroubles(disk_speeds=disks))
    assert not handover.speeds
    assert directories.are_compared


class HangingStorage(PosixStorage):
    """Syncs of other threads than the loop's hang beneath `hanging` until `is_mended` is set."""

    hanging = "/nowhere"

    def __init__(self):
        self.is_mended, self._paths = threading.Event(), {}

    def open_read_only(self, path):
        self._paths[handle := super().open_read_only(path)] = path
        return handle

    def fsync(self, handle):
        if self._paths.pop(handle, "").startswith(self.hanging) and threading.current_thread().daemon:
            self.is_mended.wait(60)


@pytest.mark.ci
async def test_a_controller_with_one_hanging_directory_gives_up_everything_and_returns_without_writes(
    tmp_path, monkeypatch
):
    storage = HangingStorage()
    monkeypatch.setattr(clusters, "Node", lambda *parts: Node(*parts, Machine(storage=lambda: storage)))
    monkeypatch.setattr(log_directories, "TICK_S", 0.03)
    monkeypatch.setattr(unfit_handover, "PAUSE_S", 0.03)
    monkeypatch.setattr(slow_disks, "RESIGNS_EVERY_MS", 200)
    monkeypatch.setattr(slow_disks, "REMEMBERED_MS", 500)
    monkeypatch.setattr(sync_times, "FIRST_WAIT_MS", 100)
    cluster = RealCluster(tmp_path, 3, ["broker.heartbeat.interval.ms=50"])
    new_node = cluster.directories.node
    cluster.directories.node = lambda node_id, settings: new_node(
        node_id, [*settings, f"log.dirs={tmp_path}/{node_id}a,{tmp_path}/{node_id}b"]
    )
    async with cluster:
        await until(lambda: all(node.image.cluster_metadata_version >= 5 for node in cluster.running_nodes))
        await cluster.create(partitions=3, replicas=3)
        slow = next(node for node in cluster.running_nodes if node.quorum.is_leader)
        other = next(node for node in cluster.running_nodes if node is not slow)

        def in_sync_count():
            return sum(slow.broker_id in state.in_sync_replicas for state in other.image.topic("t").partitions)

        async def set_handover(value):
            change = ConfigChange(name=SLOW_DISK_HANDOVER, value=value)
            await other.admin(AlterBrokerConfigsRequest(broker_id=-1, changes=(change,)), timeout_s=30)

        try:
            storage.hanging = f"{tmp_path}/{slow.broker_id}b"
            slow._directories._directories[1].probe()
            await until(lambda: not in_sync_count() and not slow.quorum.is_leader, "everything given up")
            await until(lambda: f"{storage.hanging} takes" in other.health().reasons[0], "the disk named")
            assert [state.is_slow for state in slow.directory_states()] == [False, True]
            await set_handover("false")
            await until(lambda: in_sync_count() == 3, "back in sync by the setting")
            await set_handover("true")
            await until(lambda: not in_sync_count(), "left again")
        finally:
            storage.is_mended.set()
        await until(lambda: other.health().healthy and not other.health().notices, "well again")
        await until(lambda: not any(node._directories.are_compared for node in cluster.running_nodes), "no probes")
