"""Celery's real workers lose no task, and repeat none without need (Q7)."""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from kraft_log import Client
from kraft_log.testing import cluster
from tests.cli.real_cluster import SecureCluster
from tests.waiting import wait_until

pytestmark = pytest.mark.long
OLDEST_CELERY = ("celery==5.5.0", "kombu==5.5.2")


class Shop:
    def __init__(self, app, folder, stack):
        self.app, self.folder, self._stack, self.environment = app, folder, stack, dict(os.environ)
        shutil.copy(Path(__file__).with_name("shop.py"), folder)
        (folder / "ledger").touch()

    def start(self, *arguments, result_backend=None, **options):
        settings = {
            "CELERY_BROKER_TRANSPORT": "kraft_log.celery:Transport",
            "CELERY_BROKER_URL": self.app.conf.broker_url,
            "CELERY_BROKER_TRANSPORT_OPTIONS": options,
            "CELERY_RESULT_BACKEND": result_backend,
        }
        environment = self.environment | {"SHOP_SETTINGS": json.dumps(settings)}
        command = [sys.executable, "-m", "celery", "-A", "shop", "worker", "-c", "1", "-l", "debug", *arguments]
        with (self.folder / "log").open("a") as log:
            worker = subprocess.Popen(
                command, cwd=self.folder, env=environment, stdout=log, stderr=log, process_group=0
            )
        self._stack.callback(kill, worker)
        return worker

    def note(self, *arguments, **options):
        return self.app.send_task("note", arguments, **options)

    def ledger(self):
        return sorted((self.folder / "ledger").read_text().split())

    def log(self):
        return (self.folder / "log").read_text()

    def wait_for(self, *lines):
        wait_until(lambda: set(lines) <= set(self.ledger()), f"the ledger has {lines}")

    def count_at_gate(self):
        active = self.app.control.inspect(limit=1).active() or {}
        return sum("gate" in task["args"] for tasks in active.values() for task in tasks)

    def open_gate(self):
        (self.folder / "gate").touch()


def kill(worker):
    if worker.poll() is None:
        os.killpg(worker.pid, signal.SIGKILL)
        worker.wait()


@pytest.fixture
def shop(app, tmp_path):
    with contextlib.ExitStack() as stack:
        yield (shop := Shop(app, tmp_path, stack))
    print(shop.log()[-5000:])  # noqa: T201 - shown if the test fails


@pytest.fixture(scope="module")
def install(tmp_path_factory):
    def install(*packages):
        folder = tmp_path_factory.mktemp("packages")
        subprocess.run(
            [sys.executable, "-m", "pip", "install", "-q", "--no-compile", "--target", folder, *packages], check=True
        )
        return str(folder)

    return install


def wait_until_finished(kraft, name):
    wait_until(lambda: 0 == kraft.api.get_share_group(name)["lag"])


@pytest.mark.parametrize(
    ("pool", "packages"),
    [
        pytest.param("prefork", (), marks=pytest.mark.ci),
        *(pytest.param(pool, (), marks=pytest.mark.regression) for pool in ("threads", "solo")),
        *(pytest.param(pool, (pool,), marks=pytest.mark.regression) for pool in ("gevent", "eventlet")),
        pytest.param("prefork", OLDEST_CELERY, marks=pytest.mark.regression, id="oldest"),
    ],
)
def test_orderly_restart_runs_each_task_once(shop, kraft, name, install, pool, packages):
    if packages:
        shop.environment["PYTHONPATH"] = install(*packages)
    shop.app.conf.update(result_backend="rpc://", broker_transport_options={"hold_eta_s": 2})
    first = shop.start("--pool", pool, "-c", "3", "-E", result_backend="rpc://")
    assert "hello" == shop.note("hello").get(timeout=60)
    wait_until(lambda: shop.app.control.ping(limit=1))
    shop.note("near", countdown=1.5)
    shop.note("far", countdown=3)
    for text in "abcde":
        shop.note(text, "gate")
    shop.wait_for("began-a")
    if pool == "prefork":  # at a shutdown, this pool forgets the tasks whose start it has not seen, and never acks them
        wait_until(lambda: 3 == shop.count_at_gate(), "Celery knows that all its processes are busy")
    first.terminate()
    wait_until(lambda: "Warm shutdown" in shop.log())
    shop.open_gate()
    assert 0 == first.wait(60)
    shop.start("--pool", pool, "-c", "3", "--without-mingle")
    shop.wait_for("near", "far", *"abcde")
    wait_until_finished(kraft, name)
    assert sorted(["hello", "near", "far", *"abcde", *(f"began-{text}" for text in "abcde")]) == shop.ledger()


