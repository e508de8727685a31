"""The preloaded library makes disk calls and clocks fail as requested, and changes nothing else."""

import errno
import random
import re
import subprocess
import sys
import time
from pathlib import Path

import pytest

from tests.faults.harness.battlefield import calls_can_fail
from tests.faults.harness.disks import power_failure
from tests.faults.harness.disks.preload import DATA, METADATA, FailingCalls

pytestmark = pytest.mark.skipif(not calls_can_fail(), reason="needs Linux and a C compiler")

PROGRAM = """
import errno, os, sys, time
os.chdir(sys.argv[1])
def result(call, *arguments):
    try:
        return call(*arguments)
    except OSError as error:
        return errno.errorcode[error.errno]
{body}
"""


@pytest.fixture
def node(tmp_path: Path) -> Path:
    for name in ("data", "metadata", "elsewhere"):
        (tmp_path / name).mkdir()
    return tmp_path


def run(calls: FailingCalls, node: Path, body: str, *, with_journal: bool = False) -> str:
    answer = subprocess.run(
        [sys.executable, "-c", PROGRAM.format(body=body), str(node)],
        env=dict(calls.environment(with_journal=with_journal)),
        capture_output=True,
        text=True,
        check=False,
    )
    assert answer.returncode == 0, answer.stderr
    return answer.stdout.strip()


WRITE = """
file = os.open(sys.argv[1] + "/{folder}/x", os.O_RDWR | os.O_CREAT)
print(result(os.pwrite, file, b"12345678", 0), result(os.fdatasync, file))
"""


@pytest.mark.ci
def test_errors_hit_the_directory_that_was_named_and_no_other(node: Path):
    calls = FailingCalls(node)
    for folder in ("data", "metadata", "elsewhere"):
        assert run(calls, node, WRITE.format(folder=folder)) == "8 None"
    calls.fail_writes(DATA, errno.ENOSPC)
    calls.fail_syncs(METADATA, errno.EIO)
    assert run(calls, node, WRITE.format(folder="data")) == "ENOSPC None"
    assert run(calls, node, WRITE.format(folder="metadata")) == "8 EIO"
    assert run(calls, node, WRITE.format(folder="elsewhere")) == "8 None"
    assert calls.failures == 2
    calls.fail_writes(DATA, errno.ENOSPC, short=True)
    assert run(calls, node, WRITE.format(folder="data")) == "4 None", "a full disk writes some of it first"
    calls.heal()
    assert run(calls, node, WRITE.format(folder="data")) == "8 None"


def test_syncs_are_delayed_and_a_full_disk_reports_no_space(node: Path):
    calls = FailingCalls(node)
    calls.delay_syncs(DATA, 0.3)
    calls.report_full(DATA)
    began_s = time.monotonic()
    assert run(calls, node, WRITE.format(folder="data")) == "8 None"
    assert time.monotonic() - began_s > 0.3
    assert run(calls, node, "print(os.statvfs('data').f_bavail, os.statvfs('metadata').f_bavail > 0)") == "0 True"


def test_s20_only_the_wall_clock_jumps(node: Path):
    calls = FailingCalls(node)
    calls.move_clock(-3_600_000)
    wall_s, monotonic_s = run(calls, node, "print(time.time(), time.monotonic())").split()
    assert abs(time.time() - 3600 - float(wall_s)) < 60
    assert abs(time.monotonic() - float(monotonic_s)) < 60


CHANGES = """
file = os.open("data/log", os.O_RDWR | os.O_CREAT)
os.pwrite(file, b"synced--", 0)
os.fsync(file)
folder = os.open("data", os.O_RDONLY)
os.fsync(folder)
os.pwrite(file, b"lost", 8)
os.pwrite(file, b"S", 0)
os.ftruncate(file, 2)
os.rename("data/log", "data/renamed")
os.mkdir("data/new")
open("data/new/file", "w").write("x")
"""


def test_synced_data_survives_a_power_failure_and_the_rest_may_go(node: Path):
    """With a disk that keeps no unsynced data."""
    calls = FailingCalls(node)
    run(calls, node, CHANGES, with_journal=True)
    taken = power_failure.undo_unsynced(calls.journal, node, AllLost())
    assert (taken.writes, taken.names, taken.torn) == (4, 3, 0)
    assert sorted(path.name for path in (node / "data").iterdir()) == ["log"]
    assert (node / "data" / "log").read_bytes() == b"synced--"


