"""Celery's real workers lose no task, and repeat none without need (Q7)."""

import signal

import pytest

from kraft_log.testing import cluster
from tests.celery.workers import OLDEST_CELERY, kill, wait_until_finished
from tests.waiting import wait_until

pytestmark = pytest.mark.long


@pytest.mark.parametrize(
    ("pool", "packages"),
    [
        pytest.param("prefork", (), marks=pytest.mark.ci),
        *(pytest.param(pool, (), marks=pytest.mark.regression) for pool in ("threads", "solo")),
        *(pytest.param(pool, (pool,), marks=pytest.mark.regression) for pool in ("gevent", "eventlet")),
        pytest.param("prefork", OLDEST_CELERY, marks=pytest.mark.regression, id="oldest"),
        *(
            pytest.param(pool, (*OLDEST_CELERY, "gevent", "eventlet"), id=f"oldest-{pool}")
            for pool in ("threads", "solo", "gevent", "eventlet")
        ),
    ],
)
def test_orderly_restart_runs_each_task_once(shop, kraft, name, install, pool, packages):
    if packages:
        shop.environment["PYTHONPATH"] = install(*packages)
    shop.app.conf.update(result_backend="rpc://", broker_transport_options={"hold_eta_s": 2})
    first = shop.start("--pool", pool, "-c", "3", "-E", result_backend="rpc://")
    assert shop.note("hello").get(timeout=60) == "hello"
    wait_until(lambda: shop.app.control.ping(limit=1))
    shop.note("near", countdown=1.5)
    shop.note("far", countdown=3)
    for text in "abcde":
        shop.note(text, "gate")
    shop.wait_for("began-a")
    if pool == "prefork":  # at a shutdown, this pool forgets the tasks whose start it has not seen, and never acks them
        wait_until(lambda: shop.count_at_gate() == 3, "Celery knows that all its processes are busy")
    first.terminate()
    wait_until(lambda: "Warm shutdown" in shop.log())
    shop.open_gate()
    assert first.wait(60) == 0
    shop.start("--pool", pool, "-c", "3", "--without-mingle")
    shop.wait_for("near", "far", *"abcde")
    wait_until_finished(kraft, name)
    assert shop.ledger() == sorted(["hello", "near", "far", *"abcde", *(f"began-{text}" for text in "abcde")])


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
    wait_until(lambda: [letter.json()["task"] for letter in kraft.read(f"dlq.{name}")] == ["unknown"])


@pytest.mark.regression
def test_new_worker_learns_what_was_revoked(shop):
    shop.start("-n", "first@test")
    wait_until(lambda: shop.app.control.revoke("order-7", reply=True, limit=1))
    shop.start("-n", "second@test")
    wait_until(lambda: shop.app.control.inspect(["second@test"]).revoked() == {"second@test": ["order-7"]})


@pytest.mark.parametrize(
    ("pool", "packages"),
    [
        pytest.param("prefork", (), marks=pytest.mark.ci),
        pytest.param("prefork", OLDEST_CELERY, marks=pytest.mark.regression),
        ("threads", ()),
    ],
)
def test_prefetched_task_that_has_lost_its_lock_is_skipped(shop, kraft, name, install, pool, packages):
    if packages:
        shop.environment["PYTHONPATH"] = install(*packages)
    worker = shop.start("--pool", pool, "--without-mingle", "--prefetch-multiplier", "2", lock_s=2)
    shop.note("running", "gate")
    prefetched = shop.note("prefetched")
    wait_until(lambda: f"{prefetched.id}] received" in shop.log())
    shop.wait_for("began-running")
    worker.send_signal(signal.SIGSTOP)
    assert kraft.work(f"{name}.celery", lambda _: None, group=name, drain=True).accepted == 2
    worker.send_signal(signal.SIGCONT)
    shop.wait_for_log("has lost its lock", 2)
    if pool == "threads":
        shop.wait_for_log("skipped task")
    shop.open_gate()
    shop.note("later")
    shop.wait_for("later")
    assert shop.ledger() == ["began-running", "later", "running"]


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
    assert shop.ledger() == ["began-first", "first", "second"]


@pytest.mark.regression
def test_forks_use_tls_with_the_guides_acls_and_the_password_shows_nowhere(shop, secure):
    shop.app.conf.broker_url = secure.url.replace("shop@", "shop:open-sesame-1234@")
    shop.settings["CELERY_BROKER_TRANSPORT"] = "kraft_log.celery:Transport"  # as release 0.9.0 needed it
    shop.start("--max-tasks-per-child", "1")
    shop.note("a", link=shop.app.signature("note", ["b"], immutable=True))
    shop.wait_for("a", "b")
    shop.note("c", countdown=3600)
    assert shop.app.control.purge() == 1
    inspect = shop.app.control.inspect(limit=1, timeout=30)
    for shown in (inspect.stats(), inspect.conf(), inspect.report(), shop.log()):
        assert "kraft" in str(shown)
        assert "sesame" not in str(shown)
