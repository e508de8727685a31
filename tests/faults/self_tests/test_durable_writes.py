"""The preloaded library and the power failure see a redo log's writes, whether a thread or the kernel makes them."""

import errno
import os
import random
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from broker.disks.kernel_syncs import CALL_NUMBERS
from tests.faults.harness.battlefield import calls_can_fail
from tests.faults.harness.disks import power_failure
from tests.faults.harness.disks.power_failure import PAGE_BYTES, REDO_LOG, SECTOR_BYTES
from tests.faults.harness.disks.preload import DATA, FailingCalls

pytestmark = pytest.mark.skipif(not calls_can_fail(), reason="needs Linux and a C compiler")

BLOCKS = 4
OLD = b"." * BLOCKS * PAGE_BYTES
PROGRAM = """
import ctypes, mmap, os, struct
set_up, _, submit, get_events = {numbers}
call = ctypes.CDLL(None, use_errno=True).syscall
call.argtypes = [ctypes.c_long] * 6
context = ctypes.c_long()
if call(set_up, 8, ctypes.addressof(context), 0, 0, 0) < 0:
    raise SystemExit(77)
try:
    ring = os.open("data/{ring}", os.O_RDWR | os.O_DSYNC | os.O_DIRECT)
except OSError:
    ring = os.open("data/{ring}", os.O_RDWR | os.O_DSYNC)

def aligned(data):
    memory = mmap.mmap(-1, len(data))
    memory[:] = data
    return memory

def by_thread(data, at):
    try:
        return os.pwrite(ring, aligned(data), at)
    except OSError as error:
        return -error.errno

def by_kernel(data, at, takes_result=True):
    memory, result = aligned(data), ctypes.create_string_buffer(32)
    address = ctypes.addressof(ctypes.c_char.from_buffer(memory))
    request = ctypes.create_string_buffer(struct.pack("<Q8xH2xIQQq16x", 42, 1, ring, address, len(data), at))
    pointer = ctypes.c_long(ctypes.addressof(request))
    if call(submit, context.value, 1, ctypes.addressof(pointer), 0, 0) < 0:
        return -ctypes.get_errno()
    if not takes_result:
        os._exit(0)
    call(get_events, context.value, 1, 1, ctypes.addressof(result), 0)
    number, written = struct.unpack("<Q8xq8x", result)
    assert 42 == number
    return written
{body}
"""


@pytest.fixture
def node(tmp_path: Path) -> Path:
    (tmp_path / "node/data/pay-0.id").mkdir(parents=True)
    (tmp_path / "node/data" / REDO_LOG).write_bytes(OLD)
    return tmp_path / "node"


def run(calls: FailingCalls, node: Path, body: str) -> str:
    numbers = CALL_NUMBERS.get(os.uname().machine) or pytest.skip("io_submit has unknown numbers on this machine")
    command = [sys.executable, "-S", "-c", PROGRAM.format(numbers=numbers, ring=REDO_LOG, body=body)]
    environment = dict(calls.environment(with_journal=True))
    answer = subprocess.run(command, cwd=node, env=environment, capture_output=True, text=True, check=False)
    if answer.returncode == 77:
        pytest.skip("this system forbids io_submit")
    assert answer.returncode == 0, answer.stderr
    return answer.stdout.strip()


def after_power_failures(calls: FailingCalls, node: Path, name: str, **how: bool) -> set[bytes]:
    """Return the contents of the file `name` after power failures with several seeds, each from the same state."""
    file, found = node / "data" / name, set()
    before = {path: path.read_bytes() for path in (*node.glob("data/*/*"), node / "data" / REDO_LOG)}
    journal = shutil.copy(calls.journal / "journal", node.parent)
    for seed in range(100):
        power_failure.undo_unsynced(calls.journal, node, random.Random(seed), **how)
        found.add(file.read_bytes())
        for path, content in before.items():
            path.write_bytes(content)
        shutil.copy(journal, calls.journal)
    return found


