"""The rows in which a program enqueues or runs tasks. The peer is Dramatiq, with a Redis that fsyncs each write."""

import asyncio
import socket
import threading
from collections.abc import Callable
from functools import partial
from typing import Any

from kraft_log import AsyncClient, Job
from kraft_log.tasks import Queue
from scripts.bench.clients.stage import Sides, Stage, check_count, unique_name
from scripts.bench.peers.processes import running, wait_for_port
from scripts.bench.peers.pump import TIMEOUT_S


def _start_peer(stage: Stage) -> tuple[Any, Any, int]:
    """Start a Redis for this row. Return the module `dramatiq`, a maker of its brokers, and the server's pid."""
    import dramatiq  # type: ignore[import-not-found]  # optional  # noqa: PLC0415 - only these rows need it
    import dramatiq.brokers.redis  # type: ignore[import-not-found]  # optional  # noqa: PLC0415 - as above

    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
    durability = ["--appendonly", "yes", "--appendfsync", "always", "--save", ""]
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), *durability]
    redis = stage.of_row.enter_context(running(command, stage.directory))
    wait_for_port(port, redis, stage.directory)
    return dramatiq, partial(dramatiq.brokers.redis.RedisBroker, host="127.0.0.1", port=port), redis.pid


def enqueue(stage: Stage, count: int) -> Sides:
    dramatiq, new_broker, redis_pid = _start_peer(stage)
    broker = new_broker()

    def mail(to: str, number: int) -> None:
        """Do nothing, because no worker runs."""

    task: Any = Queue("mails", client=stage.client).task(name="mail")(mail)
    actor = dramatiq.actor(mail, broker=broker)

    def own() -> None:
        task.enqueue("ann@example.com", 0)
        with stage.timed_write("mails", count):
            for number in range(count):
                task.enqueue("ann@example.com", number)

    def peer() -> None:
        actor.send("ann@example.com", 0)
        before = broker.client.llen("dramatiq:default")
        with stage.timed([redis_pid]):
            for number in range(count):
                actor.send("ann@example.com", number)
        check_count(broker.client.llen("dramatiq:default") - before, count)

    return Sides(own, peer)


def _counting_task(count: int) -> tuple[Callable[..., None], set[int], threading.Event]:
    """Return an empty task, the numbers with which it has run, and an event that is set after `count` of them."""
    numbers = set[int]()
    done = threading.Event()

    def mail(to: str, number: int) -> None:  # noqa: ARG001 - a task's usual argument
        numbers.add(number)
        if len(numbers) == count:
            done.set()

    return mail, numbers, done


def work(stage: Stage, slots: int, count: int, *, is_async: bool = False) -> Sides:
    """One worker runs a backlog of empty tasks. The peer's tasks always run in threads."""
    dramatiq, new_broker, redis_pid = _start_peer(stage)

    def own() -> None:
        mail, numbers, done = _counting_task(count)

        async def await_mail(job: Job) -> None:
            mail(**job.json()["kwargs"])

        async def work_async() -> None:
            async with AsyncClient(stage.address) as client:
                await client.work(topic, await_mail, group=topic, concurrency=slots, stop=done)

        topic = unique_name()
        queue = Queue(topic, client=stage.client)
        task: Any = queue.task(name="mail")(mail)
        queue.declare()
        stage.client.send_many(topic, [task.message("ann@example.com", number) for number in range(count)])
        with stage.timed():
            if is_async:
                asyncio.run(work_async())
            else:
                queue.work(concurrency=slots, stop=done)
        check_count(len(numbers), count)

    def peer() -> None:
        mail, numbers, done = _counting_task(count)
        broker = new_broker()  # a stopped worker stays registered with its broker
        actor = dramatiq.actor(mail, broker=broker, queue_name=unique_name())
        for number in range(count):
            actor.send("ann@example.com", number)
        with stage.timed([redis_pid]):
            worker = dramatiq.Worker(broker, worker_threads=slots, worker_timeout=100)
            worker.start()
            done.wait(TIMEOUT_S)
            worker.stop()
        check_count(len(numbers), count)

    return Sides(own, peer)
