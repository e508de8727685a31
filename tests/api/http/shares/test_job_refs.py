"""A job's reference shows its state and cancels it, wherever the job is (Q2). Waiting retries stop no other job."""

import asyncio
import datetime as dt
import json
import time

import pytest
import pytest_asyncio

from broker.groups.share import cancels
from broker.replication.replica import ACKS_ALL
from broker.schedules import changes
from broker.schedules.deliveries import Deliveries
from broker.schedules.records import Holder
from broker.shares import limits
from broker.shares.admin import job_actions, queue_health
from kraft_log.core.queues.ref_texts import written_ref
from tests.api.http.harness.job_refs import cancel, declared, found, hand_over, schedule, states
from tests.api.http.harness.queues import retry, run_command, values
from tests.api.http.harness.real_groups import C, group_cluster
from tests.waiting import until
from wire.record_batch import build_batch

pytestmark = pytest.mark.asyncio(loop_scope="module")
HOUR_MS = 3_600_000
WAIT = {"timeout": 60_000}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory):
    settings = ["broker.session.timeout.ms=60000", "replica.fetch.wait.max.ms=20"]
    async with group_cluster(tmp_path_factory.mktemp("refs"), size=3, replicas=1, settings=settings) as api:
        yield api


async def test_q2_a_reference_shows_each_state_and_cancels_each_unfinished_job_without_a_dead_letter(nodes):
    queue, refs = await declared(nodes, "done", "dead", "delayed", "running", "again", "next", "kept", "far")
    done, dead, delayed, running, again = await queue.acquire(5, **WAIT)
    await queue.acknowledge("accept", [done])
    await queue.acknowledge("reject", [dead], reason="no address")
    await queue.acknowledge("release", [delayed], reason="busy", delay_ms=HOUR_MS)
    await queue.acknowledge("release", [again], delay_ms=0)
    await queue.described(dead_count=1)
    assert await states(queue, refs) == ["finished", "dead", "delayed", "running", *["waiting"] * 4]
    failures = [await found(queue, ref) for ref in refs[1:3]]
    assert [(job["delivery_count"], job["reason"]) for job in failures] == [(1, "no address"), (1, "busy")]
    kept = refs.pop(6)
    for _ in range(2):  # a second copy of the request gets the same response
        results = [await cancel(queue, ref) for ref in refs]
        assert results == ["finished", "dead", "cancelled", "requested", *["cancelled"] * 3]
    renewal = await nodes("POST", f"{queue.path}/records:acknowledge", json={"renew": [running["receipt"]]})
    assert (renewal.body["cancelled"], renewal.body["failures"]) == ([running["receipt"]], [])
    await queue.acknowledge("reject", [running])
    assert values(await queue.acquire(**WAIT)) == ["kept"]
    done_ref, _, *cancelled_refs = refs
    for ref in cancelled_refs:
        assert (await found(queue, ref))["is_cancelled"]
    for ref in done_ref, kept:
        assert not (await found(queue, ref))["is_cancelled"]
    await queue.described(lag=1, cancelled_count=5, dead_count=1, dying_count=0)
    await retry(queue)
    assert await states(queue, refs[1:2]) == ["waiting"]


async def test_q9_a_cancelled_running_job_holds_its_key_and_is_accepted_if_it_succeeds(nodes):
    queue, _ = await declared(nodes, share_order="key")
    await queue.produce_keyed("a1", "a2", "a3")
    (first,) = await queue.acquire(**WAIT)
    refs = [written_ref(queue.name, 0, offset, value) for offset, value in enumerate([b"a1", b"a2"])]
    assert [await cancel(queue, ref) for ref in refs] == ["requested", "cancelled"]
    assert await queue.acquire() == []
    await queue.acknowledge("accept", [first])
    assert values(await queue.acquire(**WAIT)) == ["a3"]
    assert not (await found(queue, refs[0]))["is_cancelled"]
    await queue.described(cancelled_count=1)


