"""Each job runs once, on no more threads than allowed, and a shutdown waits for all."""

import threading
import weakref
from functools import partial

import pytest

from runtime.background.job_threads import JobThreads
from runtime.background.thread_pool import ThreadPool


def test_jobs_run_side_by_side_and_the_others_wait_for_a_thread():
    threads, met, ran = JobThreads(3, "job"), threading.Barrier(3, timeout=60), []

    def meet():
        met.wait()
        ran.append(threading.current_thread())

    for _ in range(30):
        threads.submit(meet)
    threads.shutdown()
    assert (len(ran), len(set(ran))) == (30, 3)
    assert not any(thread.is_alive() for thread in ran)
    with pytest.raises(RuntimeError, match="shut down"):
        threads.submit(meet)


def test_jobs_begin_in_order_whether_the_thread_is_idle_or_busy():
    threads, ran = JobThreads(1, "job"), []
    for number in range(300):
        job = threads.submit(partial(ran.append, number))
        if number % 3 == 2:
            job.result()
            assert ran == list(range(number + 1))
    threads.shutdown()


def test_the_exception_of_a_job_is_its_result_and_the_thread_goes_on():
    threads, ran = JobThreads(1, "job"), []
    failed = threads.submit(ran.pop)
    threads.submit(partial(ran.append, 1)).result()
    for _ in range(2):
        with pytest.raises(IndexError):
            failed.result()
    threads.shutdown()
    assert ran == [1]


def test_the_arguments_of_failed_work_are_freed_without_a_garbage_collection():
    pool, batch = ThreadPool(1, "checks"), memoryview(b"no number")
    future, reference = pool.submit(int, batch), weakref.ref(batch)
    pool.shutdown()
    assert isinstance(future.exception(), ValueError)
    del future, batch
    assert reference() is None
