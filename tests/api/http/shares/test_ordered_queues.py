"""Ordered queues, urgent topics and an operator's actions on single jobs, on real nodes (Q5, Q9)."""

from functools import partial

import pytest
import pytest_asyncio
from structlog.testing import capture_logs

from broker.health.conditions import Condition
from broker.shares import limits
from broker.shares.admin import queue_health
from broker.shares.context import ShareContext
from cli.jobs import job_actions as commands
from tests.api.http.harness.queues import HttpQueue, deliveries, retry, run_command, values
from tests.api.http.harness.real_groups import group_cluster
from tests.waiting import until

pytestmark = pytest.mark.asyncio(loop_scope="module")
HOUR_MS = 3_600_000
WAIT = {"timeout": 30_000}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory):
    settings = ["broker.session.timeout.ms=60000", "broker.heartbeat.interval.ms=100"]
    async with group_cluster(tmp_path_factory.mktemp("ordered"), size=3, replicas=1, settings=settings) as api:
        yield api


@pytest.fixture
def kraft(nodes, capfd):
    return partial(run_command, nodes, capfd)


async def ordered(nodes, *jobs, **settings):
    queue = await HttpQueue(nodes).create(share_order="key", **settings)
    await queue.produce_keyed(*jobs)
    return queue


def reopen(queue):
    """Have the leader forget its memory and open the stored state, as a new leader does."""
    queue.at_leader().close_as_follower()


def chosen(queue, offset, delivery_count):
    return {"topic_name": queue.name, "partition_id": 0, "offset": offset, "delivery_count": delivery_count}


async def cancel(queue, offset, delivery_count):
    return await queue.api("POST", f"{queue.path}/jobs:cancel", json=chosen(queue, offset, delivery_count), node=3)


async def run_now(queue, *jobs):
    body = {"jobs": [chosen(queue, *job) for job in jobs]}
    return (await queue.api("POST", f"{queue.path}/jobs:run-now", json=body, node=3)).body


# ---- the order of each key


async def test_q9_a_failing_job_blocks_only_its_key_also_under_the_next_leader(nodes):
    queue = await ordered(nodes, "a1", "b1", "a2", "b2", "-1", "-2", "a3")
    a1, *others = held = await queue.acquire(**WAIT)
    assert values(held) == ["a1", "b1", "-1", "-2"]
    await queue.acknowledge("release", [a1], delay_ms=HOUR_MS)
    await queue.acknowledge("accept", others)
    reopen(queue)
    assert values(await queue.acquire(**WAIT)) == ["b2"]
    assert await queue.acquire() == []

    await queue.described(lag=4, waiting_count=2, blocked_count=2)
    listed = (await nodes("GET", f"{queue.path}/jobs")).body["jobs"]
    assert [(job["offset"], job["state"], job["blocked_by_offset"]) for job in listed] == [
        (3, "running", None),
        (0, "delayed", None),
        (2, "waiting", 0),
        (6, "waiting", 0),
    ]
    assert listed[-1]["note"] == "it waits for offset 0, which has the same key"


@pytest.mark.ci
async def test_q9_a_retried_dead_letter_waits_for_its_keys_locked_job_and_then_goes_first(nodes):
    queue = await ordered(nodes, "a1", "a2", "a3", "a4", share_partition_max_record_locks=2)
    await queue.acknowledge("reject", await queue.acquire(**WAIT))
    a2 = await queue.acquire(lock_ms=HOUR_MS, **WAIT)
    await queue.acknowledge("renew", a2)
    assert (await nodes("POST", f"{queue.path}/dead-letters:retry", json={})).body["cleared_count"] == 1  # at the limit
    assert await queue.acquire() == []
    reopen(queue)
    assert await queue.acquire() == []
    await queue.acknowledge("accept", a2)
    assert values(await queue.acquire(**WAIT)) == ["a1"]


@pytest.mark.ci
async def test_q9_the_order_can_be_switched_on_and_off_while_jobs_are_locked(nodes):
    queue = await HttpQueue(nodes).create()
    await queue.produce_keyed("a1", "a2", "a3", "a4")
    a1, a2 = await queue.acquire(2, **WAIT)
    await queue.configure(share_order="key")
    await queue.acknowledge("accept", [a1])
    assert await queue.acquire() == []
    await queue.acknowledge("accept", [a2])
    assert values(await queue.acquire(**WAIT)) == ["a3"]
    await queue.configure(share_order="none")
    assert values(await queue.acquire(**WAIT)) == ["a4"]


