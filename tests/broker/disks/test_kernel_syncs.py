"""The kernel syncs many files at once and reports each result; a system without that accepts no sync."""

import asyncio
import contextlib
import os
import sys

import pytest

from broker.disks.kernel_syncs import CALL_NUMBERS, RUNNING_MAX, KernelSyncs
from tests.waiting import until


@pytest.fixture
async def queue(tmp_path):
    with contextlib.closing(KernelSyncs(asyncio.get_running_loop())) as made, (tmp_path / "trial").open("wb") as file:
        if not made.begin([file.fileno()]):
            pytest.skip(f"this {sys.platform} runs no syncs itself")
        assert made.take_results(waits=True) == [(file.fileno(), 0)]
        yield made


async def test_the_loop_gets_the_result_of_each_file(queue, tmp_path):
    results = []
    queue.on_results = lambda: results.extend(queue.take_results(waits=False))
    with contextlib.ExitStack() as stack:
        handles = [stack.enter_context((tmp_path / str(at)).open("wb")).fileno() for at in range(RUNNING_MAX)]
        for handle in handles:
            os.write(handle, b"x")
        assert queue.begin(handles) == RUNNING_MAX
        assert queue.free_slots() == 0
        await until(lambda: len(results) == RUNNING_MAX)
    assert sorted(results) == [(handle, 0) for handle in sorted(handles)]
    assert queue.free_slots() == RUNNING_MAX


async def test_the_syncs_from_a_refused_one_on_are_not_counted(queue, tmp_path):
    with (tmp_path / "file").open("wb") as file, open(os.devnull, "wb") as device:  # noqa: ASYNC230, PTH123 - no wait
        assert queue.begin([file.fileno(), device.fileno(), file.fileno()]) == 1
        assert queue.free_slots() == RUNNING_MAX - 1
        assert queue.take_results(waits=True) == [(file.fileno(), 0)]


async def test_an_unknown_processor_leaves_all_syncs_to_threads(monkeypatch):
    monkeypatch.setattr("broker.disks.kernel_syncs.CALL_NUMBERS", {})
    with contextlib.closing(KernelSyncs(asyncio.get_running_loop())) as made:
        assert (made.begin([1]), made.take_results(waits=True)) == (0, [])


@pytest.mark.usefixtures("queue")
@pytest.mark.parametrize("position", [0, 2, 3], ids=["io_setup", "io_submit", "io_getevents"])
async def test_a_system_that_lacks_any_of_the_calls_leaves_all_syncs_to_threads(monkeypatch, tmp_path, position):
    numbers = list(CALL_NUMBERS[os.uname().machine])
    numbers[position] = -1  # no system call has this number
    monkeypatch.setitem(CALL_NUMBERS, os.uname().machine, tuple(numbers))
    with contextlib.closing(KernelSyncs(asyncio.get_running_loop())) as made, (tmp_path / "file").open("wb") as file:
        assert (made.begin([file.fileno()]), made.free_slots()) == (0, RUNNING_MAX)
