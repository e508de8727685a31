"""`enqueue` gives a reference, by which a program follows and cancels the job."""

import asyncio
import datetime as dt
import threading

import pytest

from kraft_log import JobStatus, Reject
from kraft_log.tasks import Queue, current_job
from tests.waiting import wait_until


@pytest.fixture
def name(kraft_cluster, topic):
    yield f"{topic}-refs"
    kraft_cluster.delete_topic(f"{topic}-refs")


async def test_a_cancelled_job_never_runs_although_its_queue_had_no_worker(name):
    queue, ran = Queue(name), []

    @queue.task
    def note(text: str):
        ran.append(text)
        raise Reject("no address")

    tasks = note, note.using(delay_s=3600), note.using(deduplication_id="click")
    refs = [task.enqueue("cancelled").ref for task in tasks]
    assert (await tasks[2].aenqueue("duplicate")).ref == refs[2]
    kept = note.enqueue("kept").ref
    assert [queue.state(ref).state for ref in refs] == ["waiting", "scheduled", "waiting"]
    assert [await queue.acancel(ref) for ref in refs] == ["cancelled"] * 3
    queue.drain()
    assert ran == ["kept"]
    assert await queue.astate(refs[0]) == JobStatus("cancelled", is_cancelled=True, note="it was cancelled")
    dead = queue.state(kept)
    assert (dead.state, dead.delivery_count, dead.error, queue.cancel(kept)) == ("dead", 1, "no address", "dead")


def test_both_clients_take_a_reference_and_refuse_other_texts(name, kraft):
    ref = Queue(name).task(name="idle")(lambda: None).enqueue().ref
    assert (kraft.job_state(name, ref).state, kraft.cancel_job(name, ref)) == ("waiting", "cancelled")
    for text, problem in (None, "not the reference"), (f"{ref}0", "not the reference"), ("t:outbox:1", "outbox"):
        with pytest.raises(ValueError, match=problem):
            kraft.cancel_job(name, text)


def test_the_job_of_an_eager_queue_is_finished():
    queue = Queue("eager", eager=True)
    ref = queue.task(name="idle")(lambda: None).enqueue().ref
    assert (queue.state(ref).state, queue.cancel(ref)) == ("finished", "finished")


@pytest.mark.ci
def test_a_cancel_ends_a_running_async_task_and_sets_the_flag_of_a_blocking_one(name):
    queue = Queue(name, configs={"share.record.lock.duration.ms": 1000})
    stop, events = threading.Event(), []

    @queue.task
    async def awaited():
        events.append("begun")
        await asyncio.Event().wait()

    @queue.task
    def blocking():
        events.append("begun")
        job = current_job()
        wait_until(lambda: job.is_cancelled)
        raise OSError("given up")

    refs = [awaited.enqueue().ref, blocking.enqueue().ref]
    worker = threading.Thread(target=queue.work, kwargs={"concurrency": 2, "stop": stop}, daemon=True)
    worker.start()
    try:
        wait_until(lambda: len(events) == 2)
        assert [queue.cancel(ref) for ref in refs] == ["requested"] * 2
        wait_until(lambda: all(queue.state(ref).state == "cancelled" for ref in refs))
    finally:
        stop.set()
        worker.join(60)
    assert [queue.state(ref).is_cancelled for ref in refs] == [True, True]
    assert len(events) == 2


def test_d6_the_successor_of_a_cancelled_unique_job_has_another_reference_with_equal_arguments(
    kraft_client, kraft_topic
):
    queue = Queue(kraft_topic, client=kraft_client)
    at = dt.datetime.now(dt.UTC) + dt.timedelta(days=1)
    unique = queue.task(name="export")(lambda: None).using(deduplication_id="export-7", at=at)
    queue.declare()
    first = unique.enqueue()
    assert queue.cancel(first.ref) == "cancelled"

    second = unique.enqueue()

    assert unique.enqueue().ref == second.ref != first.ref
    assert queue.cancel(first.ref) == "cancelled"
    assert queue.state(second.ref).state == "scheduled"
