"""`scripts/faults` does what its README says, prints its findings, and leaves no process running."""

import os
import re
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from tests.faults.harness.campaign import SUMMARIES
from tests.faults.transactions.workload import CLIENTS

PROJECT = Path(__file__).resolve().parents[3]
MODULE = [sys.executable, "-m", "tests.faults.harness.campaign"]


def run(*arguments: str, timeout_s: float = 60) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [*MODULE, *arguments], cwd=PROJECT, capture_output=True, text=True, check=False, timeout=timeout_s
    )


@pytest.mark.ci
def test_every_kind_is_listed_with_what_it_does():
    listed = run("--list").stdout.splitlines()
    assert [line.split()[0] for line in listed] == list(SUMMARIES)


def test_the_page_names_every_kind():
    page = (PROJECT / "tests" / "faults" / "README.md").read_text(encoding="utf-8")
    assert [name for name in SUMMARIES if f"`{name}`" not in page] == []


@pytest.mark.ci
def test_a_kind_that_does_not_exist_is_refused_with_those_that_do():
    refused = run("--only", "kill,flood")
    assert refused.returncode == 2
    assert "there is no flood; there are kill" in refused.stderr


def descendants(folder: Path) -> list[str]:
    """Processes whose command line names this folder."""
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        try:
            command = (process / "cmdline").read_bytes().decode(errors="replace")
        except OSError:
            continue
        if str(folder) in command:
            found.append(command)
    return found


@pytest.mark.long
@pytest.mark.timeout(400)
def test_a_short_campaign_prints_its_table_and_finds_nothing(tmp_path: Path):
    ran = run("--minutes", "0.3", "--seed", "1", "--only", "kill,partition", "--keep", str(tmp_path), timeout_s=390)
    assert ran.returncode == 0, ran.stdout + ran.stderr
    total = next(line.split() for line in ran.stdout.splitlines() if line.startswith("all "))
    assert int(total[1]) >= 1
    assert total[5:8] == ["0", "0", "0"]
    for client in CLIENTS:
        assert re.search(rf"^{client} +[1-9]", ran.stdout, re.MULTILINE), "it has committed transactions"
    assert re.search(r"[1-9]\d* x keyed records$", ran.stdout, re.MULTILINE)
    assert re.search(r"[1-9]\d* x trims$", ran.stdout, re.MULTILINE)
    assert re.search(r"[1-9]\d* x reads of the oldest record$", ran.stdout, re.MULTILINE)
    assert re.search(r"again: scripts/faults .*--seed 1 ", ran.stdout)
    assert descendants(tmp_path) == []


@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_an_interrupted_campaign_leaves_nothing_behind(tmp_path: Path, number: signal.Signals):
    command = [*MODULE, "--minutes", "5", "--only", "kill", "--keep", str(tmp_path)]
    with subprocess.Popen(command, cwd=PROJECT, stdout=subprocess.PIPE, text=True, env=os.environ) as campaign:
        assert campaign.stdout is not None
        while " kill at node" not in campaign.stdout.readline():
            assert campaign.poll() is None
        campaign.send_signal(number)
        printed = campaign.stdout.read()
        assert campaign.wait(120) == 130
    assert "interrupted: all nodes are stopped" in printed
    deadline_s = time.monotonic() + 10
    while descendants(tmp_path) and time.monotonic() < deadline_s:
        time.sleep(0.1)  # sleeps: processes that were killed need a moment to be gone
    assert descendants(tmp_path) == []
