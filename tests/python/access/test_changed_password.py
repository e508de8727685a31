"""A password in a file can change under running clients, workers and commands, in either order of file and cluster."""

import os
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from kraft_log import Client, Refused
from kraft_log.core.access.passwords import Password
from kraft_log.core.queues import refusal_wait
from tests.cli.harness.real_cluster import SecureCluster
from tests.python.harness.both_clients import configure, values
from tests.waiting import wait_until

OLD, NEW = "the-old-password", "the-new-password"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    cluster = SecureCluster(tmp_path_factory.mktemp("secure"))
    cluster.run("up", "--secure", "--host", "localhost", "--any-port", "-q")
    yield cluster
    cluster.run("down", "--timeout", "20")


class User:
    """A new user with a password's file. Its topic and its group have its name."""

    def __init__(self, cluster, file):
        self.name, self.file = f"user{uuid.uuid4().hex[:8]}", file
        self.access = {
            "servers": f"localhost:{cluster.nodes[0]['http_port']}",
            "ca_file": cluster.folder / "kraft-data/security/ca.pem",
        }
        self.admin = Client(user="admin", password=cluster.password, **self.access)
        self.admin.api.create_user({"user_name": self.name, "password": OLD})
        self.admin.create_topic(self.name)
        acl = {"resource_name": "*", "pattern_type": "LITERAL", "principal": f"User:{self.name}", "host": "*"}
        acl |= {"permission": "ALLOW", "operation": "ALL"}
        self.admin.api.batch_create_acls({"data": [acl | {"resource_type": kind} for kind in ("TOPIC", "GROUP")]})
        file.write_text(OLD)

    def change_in_cluster(self):
        self.admin.api.update_user_password(self.name, {"password": NEW})


@pytest.fixture
def user(cluster, tmp_path, monkeypatch):
    user = User(cluster, tmp_path / "password")
    for name, value in {"KRAFT_USER": user.name, "KRAFT_PASSWORD_FILE": str(user.file)}.items():
        monkeypatch.setenv(name, value)
        monkeypatch.setitem(cluster.environment, name, value)
    with user.admin:
        yield user


@pytest.mark.ci
def test_client_keeps_its_password_until_the_cluster_refuses_it(connect, user):
    kraft = connect(**user.access)
    user.file.write_text(NEW)
    kraft.send(user.name, "with the old one")
    with connect(**user.access, password=OLD) as fixed, kraft.consume(user.name, group=user.name) as records:
        assert next(records).text == "with the old one"
        user.change_in_cluster()
        kraft.send(user.name, "with the new one")
        assert next(records).text == "with the new one"
        with pytest.raises(Refused, match="password"):
            fixed.send(user.name, "never")
    assert len(values(user.admin.read(user.name))) == 2


@pytest.mark.ci
def test_wrong_password_at_a_workers_start_fails_at_once(connect, user, caplog):
    user.file.write_text("a typing error")
    with pytest.raises(Refused, match="password"):
        connect(**user.access).work(user.name, print, group=user.name)
    assert "waits" not in caplog.text


@pytest.mark.ci
def test_worker_keeps_its_verdict_until_the_file_has_the_new_password(user, caplog):
    user.admin.send(user.name, "a")
    with Client(**user.access) as kraft, ThreadPoolExecutor() as threads:
        working = threads.submit(kraft.work, user.name, lambda _: user.change_in_cluster(), group=user.name, drain=True)
        wait_until(lambda: str(user.file) in caplog.text or working.done())
        user.file.write_text(NEW)
        assert working.result() == (1, 0, 0)
        assert {OLD, NEW} <= set(kraft._settings.secrets())
    assert "lost its lock" not in caplog.text


@pytest.mark.ci
def test_dead_letter_hides_a_password_that_only_the_file_has_yet(user):
    def log_in(_):
        user.file.write_text(NEW)
        raise OSError(f"no login with {NEW}")

    configure(user.admin, user.name, share_delivery_count_limit=1)
    user.admin.send(user.name, "a")
    with Client(**user.access) as kraft:
        kraft.work(user.name, log_in, group=user.name, drain=True)
    (letter,) = user.admin.read(f"dlq.{user.name}")
    assert "no login with ***" in str(letter.headers)
    assert NEW not in str(letter.headers)


@pytest.mark.ci
def test_worker_ends_if_the_file_never_gets_the_new_password(user, monkeypatch):
    monkeypatch.setattr(refusal_wait, "PASSWORD_WAIT_S", 0.5)
    user.admin.send(user.name, "a")
    with Client(**user.access) as kraft, pytest.raises(Refused, match="password"):
        kraft.work(user.name, lambda _: user.change_in_cluster(), group=user.name)


@pytest.mark.ci
def test_command_that_follows_a_topic_outlasts_the_change(cluster, user, request):
    user.admin.send(user.name, "before")
    command = cluster.open("consume", user.name, "--from-beginning", "--follow")
    request.addfinalizer(lambda: (command.kill(), command.communicate()))
    assert b"before" in command.stdout.readline()
    user.file.write_text(NEW)
    user.change_in_cluster()
    user.admin.send(user.name, "after")
    assert b"after" in command.stdout.readline()


@pytest.mark.regression
def test_kraft_work_ends_a_job_before_its_lock_expires_and_then_continues(cluster, user, request):
    """Q7: the job must not run beside its retry."""
    configure(user.admin, user.name, share_record_lock_duration_ms=12_000)
    user.admin.send(user.name, "600")
    worker = cluster.open("work", user.name, "-g", user.name, "--", "sh", "-c", "echo $$; exec sleep $(cat)")
    request.addfinalizer(lambda: (worker.kill(), worker.communicate()))
    pid = int(worker.stdout.readline())
    user.change_in_cluster()
    retried, is_running = threading.Event(), []

    def retry(_):
        is_running.append(Path(f"/proc/{pid}").exists())
        retried.set()

    user.admin.work(user.name, retry, group=user.name, stop=retried)
    assert is_running == [False]
    user.file.write_text(NEW)
    user.admin.send(user.name, "0")
    assert worker.stdout.readline()


def test_file_that_is_being_replaced_and_a_pipe_leave_the_password(tmp_path):
    (file := tmp_path / "password").write_text(OLD)
    password = Password(OLD, file)
    for change in (lambda: file.write_text(""), file.unlink, lambda: os.mkfifo(file)):
        change()
        password.read_again()
        assert password.text == OLD
    assert Password(OLD, file).file is None


def test_wait_for_a_password_backs_off_and_ends_after_five_minutes(tmp_path, monkeypatch, caplog):
    (file := tmp_path / "password").write_text(OLD)
    wait, pauses_s = refusal_wait.RefusalWait("a worker"), []
    monkeypatch.setattr(refusal_wait, "monotonic", lambda: sum(pauses_s))
    assert wait.password_pause_s(Password(OLD), "401") is None
    while pause_s := wait.password_pause_s(Password(OLD, file), "401"):
        pauses_s.append(pause_s)
    assert 300 <= sum(pauses_s) <= 305
    assert (pauses_s[0], pauses_s[-1], len(caplog.records)) == (0.1, 5, 10)
    wait.end()
    assert wait.password_pause_s(Password(OLD, file), "401") == 0.1
