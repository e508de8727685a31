"""`/readyz` keeps a broken release from replacing a working one, and lets through one that may cure a problem."""

import contextlib
import os
import re
from pathlib import Path

import pytest
import sqlalchemy as sa
import yaml

from tests.cli.jobs.watched import watched
from tests.cli.jobs.workers import KRAFT
from tests.python.inbox.shops import Shop, running
from tests.waiting import wait_until

pytestmark = pytest.mark.regression
GUIDE = Path(__file__).parents[3] / "docs/guides/kraft-work.md"
APPLICATION = """
import sqlalchemy
from kraft_log.inbox import Inbox
from kraft_log.outbox import Outbox

engine = sqlalchemy.create_engine("sqlite:///{database}")
outbox = Outbox(engine)
inbox = Inbox(engine, "{topic}")
inbox.on("{topic}")(lambda tx, event: None)
"""


@pytest.fixture
def shop(tmp_path, kraft_cluster, kraft_client):
    engine = sa.create_engine(f"sqlite:///{tmp_path}/app.db")
    yield Shop(engine, kraft_client, kraft_cluster.create_topic(partitions=1))
    engine.dispose()


@pytest.fixture
def deploy(tmp_path, kraft_cluster, shop):
    def deploy(*words, database="app.db"):
        (tmp_path / "app.py").write_text(APPLICATION.format(database=database, topic=shop.topic))
        return watched(tmp_path, "-b", kraft_cluster.http_servers, *words)

    return deploy


def test_the_guides_deployment_becomes_ready_only_after_its_import(tmp_path, kraft_cluster):
    deployment = yaml.safe_load(re.search(r"```yaml\n(.*?)```", GUIDE.read_text(), re.DOTALL)[1])
    [container] = deployment["spec"]["template"]["spec"]["containers"]
    program, *words, address = container["command"]
    probe = container["readinessProbe"]["httpGet"]
    assert (program, address) == ("kraft", f":{probe['port']}")
    [variable] = container["env"]
    environment = os.environ | {variable["name"]: kraft_cluster.http_servers}
    (tmp_path / "mail.py").write_text(
        "import os, time\nopen('began', 'w')\nwhile not os.path.exists('go'): time.sleep(0.02)\nsend_mail = print\n"
    )
    kraft_cluster.create_topic("mails")
    try:
        with watched(tmp_path, *words, "0", command=[KRAFT], environment=environment) as worker:
            wait_until((tmp_path / "began").exists)
            assert worker.get(probe["path"])[0] == worker.get("/healthz")[0] == 503
            (tmp_path / "go").touch()
            worker.wait_for(probe["path"], 200)
    finally:
        kraft_cluster.delete_topic("mails")


@pytest.mark.parametrize("part", ["--outbox=app:outbox", "--inbox=app:inbox"])
def test_a_part_with_a_wrong_database_is_not_ready(deploy, part):
    with deploy(part, database="no/such/folder.db") as release:
        wait_until(lambda: "unable to open database file" in release.log)
        assert release.get("/readyz")[0] == release.get("/healthz")[0] == 503


def test_an_inbox_is_ready_once_its_tables_are_there_and_upgraded(deploy, shop):
    with deploy("--inbox=app:inbox") as release:
        release.wait_for("/readyz", 503, "create_tables")
        shop.inbox()
        release.wait_for("/readyz", 200)
    shop.query("DROP TABLE kraft_inbox_facts")
    with deploy("--inbox=app:inbox") as release:
        release.wait_for("/readyz", 503, "create_tables")
        shop.inbox()
        release.wait_for("/readyz", 200)


def test_an_inbox_is_not_ready_while_another_database_has_its_group(deploy, shop, tmp_path):
    other = Shop(sa.create_engine(f"sqlite:///{tmp_path}/other.db"), shop.client, shop.topic)
    shop.inbox()
    shop.send("a1")
    with running(other.inbox()):
        wait_until(other.notes)
        with deploy("--inbox=app:inbox") as release:
            release.wait_for("/readyz", 503, "another database")
    other.engine.dispose()


def test_an_inbox_is_ready_beside_the_consumer_that_it_replaces_and_with_a_stopped_partition(deploy, shop):
    shop.inbox()
    shop.send("a1 a2")
    with contextlib.ExitStack() as old_consumer:
        records = old_consumer.enter_context(shop.client.consume(shop.topic, group=shop.topic))
        assert records.poll(60)
        records.commit()
        with deploy("--inbox=app:inbox") as release:
            release.wait_for("/healthz", 503, "waits outside")
            release.wait_for("/readyz", 200)
            old_consumer.close()
            wait_until(lambda: "has stopped" in release.log)  # the inbox has no `start`
            assert release.get("/readyz")[0] == 200
