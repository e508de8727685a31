"""Tasks run on real nodes and wait through deployments. Any handler can snooze a job, see a stop, and be logged."""

import asyncio
import itertools
import logging
import re
import threading
import time
from datetime import UTC
from types import SimpleNamespace

import pytest

from kraft_log import AsyncClient, Client, Job, Refused, Reject, Retry, Unavailable
from kraft_log.core.queues.handlers import call_function
from kraft_log.core.runtimes.blocking_runtime import run
from kraft_log.core.tasks import task_declaration
from kraft_log.tasks import Queue, current_job
from tests.waiting import wait_until


@pytest.fixture
def name(kraft_cluster, topic):
    """The name of a queue whose topic does not exist."""
    yield f"{topic}-tasks"
    kraft_cluster.delete_topic(f"{topic}-tasks")


def run_delayed_jobs(kraft, group):
    fields = ("topic_name", "partition_id", "offset", "delivery_count")
    jobs = [{field: job[field] for field in fields} for job in kraft.api.list_share_group_jobs(group)["jobs"]]
    kraft.api.run_share_group_jobs_now(group, {"jobs": jobs})


async def test_tasks_run_with_their_options_and_async_tasks_share_a_loop(name, kraft_client):
    queue, seen, loops = Queue(name, urgent_topic=f"{name}.urgent"), [], set()

    @queue.task
    async def note(text: str):
        await asyncio.sleep(0)
        loops.add(asyncio.get_running_loop())
        seen.append((text, current_job().key, current_job().headers))

    note.using(key="k").using(headers={"h": "1"}).enqueue("first")
    kraft_client.send(name, {"task": "note", "args": ["by hand"], "unknown": 1}, key="k")
    await note.using(urgent=True).aenqueue(text="urgent")
    assert queue.drain() == (3, 0, 0)
    assert seen == [("urgent", None, {}), ("first", b"k", {"h": b"1"}), ("by hand", b"k", {})]
    assert len(loops) == 1
    assert current_job() is None


@pytest.mark.ci
async def test_adrain_runs_async_tasks_on_the_callers_loop(name, kraft_client):
    queue, loops = Queue(name), []

    @queue.task
    async def note():
        loops.append(asyncio.get_running_loop())

    await note.aenqueue()
    await queue.task(name="idle")(lambda: None).aenqueue()
    assert (await queue.adrain(), loops) == ((2, 0, 0), [asyncio.get_running_loop()])


def test_a_delayed_job_is_cancelled_by_its_id_also_if_it_is_deduplicated(name, kraft_client):
    later = Queue(name).task(name="idle")(lambda: None).using(delay_s=3600)
    jobs = [later.enqueue(), *(later.using(deduplication_id="click").enqueue() for _ in range(2))]
    assert [job.is_duplicate for job in jobs] == [False, False, True]
    assert kraft_client.cancel_schedule(name, jobs[0].id)
    assert kraft_client.cancel_schedule(name, jobs[2].id)
    assert list(kraft_client.schedules(name)) == []


def test_a_worker_cancels_an_unknown_periodic_task_only_when_nobody_renews_it(name, kraft_client, monkeypatch):
    def after(seconds, step, queue):
        now_s[0] += seconds
        run(step(kraft_client._parts.session, queue._declaration()))
        return {one.id: one.cron for one in kraft_client.schedules(name)}

    now_s = [1_800_000_000]
    monkeypatch.setattr(task_declaration, "time", SimpleNamespace(time=lambda: now_s[0]))
    start, renew = task_declaration.declare_for_worker, task_declaration.renew_periodic
    old, new, newest = Queue(name), Queue(name), Queue(name)
    new.task(name="digest", cron="0 3 1 1 *", timezone=UTC)(lambda: None)
    newest.task(name="digest", cron="0 4 1 1 *", timezone=UTC)(lambda: None)
    scheduled = {"task:digest": "0 3 1 1 *"}
    assert after(0, start, new) == after(200, start, old) == scheduled
    assert after(0, renew, new) == after(299, renew, old) == scheduled
    assert after(1, renew, old) == {}
    assert after(0, renew, new) == scheduled, "a task that was cancelled by mistake comes back"
    assert after(0, start, newest) == after(60, renew, new) == {"task:digest": "0 4 1 1 *"}


