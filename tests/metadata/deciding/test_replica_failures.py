"""Elections after crashes of all eligible replicas (S29), and after an error of the last replica's disk (S30)."""

import pytest
from msgspec import structs

from metadata.codec import encode_snapshot
from metadata.commands import SetMetadataVersion
from metadata.deciding.crash_elections import CrashElections, best_replica
from metadata.deciding.recovery_plan import LogEnd
from metadata.image import SyncedEnd
from metadata.requests import ElectLeadersRequest, LostReplicasRequest, ReturnedReplicasRequest
from tests.metadata.harness.world import SESSION_MS, World, an_id


def world_at(version: int = 7, minimum: int = 2) -> World:
    world = World(brokers=3)
    world.propose(SetMetadataVersion(expected_version=1, version=version, secret=bytes(16)))
    world.create("pay", (1, 2, 3), min_insync_replicas=str(minimum))
    return world


def restart(world: World, broker_id: int, crash: str = "plain") -> None:
    world.start(broker_id, incarnation=world.image.applied_index, clean=False, crash=crash)


def log(end_offset: int, last_epoch: int = 1, size_bytes: int = 1, *, is_intact: bool = True) -> LogEnd:
    facts = {"last_epoch": last_epoch, "end_offset": end_offset, "size_bytes": size_bytes}
    return LogEnd(topic_id=an_id(1), topic_name="pay", partition=0, is_intact=is_intact, **facts)


def compare(world: World, elections: CrashElections, ends: dict[int, int], now_ms: int, damaged=()) -> int:
    """Hold the elections that are due, with these answers, and return the leader."""
    due = elections.due(world.image, world.controller.undecided, now_ms=now_ms, wait_ms=100)
    logs = {
        broker_id: dict.fromkeys(due, log(end, is_intact=broker_id not in damaged)) for broker_id, end in ends.items()
    }
    for command in elections.decide(
        world.controller.context(world.image, 0, new_id=an_id(0)), due, logs, now_ms=now_ms
    ):
        world.propose(command)
    return world.partition("pay").leader


@pytest.mark.parametrize("minimum", [1, 2])
def test_the_first_nodes_to_return_stay_eligible_and_wait_a_bounded_time_for_the_last(minimum):
    world, elections = world_at(minimum=minimum), CrashElections()
    world.new_controller()
    restart(world, 2)
    restart(world, 1, "doubtful")
    world.pass_time(SESSION_MS + 2000, alive=(1, 2))
    world.restore()
    assert [compare(world, elections, {1: 9, 2: 10}, now_ms) for now_ms in (0, 99, 100)] == [-1, -1, 2]


@pytest.mark.parametrize(("ends", "waits"), [({1: 9, 2: 9, 3: 9}, False), ({1: 9}, True)])
def test_a_doubt_outlives_a_second_crash_and_counts_only_without_a_comparison(ends, waits):
    world, elections = world_at(minimum=3), CrashElections()
    world.die(1, 2, 3)
    restart(world, 1, "doubtful")
    for broker_id in (1, 2, 3):
        restart(world, broker_id)
    assert [compare(world, elections, ends, now_ms) for now_ms in (0, 100)] == [-1 if waits else 1, 1]
    assert (bool(world.image.topic("pay").doubtful_epochs), world.image.losses) == (waits, ())


@pytest.mark.parametrize(("damaged", "is_in_doubt"), [({2, 3}, True), ({3}, False)])
def test_a_damaged_log_does_not_lead_and_clears_no_doubt_about_another_log(damaged, is_in_doubt):
    world = world_at(minimum=3)
    world.die(1, 2, 3)
    for broker_id in (1, 2, 3):
        restart(world, broker_id, "doubtful")
    assert compare(world, CrashElections(), {1: 9, 2: 9, 3: 10}, 0, damaged) == 1
    assert bool(world.image.topic("pay").doubtful_epochs) == is_in_doubt


def test_a_replica_that_has_not_crashed_leads_at_once():
    world = world_at(minimum=3)
    world.die(1, 2, 3)
    restart(world, 1)
    world.start(3, incarnation=2)
    assert world.leaders("pay") == [3]


def test_a_later_epoch_beats_a_longer_log_and_no_log_wins_that_ends_before_an_emptied_one():
    assert best_replica([1, 2], {1: log(20), 2: log(10, 2)}) == 2
    assert best_replica([1, 2], {1: log(9), 2: log(10, -1, 0)}) == 2
    assert best_replica([2, 1], {1: log(11), 2: log(10, -1, 0)}) == 1


def fail_disks(world: World, *broker_ids: int) -> None:
    key = world.image.topic_ids["pay"], 0
    for one in broker_ids:
        ends = ((*key, SyncedEnd(broker_id=one, end_offset=10, last_epoch=0)),)
        world.ask(
            LostReplicasRequest(
                broker_id=one, broker_epoch=world.epoch(one), loss="MISSING", replicas=(key,), synced_ends=ends
            )
        )


def report_return(world: World, broker_id: int, *, age: int = 0) -> int:
    replica = world.image.topic_ids["pay"], 0, world.partition("pay").partition_epoch - age
    world.ask(ReturnedReplicasRequest(broker_id=broker_id, broker_epoch=world.epoch(broker_id), replicas=(replica,)))
    return world.partition("pay").leader


def test_only_a_current_report_of_the_last_complete_replica_elects_it():
    world = world_at()
    fail_disks(world, 1, 3, 2, 1, 2)  # a report may come twice
    world.restore()
    assert [report_return(world, 1), report_return(world, 2, age=1), report_return(world, 2)] == [-1, -1, 2]


def test_a_replica_does_not_return_once_another_has_led():
    world = world_at()
    fail_disks(world, 1, 3, 2)
    world.ask(ElectLeadersRequest(election="UNCLEAN"))
    world.die(1)
    assert report_return(world, 2) == -1


def test_a_new_disk_that_fails_at_once_has_no_complete_replica():
    world = world_at()
    fail_disks(world, 1, 3)
    world.die(2)
    world.register(2, incarnation=2, directory=7)
    fail_disks(world, 2)
    assert world.image.topic("pay").offline_end(0) is None


def test_an_older_cluster_elects_as_before_and_stores_nothing_new():
    world = world_at(6, minimum=3)
    world.die(1, 2, 3)
    restart(world, 1, "doubtful")
    assert world.leaders("pay") == [1]
    fail_disks(world, 1, 2, 3)
    stored = b"".join(encode_snapshot(image) for image, _ in world.history)
    assert [word for word in (b"crash", b"doubtful", b"offline_ends") if word in stored] == []


def test_s29_a_gap_only_breaks_ties_between_logs():
    with_gap = structs.replace(log(10), has_gaps=True)
    assert [best_replica([1, 2], {1: with_gap, 2: log(end_offset)}) for end_offset in (9, 10)] == [1, 2]


@pytest.mark.parametrize(("minimum", "in_sync"), [(1, (1,)), (2, (1, 3))])
def test_s18_replicas_with_gaps_that_report_together_leave_the_partition_writable(minimum, in_sync):
    world = world_at(12, minimum)
    replicas = ((world.image.topic_ids["pay"], 0),)
    for one in (2, 3, 1):
        world.ask(
            LostReplicasRequest(
                broker_id=one, broker_epoch=world.image.brokers[one].epoch, loss="GAP", replicas=replicas
            )
        )
    assert (world.partition("pay").leader, world.partition("pay").in_sync_replicas) == (1, in_sync)