@pytest.mark.ci
async def test_q9_a_long_line_is_read_in_steps_and_a_job_behind_it_is_found(nodes, monkeypatch):
    queue = await ordered(nodes, *["a"] * 9_000, "b", share_partition_max_record_locks=10_000)
    steps, wait_for_own_iteration = [], ShareContext.wait_for_own_iteration
    monkeypatch.setattr(
        ShareContext, "wait_for_own_iteration", lambda context: steps.append(1) or wait_for_own_iteration(context)
    )
    first = await queue.acquire(1, **WAIT)
    assert values(first) == ["a"]
    await queue.acknowledge("release", first, delay_ms=HOUR_MS)
    for _ in range(2):
        steps.clear()
        assert values(await queue.acquire(1, **WAIT)) == ["b"]
        assert steps
        reopen(queue)


@pytest.mark.ci
async def test_a_request_without_a_timeout_gets_the_job_of_a_new_leader_that_still_reads_keys(nodes):
    queue = await HttpQueue(nodes).create(partitions=3, share_order="key")
    await queue.produce_keyed(*["a"] * 1_900)
    await queue.acquire(1, **WAIT)
    await queue.described(blocked_count=1_899)
    await queue.produce_keyed("b")
    await queue.acknowledge("renew", await queue.acquire(1, **WAIT))
    reopen(queue)
    assert values(await queue.acquire(1)) == ["a"]


@pytest.mark.ci
@pytest.mark.parametrize(
    ("name", "value", "limit"),
    [
        ("broker.shares.limits.LOOK_AHEAD_MAX", 2, "its limit of 2 jobs that wait for their key"),
        ("broker.shares.limits.STRETCHES_MAX", 5, "stretches"),
        ("broker.shares.limits.NODE_BLOCKED_MAX", 1, "while their node has"),
    ],
)
async def test_a_full_partition_names_its_limit_and_continues_when_that_is_lifted(nodes, name, value, limit):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(name, value)
        queue = await ordered(nodes, *"aab", share_partition_max_record_locks=3)
        await queue.acknowledge("release", await queue.acquire(**WAIT), delay_ms=HOUR_MS)
        leader = nodes.cluster.leader(queue.topic).node.shares.leader
        await leader.sweep()
        await queue.produce_keyed(*"abababc")
        assert await queue.acquire() == []
        (partition,) = (await queue.described())["partitions"]
        assert partition["is_full"]
        assert limit in partition["full_reason"]
        assert limit in (await queue.job(9))["note"]
    await leader.sweep()
    await queue.acknowledge("accept", jobs := await queue.acquire(**WAIT))
    assert values(jobs) == ["c"]
    assert (await queue.described())["partitions"][0]["is_full"] is False


@pytest.mark.ci
async def test_the_largest_state_is_restored(nodes):
    queue = await HttpQueue(nodes).create()
    ranges = [{"first_offset": 10 * index, "count": 5 + index % 2} for index in range(20_000)]
    letters = {"seal_key": 1, "dead_count": 10_000, "waiting_letters": [(2 * index, 1, 0) for index in range(10_000)]}
    partition = {"topic_name": queue.name, "partition_id": 0, "next_offset": 200_000, "unfinished": ranges, **letters}
    send = partial(nodes, "POST", f"{queue.path}/offsets:restore", json={"partitions": [partition]})
    assert (await send()).status == 204
    await queue.described(dead_count=10_000)


@pytest.mark.ci
@pytest.mark.parametrize("has_memory", [True, False])
async def test_each_keys_large_batch_is_cached_within_the_memory_of_the_node(nodes, monkeypatch, has_memory):
    queue = await HttpQueue(nodes).create(share_order="key")
    bytes_max = 2**26 if has_memory else 400_000
    monkeypatch.setattr(nodes.cluster.leader(queue.topic).node.shares.leader._kept, "bytes_max", bytes_max)
    for key in "abcdefghijkl":
        await queue.produce_keyed(*[f"{key}{number:<4000}" for number in range(8)])
    read_counts = []
    for number in range(8):
        jobs = []
        while len(jobs) < 12:
            jobs += await queue.acquire(12, **WAIT)
        assert [value.strip() for value in values(jobs)] == [f"{key}{number}" for key in "abcdefghijkl"]
        log = queue.at_leader()._log
        read_counts.append(log.read_count)
        assert not log.large or log._kept._size_bytes <= bytes_max
        if number == 0:
            log.forget()
        await queue.acknowledge("accept", jobs)
    assert (read_counts[3] == read_counts[-1]) == has_memory
    await queue.described(lag=0)
    assert log.large == []


