"""S20: a node whose clock is far from the majority's uses the majority's time and deletes nothing by time."""

from types import SimpleNamespace

import pytest
from msgspec import UNSET

from api.faults.parent_process import MovedClock
from broker.clock_check import CONFIRMED_MS, NOTHING_IS_OLD_MS, ClockCheck
from broker.disks.log_cleaning import LogCleaning
from broker.health.trouble_reasons import NodeView, clock_reasons
from broker.machine import THIS_MACHINE, Machine
from broker.node import Node
from logstore.log_config import LogConfig
from logstore.set_aside import TRUNCATED_TAILS, tail_folder
from metadata.answers import HeartbeatAnswer
from metadata.broker_reports import ClusterTroubles, WrongClock
from metadata.deciding.clock_comparison import READING_LASTS_MS, ClockComparison
from tests import clusters
from tests.api.http.harness.real_groups import group_cluster
from tests.clusters import RealCluster
from tests.waiting import until
from wire.record_batch import build_batch

NOW_MS = 1_800_000_000_000
MONTH_MS = 30 * 86_400_000


def compared(errors_ms, unfenced):
    comparison = ClockComparison()
    for broker_id, error_ms in errors_ms.items():
        comparison.note(broker_id, wall_ms=NOW_MS + error_ms, now_ms=0)
    return comparison.compare(unfenced, 0)


@pytest.mark.parametrize("error_ms", [MONTH_MS, -MONTH_MS])
def test_the_majority_decides(error_ms):
    assert compared({1: 0, 2: error_ms, 3: 0}, [1, 2, 3]) == (NOW_MS, (WrongClock(2, error_ms),))


def test_the_first_brokers_that_reach_a_new_controller_are_no_majority():
    assert compared({1: MONTH_MS, 2: MONTH_MS}, [1, 2, 3, 4, 5]) == compared({1: MONTH_MS}, [1]) == (None, ())


def test_two_running_nodes_decide_if_they_agree_and_are_both_named_if_not():
    assert compared({1: 0, 2: 0}, [1, 2]) == (NOW_MS, ())
    majority_ms, wrong_clocks = compared({1: 0, 2: MONTH_MS}, [1, 2])
    (reason,) = clock_reasons(ClusterTroubles(wrong_clocks=wrong_clocks), NodeView(node_id=1, voters=()))
    assert majority_ms is None
    assert reason.text.startswith("the clocks of nodes 1, 2 are minutes apart, and no majority agrees")


def test_a_node_that_has_stopped_is_forgotten():
    comparison = ClockComparison()
    comparison.note(3, wall_ms=NOW_MS + MONTH_MS, now_ms=0)
    for broker_id in (1, 2):
        comparison.note(broker_id, wall_ms=NOW_MS, now_ms=READING_LASTS_MS)
    assert comparison.compare([1, 2], READING_LASTS_MS) == (NOW_MS, ())


class Clock:
    passed_ms = error_ms = 0

    def wall_ms(self):
        return NOW_MS + self.passed_ms + self.error_ms

    def monotonic_ms(self):
        return self.passed_ms


def check_of(clock, *, brokers=3, is_registered=True):
    image = SimpleNamespace(brokers=range(brokers))
    return ClockCheck(1, clock, image=lambda: image, is_registered=lambda: is_registered)


def answer(majority_ms):
    return HeartbeatAnswer(index=1, is_caught_up=True, is_fenced=False, should_shut_down=False, majority_ms=majority_ms)


def test_the_last_comparison_serves_without_a_controller_and_shows_a_jump_at_once():
    clock = Clock()
    check = check_of(clock)
    assert check.deletion_ms() == NOTHING_IS_OLD_MS
    check.on_answer(answer(NOW_MS))
    check.on_answer(answer(UNSET))
    clock.passed_ms = MONTH_MS
    assert (check.deletion_ms(), check.wrong_clock()) == (NOW_MS + MONTH_MS, None)
    clock.error_ms = 180_000
    assert (check.deletion_ms(), check.wrong_clock()) == (NOTHING_IS_OLD_MS, WrongClock(1, 180_000))


