"""The ledger of real workers stays right through a changed password, a full disk, deploys and bursts (Q7)."""

import signal
import time

import pytest

from kraft_log import Refused
from kraft_log.testing import cluster
from tests.celery.workers import OLDEST_CELERY, kill, wait_until_finished
from tests.cli.harness.real_cluster import Cluster
from tests.python.harness.both_clients import configure
from tests.waiting import wait_until

pytestmark = pytest.mark.long
FOLLOW_UPS = ["next", "retried-far", "retried-near"]


def begin_tasks_that_will_send(shop):
    """Occupy three processes. After the gate, they send a retry, a scheduled retry and a chain's next step."""
    shop.app.send_task("again", ["near", 0])
    shop.app.send_task("again", ["far", 3])
    shop.app.send_task("step", ["step"], link=shop.app.signature("note", ["next"], immutable=True))
    shop.wait_for("began-near", "began-far", "began-step")


def assert_nothing_ran_twice(shop):
    ledger = shop.ledger()
    assert ledger == sorted(set(ledger))


def jobs(kraft, name, state):
    return kraft.api.list_share_group_jobs(name, state=state)["jobs"]


@pytest.mark.parametrize(
    "gap_s", [pytest.param(6, marks=pytest.mark.regression), pytest.param(60, marks=pytest.mark.timeout(300))]
)
@pytest.mark.parametrize("first", ["file", "cluster"])
def test_changed_password_loses_no_task(shop, secure, first, gap_s):
    (file := shop.folder / "password").write_text("open-sesame-1234")
    shop.environment["KRAFT_PASSWORD_FILE"], shop.settings["CELERY_BROKER_URL"] = str(file), secure.url
    shop.app.conf.broker_url = secure.url.replace("shop@", f"admin:{secure.password}@")
    worker = shop.start("-c", "4", "--max-tasks-per-child", "1", hold_eta_s=1, lock_s=gap_s / 2)
    begin_tasks_that_will_send(shop)
    shop.app.send_task("step", ["frees-its-process"])
    shop.app.send_task("again", ["in-new-child", 0])
    shop.wait_for_log("] received", 5)
    wait_until(lambda: len(jobs(secure.admin, "shop", "running")) == 1)
    changes = {
        "file": lambda: file.write_text("the-new-password"),
        "cluster": lambda: secure.admin.api.update_user_password("shop", {"password": "the-new-password"}),
    }
    changes.pop(first)()
    second_due_s = time.monotonic() + gap_s
    if first == "cluster":
        shop.wait_for_log("has lost its lock")
        shop.open_gate()
        shop.wait_for_log("skipped task again")
        shop.wait_for_log("a request of this worker waits", 3)
    else:
        shop.open_gate()
        shop.wait_for(*FOLLOW_UPS, "retried-in-new-child")
    time.sleep(max(0, second_due_s - time.monotonic()))  # sleeps: the gap is what is tested
    changes.popitem()[1]()
    shop.app.send_task("again", ["afterwards", 0])
    shop.wait_for(*FOLLOW_UPS, "retried-in-new-child", "retried-afterwards")
    wait_until_finished(secure.admin, "shop")
    assert_nothing_ran_twice(shop)
    assert worker.poll() is None


def test_worker_with_a_wrong_password_in_its_file_ends_at_its_start(shop, secure):
    (file := shop.folder / "password").write_text("a typing error")
    shop.environment["KRAFT_PASSWORD_FILE"], shop.app.conf.broker_url = str(file), secure.url
    assert shop.start().wait(60) == 1


@pytest.mark.regression
def test_full_disk_delays_tasks_but_no_new_worker_and_loses_nothing(shop, request):
    def restart(reserved_bytes):
        node.run("down")
        node.run("up", "-q", "--set", f"log.dir.reserved.bytes={reserved_bytes}")

    (node := Cluster(shop.folder)).run("up", "--any-port", "-q")
    request.addfinalizer(lambda: node.run("down"))
    shop.app.conf.broker_url = node.address.replace("http", "kraft")
    shop.start("-c", "4", "-n", "first@test", hold_eta_s=1)
    shop.app.send_task("hurried")
    shop.note("creates-the-topic-of-schedules", countdown=3600)
    begin_tasks_that_will_send(shop)
    restart(2**60)
    shop.open_gate()
    shop.start("-n", "second@test")
    shop.wait_for("gave-up")
    shop.wait_for_log("a request of this worker waits", 3)
    shop.wait_for_log("revoked tasks may run")
    shop.wait_for_log("second@test ready")
    assert "has now asked the others for revoked tasks" not in shop.log()
    restart(2**20)
    shop.wait_for(*FOLLOW_UPS)
    shop.wait_for_log("has now asked the others for revoked tasks")
    assert "too-late" not in shop.ledger()
    assert_nothing_ran_twice(shop)