class AllLost(random.Random):
    """A disk that keeps nothing which it does not have to keep."""

    def choice(self, options):
        return options[0]

    def random(self) -> float:
        return 0.99


APPENDS = """
file = os.open("data/log", os.O_RDWR | os.O_CREAT)
folder = os.open("data", os.O_RDONLY)
os.fsync(folder)
for number in range(20):
    os.pwrite(file, b"%04d" % number, 4 * number)
    if number == 9:
        os.fdatasync(file)
"""


@pytest.mark.sampled(2)
@pytest.mark.parametrize("seed", range(8))
def test_a_power_failure_leaves_a_prefix_of_the_unsynced_data(node: Path, seed: int):
    calls = FailingCalls(node)
    run(calls, node, APPENDS, with_journal=True)
    power_failure.undo_unsynced(calls.journal, node, random.Random(seed))
    left = (node / "data" / "log").read_bytes()
    whole = b"".join(b"%04d" % number for number in range(20))
    assert left[:40] == whole[:40]
    assert whole.startswith(left.rstrip(b"\0"))
    assert list(power_failure.read(calls.journal / "journal")) == [], "a second cut takes nothing back again"


def test_a_name_that_was_not_synced_takes_back_what_it_replaced(node: Path):
    calls = FailingCalls(node)
    (node / "data" / "checkpoint").write_text("old")
    body = """
with open("data/checkpoint.tmp", "w") as file:
    file.write("new")
    file.flush()
    os.fsync(file.fileno())
os.replace("data/checkpoint.tmp", "data/checkpoint")
os.unlink("data/gone")
"""
    (node / "data" / "gone").write_text("still here")
    run(calls, node, body, with_journal=True)
    assert (node / "data" / "checkpoint").read_text() == "new"
    power_failure.undo_unsynced(calls.journal, node, AllLost())
    assert (node / "data" / "checkpoint").read_text() == "old"
    assert (node / "data" / "gone").read_text() == "still here"


def test_the_modules_that_use_a_disk_make_no_call_that_the_library_does_not_see():
    """Otherwise a simulated power failure would keep data that a real one loses (pwritev, mmap and so on)."""
    seen = {
        "close",
        "fdatasync",
        "fsync",
        "ftruncate",
        "mkdir",
        "open",
        "pwrite",
        "replace",
        "rmdir",
        "unlink",
        "write",
    }
    changes_nothing = {"listdir", "major", "minor", "posix_fadvise", "pread", "preadv", "stat", "statvfs", "strerror"}
    changes_nothing.add("path")  # all of os.path only reads
    changes_nothing.add("utime")  # but a file's age: lost with the power, the file is younger, and is kept for longer
    changes_nothing |= {"fstat", "truncate"}  # the latter only frees what XFS has preallocated behind a file's end
    for module in ("logstore/storage.py", "kraft/files/disk.py"):
        text = (Path(__file__).resolve().parents[3] / module).read_text(encoding="utf-8")
        assert set(re.findall(r"\bos\.([a-z_]+)", text)) <= seen | changes_nothing, module
        assert not re.search(r"mmap\((?!-1,)|from mmap", text), f"{module} maps a file, not only anonymous memory"


KERNEL_SYNC = """
import asyncio
sys.path[:0] = {path!r}
from broker.disks.kernel_syncs import KernelSyncs
file = os.open("data/log", os.O_RDWR)
os.pwrite(file, b"synced", 0)
queue = KernelSyncs(asyncio.new_event_loop())
is_begun = queue.begin([file])
os.pwrite(file, b"lost", 6)
print(queue.take_results(waits=True)[0][1] if is_begun else "refused")
"""


@pytest.mark.ci
def test_s19_the_syncs_that_the_kernel_runs_are_seen_and_can_fail_too(node: Path):
    calls, body = FailingCalls(node), KERNEL_SYNC.format(path=sys.path)
    (node / "data/log").touch()
    if (error_number := run(calls, node, body, with_journal=True)) == "refused":
        pytest.skip("this system runs no syncs itself")
    power_failure.undo_unsynced(calls.journal, node, AllLost())
    assert (error_number, (node / "data/log").read_bytes()) == ("0", b"synced")
    calls.fail_syncs(DATA, errno.EIO)
    assert run(calls, node, body) == str(errno.EIO)
