"""Instances of release 0.17.0 and of this one share an inbox's tables, and apply each record once (P9)."""

import contextlib
import os
import subprocess
import sys

import pytest

from tests.faults.harness.upgrades import unpack
from tests.python.inbox.shops import parked

pytestmark = pytest.mark.regression
RELEASE = "52f9ace9"
FORMER = """
import logging, sys, sqlalchemy
from kraft_log import Client
from kraft_log.core.release import VERSION
from kraft_log.inbox import Inbox

assert VERSION == "0.17.0"
logging.disable()
url, servers, topic = sys.argv[1:]
engine = sqlalchemy.create_engine(url)
inbox = Inbox(engine, topic, client=Client(servers), retry_delays_s=())
bad = set()

@inbox.on(topic, str)
def note(tx, event):
    tx.execute(sqlalchemy.text("INSERT INTO notes (event) VALUES (:event)"), {"event": event})
    assert event not in bad

for line in sys.stdin:
    print(eval(line), flush=True)
"""


@pytest.fixture(scope="module")
def former_sources(tmp_path_factory):
    return unpack(RELEASE, tmp_path_factory.mktemp("former"))


@pytest.fixture
def former(shop, kraft_cluster, former_sources):
    """Evaluates an expression in a process of the former release, whose inbox has the shop's name."""
    url = shop.engine.url.render_as_string(hide_password=False)
    command = [sys.executable, "-P", "-c", FORMER, url, kraft_cluster.http_servers, shop.topic]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with contextlib.ExitStack() as stack:
        process = stack.enter_context(
            subprocess.Popen(command, env=os.environ | {"PYTHONPATH": former_sources}, **pipes)
        )
        stack.callback(process.kill)

        def evaluate(expression):
            print(expression, file=process.stdin, flush=True)
            return process.stdout.readline().strip()

        evaluate("inbox.create_tables()")
        yield evaluate


def test_each_release_retries_the_parked_records_of_the_other(shop, former):
    former("bad.add('a1')")
    shop.send("a1 a2 b1")
    assert former("inbox.drain()") == "1"
    shop.bad = {"c1"}
    shop.send("a3 c1 c2")
    inbox = shop.inbox()
    assert inbox.retry("failed") == 1
    assert inbox.drain() == 3
    assert parked(inbox) == {"c1": "failed", "c2": "blocked"}
    shop.send("c3")
    assert former("inbox.retry('failed'), inbox.drain()") == "(1, 3)"
    assert (inbox.drain(), former("inbox.drain()")) == (0, "0")
    assert (shop.notes(), parked(inbox)) == ("b1 a1 a2 a3 c1 c2 c3", {})