def test_a_small_cluster_compares_nothing_but_an_image_from_before_the_start_does_not_prove_it_small():
    check = check_of(Clock(), brokers=2)
    assert (check.reading(), check.deletion_ms()) == (UNSET, NOW_MS)
    assert check_of(Clock(), is_registered=False, brokers=2).deletion_ms() == NOTHING_IS_OLD_MS


def test_with_a_wrong_clock_compaction_keeps_tombstones_and_dates_horizons_by_the_majority():
    clock = Clock()
    check, clock.error_ms = check_of(clock), -MONTH_MS
    cleaning = LogCleaning(
        None, directories=None, image=None, machine=THIS_MACHINE, clock_check=check, short_disks=None
    )
    log, lagging = (SimpleNamespace(config=LogConfig(min_compaction_lag_ms=lag_ms)) for lag_ms in (0, 1000))
    assert cleaning._terms(log) is None
    check.on_answer(answer(NOW_MS))
    assert (cleaning._terms(log), cleaning._terms(lagging)) == ((NOW_MS, False), None)
    cleaning.close()


@pytest.mark.ci
async def test_a_node_that_is_a_month_ahead_deletes_by_size_only_until_a_majority_follows(tmp_path, monkeypatch):
    monkeypatch.setattr(clusters, "Node", lambda *parts: Node(*parts, Machine(clock=MovedClock())))
    async with RealCluster(tmp_path, 3, ["broker.heartbeat.interval.ms=50"]) as cluster:
        by_time = await cluster.create("by-time", replicas=3, retention_ms="86400000")
        by_size = await cluster.create("by-size", replicas=3, retention_bytes="0")
        for topic in (by_time, by_size):
            leader = cluster.leader(topic).node
            batch = bytearray(build_batch([(None, b"x", (), leader.clock.wall_ms())]))
            await leader.replica(topic.topic_id, 0).append(batch, acks=-1, timeout_ms=30_000)
        wrong = cluster.leader(by_time).node
        right = next(node for node in cluster.running_nodes if node is not wrong)
        logs = [wrong.replica(topic.topic_id, 0).log for topic in (by_time, by_size)]
        await until(lambda: all(log.high_watermark for log in logs) and wrong.clock_check.majority_ms())

        wrong.machine.clock.ahead_ms = MONTH_MS
        logs[1].is_follower = False  # whichever node leads that topic
        wrong.apply_retention()
        await until(lambda: not any(log.waiting_starts for log in logs))
        assert [log.log_start_offset for log in logs] == [0, 1]
        reason = f"the clock of node {wrong.broker_id} is 30 days ahead of the majority's"
        await until(lambda: all(reason in " ".join(node.health().reasons) for node in cluster.running_nodes))

        right.machine.clock.ahead_ms = MONTH_MS
        await until(lambda: logs[0].log_start_offset == 1, "the retention that had to wait")


async def test_offsets_expire_only_by_a_clock_that_is_right(tmp_path, monkeypatch):
    monkeypatch.setattr(clusters, "Node", lambda *parts: Node(*parts, Machine(clock=MovedClock())))
    async with group_cluster(tmp_path, size=1, settings=["offsets.retention.minutes=10080"]) as api:
        await api.ready("t", 1)
        await api.commit("g", {("t", 0): 0})
        (node,) = api.cluster.running_nodes
        node.machine.clock.ahead_ms = MONTH_MS
        for deletion_ms, kept in ((NOTHING_IS_OLD_MS, True), (node.clock.wall_ms(), False)):
            monkeypatch.setattr(node.clock_check, "deletion_ms", lambda now_ms=deletion_ms: now_ms)
            await node.groups.expire_offsets()
            assert any("g" in shard.groups for shard in node.groups._shards.values()) == kept


def one_compared_node(tmp_path, monkeypatch):
    """A cluster of one node, which takes the time of the majority from the test."""
    monkeypatch.setattr(clusters, "Node", lambda *parts: Node(*parts, Machine(clock=MovedClock())))
    monkeypatch.setattr(ClockCheck, "_is_compared", lambda _: True)
    return RealCluster(tmp_path, 1)


async def append_now(node, topic):
    batch = bytearray(build_batch([(None, b"x" * 5000, (), node.clock.wall_ms())]))
    return await node.replica(topic.topic_id, 0).append(batch, acks=-1, timeout_ms=30_000)