@pytest.mark.parametrize(
    ("pool", "packages"),
    [
        pytest.param("prefork", (), marks=pytest.mark.regression),
        ("solo", ()),
        ("threads", ()),
        ("gevent", ()),
        ("prefork", OLDEST_CELERY),
    ],
)
def test_deploys_that_kill_use_no_delivery_of_a_prefetched_task(shop, kraft, name, install, pool, packages):
    if packages:
        shop.environment["PYTHONPATH"] = install(*packages)
    shop.note("long", "gate")
    for text in "abc":
        shop.note(text)
    for deploy in range(1, 4):
        worker = shop.start("--pool", pool, "--without-mingle", lock_s=3)
        wait_until(lambda: deploy == shop.ledger().count("began-long"))  # noqa: B023 - it is called at once
        wait_until(lambda: len(jobs(kraft, name, "running")) == 4)
        kept_count = 2 if pool == "gevent" else 1  # that pool takes one more task, and blocks until it can start it
        shop.wait_for_log("TaskPool: Apply", deploy * kept_count)
        worker.terminate()
        wait_until(lambda: kept_count >= len(jobs(kraft, name, "running")))  # noqa: B023 - as above
        kill(worker)
        wait_until(lambda: not jobs(kraft, name, "running"))
    counts = [job["delivery_count"] for job in jobs(kraft, name, "waiting")]
    assert (counts[0], counts[kept_count:]) == (3, [0] * (4 - kept_count))


@pytest.mark.parametrize("pool", ["prefork", pytest.param("gevent", marks=pytest.mark.regression), "threads"])
def test_eta_and_rate_limit_that_fall_due_during_a_shutdown_run_only_elsewhere(shop, kraft, name, pool):
    first = shop.start("--pool", pool, "-c", "3", "--without-mingle")
    shop.note("long", "gate")
    shop.wait_for("began-long")
    shop.note("eta", countdown=6)
    for text in ("at-once", "limited"):
        shop.app.send_task("limited", [text])
    shop.wait_for("at-once")
    shop.wait_for_log("] received", 4)
    first.terminate()
    wait_until(lambda: [job["delivery_count"] for job in jobs(kraft, name, "waiting")] == [0, 0])
    shop.note("after-both-were-due", countdown=8)
    shop.start("--without-mingle")
    shop.wait_for("eta", "limited", "after-both-were-due")
    shop.open_gate()
    assert first.wait(60) == 0
    wait_until_finished(kraft, name)
    assert_nothing_ran_twice(shop)


@pytest.mark.parametrize("pool", [pytest.param("threads", marks=pytest.mark.regression), "solo"])
def test_task_that_keeps_the_gil_for_longer_than_the_groups_lock_runs_once(shop, kraft, name, pool):
    configure(kraft, name, share_record_lock_duration_ms=2000)
    shop.start("--pool", pool, "--without-mingle")
    shop.app.send_task("keep_gil", [4])
    shop.wait_for("gil")
    wait_until_finished(kraft, name)
    assert shop.ledger() == ["gil"]


def test_outage_between_a_command_and_its_reply_gives_back_no_running_task(shop, name):
    with cluster() as own, own.client() as kraft:
        shop.app.conf.broker_url = f"kraft://{own.http_servers}/{name}"
        worker = shop.start("-c", "2", "--without-mingle", client={"timeout_s": 3})
        shop.note("long", "gate")
        shop.wait_for("began-long")
        shop.app.control.broadcast("slow_health", reply=True, timeout=0.1)
        shop.wait_for("began-health")
        own.kill(1)
        (shop.folder / "outage").touch()
        shop.wait_for_log("dropped a reply")
        own.start(1)
        wait_until(lambda: shop.app.control.ping(limit=1))
        shop.open_gate()
        wait_until_finished(kraft, name)
        kill(worker)
    assert_nothing_ran_twice(shop)


