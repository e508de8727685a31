"""No exception at any line that nodes run for clients leaves wrong or blocked state (L11)."""

import os
import subprocess
import sys

import pytest

from tests.simulation.exceptions.planting import PROJECT

PARTS_COUNT = 30


@pytest.mark.long
@pytest.mark.suite("exceptions")
@pytest.mark.parametrize("part", range(1, PARTS_COUNT + 1))
@pytest.mark.plants_bug
def test_l11_an_exception_at_any_line_leaves_no_half_change(part):
    # The sweep forks at every line, so it needs a small process without threads.
    sweep = subprocess.run(
        [sys.executable, "-m", "tests.simulation.exceptions", "--part", f"{part}/{PARTS_COUNT}"],
        cwd=PROJECT,
        env={**os.environ, "PYTHONHASHSEED": "0"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert sweep.returncode == 0, sweep.stdout + sweep.stderr
