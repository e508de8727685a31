"""A task has its own retries and topic, an eager queue needs no cluster, and `Queue.work` needs no command."""

import asyncio
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from uuid import UUID

import pytest

from kraft_log import Client, Job, Reject, Retry
from kraft_log.core.queues import worker
from kraft_log.core.queues.handlers import await_function, call_function
from kraft_log.tasks import Queue, current_job
from tests.waiting import wait_until

CALL = b'{"task": "fail"}'
YEARLY = {"name": "yearly", "cron": "@yearly", "timezone": "UTC"}


def idle(): ...


@pytest.fixture
def slow(kraft_cluster, topic):
    """The name of a further topic, which does not exist."""
    yield f"{topic}.slow"
    kraft_cluster.delete_topic(f"{topic}.slow")


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize(
    ("error", "facts", "expected"),
    [
        (ConnectionError(), {}, ("release", 1000)),
        (OSError(), {"delivery_count": 2}, ("release", 60_000)),
        (OSError(), {"delivery_count": 3}, ("release", 60_000)),
        (OSError(), {"delivery_count": 4}, ("reject", None)),
        (KeyError(), {}, ("reject", None)),
        (SystemExit(), {}, ("reject", None)),
        (asyncio.CancelledError(), {}, ("reject", None)),
        (KeyError(), {"is_overdue": True, "delivery_count": 4}, ("release", None)),
        (Reject(), {}, ("reject", None)),
        (Retry(), {}, ("release", 1000)),
        (Retry(delay_s=0), {}, ("release", 0)),
        (Retry(delay_s=5), {"delivery_count": 4}, ("reject", None)),
        (Retry(delay_s=5, uses_delivery=False), {"delivery_count": 4}, ("snooze", 5000)),
        (ExceptionGroup("", [Reject(), OSError()]), {}, ("release", 1000)),
        (ExceptionGroup("", [Retry(), KeyError()]), {}, ("reject", None)),
    ],
)
async def test_a_tasks_rule_chooses_the_verdict_and_the_delay(error, facts, expected, is_async):
    def fail():
        seen.append(current_job().is_last_delivery)
        raise error

    async def fail_later():
        fail()

    queue, job, seen = Queue("q", retry_on=()), Job(value=CALL, **facts), []
    register = queue.task(name="fail", retry_on=OSError, max_retries=3, retry_delays_s=[1, timedelta(minutes=1)])
    register(fail_later if is_async else fail)
    verdict = call_function(queue._handler(), job)
    verdict = await await_function(verdict, job, lambda: False) if is_async else verdict
    assert (verdict.name, verdict.delay_ms) == expected
    assert seen == [job.delivery_count == 4]


def test_a_task_with_max_retries_0_is_rejected_at_its_first_failure():
    queue = Queue("q")
    queue.task(name="fail", max_retries=0)(lambda: {}["a bug"])
    assert call_function(queue._handler(), Job(value=CALL)).name == "reject"


async def test_a_task_without_retries_is_not_rejected_when_its_worker_cancels_it():
    """Q7."""
    queue, job = Queue("q", retry_on=()), Job(value=CALL)
    queue.task(name="fail")(asyncio.Event().wait)
    running = asyncio.create_task(await_function(queue._handler()(job), job, lambda: True))
    await asyncio.sleep(0)
    running.cancel()
    assert (await running).name == "release"


def test_a_failure_without_retries_is_an_error_and_a_dead_letter_with_its_traceback(kraft_client, topic, caplog):
    queue = Queue(topic, retry_on=())
    queue.task(name="fail")(lambda: {}["a bug"]).enqueue()
    kraft_client.send(topic, {"task": "of a newer worker"})
    assert queue.drain() == (0, 1, 1)
    (letter,) = kraft_client.api.list_share_group_dead_letters(topic)["letters"]
    assert (letter["delivery_count"], letter["reason"]) == (1, "KeyError: 'a bug'")
    assert '{}["a bug"]' in letter["traceback"]
    assert [one.exc_info[0] for one in caplog.records if one.levelname == "ERROR"] == [KeyError]