@pytest.mark.ci
def test_a_running_worker_renews_its_periodic_tasks(name, kraft_client, monkeypatch):
    monkeypatch.setattr(task_declaration, "RENEWAL_S", 0.01)
    queue, stop = Queue(name), threading.Event()
    queue.task(name="yearly", cron="@yearly", timezone=UTC)(lambda: None)
    queue.declare()
    worker = threading.Thread(target=queue.work, kwargs={"stop": stop})
    worker.start()
    try:
        for _ in range(3):
            wait_until(lambda: kraft_client.cancel_schedule(name, "task:yearly"))
    finally:
        stop.set()
        worker.join()


@pytest.mark.parametrize(
    ("configs", "advice"),
    [
        ({}, None),
        ({"retention.ms": -1}, None),
        ({"retention.ms": 3_600_000}, "retention.waits=true"),
        ({"retention.ms": 3_600_000, "retention.waits": "true"}, None),
        ({"retention.bytes": 10**9}, "retention.bytes=-1"),
        ({"cleanup.policy": "compact"}, "cleanup.policy=delete"),
    ],
)
def test_the_first_job_adds_an_existing_topic_to_its_queue_and_changes_no_setting(
    name, kraft_client, caplog, configs, advice
):
    kraft_client.create_topic(name, configs=configs)
    before = kraft_client.api.list_topic_configs(name)["data"]
    for _ in range(2):  # two processes
        Queue(name, max_deliveries=9).task(name="job")(lambda: None).using(key="k").enqueue()
    group = kraft_client.api.get_share_group(name)
    assert {partition["topic_name"] for partition in group["partitions"]} == {name}
    assert group["settings"]["share.delivery.count.limit"] == "5"
    assert kraft_client.api.list_topic_configs(name)["data"] == before
    assert [message.rpartition(" -c ")[2] for message in caplog.messages] == ([advice] if advice else [])


@pytest.mark.ci
def test_the_first_job_does_not_start_its_queue_before_the_declared_start(name, kraft_client):
    kraft_client.create_topic(name, partitions=1)
    kraft_client.send(name, "history", timestamp=int(time.time() - 7200) * 1000)
    queue = Queue(name, configs={"share.auto.offset.reset": "by_duration:PT1H"})
    queue.task(name="job")(lambda: None).enqueue()
    counts = queue.drain()
    assert (counts.accepted, counts.released, counts.rejected) == (1, 0, 0)


def test_a_producer_whose_jobs_cannot_be_kept_sends_and_warns_once(name, kraft_client, caplog, monkeypatch):
    async def deny(*_):
        raise Refused("no permission", 403, {})

    monkeypatch.setattr("kraft_log.core.queues.adoption.enlist", deny)
    kraft_client.create_topic(name)
    task = Queue(name).task(name="job")(lambda: None)
    task.enqueue()
    task.enqueue()
    assert len(list(kraft_client.read(name))) == 2
    assert [f"jobs of topic {name} only if a worker has run" in message for message in caplog.messages] == [True]


def test_only_a_declaration_creates_and_cancels_periodic_tasks(name, kraft_client, caplog):
    def schedules():
        return {one.id for one in kraft_client.schedules(name)}

    queue = Queue(name)
    queue.task(name="yearly", cron="@yearly", timezone=UTC)(lambda: None).enqueue()
    kraft_client.schedule(name, "task:x", id="own", cron="@yearly", timezone="UTC")
    assert schedules() == {"own"}
    queue.declare()
    assert schedules() == {"own", "task:yearly"}
    assert [one["id"] for one in kraft_client.api.list_schedules(name, only_tasks=True)["data"]] == ["task:yearly"]
    Queue(name).declare()
    assert kraft_client.api.list_schedules(name, only_tasks=True)["data"] == []
    assert schedules() == {"own"}
    assert "cancelled the periodic task yearly" in caplog.text
    queue.task(name="typo", cron="0 25 * * *", timezone=UTC)(lambda: None)
    with pytest.raises(Refused, match="the periodic task typo: "):
        queue.declare()


