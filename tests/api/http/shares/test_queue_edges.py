"""Queues at their edges: fair rotation, delays across leaders, and the count of lost jobs (Q2, Q5)."""

import asyncio
import gc
import weakref
from collections import Counter

import pytest
import pytest_asyncio

from api.http.shares import acquire
from broker.errors import OutcomeUnknownError
from broker.shares import budget
from broker.shares.calls import OpenShare
from broker.shares.context import ShareContext
from broker.shares.leader import ShareLeader
from tests.api.http.harness.queues import HttpQueue, deliveries, write_transaction
from tests.api.http.harness.real_groups import C, group_cluster
from tests.waiting import until
from wire.errors import ErrorCode, RefusedError

pytestmark = pytest.mark.asyncio(loop_scope="module")
HOUR_MS = 3_600_000


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory):
    settings = ["broker.session.timeout.ms=60000", "broker.heartbeat.interval.ms=100", "log.cleaner.backoff.ms=50"]
    async with group_cluster(tmp_path_factory.mktemp("edges"), size=3, replicas=1, settings=settings) as api:
        yield api


def leader_of(queue):
    return queue.api.cluster.leader(queue.topic).node


def open_queue(queue):
    return leader_of(queue).shares.leader.queue(queue.name, (queue.topic.topic_id, 0))


async def notices_of(queue):
    leader = leader_of(queue)
    await leader.shares.leader.sweep()
    await until(lambda: any(f"of {queue.name}-0" in notice for notice in leader.health().notices))
    return " ".join(notice for notice in leader.health().notices if f"of {queue.name}-0" in notice)


async def test_partitions_with_jobs_take_equal_turns_whatever_lies_between_them(nodes):
    queue = await HttpQueue(nodes).create(partitions=12)
    by_leader = {}
    for index, partition in enumerate(queue.topic.partitions):
        by_leader.setdefault(partition.leader, []).append(index)
    crowded, other, _ = by_leader.values()
    busy = [*crowded[-3:], other[0]]
    for index in busy:
        await queue.produce(*"x" * 40, partition=index)
    await queue.acquire(1, timeout=30_000)
    served = Counter([(await queue.acquire(1))[0]["partition_id"] for _ in range(40)])
    assert all(7 <= served[index] <= 13 for index in busy), served


@pytest.mark.sampled(1)
@pytest.mark.parametrize("is_refusal_late", [False, True])
async def test_q2_a_busy_topic_does_not_keep_a_group_from_a_new_topic_at_another_leader(
    nodes, monkeypatch, is_refusal_late
):
    busy = await HttpQueue(nodes).create(*"x" * 10)
    await busy.acquire(1, timeout=30_000)
    candidates = [await HttpQueue(nodes).create("new") for _ in range(20)]
    new = next(queue for queue in candidates if leader_of(queue) is not leader_of(busy))
    ask_coordinator, is_answered = ShareContext.ask_coordinator, asyncio.Event()

    async def refuse_late(context, group_id, call):
        try:
            return await ask_coordinator(context, group_id, call)
        except RefusedError:
            if isinstance(call, OpenShare):
                await is_answered.wait()
            raise

    if is_refusal_late:
        monkeypatch.setattr(ShareContext, "ask_coordinator", refuse_late)
    else:
        monkeypatch.setattr(acquire, "PROBE_S", 30)
    both = {"topics": [busy.name, new.name], "timeout": 30_000}
    assert deliveries(await busy.acquire(1, **both)) == [("x", 1)]
    is_answered.set()

    for _ in range(100):
        await busy.produce("x")
        if ("new", 1) in deliveries(await busy.acquire(1, **both)):
            return
    pytest.fail("the job of the new topic never came")


