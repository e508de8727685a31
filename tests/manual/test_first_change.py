"""The bug that CONTRIBUTING.md has its reader plant is found as the page says."""

import re
import shutil
import sys

import pytest

from tests.packaging.wheels import PROJECT, run


@pytest.mark.regression
@pytest.mark.plants_bug
def test_the_seed_of_the_page_finds_the_planted_bug(tmp_path):
    page = (PROJECT / "CONTRIBUTING.md").read_text(encoding="utf-8")
    right, wrong = re.search(r"```diff\n-(.*)\n\+(.*)\n", page).groups()
    leader = shutil.copytree(PROJECT / "broker", tmp_path / "broker") / "replication/leader.py"
    assert leader.read_text().count(right) == 1
    leader.write_text(leader.read_text().replace(right, wrong))
    arguments = re.search(r"-m tests.simulation --seed \d+", page)[0].split()
    assert re.search(r"ViolationError: \w+:", page)[0] in run(sys.executable, *arguments, cwd=tmp_path, exit_code=1)
