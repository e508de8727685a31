"""A thread that the system refuses delays work, and loses or repeats none."""

import asyncio
import socket
import threading
from contextlib import contextmanager
from functools import partial
from unittest.mock import patch

import pytest

from broker.health.conditions import Condition
from runtime.background import job_threads
from runtime.background.client_threads import in_thread
from runtime.background.job_threads import JobThreads, starved_pools
from runtime.background.node_loop import NodeLoop
from runtime.background.thread_pool import ThreadPool
from runtime.sockets import host_names
from tests.clusters import RealCluster
from tests.waiting import until


@contextmanager
def no_threads():
    refusal = RuntimeError("can't start new thread")
    with patch.object(threading.Thread, "start", side_effect=refusal), patch.object(job_threads, "RETRY_S", 0.001):
        yield


def test_syncs_share_the_first_thread_and_the_pool_grows_later():
    threads, ran, is_free = JobThreads(2, "sync", starts_now=True), [], threading.Event()
    with no_threads():
        threads.submit(partial(is_free.wait, 60))
        jobs = [threads.submit(partial(ran.append, number)) for number in range(3)]
        is_free.set()
        jobs[-1].result()
    assert ran == [0, 1, 2]
    both = threading.Barrier(2, timeout=60)
    for job in [threads.submit(both.wait), threads.submit(both.wait)]:
        job.result()
    threads.shutdown()


@pytest.mark.parametrize("run", [in_thread, asyncio.to_thread])
def test_work_of_a_pool_without_a_thread_runs_once_when_threads_are_allowed_again(run):
    ran = []

    async def begin():
        waiting = asyncio.gather(*(run(partial(ran.append, number)) for number in range(3)))
        await until(lambda: threading.Thread.start.call_count > 6, "the pool has retried")
        return [waiting]

    with asyncio.Runner(loop_factory=NodeLoop) as runner:
        with no_threads():
            (waiting,) = runner.run(begin())
        assert ran == []
        runner.run(asyncio.wait_for(waiting, 60))
    assert (ran, starved_pools()) == ([0, 1, 2], [])


@pytest.mark.parametrize("cancels", [False, True])
async def test_a_shutdown_leaves_no_work_waiting_for_a_thread(cancels):
    pool = ThreadPool(1, "cleaner")
    with no_threads():
        future = pool.submit(divmod, 1, 0)
        pool.shutdown(cancel_futures=cancels)
    assert future.cancelled() if cancels else isinstance(future.exception(0), ZeroDivisionError)
    assert starved_pools() == []


def test_the_threads_of_a_dropped_pool_end():
    thread = ThreadPool(1, "store").submit(threading.current_thread).result(60)
    thread.join(60)
    assert not thread.is_alive()


async def test_a_name_keeps_its_addresses_without_a_thread_for_its_look_up(monkeypatch):
    monkeypatch.setattr(host_names, "_names", {})
    monkeypatch.setattr(host_names, "FRESH_S", 0)
    with no_threads(), pytest.raises(socket.gaierror, match="ulimit -u"):
        await host_names.addresses_of("localhost")
    assert "127.0.0.1" in await host_names.addresses_of("localhost")
    with no_threads():
        assert "127.0.0.1" in await host_names.addresses_of("localhost")


async def test_health_names_the_work_that_has_no_thread(tmp_path):
    async with RealCluster(tmp_path) as cluster:
        node = cluster.nodes[0].node
        pool = node.machine.threads(1, "log-cleaner")

        def reported():
            return "".join(one.text for one in node.health().findings if one.condition is Condition.THREADS_REFUSED)

        with no_threads():
            pool.submit(int)
            await until(lambda: "log-cleaner" in reported(), "health reports the pool")
        await until(lambda: not reported(), "the pool has its thread")
