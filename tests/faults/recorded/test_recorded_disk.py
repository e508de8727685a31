"""A node serves again after a power failure below a real XFS, whichever unflushed blocks the disk keeps (S1, S18)."""

import os
import random
import subprocess
import sys
from pathlib import Path

import pytest

from tests.programs import skip_without

pytestmark = [pytest.mark.regression, pytest.mark.timeout(600)]


def run_round(*options: str) -> subprocess.CompletedProcess[str]:
    if os.geteuid() != 0 or not all(Path(device).exists() for device in ("/dev/fuse", "/dev/loop-control")):
        pytest.skip("a recording disk needs root, /dev/fuse and loop devices")
    skip_without("mkfs.xfs")
    command = [sys.executable, "-m", "tests.faults.recorded", "--fs", "xfs", *options]
    return subprocess.run(command, cwd=Path(__file__).parents[3], capture_output=True, text=True, check=False)


def test_every_partition_has_its_records_and_accepts_writes_after_a_power_failure(chance: random.Random):
    ran = run_round("--states", "6", "--seed", str(chance.randrange(1 << 30)))
    assert (ran.returncode, ran.stdout.count(": right")) == (0, 6), ran.stdout + ran.stderr


def test_a_node_without_fsync_loses_records_on_the_recording_disk():
    ran = run_round("--control")
    assert (ran.returncode, "WRONG: orders-0 has lost" in ran.stdout) == (1, True), ran.stdout + ran.stderr
