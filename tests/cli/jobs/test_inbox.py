"""`kraft work --inbox` keeps an inbox running, and `kraft inbox` releases what holds it up."""

import contextlib
import json
import os
import shutil
import signal
import sqlite3
import subprocess
import sys
import urllib.request
from pathlib import Path

import pytest
import sqlalchemy as sa

from kraft_log import testing
from tests.cli.jobs.workers import KRAFT
from tests.python.inbox.shops import Shop, parked
from tests.waiting import wait_until

APPLICATION = """
import os, pathlib, re, signal, sqlalchemy, time
from sqlalchemy.ext.asyncio import create_async_engine
from kraft_log.inbox import Inbox

print("imported")
inbox = Inbox(sqlalchemy.create_engine("sqlite:///app.db"), NAME, retry_delays_s=(), time_limit_s=2)
async_inbox = Inbox(create_async_engine("sqlite+aiosqlite:///app.db"), NAME, retry_delays_s=())
empty = Inbox(sqlalchemy.create_engine("sqlite:///empty.db"), NAME)
unmigrated = Inbox(sqlalchemy.create_engine("sqlite:///empty.db"), NAME)

@inbox.on(NAME, str)
@unmigrated.on(NAME, str)
def note(tx, event):
    tx.execute(sqlalchemy.text("INSERT INTO notes (event) VALUES (:event)"), {"event": event})
    assert event != "bad" or os.path.exists("fixed"), "it is bad"
    if event == "kills":
        os.kill(os.getpid(), signal.SIGKILL)
    if event == "backtracks":
        re.fullmatch("(a+)+", 60 * "a" + "!")
    if event in ("slow", "hangs"):
        pathlib.Path("begun").touch()
        time.sleep(1 if event == "slow" else 60)

@async_inbox.on(NAME, str)
async def note_async(tx, event):
    await tx.run_sync(note, event)
"""


@pytest.fixture
def shop(tmp_path, kraft_cluster, kraft_client):
    engine = sa.create_engine(f"sqlite:///{tmp_path}/app.db")
    shop = Shop(engine, kraft_client, kraft_cluster.create_topic(partitions=1))
    shop.twin = shop.inbox()
    (tmp_path / "app.py").write_text(f"NAME = {shop.topic!r}{APPLICATION}")
    yield shop
    engine.dispose()


@pytest.fixture
def start(shop, tmp_path, kraft_cluster):
    environment = {name: value for name, value in os.environ.items() if not name.startswith("KRAFT_")}
    with contextlib.ExitStack() as stack:

        def start(arguments):
            command = [KRAFT, "-b", kraft_cluster.http_servers, *arguments.split()]
            pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
            process = stack.enter_context(subprocess.Popen(command, cwd=tmp_path, env=environment, text=True, **pipes))
            stack.callback(process.kill)
            return process

        yield start


@pytest.fixture
def kraft(start):
    def run(arguments, code=0):
        process = start(arguments)
        output, log = process.communicate(timeout=60)
        assert process.returncode == code, log
        return log if code else output

    return run


def stop(process):
    process.send_signal(signal.SIGTERM)
    _, log = process.communicate(timeout=60)
    assert process.returncode == 0, log
    return log


@pytest.mark.parametrize(
    "name", [pytest.param("inbox", marks=pytest.mark.ci), pytest.param("async_inbox", marks=pytest.mark.regression)]
)
def test_sigterm_lets_the_running_transaction_commit(shop, start, tmp_path, name):
    shop.send("slow")
    worker = start(f"work --inbox app:{name}")
    wait_until((tmp_path / "begun").exists)
    stop(worker)
    assert shop.notes() == "slow"


@pytest.mark.regression
@pytest.mark.parametrize("name", ["inbox", "async_inbox"])
def test_parked_records_are_listed_retried_and_dropped_from_a_shell(shop, kraft, tmp_path, name):
    shop.send("a1 bad b2")
    shop.client.send(shop.topic, b"\xff\x1b")
    kraft(f"work --inbox app:{name} --drain")
    failed, broken, blocked = json.loads(kraft(f"inbox parked app:{name} --format json"))
    assert (failed["error"], failed["value"], blocked["status"]) == ("AssertionError: it is bad", '"bad"', "blocked")
    assert "\x1b" not in kraft(f"inbox parked app:{name} --format wide")
    assert "Parked: 3 records, of which 2 without" in kraft(f"inbox status app:{name}")
    assert "confirm with -y" in kraft(f"inbox drop app:{name} {broken['id']}", code=1)
    assert "1 id named a parked record that is gone" in kraft(f"inbox drop app:{name} -y {broken['id']} 0123", code=3)
    assert "AssertionError: it is bad" in kraft(f"inbox parked app:{name} --summary")
    for verb in "drop", "retry":
        assert kraft(f"inbox {verb} app:{name} --reason BAD --since -1h --dry-run -q") == f"{failed['id']}\n"
    (tmp_path / "fixed").touch()
    assert kraft(f"inbox retry app:{name} --failed") == "Retrying 1 record.\n"
    kraft(f"work --inbox app:{name} --drain")
    assert shop.notes() == "a1 bad b2"