def test_worker_skips_2000_lost_locks(shop, kraft, name):
    shop.note("running", "gate")
    shop.note("prefetched")
    kraft.send_many(f"{name}.celery", [list(kraft.read(f"{name}.celery"))[1].value] * 1998)
    worker = shop.start("--without-mingle", "--prefetch-multiplier", "2000", lock_s=5)
    shop.wait_for_log("] received", 2000)
    worker.send_signal(signal.SIGSTOP)
    assert kraft.work(f"{name}.celery", lambda _: None, group=name, concurrency=50, drain=True).accepted == 2000
    worker.send_signal(signal.SIGCONT)
    shop.wait_for_log("has lost its lock", 2000)
    shop.open_gate()
    shop.note("later")
    shop.wait_for("later")
    assert shop.ledger() == ["began-running", "later", "running"]


def test_worker_says_that_a_task_waits_to_run_alone_and_that_it_does(shop, kraft, name):
    configure(kraft, name, share_delivery_count_limit=2)
    shop.note("suspect")
    (taken,) = kraft.api.acquire_share_group_records(name, {"topics": [f"{name}.celery"], "lock_ms": 90_000})["records"]
    shop.note("long", "gate")
    shop.start("--without-mingle")
    shop.wait_for("began-long")
    kraft.api.acknowledge_share_group_records(name, {"release": [taken["receipt"]], "delay_ms": 0})
    shop.wait_for_log("waits for an idle worker")
    shop.open_gate()
    shop.wait_for_log("offset 0, delivery 2 is the last, and runs alone")


@pytest.mark.regression
def test_idle_workers_share_a_burst(shop, kraft, name):
    with (shop.folder / "shop.py").open("a") as source:  # on a busy machine, the others may need longer
        source.write("from kraft_log.core.queues import prefetch\nprefetch.HEAD_START_S = 20\n")
    for number in range(3):
        shop.start("-c", "2", "--without-mingle", "-n", f"worker{number}@test")
    for number in range(6):
        shop.note(f"burst{number}", "gate", queue="staged")
    shop.wait_for_log(" ready.", 3)
    for number in range(30):  # a worker's very first task comes alone in any case
        shop.note(f"earlier{number}")
    shop.note("last", countdown=2)
    shop.wait_for("last")
    wait_until(lambda: not jobs(kraft, name, "running"))
    kraft.send_many(f"{name}.celery", [record.value for record in kraft.read(f"{name}.staged")])
    shop.wait_for(*(f"began-burst{number}" for number in range(6)))


@pytest.mark.regression
def test_missing_acls_stop_neither_sender_nor_worker_and_the_worker_enlists_the_queues(shop, secure):
    secure.admin.api.create_user({"user_name": "web", "password": "open-sesame-1234"})
    secure.run("acl", "grant", "web", "read,write,create", "shop.*", "dlq.shop")
    shop.app.conf.broker_url = secure.url.replace("shop@", "web:open-sesame-1234@")
    shop.note("a")
    shop.note("never", queue="bound")
    shop.note("never", queue="routed", declare=[])
    with shop.app.connection() as connection, pytest.raises(Refused, match="kraft acl grant USER read -g shop"):
        connection.default_channel.client.llen("celery")
    secure.run("acl", "grant", "web", "read", "-g", "shop")
    shop.settings["CELERY_TASK_ROUTES"] = {"report": {"queue": "routed"}, "other": "unused"}
    shop.settings["CELERY_BROKER_TRANSPORT"] = "kraft_log.celery:Transport"
    shop.start()
    shop.wait_for("a")
    assert "share.delivery.count.limit=20" in shop.log()

    def backlog():
        partitions = secure.admin.api.get_share_group("shop")["partitions"]
        return {each["topic_name"]: each["waiting_count"] for each in partitions}

    wait_until(lambda: backlog() == {"shop.celery": 0, "shop.bound": 1, "shop.routed": 1})
