"""No main request makes more calls than its recorded budget allows. Unlike times, counts repeat on any machine."""

import os
import subprocess
import sys

import pytest

from tests.simulation.budget.counter import PROJECT, Calls
from tests.simulation.budget.recording import RECORDED, RECORDED_PYTHON, RISE_PERCENT_MAX, excesses, from_table


@pytest.mark.ci
def test_no_request_exceeds_its_budget_of_calls():
    # A process of its own has none of the caches, patches and imports that other tests leave behind.
    counted = subprocess.run(
        [sys.executable, "-m", "tests.simulation.budget"],
        cwd=PROJECT,
        env={**os.environ, "PYTHONHASHSEED": "0"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert counted.returncode == 0, counted.stderr
    kinds = Calls._fields if sys.version_info[:2] == RECORDED_PYTHON else ("disk", "network")
    lines = excesses(from_table(RECORDED.read_text(encoding="utf-8")), from_table(counted.stdout), kinds)
    advice = (
        f"These counts have risen by more than {RISE_PERCENT_MAX} %. If your change is worth that, record the budget "
        "again and commit it with the change: .venv/bin/python -m tests.simulation.budget --rewrite"
    )
    assert not lines, "\n".join([advice, *lines])


def test_a_rise_beyond_the_limit_is_named_and_a_fall_is_not():
    budget = {"read": Calls(100, 0, 2), "write": Calls(100, 2, 2), "gone": Calls(1, 1, 1)}
    counts = {"read": Calls(105, 1, 2), "write": Calls(106, 1, 2)}
    assert excesses(budget, counts, Calls._fields) == [
        "gone: only one of the budget and the requests has it",
        "read: 1 disk calls instead of 0",
        "write: 106 python calls instead of 100",
    ]