@pytest.mark.sampled(1)
@pytest.mark.parametrize(("ahead_ms", "is_due"), [(HOUR_MS, True), (-HOUR_MS, False)])
async def test_q5_a_delay_goes_on_when_the_state_is_opened_again(nodes, monkeypatch, ahead_ms, is_due):
    queue = await HttpQueue(nodes).create("a")
    await queue.acknowledge("release", await queue.acquire(timeout=30_000), delay_ms=HOUR_MS // 2)
    clock = leader_of(queue).clock
    wall_ms = clock.wall_ms
    monkeypatch.setattr(clock, "wall_ms", lambda: wall_ms() + ahead_ms)
    open_queue(queue).close_as_follower()
    assert deliveries(await queue.acquire(timeout=30_000 * is_due)) == [("a", 2)] * is_due
    assert open_queue(queue).core.due_ms <= clock.monotonic_ms() + HOUR_MS // 2


async def test_skipped_time_ends_locks_and_delays_that_are_due_by_then(nodes):
    queue = await HttpQueue(nodes).create(*"abc")
    delayed, _ = await queue.acquire(2, timeout=30_000)
    await queue.acquire(1, lock_ms=HOUR_MS)
    await queue.acknowledge("release", [delayed], delay_ms=60_000)
    open_queue(queue).skip_time(120_000)
    assert deliveries(await queue.acquire()) == [("a", 2), ("b", 2)]


@pytest.mark.ci
async def test_q2_markers_and_aborted_records_are_no_lost_jobs(nodes):
    queue = await HttpQueue(nodes).create()
    await queue.acquire()
    await queue.produce("waits")
    await write_transaction(queue, 20, commits=False)
    await write_transaction(queue, 2, commits=True)
    trim_path = f"{C}/topics/{queue.name}/partitions/0/records:trim"
    assert (await nodes("POST", trim_path, json={"before_offset": 25})).status == 200
    await queue.described(lag=0, expired_count=3, expired_count_min=3)
    assert "has lost 3 jobs" in await notices_of(queue)


async def test_q2_a_count_of_offsets_that_no_leader_has_seen_says_that_it_is_a_bound(nodes, monkeypatch):
    queue = await HttpQueue(nodes).create()
    await queue.acquire()
    await queue.produce("seen")
    await leader_of(queue).shares.leader.sweep()
    monkeypatch.setattr(open_queue(queue), "extend_census", lambda: False)
    await write_transaction(queue, 5, commits=False)
    open_queue(queue).replica.log.delete_records_before(7)
    await queue.described(lag=0, expired_count=7, expired_count_min=1)
    assert "has lost up to 7 jobs" in await notices_of(queue)


@pytest.mark.ci
async def test_scattered_retries_are_locked_in_steps_and_come_in_one_answer(nodes, monkeypatch):
    monkeypatch.setattr(budget, "SPANS_MAX", 2)
    queue = await HttpQueue(nodes).create(*"a-b-c-d-e")
    jobs = await queue.acquire(timeout=30_000)
    await queue.acknowledge("accept", jobs[1::2])
    await queue.acknowledge("release", jobs[::2], delay_ms=0)
    retries = await queue.acquire()
    assert deliveries(retries) == [(value, 2) for value in "abcde"]
    assert await queue.acknowledge("accept", retries) == [200] * 5
    await queue.described(lag=0)


@pytest.mark.ci
async def test_q2_jobs_that_compaction_removes_among_transactions_lie_between_the_bounds(nodes):
    topic = {"cleanup_policy": "compact", "segment_bytes": "100", "min_cleanable_dirty_ratio": "0"}
    queue = await HttpQueue(nodes).create(topic=topic)
    await queue.acquire()
    log = open_queue(queue).replica.log
    for count, commits in (3, True), (4, False), (1, True), (1, True):
        await write_transaction(queue, count, commits=commits)
    await until(lambda: log.compaction.clean_end_offset > 9)
    await leader_of(queue).shares.leader.sweep()
    open_queue(queue)._log.forget()
    jobs = await queue.acquire()
    await queue.acknowledge("accept", jobs)
    shown = await queue.described(lag=0)
    assert shown["expired_count_min"] <= 5 - len(jobs) <= shown["expired_count"] <= 9 - len(jobs)
    assert len(jobs) <= 2


@pytest.mark.ci
async def test_a_job_that_is_given_back_keeps_even_its_last_delivery(nodes):
    queue = await HttpQueue(nodes).create("a", "b", share_delivery_count_limit=2, share_retry_delays_ms=HOUR_MS)
    first, second = await queue.acquire()
    assert await queue.acknowledge("renew", [first, second]) == [200, 200]
    assert await queue.acknowledge("release", [first], delay_ms=0) == [200]
    for node in (1, 2, 3):
        last = await queue.acquire()
        assert deliveries(last) == [("a", 2)]
        assert await queue.acknowledge("give_back", last, node=node) == [200]
    assert deliveries(await queue.acquire()) == [("a", 2)]
    assert await queue.acknowledge("give_back", last) == [40909]  # Q3: a former lock changes nothing
    await queue.described(acquired_count=2, dead_count=0)


@pytest.mark.ci
async def test_the_longest_run_is_that_of_the_oldest_lock_and_a_renewal_does_not_hide_it(nodes):
    queue = await HttpQueue(nodes).create("hangs", "next", share_record_lock_duration_ms=60_000)
    hanging = await queue.acquire(1)
    for _ in range(3):
        await queue.acknowledge("renew", hanging)
        open_queue(queue).skip_time(30_000)
    following = await queue.acquire(1)
    described = await queue.described(acquired_count=2)
    assert 90_000 <= described["longest_run_ms"] == described["partitions"][0]["longest_run_ms"]
    await queue.acknowledge("accept", hanging)
    assert (await queue.described(acquired_count=1))["longest_run_ms"] < 90_000
    await queue.acknowledge("accept", following)
    await queue.described(lag=0, longest_run_ms=None)


@pytest.mark.ci
async def test_what_a_worker_says_of_its_renewals_and_failures_counts(nodes):
    lost = await HttpQueue(nodes).create("a")
    await lost.acquire(lock_ms=100, renews_first=True)
    assert deliveries(await lost.acquire(timeout=60_000)) == [("a", 1)]
    failed = await HttpQueue(nodes).create("a", "b", share_delivery_count_limit=2)
    await failed.acknowledge("release", await failed.acquire(), delay_ms=0, is_ordinary_failure=True)
    last = (await failed.ask()).body
    assert (len(last["records"]), last["must_run_alone"]) == (2, False)


async def test_an_answer_that_is_lost_between_nodes_costs_no_delivery(nodes, monkeypatch):
    queue, acquire, lost = (
        await HttpQueue(nodes).create("a", share_delivery_count_limit=1),
        ShareLeader.acquire_jobs,
        [],
    )

    async def lose_once(leader, call):
        if (taken := await acquire(leader, call)).jobs and not lost:
            lost.append(taken)
            raise OutcomeUnknownError(ErrorCode.REQUEST_TIMED_OUT, "the link has broken")
        return taken

    monkeypatch.setattr(ShareLeader, "acquire_jobs", lose_once)
    assert deliveries(await queue.acquire(lock_ms=100, renews_first=True, timeout=30_000)) == [("a", 1)]
    assert lost


@pytest.fixture
def without_garbage_collector():
    gc.disable()
    yield
    gc.enable()


@pytest.mark.ci
@pytest.mark.usefixtures("without_garbage_collector")
@pytest.mark.parametrize("settings", [{}, {"share.order": "key"}], ids=["unordered", "ordered"])
@pytest.mark.parametrize("end", ["reset", "deletion"])
async def test_a_closed_queue_is_freed_without_a_garbage_collection(nodes, monkeypatch, settings, end):
    monkeypatch.setattr("broker.groups.share.group.HTTP_IDLE_MS", 0)
    queue = await HttpQueue(nodes).create("broken", **settings)
    assert await queue.acknowledge("reject", await queue.acquire()) == [200]
    await queue.described(dead_count=1)
    closed = weakref.ref(open_queue(queue))
    if end == "reset":
        assert (await nodes("POST", f"{queue.path}/offsets:reset", json={"to": "earliest"})).status == 200
    else:
        assert (await nodes("DELETE", queue.path)).status == 204
    await until(lambda: closed() is None, "the closed queue is freed")
