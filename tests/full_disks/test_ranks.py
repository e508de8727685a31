"""A full disk refuses new work, and still takes the records that let others leave it (L12)."""

import pytest

from logstore.last_space import Rank, left_bytes
from tests.full_disks.harness.small_disks import MIB, small_disks
from tests.schedules.sites import HOUR_S, eventually
from tests.waiting import until

SHARES = ["log.dir.shared.percent=10"]


def test_l12_the_ranks_leave_what_the_manual_says():
    assert [left_bytes(rank, 64 * MIB) / MIB for rank in Rank] == [64, 48, 32, 16, 8]


@pytest.mark.parametrize("reserved_bytes", [0, 1, 4 * MIB, 16 * MIB, 17 * MIB, 1 << 40])
def test_l12_no_rank_is_refused_before_an_earlier_one(reserved_bytes):
    left = [left_bytes(rank, reserved_bytes) for rank in Rank]
    assert left == sorted(left, reverse=True)
    assert left[Rank.NEW_WORK] == reserved_bytes
    assert left[Rank.COORDINATION] == min(reserved_bytes, 16 * MIB)


async def reject_next(disks):
    """Reject one job. A handover on a full disk may end its first lock."""

    async def has_rejected():
        body = {"topics": ["jobs"], "max_records": 1, "timeout": 1000}
        jobs = (await disks.http("POST", "/share-groups/jobs/records:acquire", json=body))["records"]
        body = {"reject": [job["receipt"] for job in jobs]}
        return jobs and (await disks.http("POST", "/share-groups/jobs/records:acknowledge", json=body))["successes"]

    await eventually(has_rejected)


async def wait_for_letters(disks, count):
    """Wait until the queue knows that it has written them. A handover before that may write a second copy."""

    async def has_them():
        queue = await disks.http("GET", "/share-groups/jobs")
        return (queue["dead_count"], queue["dying_count"]) == (count, 0)

    await eventually(has_them)


async def create_queue(disks):
    """Create a queue with three waiting jobs and one dead letter."""
    await disks.create("jobs", 1, len(disks.nodes))
    await disks.create("dlq.jobs", 1, len(disks.nodes), errors_deadletterqueue_group_enable="true")
    for _ in range(4):
        await disks.send("jobs")
    await reject_next(disks)
    await wait_for_letters(disks, 1)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("size", [1, 3])
async def test_l12_dead_letters_use_space_that_clients_may_not_use_in_their_topic(tmp_path, monkeypatch, size):
    async with small_disks(tmp_path, monkeypatch, [200] * size) as disks:
        await create_queue(disks)
        await disks.leave_free(49)
        assert (await disks.send("dlq.jobs"))[0] == 507
        await reject_next(disks)
        await wait_for_letters(disks, 2)
        end_offset = max(disks.log("dlq.jobs", node_id).log_end_offset for node_id in disks.nodes)
        await until(lambda: all(disks.log("dlq.jobs", node_id).log_end_offset == end_offset for node_id in disks.nodes))
        await disks.leave_free(47)
        await reject_next(disks)
        await until(lambda: f"must leave {48 * MIB} of log.dir.reserved.bytes" in disks.health())
        assert disks.log("dlq.jobs").log_end_offset == end_offset


async def test_l12_a_topic_that_has_used_up_its_share_takes_dead_letters_and_due_records(tmp_path, monkeypatch):
    async with small_disks(tmp_path, monkeypatch, settings=SHARES) as disks:
        await create_queue(disks)
        await disks.leave_free(68)
        await disks.schedule(name="dlq.jobs", delay_s=HOUR_S)
        await eventually(lambda: is_refused_for_share(disks, "dlq.jobs"))
        end_offset = disks.log("dlq.jobs").log_end_offset
        await reject_next(disks)
        disks.move_time(2 * HOUR_S)
        await until(lambda: disks.log("dlq.jobs").log_end_offset == end_offset + 2)


async def is_refused_for_share(disks, name):
    _, message = await disks.send(name, 100_000)
    return "its share" in (message or "")


async def test_l12_due_single_schedules_pass_the_repeating_ones_of_their_batch(tmp_path, monkeypatch):
    async with small_disks(tmp_path, monkeypatch) as disks:
        await disks.create("t")
        for number in range(20):  # so many that some coordinator has both kinds
            await disks.schedule("single", id=f"single{number}", delay_s=HOUR_S)
            await disks.schedule("repeating", id=f"repeating{number}", every_s=HOUR_S, delay_s=HOUR_S)
        await disks.leave_free(60)
        disks.move_time(1.5 * HOUR_S)
        assert await disks.delivered(left=20) == ["single"] * 20
        assert "must leave log.dir.reserved.bytes" in await disks.obstacle("repeating0")
        await disks.leave_free(100)
        disks.move_time(60)
        await until(lambda: disks.log("t").log_end_offset == 40)


@pytest.mark.ci
async def test_l12_a_follower_stores_down_to_the_rank_of_draining_and_then_leaves(tmp_path, monkeypatch):
    async with small_disks(tmp_path, monkeypatch, [200] * 3) as disks:
        await disks.create("t", 1, 3)
        small_id = next(
            node_id for node_id in disks.nodes if not disks.nodes[node_id].replica(*disks.replica().key).is_leader
        )
        await disks.leave_free(50, small_id)
        for _ in range(3):
            assert (await disks.send("t", 600_000))[0] == 200
        assert disks.log("t", small_id).log_end_offset == 3
        assert (await disks.send("t", 600_000))[0] == 200
        assert disks.log("t", small_id).log_end_offset == 3
        assert small_id not in disks.node.image.partition(*disks.replica().key).in_sync_replicas
        assert disks.free_mib(small_id) >= 48


@pytest.mark.ci
async def test_l12_new_schedules_do_not_take_the_reserve_of_the_followers_that_they_need(tmp_path, monkeypatch):
    async with small_disks(tmp_path, monkeypatch, [200] * 3, ["default.replication.factor=3"]) as disks:
        await disks.create("t", 1, 3)
        await disks.schedule(delay_s=HOUR_S)
        await disks.leave_free(60, 1)
        await until(lambda: not any(replica.is_leader for replica in schedule_replicas(disks, 1)))
        await disks.schedule(delay_s=HOUR_S)  # one small disk stops nothing
        await disks.leave_free(60, 2)
        await until(lambda: all(replica.is_leader for replica in schedule_replicas(disks, 3)))
        refusal = await disks.schedule(delay_s=HOUR_S, status=503)
        assert "nodes [1, 2] are full (log.dir.reserved.bytes)" in refusal["message"]


def schedule_replicas(disks, node_id):
    return [replica for replica in disks.nodes[node_id].replicas() if replica.topic == "__schedules"]