@pytest.mark.parametrize(
    ("of_queue", "of_task", "of_call", "words"),
    [
        ({"retry_on": [OSError]}, {}, {}, "a tuple of them"),
        ({}, {"retry_on": OSError()}, {}, "an exception class"),
        ({}, {"max_retries": 5}, {}, "max_deliveries=6"),
        ({"max_deliveries": 2}, {"max_retries": 2}, {}, "max_deliveries=3"),
        ({}, {"max_retries": -1}, {}, "a whole number"),
        ({}, {"retry_delays_s": 5}, {}, "a list of seconds"),
        ({}, {"retry_delays_s": [86_400]}, {}, "from 0 to 43200"),
        ({"eager": "false"}, {}, {}, "True or False"),
        ({"topics": "q.a"}, {}, {}, "must be a list"),
        ({"topics": ["q.a"], "urgent_topic": "q.a"}, {}, {}, "without urgent_topic"),
        ({}, {"topic": "q.a"}, {}, "no worker would read"),
        ({}, {}, {"topic": ""}, "no worker would read"),
        ({"urgent_topic": "q.a"}, {"topic": "q.a"}, {}, "urgent=True"),
        ({"topics": ["q.a"]}, {}, {"urgent": True}, "need their own topic"),
        ({"topics": ["q.a"], "order": "key"}, {"topic": "q.a"}, {"key": "k"}, "leave out key or topic"),
    ],
)
def test_a_wrong_option_raises_at_once(of_queue, of_task, of_call, words):
    with pytest.raises((TypeError, ValueError), match=words):
        Queue("q", **of_queue).task(**of_task)(idle).using(**of_call)


def test_an_operators_lower_limit_warns_of_the_tasks_that_it_cuts_short(kraft_client, topic, caplog):
    kraft_client.declare_queue(topic, topics=topic, max_deliveries=3)
    queue = Queue(topic)
    for count in (2, 3):
        queue.task(name=f"up_to_{count}", max_retries=count)(idle)
    queue.declare()
    assert "limit=3, which ends the retries of up_to_3 before" in caplog.text


def test_a_job_goes_to_the_topic_of_its_task_or_its_call(topic, slow):
    queue, seen = Queue(topic, topics=[slow]), {}
    task = queue.task(name="note", topic=slow)(lambda by: seen.update({by: current_job().topic}))
    task.enqueue("task")
    task.using(topic=topic).enqueue("call")
    queue.drain()
    assert seen == {"task": slow, "call": topic}
    assert Queue("q", topics=["a"], urgent_topic="u").task(topic="a")(idle).using(urgent=True).topic == "u"


@pytest.mark.ci
def test_a_periodic_task_moves_with_its_topic_and_has_a_key_in_an_ordered_queue(kraft_client, topic, slow):
    def declare(home, order):
        queue = Queue(topic, topics=[slow], order=order)
        queue.task(topic=home, **YEARLY)(idle)
        queue.declare()
        return [[key_of(name, one.id) for one in kraft_client.schedules(name)] for name in (topic, slow)]

    def key_of(name, schedule_id):
        key = kraft_client.api.get_schedule(name, schedule_id)["key"]
        return key and key["data"]

    assert declare(None, None) == [[None], []]
    assert declare(slow, "key") == [[], ["task:yearly"]]
    assert declare(None, "key") == [["task:yearly"], []]


@pytest.mark.ci
@pytest.mark.parametrize("delay_s", [0, 3600])
def test_a_removed_urgent_topic_warns_until_its_jobs_are_done(kraft_client, topic, slow, caplog, delay_s):
    old = Queue(topic, urgent_topic=slow)
    job = old.task(idle).using(urgent=True, delay_s=delay_s).enqueue()
    Queue(topic).declare()
    assert f"in the topic {slow}, which this code does not read" in caplog.text
    assert kraft_client.cancel_schedule(slow, job.id) if delay_s else old.drain().accepted
    caplog.clear()
    Queue(topic).declare()
    assert "does not read" not in caplog.text