@pytest.mark.ci
async def test_health_and_a_metric_show_blocked_jobs_that_fill_the_limit(nodes, monkeypatch, kraft):
    monkeypatch.setattr(limits, "LOOK_AHEAD_MAX", 1)
    queue = await ordered(nodes, "a1", "a2", "a3", "b1", share_partition_max_record_locks=2)
    await queue.acknowledge("release", await queue.acquire(**WAIT), delay_ms=HOUR_MS)
    assert "WAITING BLOCKED ACQUIRED" in (await kraft("group", "describe", queue.name, "--format", "wide"))[1]
    assert f"{queue.name} STABLE 1 SHARE 0 3 jobs blocked" in (await kraft("group", "list"))[1]
    lines = []
    for node in nodes.cluster.running_nodes:
        await node.shares.coordinator.watch()
        lines += (await nodes("GET", "/metrics", node=node.broker_id)).body.decode().splitlines()
    assert f'kraft_share_group_blocked_jobs{{sharegroup="{queue.name}",topic="{queue.name}"}} 2' in lines

    def warnings():
        found = (one for node in nodes.cluster.running_nodes for one in node.health().findings)
        return [one for one in found if one.condition is Condition.JOBS_BLOCKED and f"{queue.name!r}" in one.text]

    shares = nodes.cluster.leader(queue.topic).node.shares
    await shares.leader.sweep()
    assert warnings() == []
    monkeypatch.setattr(queue_health, "BLOCKED_SHOWN_AFTER_MS", 0)
    await shares.leader.sweep()
    await until(lambda: len(warnings()) == 3)
    assert "its limit of 1 jobs that wait for their key" in warnings()[0].text
    await queue.configure(share_order="none")
    await shares.leader.sweep()
    await until(lambda: not warnings())


@pytest.mark.ci
async def test_adding_partitions_names_a_queue_only_if_an_ordered_queue_reads_the_topic(nodes, kraft):
    queue = await ordered(nodes, "a1")
    await queue.acquire(**WAIT)
    code, printed = await kraft("topic", "add-partitions", queue.name, "-n", 1)
    assert code == 0, printed
    assert f"lose their order in queue '{queue.name}'" in printed, printed
    await queue.configure(share_order="none")
    assert "lose their order" not in (await kraft("topic", "add-partitions", queue.name, "-n", 1))[1]


# ---- urgent topics


@pytest.mark.ci
@pytest.mark.parametrize("rate", ["", "40/s"])
async def test_urgent_jobs_at_any_leader_go_before_other_jobs(nodes, rate):
    bulk, urgent = [await HttpQueue(nodes).create(partitions=3) for _ in range(2)]
    await bulk.configure(share_urgent_topics=f"absent, {urgent.name}", share_rate_limit=rate)
    both = {"topics": [bulk.name, urgent.name], **WAIT}
    for partition in range(3):
        await bulk.produce(*["bulk"] * 4, partition=partition)
    assert values(await bulk.acquire(1, **both)) == ["bulk"]
    await until(lambda: bulk.at_leader().is_open)
    for partition in 0, 0, 0, 1, 1, 2:
        await urgent.produce("urgent", partition=partition)
    received = [value for _ in range(7) for value in values(await bulk.acquire(1, **both))]
    assert received == ["urgent"] * 6 + ["bulk"]


@pytest.mark.ci
@pytest.mark.parametrize("rate", ["", "1000/s"])
async def test_an_urgent_job_that_must_run_alone_holds_no_other_topic_back(nodes, rate):
    bulk, urgent = await HttpQueue(nodes).create("bulk"), await HttpQueue(nodes).create("urgent")
    await bulk.configure(share_urgent_topics=urgent.name, share_delivery_count_limit=2, share_retry_delays_ms=0)
    await bulk.acknowledge("give_back", await bulk.acquire(**WAIT))
    await bulk.acknowledge("release", await bulk.acquire(topics=[urgent.name], **WAIT))
    await bulk.configure(share_rate_limit=rate)
    response = (await bulk.ask(topics=[bulk.name, urgent.name], is_busy=True, **WAIT)).body
    assert values(response["records"]) == ["bulk"]
    assert response["last_delivery_waits"]
    assert values(await bulk.acquire(topics=[bulk.name, urgent.name], **WAIT)) == ["urgent"]


async def test_a_blocked_urgent_job_holds_no_other_job_back(nodes):
    bulk, urgent = await ordered(nodes, "b1", share_rate_limit="100/s"), await HttpQueue(nodes).create()
    await bulk.configure(share_urgent_topics=urgent.name)
    await urgent.produce_keyed("u1", "u2")
    both = {"topics": [bulk.name, urgent.name], **WAIT}
    assert [value for _ in range(2) for value in values(await bulk.acquire(1, **both))] == ["u1", "b1"]


# ---- actions on one job


@pytest.mark.ci
async def test_q5_run_now_ends_one_delay_and_a_second_copy_does_not_end_the_next(nodes):
    queue = await HttpQueue(nodes).create("a", "b", "c", share_retry_delays_ms=HOUR_MS)
    await queue.acknowledge("release", await queue.acquire(2, **WAIT))
    with capture_logs() as logged:
        response = await run_now(queue, (1, 1), (2, 0))
    assert (response["available_count"], [job["problem"] for job in response["skipped"]]) == (
        1,
        ["the queue has not reached it yet"],
    )
    audited = [
        (one["change"], one["count"], one["jobs"][0]) for one in logged if one["event"] == "administrative change"
    ]
    assert audited == [("run jobs now", 1, f"{queue.name}-0@1")]
    reopen(queue)
    again = await queue.acquire(1, **WAIT)
    assert deliveries(again) == [("b", 2)]
    await queue.acknowledge("release", again)
    assert (await run_now(queue, (1, 1)))["skipped"][0]["problem"] == "its delivery count is 2, not 1"
    await queue.described(delayed_count=2)