def test_young_jobs_wait_for_a_newer_worker_without_using_a_delivery(name, kraft_client):
    """Q7."""
    old, new, now_ms = Queue(name, max_deliveries=1), Queue(name, max_deliveries=1), int(time.time() * 1000)
    old.task(name="changed")(lambda a: None)
    buggy = old.task(name="buggy")(lambda: {}["a task's own LookupError"])
    added, changed = new.task(name="added")(lambda: None), new.task(name="changed")(lambda a, b: None)
    old.declare()
    for message in (added.message(), changed.message(1, 2), buggy.message(), "no call"):
        kraft_client.send(name, message, timestamp=now_ms - 10 * 60_000)
    for minutes in (-16, 30):
        kraft_client.send(name, added.message(), timestamp=now_ms + minutes * 60_000)
    assert old.drain() == (0, 5, 1)
    assert kraft_client.api.get_share_group(name)["dead_count"] == 4
    run_delayed_jobs(kraft_client, name)
    assert new.drain() == (2, 0, 0)


def test_a_snoozed_job_keeps_its_delivery_and_blocks_its_key(kraft, topic, caplog):
    """Q7."""

    def throttled(job):
        raise Retry("429", delay_s=3600, uses_delivery=False)

    caplog.set_level(logging.INFO, "kraft_log.jobs")
    kraft.declare_queue(topic, topics=topic, max_deliveries=1, order="key")
    for _ in range(2):
        kraft.send(topic, {"task": "a\nb", "id": "7", "args": ["secret"]}, key="k")
    assert kraft.work(topic, throttled, group=topic, drain="ready") == (0, 1, 0)
    job = kraft.api.list_share_group_jobs(topic)["jobs"][0]
    assert (job["state"], job["delivery_count"], job["reason"]) == ("delayed", 0, "429")
    assert job["next_try_ms"] > 3_000_000
    (record,) = [one for one in caplog.records if one.name == "kraft_log.jobs"]
    assert record.job.pop("duration_s") >= 0
    position = {"topic": topic, "partition": 0, "offset": 0, "key": "k", "delivery_count": 1}
    assert record.job == {"task": "a\nb", "id": "7", **position, "is_overdue": False, "outcome": "snooze"}
    assert record.getMessage().startswith(r"a\nb (")


def test_a_job_past_its_time_limit_is_not_snoozed(kraft_client, topic):
    """Q7."""

    def slow(job):
        wait_until(lambda: job.is_overdue)
        raise Retry(delay_s=3600, uses_delivery=False)

    kraft_client.declare_queue(topic, topics=topic, max_deliveries=1)
    kraft_client.send(topic, "a")
    kraft_client.work(topic, slow, group=topic, drain="ready", time_limit_s=0.01)
    assert kraft_client.api.get_share_group(topic)["dead_count"] == 1


def test_a_job_sees_that_its_worker_stops(kraft, topic):
    def long_job(job):
        was_stopping = job.is_stopping
        stop.set()
        wait_until(lambda: job.is_stopping)
        assert not was_stopping

    stop = threading.Event()
    kraft.send(topic, "a")
    assert kraft.work(topic, long_job, group=topic, stop=stop) == (1, 0, 0)


@pytest.mark.parametrize("kind", [Client, AsyncClient])
@pytest.mark.parametrize(("commit", "words"), [(Job(), "can't commit a job"), (True, "Consumer from consume")])
def test_a_batch_commits_only_a_consumer(kind, commit, words):
    with pytest.raises(TypeError, match=words):
        kind("127.0.0.1:1").atomic(commit=commit)


def test_an_existing_topic_warns_only_of_settings_that_differ(kraft_client, name, caplog):
    configs = {"cleanup.policy": "compact, delete", "min.cleanable.dirty.ratio": 1, "preallocate": False}
    for more in ({}, {}, {"retention.ms": 5000}):
        kraft_client.create_topic(name, configs=configs | more, exist_ok=True)
    (warning,) = caplog.messages
    assert warning.endswith(f"kraft topic config {name} -c retention.ms=5000")


