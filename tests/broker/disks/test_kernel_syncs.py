"""The kernel syncs many files at once and reports each result; a system without that accepts no sync."""

import asyncio
import contextlib
import errno
import os
import sys

import pytest

from broker.disks.kernel_syncs import RUNNING_MAX, KernelSyncs
from tests.faults import power_cut
from tests.faults.battlefield import calls_can_fail
from tests.faults.preload import DATA, FailingCalls
from tests.faults.test_preload import AllLost, run
from tests.waiting import until


@pytest.fixture
async def queue(tmp_path):
    with contextlib.closing(KernelSyncs(asyncio.get_running_loop())) as made, (tmp_path / "trial").open("wb") as file:
        if not made.begin([file.fileno()]):
            pytest.skip(f"this {sys.platform} runs no syncs itself")
        assert [(file.fileno(), 0)] == made.take_results(waits=True)
        yield made


async def test_the_loop_gets_the_result_of_each_file(queue, tmp_path):
    results = []
    queue.on_results = lambda: results.extend(queue.take_results(waits=False))
    with contextlib.ExitStack() as stack:
        handles = [stack.enter_context((tmp_path / str(at)).open("wb")).fileno() for at in range(RUNNING_MAX)]
        for handle in handles:
            os.write(handle, b"x")
        assert RUNNING_MAX == queue.begin(handles)
        assert 0 == queue.free_places()
        await until(lambda: len(results) == RUNNING_MAX)
    assert [(handle, 0) for handle in sorted(handles)] == sorted(results)
    assert RUNNING_MAX == queue.free_places()


async def test_the_syncs_from_a_refused_one_on_are_not_counted(queue, tmp_path):
    with (tmp_path / "file").open("wb") as file, open(os.devnull, "wb") as device:  # noqa: ASYNC230, PTH123 - no wait
        assert 1 == queue.begin([file.fileno(), device.fileno(), file.fileno()])
        assert RUNNING_MAX - 1 == queue.free_places()
        assert [(file.fileno(), 0)] == queue.take_results(waits=True)


async def test_an_unknown_processor_leaves_all_syncs_to_threads(monkeypatch):
    monkeypatch.setattr("broker.disks.kernel_syncs.CALL_NUMBERS", {})
    with contextlib.closing(KernelSyncs(asyncio.get_running_loop())) as made:
        assert (0, []) == (made.begin([1]), made.take_results(waits=True))


SYNC_AND_WRITE = """
import asyncio
sys.path[:0] = {path!r}
from broker.disks.kernel_syncs import KernelSyncs
file = os.open("data/log", os.O_RDWR | os.O_CREAT)
os.fsync(os.open("data", os.O_RDONLY)) if {syncs_name} else None
os.pwrite(file, b"synced", 0)
queue = KernelSyncs(asyncio.new_event_loop())
queue.begin([file])
os.pwrite(file, b"lost", 6)
print(queue.take_results(waits=True)[0][1])
"""


@pytest.mark.skipif(not calls_can_fail(), reason="needs Linux and a C compiler")
@pytest.mark.usefixtures("queue")
async def test_s19_the_fault_campaigns_see_these_syncs_and_can_fail_them(tmp_path):
    (tmp_path / "data").mkdir()
    calls = FailingCalls(tmp_path)
    assert "0" == run(calls, tmp_path, SYNC_AND_WRITE.format(path=sys.path, syncs_name=True), with_journal=True)
    power_cut.cut(calls.journal, tmp_path, AllLost())
    assert b"synced" == (tmp_path / "data/log").read_bytes()
    calls.fail_syncs(DATA, errno.EIO)
    assert str(errno.EIO) == run(calls, tmp_path, SYNC_AND_WRITE.format(path=sys.path, syncs_name=False))