@pytest.mark.regression
def test_a_stopped_partition_is_resumed_or_reset_from_a_shell(shop, kraft):
    shop.send("a1")
    shop.twin.drain()
    shop.recreate_topic()
    shop.send("a2")
    assert "kraft inbox resume" in kraft("work --inbox app:inbox --drain", code=1)
    assert "recreated or restored" in kraft("inbox status app:inbox")
    assert kraft("inbox resume app:inbox --at oldest -y") == "Resumed 1 partition.\n"
    shop.twin.drain()
    assert "a rebuild would be incomplete" in kraft("inbox reset app:inbox -y", code=1)
    kraft("inbox reset app:inbox --accept-loss -y")
    shop.twin.drain()
    assert shop.notes() == "a1 a2 a2"


@pytest.mark.regression
def test_records_that_kill_or_hang_their_process_are_parked_and_show_in_the_metrics(shop, start):
    shop.send("a1 kills b1 hangs k2 c1")
    worker = start("work --inbox app:inbox --http 0")
    port = next(line for line in worker.stderr if "at port" in line).split()[-1]
    wait_until(lambda: shop.notes() == "a1 b1 c1", timeout_s=120)
    assert parked(shop.twin) == {"kills": "failed", "hangs": "failed", "k2": "blocked"}
    killed, hung, _ = shop.twin.parked()
    assert ("its process has ended" in killed.error, "time limit" in hung.error) == (True, True)

    def metrics():
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=10) as response:
            return response.read().decode()

    wait_until(lambda: 'kraft_work_inbox_parked_records{part="inbox",name="app:inbox"} 3' in metrics())
    assert "a handler is still running" in stop(worker)


@pytest.mark.regression
def test_a_handler_that_holds_the_gil_is_killed_and_its_record_is_parked(shop, start):
    shop.send("a1 backtracks c1")
    worker = start("work --inbox app:inbox --drain")
    _, log = worker.communicate(timeout=120)
    assert worker.returncode == 0, log
    assert (shop.notes(), parked(shop.twin)) == ("a1 c1", {"backtracks": "failed"})
    assert log.count("has held the GIL beyond its time limit") == 2


@pytest.mark.long
@pytest.mark.parametrize(
    ("arguments", "code", "problem"),
    [
        ("work --inbox app:note", 1, "it must be a kraft_log.inbox.Inbox"),
        ("work --inbox app:empty", 1, "has no handlers"),
        ("work --inbox app.py", 2, "expected module:inbox"),
        ("work --inbox app:inbox -j 2", 2, "runs no jobs"),
        ("work --inbox app:inbox --outbox app:outbox --drain", 2, "--drain"),
        ("inbox status app:missing", 3, "app has no missing"),
        ("inbox status app:empty", 1, "no such table: kraft_inbox"),
        ("inbox retry app:inbox", 2, "--failed"),
        ("inbox resume app:inbox --at 7 --topic other -p 0 -y", 1, "has no position in other-0"),
        ("work --inbox app:unmigrated --drain", 1, "Call Inbox.create_tables"),
        ("inbox resume app:inbox --at 7", 2, "needs --topic and --partition"),
    ],
)
def test_a_mistake_ends_the_command_with_its_reason(kraft, arguments, code, problem):
    assert problem in kraft(arguments, code)


@pytest.mark.regression
def test_the_example_charges_an_order_and_announces_it(tmp_path):
    pytest.importorskip("pydantic")
    shutil.copy(Path(__file__).parents[3] / "examples/billing_service.py", tmp_path)
    set_up = "from billing_service import *; inbox.create_tables(); outbox.create_tables()"
    subprocess.run([sys.executable, "-c", set_up], cwd=tmp_path, check=True)
    with (
        testing.cluster() as cluster,
        cluster.client() as kraft,
        contextlib.closing(sqlite3.connect(tmp_path / "billing.db")) as database,
    ):
        database.execute("CREATE TABLE charges (order_id INTEGER, cents INTEGER)")
        kraft.create_topic("orders")
        kraft.create_topic("charges")
        kraft.send("orders", {"id": 1, "cents": 250}, key="alice")
        services = ["--inbox", "billing_service:inbox", "--outbox", "billing_service:outbox"]
        with subprocess.Popen([KRAFT, "work", "-b", cluster.http_servers, *services], cwd=tmp_path) as worker:
            try:
                wait_until(lambda: [record.json() for record in kraft.read("charges")] == [{"id": 1, "cents": 250}])
            finally:
                worker.terminate()
        assert (worker.returncode, database.execute("SELECT * FROM charges").fetchall()) == (0, [(1, 250)])


def test_the_command_logs_where_a_topic_begins_without_any_configuration(shop, start):
    shop.send("a1 a2")
    _, errors = start("work --inbox app:inbox --drain").communicate(timeout=60)
    assert "begins at its earliest records, where 2 records wait" in errors