@pytest.mark.ci
@pytest.mark.parametrize(("size", "options"), [(5_000_000, {}), (3_000_000, {"deduplication_id": "a"})])
def test_the_error_for_a_large_job_names_the_one_command_that_lets_it_run(name, kraft_client, size, options):
    queue, sizes = Queue(name), []
    task = queue.task(name="large")(lambda text: sizes.append(len(text))).using(**options)
    with pytest.raises(Refused) as refusal:
        task.enqueue("x" * size)
    topic, key, value = re.search(r"`kraft topic config (\S+) -c (\S+)=(\d+)`", str(refusal.value)).groups()
    kraft_client.api.update_topic_config(topic, key, {"value": value})
    task.enqueue("x" * size)
    wait_until(lambda: queue.drain().accepted)
    assert sizes == [size]


def test_the_gravest_member_of_an_exception_group_decides_in_any_order():
    def fail(job):
        raise ExceptionGroup("outer", [ExceptionGroup("inner", members[:1]), *members[1:]])

    errors = [OSError("down"), Reject("declined"), Retry("busy"), Retry("429", delay_s=1, uses_delivery=False)]
    verdicts = [("release", "OSError: down"), ("reject", "declined"), ("release", "busy"), ("snooze", "429")]
    for index, expected in enumerate(verdicts):
        for members in itertools.permutations(errors[index:]):
            verdict = call_function(fail, Job(is_last_delivery=True))
            assert (verdict.name, verdict.reason) == expected
            assert verdict.name == "snooze" or all(str(one) in verdict.traceback for one in members)


def own_settings(kraft, topic):
    return {row["name"]: row["value"] for row in kraft.api.list_topic_configs(topic)["data"] if not row["is_default"]}


def test_delete_finished_sets_up_new_and_existing_topics_once(name, topic, kraft_client, caplog):
    queue = Queue(name, topics=[topic], delete_finished=True)
    queue.declare()
    wanted = {"retention.queue": name, "retention.ms": "-1", "retention.bytes": "-1", "segment.bytes": "16777216"}
    assert all(wanted.items() <= own_settings(kraft_client, one).items() for one in (name, topic))
    assert re.findall(r"topic \S+ now deletes", caplog.text) == [f"topic {topic} now deletes"]
    kraft_client.api.update_topic_config_batch(topic, {"data": [{"name": "retention.ms", "value": "5000000"}]})
    queue.declare()
    assert own_settings(kraft_client, topic)["retention.ms"] == "5000000"
    Queue(topic, delete_finished=True).declare()
    assert own_settings(kraft_client, topic)["retention.queue"] == name
    assert f"deletes the jobs that queue {name} has finished" in caplog.text


def test_the_variable_switches_delete_finished_on_unless_the_code_says_false(name, kraft_client, monkeypatch):
    monkeypatch.setenv("KRAFT_DELETE_FINISHED", "true")
    Queue(name, delete_finished=False).declare()
    assert "retention.queue" not in own_settings(kraft_client, name)
    Queue(name).declare()
    assert own_settings(kraft_client, name)["retention.queue"] == name


def test_a_job_marks_its_enqueue_only_after_a_full_disk_has_refused_it(name, kraft_client, monkeypatch):
    queue, seen, send = Queue(name), [], Client.send

    @queue.task
    def step(left: int):
        seen.append(current_job().headers)
        if left:
            step.enqueue(left - 1)

    def refuse_unmarked(client, topic, message):
        if len(seen) == 2 and not message.headers:
            raise Unavailable("its share", 507)
        return send(client, topic, message)

    monkeypatch.setattr(Client, "send", refuse_unmarked)
    step.enqueue(2)
    assert queue.drain() == (3, 0, 0)
    assert seen == [{}, {}, {"__worker.send": b""}]
    seen.pop()
    with pytest.raises(Unavailable):  # outside a job
        step.enqueue(0)
