"""The processes of a job: however they leave its process group, they end with it."""

import contextlib
import os
import queue
import signal
import time
from pathlib import Path
from types import SimpleNamespace

import pytest

from cli.jobs import guarded_processes
from cli.jobs.command_handler import CommandHandler
from cli.jobs.guarded_processes import GuardedProcesses
from kraft_log import Job
from kraft_log.core.queues.handlers import JobOutcome
from tests.cli.jobs.workers import is_running

STUBBORN = "sh -c 'trap \"\" TERM; echo $$ >> pids; exec sleep 60'"
ESCAPES = (
    f"{STUBBORN} &",
    f"timeout 60 {STUBBORN} &",  # another process group
    f"(setsid {STUBBORN} &);",  # another session, and no parent
    f"(env -i timeout 60 {STUBBORN} &);",  # no environment, and no parent
    f"env -i setsid {STUBBORN} &",  # known only by its parent, which SIGTERM ends first
)


@pytest.fixture
def start(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(guarded_processes, "GRACE_S", 0.2)
    with contextlib.ExitStack() as stack:

        def start_script(script):
            processes = stack.enter_context(contextlib.closing(GuardedProcesses()))
            process = processes.start(["sh", "-c", script], os.environb)
            stack.callback(processes.forget, process)
            stack.callback(processes.abort)
            return processes, process

        yield start_script


def run_job(script):
    """The verdict of a command on a job."""
    verdicts = queue.SimpleQueue()
    with contextlib.closing(GuardedProcesses()) as processes:
        pool = SimpleNamespace(processes=processes, fail=verdicts.put)
        CommandHandler(pool, ["sh", "-c", script]).start(Job(value=b"the value"), verdicts.put)
        return verdicts.get(timeout=60)


def await_pids(count):
    deadline_s = time.monotonic() + 30
    while len(pids := Path("pids").read_text().split() if Path("pids").exists() else []) < count:
        assert time.monotonic() < deadline_s
        time.sleep(0.02)  # sleeps: the processes only write a file
    return pids


@pytest.mark.sampled(1)
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_ending_a_job_ends_all_its_processes_and_no_others(start, number):
    _, neighbour = start("exec sleep 60")
    processes, process = start(" ".join([*ESCAPES, "wait"]))
    pids = await_pids(len(ESCAPES))
    processes.end(process) if number == signal.SIGTERM else processes.abort()
    assert list(filter(is_running, pids)) == []
    assert process.wait() == -number
    assert is_running(neighbour.run.pid)


@pytest.mark.ci
def test_a_system_without_files_in_memory_gives_the_job_its_value(monkeypatch):
    monkeypatch.delattr(os, "memfd_create", raising=False)
    monkeypatch.setattr("runtime.system.linux_calls.c_function", lambda _name: None)
    assert run_job("cat >&2; exit 3") == JobOutcome("release", "exit code 3: the value", is_ordinary_failure=True)


@pytest.mark.sampled(3)
@pytest.mark.parametrize(
    ("text", "delay_ms", "warning"),
    [
        ("1.5", 1500, ""),
        ("0", 0, ""),
        ("1e9", 12 * 3_600_000, "too long"),
        *((text, None, "not a number of seconds") for text in ("", "-1", "nan", "5m")),
    ],
)
def test_a_command_names_its_delay_on_any_line_which_is_not_its_reason(text, delay_ms, warning, caplog):
    script = f"echo KRAFT_DELAY_S=7 >&2; echo busy >&2; printf KRAFT_DELAY_S={text} >&2; exit 1"
    assert run_job(script) == JobOutcome("release", "exit code 1: busy", delay_ms, is_ordinary_failure=True)
    assert warning in caplog.text
    assert bool(warning) == ("KRAFT_DELAY_S" in caplog.text)


@pytest.mark.ci
def test_the_reason_is_the_beginning_of_a_line_that_is_too_long():
    """Shortening at the front could split a password, whose rest would then not be masked."""
    assert run_job("printf 'begin%0200000d' 0 >&2; exit 1").reason.startswith("exit code 1: begin000")


@pytest.mark.sampled(1)
@pytest.mark.parametrize(("script", "is_ordinary"), [("exit 255", True), ("exit 137", False), ("kill -9 $$", False)])
def test_the_end_of_a_command_by_a_signal_is_no_ordinary_failure(script, is_ordinary):
    assert run_job(script).is_ordinary_failure == is_ordinary
