"""`kraft work --outbox` keeps a relay running, alone or beside the jobs."""

import contextlib
import os
import signal
import subprocess

import pytest
import sqlalchemy as sa

from kraft_log.outbox import Outbox
from kraft_log.tasks import Queue
from tests.cli.jobs.workers import KRAFT
from tests.python.harness.both_clients import values

APPLICATION = """
import os, sqlalchemy
from sqlalchemy.ext.asyncio import create_async_engine
from kraft_log.outbox import Outbox
from kraft_log.tasks import Queue

outbox = Outbox(sqlalchemy.create_engine("sqlite:///app.db"))
async_outbox = Outbox(engine := create_async_engine("sqlite+aiosqlite:///app.db"))
without_tables = Outbox(sqlalchemy.create_engine("sqlite://"))
sqlalchemy.event.listen(engine.sync_engine, "connect", lambda *_: print(os.getpid(), flush=True))
queue = Queue(NAME)

@queue.task
def show(text):
    print(text, flush=True)
"""


@pytest.fixture
def engine(tmp_path):
    engine = sa.create_engine(f"sqlite:///{tmp_path}/app.db")
    Outbox(engine).create_tables()
    yield engine
    engine.dispose()


@pytest.fixture
def start(tmp_path, kraft_cluster, kraft_topic):
    (tmp_path / "app.py").write_text(f"NAME = {kraft_topic!r}{APPLICATION}")
    environment = {name: value for name, value in os.environ.items() if not name.startswith("KRAFT_")}
    with contextlib.ExitStack() as stack:

        def start(arguments):
            command = [KRAFT, "work", "-b", kraft_cluster.http_servers, *arguments.split()]
            pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
            process = stack.enter_context(subprocess.Popen(command, cwd=tmp_path, env=environment, text=True, **pipes))
            stack.callback(process.kill)
            return process

        yield start


@pytest.mark.long
def test_a_worker_replaces_its_killed_relay_and_stops_at_sigterm(start, engine, kraft_topic):
    show = Queue(kraft_topic).task(name="show")(lambda text: None)
    worker = start("--tasks app:queue --outbox app:async_outbox")
    os.kill(int(worker.stdout.readline()), signal.SIGKILL)
    assert worker.stdout.readline().strip().isdecimal()
    with engine.begin() as tx:
        show.using(outbox=tx).enqueue("hello")
    assert worker.stdout.readline() == "hello\n"
    worker.send_signal(signal.SIGTERM)
    _, log = worker.communicate(timeout=20)
    assert worker.returncode == 0, log
    assert log.count("--outbox app:async_outbox: process") == 1


@pytest.mark.long
@pytest.mark.parametrize("name", [pytest.param("outbox", marks=pytest.mark.ci), "async_outbox"])
def test_drain_sends_the_rows_and_exits(start, engine, kraft_client, kraft_topic, name):
    with engine.begin() as tx:
        Outbox(engine).send(tx, kraft_topic, "tea")
    relay = start(f"--outbox app:{name} --drain")
    _, log = relay.communicate(timeout=60)
    assert (relay.returncode, log) == (0, "")
    assert values(kraft_client.read(kraft_topic)) == ["tea"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("arguments", "problem"),
    [
        ("--tasks app:queue --outbox app:queue", "it must be a kraft_log.outbox.Outbox"),
        ("--outbox app:missing", "app has no missing"),
        ("--outbox app:without_tables --drain", "no such table: kraft_outbox"),
        ("--outbox app.py", "expected module:outbox"),
        ("--outbox app:outbox -j 2", "runs no jobs"),
        ("--outbox app:outbox --tasks app:queue --drain", "Drain --outbox alone"),
    ],
)
def test_a_mistake_ends_the_command_with_its_reason(start, arguments, problem):
    command = start(arguments)
    _, log = command.communicate(timeout=60)
    assert command.returncode != 0
    assert problem in log
