"""A running node finds damage in the quorum's files, and writes them again from its memory (S16)."""

import errno
import threading

import pytest

from kraft import raft_member
from kraft.core_status import status_of
from kraft.errors import DamagedError
from kraft.files.disk import PosixDisk
from tests.kraft.quorum_clusters import ThreadCluster
from tests.kraft.simulated_cluster import simulated
from tests.waiting import until

FILES = ["journal", "snapshot", "term-and-vote"]
SNAPSHOTS = {"snapshot_entries": 8, "retained_entries": 0}


def commit_past_a_snapshot(cluster):
    for number in range(10):
        cluster.commit(b"%d" % number)
    cluster.converge()


def damage(disk, name, how="flip"):
    data = disk.read(name)
    if how == "delete":
        disk.remove(name)
    else:
        flipped = data[:30] + bytes([data[30] ^ 1]) + data[31:] if len(data) > 30 else bytes(len(data))
        disk.overwrite(name, {"flip": flipped, "truncate": data[:-1], "extend": data + b"?"}[how])


def reread(cluster, node_id):
    core = cluster.core(node_id)
    core.damaged_files |= core.find_damage(core.files)
    cluster.tick(cluster.nodes[node_id])


def promises_of(core):
    return core.journal.getCurrentTerm(), core.journal.getVotedForNodeId(), core.journal.last_index


@pytest.mark.parametrize("how", ["flip", "truncate", "delete", "extend"])
@pytest.mark.parametrize("name", FILES)
def test_s16_a_file_that_is_damaged_on_all_voters_is_written_again_and_survives_a_power_failure(name, how):
    with simulated(3, **SNAPSHOTS) as cluster:
        commit_past_a_snapshot(cluster)
        for node in cluster.running:
            damage(node.disk, name, how)
        cluster.commit(b"after-the-damage")
        for node_id in cluster.nodes:
            reread(cluster, node_id)
            assert status_of(cluster.core(node_id)).repaired_file == name
            before = promises_of(cluster.core(node_id))
            cluster.crash(node_id)
            assert promises_of(cluster.start(node_id)) == before
        cluster.converge()
        cluster.check_acknowledged()


@pytest.mark.parametrize("name", FILES)
def test_a_clean_stop_writes_a_damaged_file_again(name):
    with simulated(1, **SNAPSHOTS) as cluster:
        commit_past_a_snapshot(cluster)
        damage(cluster.nodes[1].disk, name)
        cluster.core(1).close()
        cluster.crash(1)
        cluster.start(1)
        cluster.check_acknowledged()


def test_intact_files_and_files_that_were_replaced_during_the_check_are_not_reported():
    with simulated(1, **SNAPSHOTS) as cluster:
        commit_past_a_snapshot(cluster)
        core = cluster.core(1)
        earlier = core.files
        assert core.find_damage(earlier) == set()
        cluster.commit(*(b"later-%d" % number for number in range(10)))
        core.damaged_files |= core.find_damage(earlier)
        assert core.damaged_files
        cluster.tick(cluster.nodes[1])
        assert (status_of(core).repaired_file, core.damaged_files) == (None, set())


@pytest.mark.parametrize("how", ["flip", "delete"])
def test_a_leader_with_a_damaged_snapshot_sends_a_new_one_to_a_voter_that_rejoins(how):
    with simulated(3, **SNAPSHOTS) as cluster:
        commit_past_a_snapshot(cluster)
        leader = cluster.leader()
        damage(cluster.nodes[leader].disk, "snapshot", how)
        cluster.wipe(follower := leader % 3 + 1)
        cluster.start(follower)
        cluster.reconnect(leader, follower)
        cluster.converge()
        cluster.check_acknowledged()
        assert (cluster.leader(), status_of(cluster.core(leader)).repaired_file) == (leader, "snapshot")


@pytest.mark.parametrize("name", FILES)
def test_a_node_with_a_full_disk_keeps_running_until_it_can_write_its_damaged_file(name):
    with simulated(1, **SNAPSHOTS) as cluster:
        commit_past_a_snapshot(cluster)
        core, disk = cluster.core(1), cluster.nodes[1].disk
        damage(disk, name)
        disk.free_bytes = 10
        reread(cluster, 1)
        assert (core.failure, status_of(core).repair_failure) == (None, f"{name} (No space left on device)")
        assert disk.read(f"{name}.new") == b""
        disk.heal()
        cluster.commit(b"still-running")
        cluster.run_until(lambda: status_of(core).repair_failure is None)
        cluster.crash(1)
        cluster.start(1)
        cluster.converge()
        cluster.check_acknowledged()


def test_s16_no_file_is_written_again_after_a_failed_sync():
    with simulated(1, **SNAPSHOTS) as cluster:
        commit_past_a_snapshot(cluster)
        core, disk = cluster.core(1), cluster.nodes[1].disk
        disk.sync_fails = True
        cluster.propose(1, b"never-synced")
        cluster.run_until(lambda: core.failure is not None)
        disk.heal()
        damage(disk, "snapshot")
        reread(cluster, 1)
        core.close()
        with pytest.raises(DamagedError, match="snapshot"):
            cluster.start(1)


@pytest.fixture
async def leader(tmp_path, monkeypatch):
    monkeypatch.setattr(raft_member, "REREAD_INTERVAL_S", 0.01)
    cluster = ThreadCluster(tmp_path, voters=1)
    await cluster.start(1)
    yield await cluster.leader()
    await cluster.stop_all()


async def test_commits_continue_while_the_hourly_check_waits_for_an_unreadable_file(leader, monkeypatch):
    is_reading, has_failed, real_read = threading.Event(), threading.Event(), PosixDisk.read

    def read(disk, name):
        if name != "journal" or has_failed.is_set():
            return real_read(disk, name)
        is_reading.set()
        has_failed.wait(30)
        raise OSError(errno.EIO, "Input/output error")

    monkeypatch.setattr(PosixDisk, "read", read)
    await until(is_reading.is_set)
    try:
        await leader.propose(b"meanwhile", timeout_s=20)
    finally:
        has_failed.set()
    await until(lambda: leader.status().repaired_file == "journal")