async def test_the_reference_of_a_scheduled_job_works_before_and_after_its_time(nodes):
    queue, _ = await declared(nodes, partitions=3)
    first = await schedule(queue, "first", delay_s=3600, deduplication_id="click")
    assert await schedule(queue, "duplicate", delay_s=0, deduplication_id="click") == first
    assert await states(queue, [first]) == ["scheduled"]
    assert await cancel(queue, first) == "cancelled"
    second = await schedule(queue, "second", delay_s=7200, deduplication_id="click")
    assert await cancel(queue, first) == "cancelled"
    assert await states(queue, [first, second]) == ["finished", "scheduled"], "the later job has the same id"
    due = [await schedule(queue, "dies", delay_s=0), await schedule(queue, "waits", delay_s=0, deduplication_id="d")]
    await queue.described(lag=2)
    assert await states(queue, due) == ["waiting", "waiting"]
    assert await cancel(queue, due[1]) == "cancelled"
    jobs = await queue.acquire(**WAIT)
    assert values(jobs) == ["dies"]
    await queue.acknowledge("reject", jobs)
    await queue.described(dead_count=1)
    assert await states(queue, due) == ["dead", "finished"]
    partition, offset = jobs[0]["partition_id"], jobs[0]["offset"]
    trim = await nodes(
        "POST", f"{C}/topics/{queue.name}/partitions/{partition}/records:trim", json={"before_offset": offset + 1}
    )
    assert trim.status == 200, trim
    written = [written_ref(queue.name, partition, offset, value) for value in (b"dies", b"other")]
    assert await states(queue, [due[0], *written]) == ["dead", "dead", "gone"]


async def test_a_job_that_a_worker_has_is_not_shown_as_scheduled_while_its_delivery_ends(nodes, monkeypatch):
    settle, times_of = Deliveries._settle, changes._times_of
    is_asked = asyncio.Event()

    async def settle_after_the_question(*arguments):
        await is_asked.wait()
        await settle(*arguments)

    def note_the_question(*arguments):
        is_asked.set()
        return times_of(*arguments)

    queue, _ = await declared(nodes)
    monkeypatch.setattr(Deliveries, "_settle", settle_after_the_question)
    ref = await schedule(queue, "due", delay_s=0)
    assert values(await queue.acquire(**WAIT)) == ["due"]
    monkeypatch.setattr(changes, "_times_of", note_the_question)
    assert await states(queue, [ref]) == ["running"]


async def test_a_reference_follows_a_scheduled_job_that_an_operator_runs_early(nodes):
    queue, _ = await declared(nodes)
    ref = await schedule(queue, "early", delay_s=3600)
    path = f"{C}/topics/{queue.name}/schedules"
    pending = (await nodes("GET", f"{path}/{ref.rpartition(':')[2]}")).body
    body = {"id": pending["id"], "delay_s": 0, "value": {"type": "STRING", "data": "early"}}
    assert (await nodes("POST", path, params={"if_revision": pending["revision"]}, json=body)).status == 200
    await queue.described(lag=1)
    assert (await states(queue, [ref]), await cancel(queue, ref)) == (["waiting"], "cancelled")
    await queue.described(lag=0)


async def test_q2_a_cancel_says_so_although_the_queue_passes_more_cancelled_jobs_than_it_remembers(nodes, monkeypatch):
    monkeypatch.setattr(cancels, "REMEMBERED_MAX", 2)
    queue, refs = await declared(nodes, *"abcd")
    assert [await cancel(queue, ref) for ref in reversed(refs)] == ["cancelled"] * 4


async def test_a_dead_scheduled_job_is_found_after_a_trim_that_has_left_older_timestamps(nodes):
    queue, _ = await declared(nodes)
    ref = await schedule(queue, "dies", delay_s=0)
    await queue.acknowledge("reject", await queue.acquire(**WAIT))
    await queue.described(dead_count=1)
    await queue.produce_keyed("-")  # its timestamp is in 1970
    trim = await nodes("POST", f"{C}/topics/{queue.name}/partitions/0/records:trim", json={"before_offset": 1})
    assert trim.status == 200, trim
    assert await states(queue, [ref]) == ["dead"]


async def test_a_dead_job_is_found_although_its_timestamp_is_later_than_that_of_its_letter(nodes):
    queue, _ = await declared(nodes)
    await nodes.cluster.led(f"dlq.{queue.name}", 1)
    changes = {"data": [{"name": "retention.ms", "value": str(24 * HOUR_MS)}]}
    path = f"{C}/topics/dlq.{queue.name}/configs:alter"
    assert (await nodes("POST", path, json=changes)).status == 204
    await until(lambda: len({node.image.applied_index for node in nodes.cluster.running_nodes}) == 1)
    ahead_ms = int(time.time() * 1000) + HOUR_MS // 2
    replica = nodes.cluster.leader(queue.topic).node.replica(queue.topic.topic_id, 0)
    await replica.append(build_batch([(None, b"early", (), ahead_ms)]), acks=ACKS_ALL, timeout_ms=60_000)
    await queue.acknowledge("reject", await queue.acquire(**WAIT))
    await queue.described(dead_count=1)
    assert await states(queue, [written_ref(queue.name, 0, 0, b"early")]) == ["dead"]


