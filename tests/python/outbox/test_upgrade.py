"""The first outbox's tables, writers and relays work beside the present ones, before and after the upgrade (P8)."""

import os
import subprocess
import sys
import threading

import pytest
import sqlalchemy as sa

from kraft_log.outbox import Outbox, add_tables, tables_statements
from kraft_log.tasks import Queue
from tests.faults.harness.upgrades import RELEASE_OF_VERSION_16, unpack
from tests.python.harness.both_clients import values
from tests.python.outbox.relays import AFTER_SEND, BEFORE_SEND, crash, end_claim, failures, relaying, send
from tests.waiting import wait_until

pytestmark = pytest.mark.regression
FORMER = """
import sys, sqlalchemy
from kraft_log import Client
from kraft_log.core.outbox.store import Store
from kraft_log.outbox import Outbox
from kraft_log.tasks import Queue

assert not hasattr(Outbox, "waiting_rows")
url, servers, topic = sys.argv[1:]
engine = sqlalchemy.create_engine(url)
outbox = Outbox(engine, client=Client(servers))
task = Queue(topic + "-jobs").task(name="note")(lambda: None)

def send(text):
    with engine.begin() as tx:
        outbox.send(tx, topic, text, key="k")

def enqueue(**options):
    with engine.begin() as tx:
        return task.using(outbox=tx, **options).enqueue().ref

def crash():
    finish, Store.finish = Store.finish, lambda *_: sys.exit()
    try:
        outbox.relay(drain=True)
    except SystemExit:
        Store.finish = finish

def migrate():
    import django
    from django.conf import settings
    from django.core.management import call_command
    kind = "sqlite3" if engine.name == "sqlite" else "postgresql"
    database = {"ENGINE": "django.db.backends." + kind, "NAME": engine.url.database, "USER": engine.url.username}
    database |= {"HOST": engine.url.host, "PORT": engine.url.port}
    settings.configure(DATABASES={"default": database}, INSTALLED_APPS=["kraft_log.django_outbox"])
    django.setup()
    call_command("migrate", verbosity=0)

for line in sys.stdin:
    print(eval(line), flush=True)
"""


@pytest.fixture(scope="module")
def sources(tmp_path_factory):
    return unpack(RELEASE_OF_VERSION_16, tmp_path_factory.mktemp("release"))


@pytest.fixture
def command(engine, kraft_cluster, topic):
    return [sys.executable, "-P", "-c", FORMER, str(engine.url), kraft_cluster.http_servers, topic]


@pytest.fixture
def former(sources, command):
    """Evaluates an expression in a process of the first release with an outbox."""
    environment = os.environ | {"PYTHONPATH": sources}
    with subprocess.Popen(
        command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:

        def evaluate(expression):
            print(expression, file=process.stdin, flush=True)
            line = process.stdout.readline()
            assert line
            return line.strip()

        yield evaluate
        process.kill()


def names_of_indexes(engine):
    return {index["name"] for index in sa.inspect(engine).get_indexes("kraft_outbox")}


@pytest.mark.parametrize("way", ["create_tables", "sql", "django"])
def test_rows_and_references_outlast_the_upgrade(engine, kraft_client, topic, former, command, caplog, way):
    outbox = Outbox(engine, client=kraft_client)
    former("migrate()" if way == "django" else "outbox.create_tables()")
    sent_ref, delayed_ref = former("enqueue()"), former("enqueue(delay_s=3600)")
    former("outbox.relay(drain=True)")
    expected = []

    def finish_each_others_batches(stage):
        former(f"send('{stage} a'), crash()")
        end_claim(engine)
        assert outbox.relay(drain=True) == 1
        for moment in (BEFORE_SEND, AFTER_SEND):
            send(engine, outbox, topic, f"{stage} {moment}", key="k")
            crash(engine, outbox, moment)
            assert former("outbox.relay(drain=True)") == "1"
        expected.extend(f"{stage} {text}" for text in ("a", BEFORE_SEND, AFTER_SEND))

    finish_each_others_batches("before")
    assert outbox.status().needs_upgrade
    assert "need an upgrade" in caplog.text
    former("send('waiting')")
    expected.append("waiting")
    if way == "create_tables":
        outbox.create_tables()
    elif way == "sql":
        with engine.begin() as tx:
            for statement in tables_statements(engine.name):
                tx.execute(sa.text(statement))
    else:
        program = [part.replace("assert not hasattr", "assert hasattr") for part in command]
        subprocess.run(program, input=b"migrate()\n", check=True)
    assert not outbox.status().needs_upgrade
    add_tables(metadata := sa.MetaData())
    assert names_of_indexes(engine) == {index.name for index in metadata.tables["kraft_outbox"].indexes}
    assert outbox.relay(drain=True) == 1
    finish_each_others_batches("after")
    assert (values(kraft_client.read(topic)), failures(outbox)) == (expected, [])
    Queue(f"{topic}-jobs", client=kraft_client).declare()
    assert [outbox.state(ref).state for ref in (sent_ref, delayed_ref)] == ["waiting", "scheduled"]


def test_relays_and_writers_of_both_releases_run_during_the_upgrade(engine, kraft_client, topic, former):
    outbox = Outbox(engine, client=kraft_client)
    former("outbox.create_tables()")
    former("__import__('threading').Thread(target=outbox.relay).start()")
    upgrade = threading.Thread(target=outbox.create_tables)
    with relaying(outbox):
        for number in range(0, 200, 2):
            former(f"send({number})")
            send(engine, outbox, topic, number + 1, key="k")
            if number == 100:
                upgrade.start()
        upgrade.join()
        wait_until(lambda: not outbox.waiting_rows())
    assert (values(kraft_client.read(topic)), failures(outbox)) == ([str(number) for number in range(200)], [])
    assert not outbox.status().needs_upgrade