async def test_truncated_tails_and_parts_of_segments_on_a_full_disk_go_only_by_a_right_clock(tmp_path, monkeypatch):
    async with one_compared_node(tmp_path, monkeypatch) as cluster:
        topic = await cluster.create(retention_ms="86400000", segment_ms=str(2 * MONTH_MS))
        (node,) = cluster.running_nodes
        (directory,) = node._directories._directories
        node.clock_check.on_answer(answer(node.clock.wall_ms()))
        tail = tmp_path / directory.path / tail_folder(node.clock.wall_ms())
        tail.mkdir(parents=True)
        await append_now(node, topic)
        node.machine.clock.ahead_ms = MONTH_MS
        await append_now(node, topic)
        monkeypatch.setattr(directory._flusher, "submit", lambda task: task())  # so that a deletion is seen at once
        for is_right in (False, True):
            node.apply_retention()
            assert tail.exists() != is_right
            node._directories.space._full[directory] = []
            assert bool(await node._directories.space._shortenable(directory)) == is_right
            node.clock_check.on_answer(answer(node.clock.wall_ms()))
        monkeypatch.undo()


async def test_a_node_that_is_behind_dates_truncated_tails_by_the_majority(tmp_path, monkeypatch):
    async with one_compared_node(tmp_path, monkeypatch) as cluster:
        topic = await cluster.create()
        (node,) = cluster.running_nodes
        await append_now(node, topic)
        earliest = tail_folder(node.clock.wall_ms() - 1000)
        node.clock_check.on_answer(answer(node.clock.wall_ms()))
        node.machine.clock.ahead_ms = -MONTH_MS
        replica = node.replica(topic.topic_id, 0)
        replica.resign()
        folder = replica.truncate_fully_and_start_at(5, keeps_as_tail=True)
        assert earliest < folder[folder.index(TRUNCATED_TAILS) :]


async def test_a_leader_that_is_behind_takes_the_time_of_an_append_from_the_majority(tmp_path, monkeypatch):
    async with one_compared_node(tmp_path, monkeypatch) as cluster:
        topic = await cluster.create(message_timestamp_type="LogAppendTime")
        (node,) = cluster.running_nodes
        earliest_ms = node.clock.wall_ms() - 1000
        node.clock_check.on_answer(answer(node.clock.wall_ms()))
        node.machine.clock.ahead_ms = -MONTH_MS
        assert earliest_ms < (await append_now(node, topic)).timestamp_ms


@pytest.mark.parametrize(("error_ms", "dated_ms"), [(-MONTH_MS, 0), (-1000, -1000), (1000, 1000)])
def test_a_clock_that_is_far_behind_is_replaced_at_once(error_ms, dated_ms):
    clock = Clock()
    check = check_of(clock)
    assert check.certain_ms() is None
    check.on_answer(answer(NOW_MS))
    clock.error_ms = error_ms
    assert check.wall_ms() == check.certain_ms() == NOW_MS + dated_ms


def test_a_clock_that_seems_to_be_ahead_is_replaced_only_when_later_answers_confirm_it():
    """The monotonic clock stands still while a machine is suspended, so the majority's time may be what is behind."""
    clock = Clock()
    check = check_of(clock)
    check.on_answer(answer(NOW_MS))
    clock.error_ms = MONTH_MS
    check.on_answer(answer(NOW_MS))
    clock.passed_ms = CONFIRMED_MS
    check.on_answer(answer(UNSET))
    now_ms = NOW_MS + CONFIRMED_MS
    assert (check.wall_ms(), check.certain_ms(), check.is_surely_wrong) == (now_ms + MONTH_MS, now_ms, False)
    check.on_answer(answer(now_ms))
    assert (check.wall_ms(), check.certain_ms(), check.is_surely_wrong) == (now_ms, now_ms, True)
    check.on_answer(answer(now_ms + MONTH_MS))
    assert (check.wall_ms(), check.is_surely_wrong) == (now_ms + MONTH_MS, False)


def test_a_node_that_starts_with_a_clock_that_is_ahead_believes_the_first_answer():
    clock = Clock()
    check, clock.error_ms = check_of(clock), MONTH_MS
    check.on_answer(answer(NOW_MS))
    assert check.wall_ms() == NOW_MS