@pytest.mark.ci
async def test_a_reference_never_names_the_job_of_a_recreated_topic(nodes):
    queue, old = await declared(nodes, "old")
    old.append(await schedule(queue, "later", delay_s=3600))
    await nodes("DELETE", f"{C}/topics/{queue.name}")
    await queue.create("new")
    assert "404: this queue does not read" in await cancel(queue, old[0])
    await queue.acknowledge("reject", await queue.acquire(**WAIT))
    await queue.described(dead_count=1)
    await queue.produce("waits")
    old += [written_ref(queue.name, partition, offset, b"old") for partition, offset in [(0, 1), (0, 9), (5, 0)]]
    assert await states(queue, old) == [await cancel(queue, ref) for ref in old] == ["gone"] * 5
    assert values(await queue.acquire(**WAIT)) == ["waits"]
    assert await states(queue, [written_ref(queue.name, 0, -1, b"new")]) == ["unknown"]
    assert "is not the reference" in (await found(queue, "17", 400))["message"]


@pytest.mark.ci
async def test_q2_cancels_ahead_of_a_paused_queue_are_bounded_and_outlast_its_leader(nodes, capfd, monkeypatch):
    monkeypatch.setattr(job_actions, "AHEAD_MAX", 2)
    queue, refs = await declared(nodes, "a", "by reference", "by offset", "d", replicas=2, share_paused="true")
    assert await run_command(nodes, capfd, "group", "cancel", queue.name, "--ref", refs[1], "-y") == (
        0,
        "Cancelled the job.",
    )
    assert "when the queue reaches it" in (await run_command(nodes, capfd, "group", "cancel", queue.name, "-o", 2))[1]
    assert "409: the job can't be cancelled: its partition has 2 cancelled jobs" in await cancel(queue, refs[3])
    await hand_over(queue, capfd)
    for choice in ("--ref", refs[1]), ("-o", 1):
        command = ("group", "jobs", queue.name, *choice)
        assert "cancelled it was cancelled" in (await run_command(nodes, capfd, *command))[1]
        shown = json.loads((await run_command(nodes, capfd, *command, "--format", "json"))[1])
        assert [(job["state"], job["is_cancelled"]) for job in shown] == [("finished", True)]
    assert "is cancelled, so it can't" in (await run_command(nodes, capfd, "group", "cancel", queue.name, "-o", 1))[1]
    await queue.configure(share_paused="false")
    assert values(await queue.acquire(**WAIT)) == ["a", "d"]
    await queue.described(dead_count=1, cancelled_count=1)
    assert (await found(queue, refs[2]))["reason"].startswith("cancelled by")


async def test_q5_waiting_retries_use_up_only_a_limit_of_locks_that_a_user_has_set(nodes, monkeypatch):
    monkeypatch.setattr(limits, "LOOK_AHEAD_MAX", 1_500)
    monkeypatch.setattr(queue_health, "BLOCKED_SHOWN_AFTER_MS", 0)
    queue, _ = await declared(nodes)
    await queue.produce_keyed(*["-"] * 4_000)
    counts = []
    while jobs := await queue.acquire(2_000):
        await queue.acknowledge("snooze", jobs, delay_ms=HOUR_MS)
        counts.append(len(jobs))
    assert counts == [2_000, 1_500]
    leader = nodes.cluster.leader(queue.topic).node.shares.leader
    await leader.sweep()
    assert any("limit of 1,500 jobs that wait for a retry" in finding.text for finding in leader.findings)
    ordered, _ = await declared(nodes, "first", "second", share_partition_max_record_locks=1)
    await ordered.acknowledge("release", await ordered.acquire(**WAIT), delay_ms=HOUR_MS)
    assert await ordered.acquire() == []


@pytest.mark.long
async def test_q5_100_000_waiting_retries_outlast_leader_and_coordinator_on_nodes_with_2_gib(tmp_path):
    settings = [f"node.memory.bytes={2 * 2**30}", "default.replication.factor=3"]
    async with group_cluster(tmp_path, settings=settings) as api:
        queue, _ = await declared(api, replicas=3)
        for _ in range(50):
            await queue.produce_keyed(*["-"] * 2_000)
            jobs = await queue.acquire(2_000, lock_ms=600_000, **WAIT)
            for half in 0, 1:  # so that each job is a range of its own
                await queue.acknowledge("release", jobs[half::2], delay_ms=HOUR_MS + half)
        for role in "leader", "coordinator":
            gone = api.cluster.leader(queue.topic).node.broker_id if role == "leader" else api.coordinator(queue.name)
            await api.cluster.members[gone].stop()
            await queue.described(node=gone % 3 + 1, lag=100_000, delayed_count=100_000)
            await api.cluster.start_node(gone)
            await until(lambda: all(one.is_ready and one.node.health().healthy for one in api.cluster.nodes))
            await queue.produce(role)
            jobs = await queue.acquire(**WAIT)
            assert values(jobs) == [role]
            await queue.acknowledge("accept", jobs)
        last = await found(queue, written_ref(queue.name, 0, 99_999, b"-"))
        assert (last["state"], last["delivery_count"]) == ("delayed", 1)