@pytest.mark.ci
async def test_a_cancelled_job_frees_its_key_and_is_a_dead_letter_that_names_the_operator(nodes):
    queue = await ordered(nodes, "a1", "a2", "a3")
    await queue.acknowledge("release", await queue.acquire(**WAIT), delay_ms=HOUR_MS, reason="no stock")
    with capture_logs() as logged:
        assert [(await cancel(queue, 1, 0)).status, (await cancel(queue, 0, 1)).status] == [204, 204]
    assert [one["change"] for one in logged if one["event"] == "administrative change"] == ["cancel job"] * 2
    last = await queue.acquire(**WAIT)
    assert values(last) == ["a3"]
    assert (await cancel(queue, 0, 1)).status == 204  # a second copy
    await queue.described(dead_count=2)
    assert (await queue.job(0))["reason"] == "cancelled by User:ANONYMOUS from 127.0.0.1; its last failure: no stock"

    await queue.acknowledge("accept", last)
    await nodes("POST", f"{queue.path}/dead-letters:retry", json={})
    assert deliveries(await queue.acquire(**WAIT)) == [("a1", 1)]


@pytest.mark.ci
async def test_a_refused_cancel_says_why_and_changes_nothing(nodes):
    queue = await HttpQueue(nodes).create("running", "done", "dead", "delayed", "new")
    _, done, dead, delayed = await queue.acquire(4, **WAIT)
    for verdict, job in ("accept", done), ("reject", dead), ("release", delayed):
        await queue.acknowledge(verdict, [job], delay_ms=HOUR_MS)
    before = await queue.described(dead_count=1)
    problems = "it is running", "it is finished or dead", "it is finished or dead", "is 1, not 0"
    for offset, problem in enumerate(problems):
        refused = (await cancel(queue, offset, int(offset < 3))).body
        assert refused["error_code"] == 40913, refused
        assert refused["message"].endswith(problem), refused
    await retry(queue, discard=True)
    await queue.configure(errors_deadletterqueue_topic_name="")
    refused = (await cancel(queue, 3, 1)).body
    assert refused["error_code"] == 40910
    assert "would be lost" in refused["message"]
    await queue.described(**{name: before[name] for name in ("lag", "dropped_count")})
    assert (
        await nodes("POST", f"{queue.path}/jobs:cancel", json=chosen(queue, 0, 1) | {"partition_id": 9})
    ).status == 404


async def test_a_cancel_divides_no_stretch_at_the_limit_of_stretches(nodes, monkeypatch):
    monkeypatch.setattr("broker.shares.admin.job_actions.SHARE_UNFINISHED_MAX", 2)
    queue = await ordered(nodes, *"aaaaaaa")
    await queue.acquire(**WAIT)
    assert (await cancel(queue, 2, 0)).status == 204
    assert "too scattered" in (await cancel(queue, 4, 0)).body["message"]
    assert (await cancel(queue, 6, 0)).status == 204


@pytest.mark.ci
async def test_the_commands_run_and_cancel_jobs_and_name_the_state_of_any_other_job(nodes, kraft, monkeypatch):
    queue = await HttpQueue(nodes).create("a", "b", "c", partitions=2, share_retry_delays_ms=HOUR_MS)
    await queue.produce("d", "e", partition=1)
    for _ in range(5):
        await queue.acknowledge("release", await queue.acquire(1, **WAIT))
    job = queue.name, "-t", queue.name, "-p", 0, "-o"
    assert await kraft("group", "run-now", *job, 0) == (0, "Made 1 delayed job available.")
    code, printed = await kraft("group", "run-now", *job, 0)
    assert code == 4, printed
    assert "is waiting, not delayed" in printed, printed
    assert (await kraft("group", "cancel", *job, 1))[0] == 0
    await queue.described(dead_count=1)
    code, printed = await kraft("group", "cancel", *job, 1)
    assert code == 4, printed
    assert "is dead, so it can't be cancelled" in printed, printed
    assert (await kraft("group", "run-now", queue.name))[0] == 2
    monkeypatch.setattr(commands, "LIMIT_MAX", 2)  # so that the jobs are listed for each partition
    assert await kraft("group", "run-now", queue.name, "--all") == (0, "Made 3 delayed jobs available.")
    await queue.described(delayed_count=0, waiting_count=4)