@pytest.mark.sampled(1)
@pytest.mark.parametrize("write", ["by_thread", "by_kernel"])
def test_the_faults_of_writes_and_of_syncs_both_hit_a_durable_write(node: Path, write: str):
    calls, ring = FailingCalls(node), node / "data" / REDO_LOG
    body = f"print({write}(b'n' * {3 * PAGE_BYTES}, 0))"
    calls.fail_writes(DATA, errno.EIO)
    assert (run(calls, node, body), ring.read_bytes()) == (str(-errno.EIO), OLD)
    calls.fail_writes(DATA, errno.ENOSPC, short=True)
    assert (run(calls, node, body), ring.read_bytes().count(b"n")) == (str(PAGE_BYTES), PAGE_BYTES)
    calls.heal()
    calls.fail_syncs(DATA, errno.EIO)
    assert run(calls, node, body) == str(-errno.EIO)
    calls.heal()
    calls.delay_syncs(DATA, 0.001)
    before = calls.failures
    expected = (str(3 * PAGE_BYTES), 1) if write == "by_thread" else (str(-errno.EAGAIN), 0)
    assert (run(calls, node, body), calls.failures - before) == expected


@pytest.mark.sampled(1)
@pytest.mark.parametrize("write", ["by_thread", "by_kernel"])
def test_a_write_that_has_ended_stays_and_one_in_flight_keeps_any_of_its_blocks(node: Path, write: str):
    calls = FailingCalls(node)
    run(calls, node, f"{write}(b'e' * {PAGE_BYTES}, 0); by_kernel(b'f' * {3 * PAGE_BYTES}, {PAGE_BYTES}, False)")
    found = after_power_failures(calls, node, REDO_LOG)
    assert {content[:PAGE_BYTES] for content in found} == {b"e" * PAGE_BYTES}
    assert {b"...", b"f.f", b".ff", b"fff"} <= {content[PAGE_BYTES::PAGE_BYTES] for content in found}
    assert any(len(set(content[-PAGE_BYTES::SECTOR_BYTES])) == 2 for content in found), "a block may be torn too"


@pytest.mark.ci
def test_a_failed_write_may_be_lost_after_a_restart_but_takes_no_later_write_with_it(node: Path):
    calls = FailingCalls(node)
    run(calls, node, f"by_kernel(b'k' * {PAGE_BYTES}, {2 * PAGE_BYTES}, False)")
    calls.fail_syncs(DATA, errno.EIO)
    run(calls, node, f"by_kernel(b'f' * {2 * PAGE_BYTES}, 0)")
    calls.heal()
    run(calls, node, f"by_kernel(b'l' * {PAGE_BYTES}, 0)")
    assert {content[::PAGE_BYTES] for content in after_power_failures(calls, node, REDO_LOG)} == {b"l.k.", b"lfk."}


APPENDS = f"""
segment = os.open("data/pay-0.id/0.log", os.O_RDWR)
for at, letter in enumerate(b"sabuv"):
    os.pwrite(segment, bytes([letter]) * {PAGE_BYTES}, at * {PAGE_BYTES})
    if at == 0:
        os.fdatasync(segment)
by_kernel(b"s" * {PAGE_BYTES} + b"a" * {PAGE_BYTES} + b"b" * {PAGE_BYTES}, 0)
by_kernel(b"u" * {PAGE_BYTES}, 3 * {PAGE_BYTES}, False)
"""


@pytest.mark.ci
def test_holes_appear_in_any_unsynced_page_but_in_a_spared_segment_only_where_the_redo_log_has_it(node: Path):
    calls = FailingCalls(node)
    (node / "data/pay-0.id/0.log").touch()
    run(calls, node, APPENDS)
    found = {content[::PAGE_BYTES] for content in after_power_failures(calls, node, "pay-0.id/0.log")}
    assert {pages[:1] for pages in found} == {b"s"}
    assert any(pages.endswith(b"\0v") for pages in found)
    spared = after_power_failures(calls, node, "pay-0.id/0.log", spares_segments=True)
    found = {content[::PAGE_BYTES] for content in spared}
    whole = {pages for pages in found if pages.endswith(b"v")}
    assert {pages[:1] for pages in found} == {b"s"}
    assert {pages[3:] for pages in whole} == {b"uv"}, "the copy of u was in flight"
    assert any(b"\0" in pages for pages in whole)