async def enqueue_unique(queue, text, **timing):
    value = {"type": "STRING", "data": text}
    body = {"value": value, "deduplication_id": "export-7", **(timing or {"delay_s": 0})}
    answer = await queue.api("POST", f"{C}/topics/{queue.name}/schedules", json=body)
    assert answer.status == 200, answer
    return answer.body


async def test_d6_a_cancel_frees_the_deduplication_id_of_its_own_job_only(nodes):
    queue, _ = await declared(nodes)
    first = await enqueue_unique(queue, "same")
    assert await enqueue_unique(queue, "duplicate") == first | {"is_duplicate": True}
    assert await cancel(queue, first["ref"]) == "cancelled"

    second = await enqueue_unique(queue, "same")
    assert not second["is_duplicate"]
    without_digest = first["ref"].rpartition(":")[0]
    assert [await cancel(queue, ref) for ref in (first["ref"], without_digest)] == ["cancelled"] * 2
    assert await enqueue_unique(queue, "duplicate") == second | {"is_duplicate": True}

    jobs = await queue.acquire(**WAIT)
    assert await cancel(queue, second["ref"]) == "requested"
    assert (await enqueue_unique(queue, "beside the running job"))["is_duplicate"]
    await queue.acknowledge("accept", jobs)
    assert await cancel(queue, second["ref"]) == "finished"
    assert (await enqueue_unique(queue, "after the success"))["is_duplicate"]


async def test_d6_a_cancelled_jobs_reference_does_not_name_the_next_job_with_its_id_and_time(nodes):
    queue, _ = await declared(nodes)
    at = (dt.datetime.now(dt.UTC) + dt.timedelta(days=1)).isoformat()
    first = await enqueue_unique(queue, "first", at=at)
    assert await cancel(queue, first["ref"]) == "cancelled"
    second = await enqueue_unique(queue, "second", at=at)
    assert await cancel(queue, first["ref"]) == "cancelled"
    assert await states(queue, [first["ref"], second["ref"]]) == ["finished", "scheduled"]

    path = f"{C}/topics/{queue.name}/schedules"
    revision = (await nodes("GET", f"{path}/{second['id']}")).body["revision"]
    now = {"id": second["id"], "delay_s": 0, "value": {"type": "STRING", "data": "second"}}
    assert (await nodes("POST", path, params={"if_revision": revision}, json=now)).status == 200
    await queue.described(lag=1)
    assert await states(queue, [first["ref"], second["ref"]]) == ["finished", "waiting"]
    assert await cancel(queue, second["ref"]) == "cancelled"
    assert not (await enqueue_unique(queue, "third"))["is_duplicate"], "the moved job has held the id"


@pytest.mark.parametrize("has_digest", [True, False])
async def test_d6_a_repeated_cancel_spares_a_successor_with_the_same_time_and_value(nodes, has_digest):
    queue, _ = await declared(nodes)
    at = (dt.datetime.now(dt.UTC) + dt.timedelta(days=1)).isoformat()
    first = (await enqueue_unique(queue, "same", at=at))["ref"]
    first = first if has_digest else first.rpartition(":")[0]
    assert await cancel(queue, first) == "cancelled"
    second = (await enqueue_unique(queue, "same", at=at))["ref"]

    assert await cancel(queue, first) == "cancelled"
    assert await states(queue, [first, second]) == ["finished", "scheduled"]


async def test_d6_a_stored_reference_and_a_stored_receipt_without_a_digest_still_free_the_id(nodes, monkeypatch):
    queue, _ = await declared(nodes)
    receipt_record = changes._receipt_record

    def with_only_the_time(digest, content, now_ms):
        return receipt_record(digest, content.due_ms if isinstance(content, Holder) else content, now_ms)

    with monkeypatch.context() as earlier:
        earlier.setattr(changes, "_receipt_record", with_only_the_time)
        first = await enqueue_unique(queue, "first")
    assert (await enqueue_unique(queue, "second"))["is_duplicate"]

    ref_without_digest, _, _ = first["ref"].rpartition(":")
    assert await cancel(queue, ref_without_digest) == "cancelled"
    assert not (await enqueue_unique(queue, "second"))["is_duplicate"]