@pytest.mark.regression
def test_killed_workers_tasks_return_and_an_unknown_task_is_a_dead_letter(shop, kraft, name):
    first = shop.start(lock_s=3)
    shop.note("running", "gate")
    shop.note("prefetched")
    shop.wait_for("began-running")
    kill(first)
    shop.open_gate()
    shop.app.send_task("unknown")
    shop.start()
    shop.wait_for("running", "prefetched")
    wait_until(lambda: ["unknown"] == [letter.json()["task"] for letter in kraft.read(f"dlq.{name}")])


@pytest.mark.regression
def test_new_worker_learns_what_was_revoked(shop):
    shop.start("-n", "first@test")
    wait_until(lambda: shop.app.control.revoke("order-7", reply=True, limit=1))
    shop.start("-n", "second@test")
    wait_until(lambda: {"second@test": ["order-7"]} == shop.app.control.inspect(["second@test"]).revoked())


@pytest.mark.parametrize(
    "packages", [pytest.param((), marks=pytest.mark.ci), pytest.param(OLDEST_CELERY, marks=pytest.mark.regression)]
)
def test_prefetched_task_that_has_lost_its_lock_is_skipped(shop, kraft, name, install, packages):
    if packages:
        shop.environment["PYTHONPATH"] = install(*packages)
    worker = shop.start("--without-mingle", "--prefetch-multiplier", "2", lock_s=2)
    shop.note("running", "gate")
    prefetched = shop.note("prefetched")
    wait_until(lambda: f"{prefetched.id}] received" in shop.log())
    worker.send_signal(signal.SIGSTOP)
    assert 2 == kraft.work(f"{name}.celery", lambda _: None, group=name, drain=True).accepted
    worker.send_signal(signal.SIGCONT)
    wait_until(lambda: 2 == shop.log().count("has lost its lock"))
    shop.open_gate()
    shop.note("later")
    shop.wait_for("later")
    assert ["began-running", "later", "running"] == shop.ledger()


@pytest.mark.regression
def test_outage_longer_than_lock_and_timeout_repeats_no_task_and_breaks_no_chain(shop, name):
    with cluster() as own, own.client() as kraft:
        shop.app.conf.broker_url = f"kraft://{own.http_servers}/{name}"
        worker = shop.start(lock_s=3, client={"timeout_s": 2})
        shop.note("first", "gate", link=shop.app.signature("note", ["second"], immutable=True))
        shop.wait_for("began-first")
        own.kill(1)
        shop.open_gate()
        wait_until(lambda: "can't fetch jobs" in shop.log(), "the worker has reported an outage of five seconds")
        own.start(1)
        shop.wait_for("second")
        wait_until_finished(kraft, name)
        kill(worker)
    assert ["began-first", "first", "second"] == shop.ledger()


@pytest.mark.regression
def test_forks_use_tls_with_the_guides_acls_and_the_password_shows_nowhere(shop, tmp_path, request):
    secure = SecureCluster(tmp_path)
    secure.run("up", "--secure", "--host", "localhost", "--any-port", "-q")
    request.addfinalizer(lambda: secure.run("down"))
    port, authority = secure.nodes[0]["http_port"], tmp_path / "kraft-data/security/ca.pem"
    with Client(f"localhost:{port}", user="admin", password=secure.password, ca_file=authority) as admin:
        admin.api.create_user({"user_name": "shop", "password": "open-sesame-1234"})
    secure.run("acl", "grant", "shop", "read,write,create", "shop.*", "dlq.shop")
    secure.run("acl", "grant", "shop", "read,alter-configs", "-g", "shop")
    shop.app.conf.broker_url = f"kraft://shop:open-sesame-1234@localhost:{port}/shop?ssl_ca_certs={authority}"
    shop.start("--max-tasks-per-child", "1")
    shop.note("a", link=shop.app.signature("note", ["b"], immutable=True))
    shop.wait_for("a", "b")
    shop.note("c", countdown=3600)
    assert 1 == shop.app.control.purge()
    inspect = shop.app.control.inspect(limit=1, timeout=30)
    for shown in (inspect.stats(), inspect.conf(), inspect.report(), shop.log()):
        assert "kraft" in str(shown)
        assert "sesame" not in str(shown)