def test_an_eager_queue_converts_the_arguments_and_calls_once_in_the_callers_thread():
    queue, seen, orders = Queue("q", eager=True), [], [UUID(int=7)]

    @queue.task(max_retries=3)
    def note(orders: list[UUID]):
        seen.append((orders.pop(), threading.current_thread(), current_job()))
        raise Retry

    with pytest.raises(TypeError, match="does not fit"):
        note.enqueue([7])
    with pytest.raises(Retry):
        note.using(key="k", headers={"h": 1}, delay_s=60).enqueue(orders)
    ((order, thread, job),) = seen
    assert ([order], thread, current_job()) == (orders, threading.current_thread(), None)
    assert (job.key, job.headers, job.delivery_count, job.is_last_delivery) == (b"k", {"h": b"1"}, 1, True)


async def test_eager_tasks_of_both_kinds_enqueue_each_other():
    queue, keys = Queue("q"), []
    queue.eager = True

    @queue.task
    async def inner():
        await asyncio.sleep(0)
        keys.append(current_job().key)

    @queue.task
    def outer():
        inner.using(key="nested").enqueue()
        keys.append(current_job().key)

    await outer.using(key="outer").aenqueue()
    await inner.using(key="inner").aenqueue()
    with pytest.raises(RuntimeError, match="await aenqueue"):
        inner.enqueue()
    assert (keys, current_job()) == ([b"nested", b"outer", b"inner"], None)


def test_work_declares_a_queue_that_no_producer_has_used(kraft_client, topic, slow):
    queue, stop = Queue(topic, topics=[slow]), threading.Event()
    queue.task(**YEARLY)(idle)
    stop.set()
    assert queue.work(stop=stop) == (0, 0, 0)
    assert kraft_client.api.get_topic(slow)["topic_name"] == slow
    assert [schedule.cron for schedule in kraft_client.schedules(topic)] == ["0 0 1 1 *"]


def test_work_runs_async_and_blocking_tasks_together_and_survives_an_exit(kraft_cluster, topic):
    queue, stop, both = Queue(topic, retry_on=()), threading.Event(), asyncio.Barrier(2)
    has_begun = threading.Event()

    async def leave():
        sys.exit()

    @queue.task
    def block():
        has_begun.set()
        assert stop.wait(30)

    @queue.task
    async def meet(*, exits: bool):
        await asyncio.to_thread(has_begun.wait, 30)
        await both.wait()
        stop.set()
        if exits:
            await asyncio.create_task(leave())

    block.enqueue()
    meet.enqueue(exits=True)
    meet.enqueue(exits=False)
    assert queue.work(concurrency=3, stop=stop) == (2, 0, 1)
    assert "kraft-loop" not in [thread.name for thread in threading.enumerate()]


@pytest.mark.regression
def test_work_outlasts_an_outage_beyond_its_clients_timeout(kraft_cluster, kraft_client, topic, caplog):
    stop, seen = threading.Event(), []
    with Client(kraft_cluster.http_servers, timeout_s=worker.QUIET_S - 1) as client, ThreadPoolExecutor(1) as pool:
        queue = Queue(topic, client=client)
        note = queue.task(name="note")(lambda text: seen.extend([text]))
        kraft_client.declare_queue(topic, topics=topic)
        working = pool.submit(queue.work, stop=stop)
        try:
            kraft_client.send(topic, note.message("before"))
            wait_until(lambda: seen)
            kraft_cluster.kill(1)
            wait_until(lambda: "can't fetch jobs" in caplog.text or working.done())
            kraft_cluster.start(1)
            kraft_client.send(topic, note.message("after"))
            wait_until(lambda: "after" in seen or working.done())
        finally:
            stop.set()
        assert working.result().accepted


def test_async_jobs_still_run_after_one_has_cancelled_all_other_asyncio_tasks(kraft_cluster, topic):
    queue = Queue(topic, retry_on=())

    @queue.task
    async def clean_up():
        others = asyncio.all_tasks() - {asyncio.current_task()}
        for other in others:
            other.cancel()
        await asyncio.gather(*others, return_exceptions=True)

    for _ in range(3):
        clean_up.enqueue()
    assert queue.drain() == (3, 0, 0)
