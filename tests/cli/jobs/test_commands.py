"""The processes of a job: however they leave its process group, they end with it."""

import contextlib
import os
import signal
import time
from pathlib import Path

import pytest

from cli.jobs import commands as commands_module
from cli.jobs.commands import Commands
from cli.records.record_format import parse_records

STUBBORN = "sh -c 'trap \"\" TERM; echo $$ >> pids; exec sleep 60'"
ESCAPES = (
    f"{STUBBORN} &",
    f"timeout 60 {STUBBORN} &",  # another process group
    f"(setsid {STUBBORN} &);",  # another session, and no parent
    f"(env -i timeout 60 {STUBBORN} &);",  # no environment, and no parent
    f"env -i setsid {STUBBORN} &",  # known only by its parent, which SIGTERM ends first
)
VALUE = {"type": "STRING", "data": "the value"}
DOCUMENT = {"offset": 0, "timestamp": 0, "key": None, "value": VALUE, "headers": []}


@pytest.fixture
def start(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(commands_module, "KILL_AFTER_S", 0.2)
    with contextlib.ExitStack() as stack:

        def start_script(script):
            commands = stack.enter_context(contextlib.closing(Commands(["sh", "-c", script])))
            command = commands.start(parse_records("t", 0, [dict(DOCUMENT)]).record(0), 1)
            stack.callback(commands.forget, command)
            stack.callback(commands.abort)
            return commands, command

        yield start_script


def await_pids(count):
    deadline_s = time.monotonic() + 30
    while len(pids := Path("pids").read_text().split() if Path("pids").exists() else []) < count:
        assert time.monotonic() < deadline_s
        time.sleep(0.02)  # sleeps: the processes only write a file
    return pids


def is_running(pid):
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"
    return False


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_ending_a_job_ends_all_its_processes_and_no_others(start, number):
    _, neighbour = start("exec sleep 60")
    commands, command = start(" ".join([*ESCAPES, "wait"]))
    pids = await_pids(len(ESCAPES))
    assert [] == (commands.end(command) if number == signal.SIGTERM else commands.abort())
    assert [] == list(filter(is_running, pids))
    assert -number == commands.wait(command)
    assert is_running(neighbour.run.pid)


def test_a_python_without_files_in_memory_gives_the_job_its_value(start, monkeypatch):
    monkeypatch.delattr(os, "memfd_create", raising=False)
    commands, command = start("cat > value; exit 3")
    assert (3, "the value") == (commands.wait(command), Path("value").read_text())
