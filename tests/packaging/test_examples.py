"""The examples run, and `mypy --strict` accepts them, where Kraft is installed beside an application.

The application has its own packages `api` and `cli`. Kraft comes from a wheel or from a git URL, and the examples'
libraries come from the package index, so these tests need the network.
"""

import base64
import contextlib
import email.utils
import hmac
import http.server
import itertools
import json
import os
import shutil
import signal
import subprocess
import threading
import time
import tomllib
import urllib.request

import pytest

from kraft_log.testing import cluster
from tests.packaging.wheels import PROJECT, build_wheel, copy_checkout, environment_with_dependencies, install, pip, run
from tests.programs import skip_without
from tests.waiting import wait_until

pytestmark = pytest.mark.long
LIBRARIES = tomllib.loads((PROJECT / "pyproject.toml").read_text())["dependency-groups"]["examples"]
SHOP_CHECKS = """# mypy: ignore-errors
import django_shop
from django.db import connection
from django.db.backends.sqlite3.base import DatabaseWrapper
from django.test import Client

def handle(job):
    django_shop.send_receipt(job)
    # A database server may close a connection at any time. SQLite has no server, so its check is always true.
    connection.connection.close()
    connection.broken = connection.connection

DatabaseWrapper.is_usable = lambda wrapper: wrapper.connection is not getattr(wrapper, "broken", None)
if __name__ == "__main__":
    browser = Client(headers={"host": "localhost"})
    orders = [{"address": f"{name}@example.com", "quantity": count} for name, count in zip("abc", (1, 11, 2))]
    print(*(browser.post("/orders", order).status_code for order in orders))
"""
VERIFY_WEBHOOKS = """
import json, sys
from standardwebhooks import Webhook
for request in json.loads(sys.argv[2]):
    print(Webhook(sys.argv[1]).verify(request["body"], request["headers"])["to"])
"""


class Application:
    def __init__(self, folder, environment, kraft):
        self.folder, self.kraft, self._bin = folder, kraft, environment / "bin"
        self._variables = {"KRAFT_BOOTSTRAP_SERVER": kraft.http_servers, "KAFKA_SERVER": kraft.bootstrap_servers}

    def run(self, program, *arguments):
        return run(self._bin / program, *arguments, cwd=self.folder, **self._variables)

    @contextlib.contextmanager
    def running(self, *arguments, **variables):
        """Run Python in the background; yields a function that returns its output, and ends it with Ctrl-C."""
        log, environment = self.folder / "output", os.environ | self._variables | variables
        with log.open("w") as output:
            command = [self._bin / "python", "-u", *arguments]
            process = subprocess.Popen(command, cwd=self.folder, env=environment, stdout=output, stderr=output)
        try:
            yield log.read_text
            process.send_signal(signal.SIGINT)
            assert process.wait(60) in (0, 1), log.read_text()  # Celery has 1 after Ctrl-C
        finally:
            print(log.read_text())  # noqa: T201 - shown if the test fails
            process.kill()
            process.wait()


@pytest.fixture(scope="module")
def libraries(tmp_path_factory):
    """An environment with the examples' libraries, on top of those of these tests."""
    environment = environment_with_dependencies(tmp_path_factory.mktemp("libraries") / "environment")
    pip(
        "--python",
        environment / "bin/python",
        "install",
        "--quiet",
        "--no-compile",
        *LIBRARIES,
        cwd=environment,
        **index(),
    )
    return next(environment.glob("lib/python3*/site-packages"))


def index():
    return {name: value for name, value in os.environ.items() if name.startswith("PIP_")}


@pytest.fixture(scope="module", params=["wheel", "git"])
def application(request, tmp_path_factory, libraries):
    folder = tmp_path_factory.mktemp(request.param)
    checkout = copy_checkout(folder / "checkout")
    if request.param == "git":
        skip_without("git")
        for command in (
            ["init", "-q"],
            ["add", "."],
            ["-c", "user.name=a", "-c", "user.email=a@b", "commit", "-qm", "all"],
        ):
            run("git", *command, cwd=checkout)
    environment = environment_with_dependencies(folder / "environment", libraries)
    source = f"git+file://{checkout}" if request.param == "git" else build_wheel(checkout, folder / "dist")
    install(environment, "--no-compile", source)
    examples = shutil.copytree(PROJECT / "examples", folder / "application")
    for package in ("api", "cli"):
        (examples / package).mkdir()
        (examples / package / "__init__.py").write_text('OWNER = "the application"\n')
    with cluster() as kraft:
        yield Application(examples, environment, kraft)


def test_mypy_accepts_the_examples_and_sees_the_clients_types(application):
    (application.folder / "mypy.ini").write_text(
        "[mypy]\nstrict = True\n[mypy-celery.*,django.*]\nignore_missing_imports = True\n"
        "[mypy-django_shop]\ndisallow_subclassing_any = False\ndisallow_untyped_decorators = False\n"  # no types
    )
    (application.folder / "misspelt.py").write_text(
        "from kraft_log import Client\n"
        "Client().api.get_topic('a')['partition_count']  # type: ignore[misc]  # unused is an error\n"
    )
    assert "no issues" in application.run("python", "-m", "mypy", ".")


def test_the_service_passes_its_tests_and_its_worker_runs(application):
    assert "2 passed" in application.run(
        "python", "-m", "pytest", "-q", "-p", "no:schemathesis", "test_signup_service.py"
    )
    with application.kraft.client() as kraft:
        kraft.create_topic("signups")
        kraft.send_many("signups", [{"address": "alice@example.com"}, {"address": "bob"}])
    output = application.run(
        "kraft", "work", "signups", "-g", "mailers", "--drain", "--call", "signup_service:send_welcome"
    )
    assert "Welcome, alice@example.com!" in output
    assert "'bob' is no address" in output


def test_a_function_finds_the_applications_packages_and_none_of_krafts(application):
    (application.folder / "api/jobs.py").write_text(
        "import cli, importlib.util\n"
        "def show(job: object) -> None:\n    print(cli.OWNER, importlib.util.find_spec('wire'))\n"
    )
    with application.kraft.client() as kraft:
        kraft.send(topic := application.kraft.create_topic(), "x")
    assert (
        application.run("kraft", "work", topic, "-g", "g", "-q", "--drain", "--call", "api.jobs:show")
        == "the application None\n"
    )


def test_a_model_is_a_schema(application):
    refusal, record = application.run("python", "orders_with_schema.py").splitlines()
    assert "quantity" in refusal
    assert "read: customer='alice' quantity=2" in record


def test_a_true_webhook_is_stored_once_and_a_forged_one_never(application):
    application.kraft.create_topic("github")
    url = f"{application.kraft.http_url}/v3/clusters/-/topics/github/webhook"
    body = json.dumps({"ref": "main"}).encode()
    for delivery, secret in (("1", b"secret"), ("1", b"secret"), ("2", b"guess")):
        signature = "sha256=" + hmac.new(secret, body, "sha256").hexdigest()
        headers = {"X-Hub-Signature-256": signature, "X-GitHub-Event": "push", "X-GitHub-Delivery": delivery}
        urllib.request.urlopen(urllib.request.Request(f"{url}?headers={','.join(headers)}", body, headers)).close()
    with application.running("webhook_to_duckdb.py", GITHUB_SECRET="secret") as output:
        wait_until(lambda: "offset 2: forged" in output())
    assert output().endswith("[('push', 1)]\n")


def test_celery_runs_a_task(application):
    with application.running("-m", "celery", "-A", "celery_tasks", "worker") as output:
        application.run("python", "-c", "from celery_tasks import add; add.delay(2, 3)")
        wait_until(lambda: "2 + 3 = 5" in output())


def test_faststream_answers(application):
    with application.kraft.client() as kraft:
        for topic in ("names", "greetings"):
            kraft.create_topic(topic)
        kraft.send("names", "Alice")
        with application.running("-m", "faststream", "run", "faststream_app:app"):
            wait_until(lambda: [record.text for record in kraft.read("greetings")] == ["Hello, Alice!"])


def test_django_sends_only_after_a_commit_and_its_worker_outlives_a_broken_connection(application):
    (application.folder / "shop_checks.py").write_text(SHOP_CHECKS)
    application.kraft.create_topic("receipts")
    application.run("python", "django_shop.py", "createtable")
    assert application.run("python", "shop_checks.py") == "201 409 201\n"
    with application.kraft.client() as kraft:
        assert sorted((job.json() for job in kraft.read("receipts")), key=str) == [{"order_id": 1}, {"order_id": 2}]
    output = application.run(
        "kraft", "work", "receipts", "-g", "receipts", "-q", "--drain", "--call", "shop_checks:handle"
    )
    assert sorted(output.splitlines()) == [
        "Receipt for order 1 of a@example.com",
        "Receipt for order 2 of c@example.com",
    ]


def test_one_trace_leads_from_the_sender_to_the_job(application):
    output = application.run("python", "traced_jobs.py")
    output += application.run(
        "kraft", "work", "thumbnails", "-g", "sizes", "-q", "--drain", "--call", "traced_jobs:resize"
    )
    spans = {span["name"]: span for span in map(json.loads, output.splitlines())}
    chain = [spans[name] for name in ("upload", "thumbnails", "scale")]
    assert len({span["context"]["trace_id"] for span in chain}) == 1
    assert [span["parent_id"] for span in chain] == [None, *(span["context"]["span_id"] for span in chain[:-1])]


@contextlib.contextmanager
def receiver(answers):
    """Answers the requests to each path with its next status and headers. Yields its URL and the list of requests."""
    requests = []

    class Receiver(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            body = self.rfile.read(int(self.headers.get("content-length", 0))).decode()
            requests.append({"path": self.path[1:], "body": body, "headers": dict(self.headers), "at": time.time()})
            status, headers = next(answers[self.path[1:]])
            self.send_response(status)
            for name, value in headers.items():
                self.send_header(name, value)
            self.end_headers()

        do_GET = do_POST  # noqa: N815 - the name that the server looks for

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Receiver) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}", requests
        finally:
            server.shutdown()


def test_webhooks_are_signed_and_each_answer_is_honoured(application):
    def busy_until_a_date():
        yield 503, {"Retry-After": email.utils.formatdate(time.time() + 3, usegmt=True)}
        yield 200, {}

    secret = "whsec_" + base64.b64encode(b"a secret of enough bytes").decode()
    answers = {
        "fine": itertools.repeat((204, {})),
        "seconds": iter([(429, {"Retry-After": "2"}), (200, {})]),
        "date": busy_until_a_date(),
        "gone": itertools.repeat((410, {})),
        "moved": itertools.repeat((302, {"Location": "/fine"})),
    }
    with receiver(answers) as (url, requests), application.kraft.client() as kraft:
        endpoints = {name: {"url": f"{url}/{name}", "secret": secret} for name in answers}
        (application.folder / "endpoints.json").write_text(json.dumps(endpoints))
        kraft.create_topic("deliveries")
        kraft.send_many("deliveries", [{"endpoint": name, "id": name, "event": {"to": name}} for name in answers])
        application.run("kraft", "group", "config", "hooks", "-c", "share.retry.delays.ms=0")
        application.run("kraft", "work", "deliveries", "-g", "hooks", "--drain", "--call", "webhook_sender:deliver")
        letters = kraft.api.list_share_group_dead_letters("hooks")["letters"]
    assert {letter["reason"] for letter in letters} == {"gone has answered 410", "moved has answered 302"}
    times = {name: [request["at"] for request in requests if request["path"] == name] for name in answers}
    assert [*map(len, times.values())] == [1, 2, 2, 1, 5]
    assert min(times[name][1] - times[name][0] for name in ("seconds", "date")) > 1.99
    verified = application.run("python", "-c", VERIFY_WEBHOOKS, secret, json.dumps(requests))
    assert verified.split() == [request["path"] for request in requests]


CUSTOMERS = """# mypy: ignore-errors
import pathlib, subprocess, sys, time
from fastapi.testclient import TestClient
from followed_jobs import app

def order(customer, pages):
    return browser.post("/orders", json={"customer": customer, "pages": pages}).json().get("id")

def wait_for(number, state):
    while (status := browser.get(f"/orders/{number}").json())["state"] != state:
        time.sleep(0.05)
    return status

def cancel(number):
    return browser.delete(f"/orders/{number}").json()["result"]

options = "work --tasks followed_jobs:invoices --outbox followed_jobs:outbox -j 8".split()
with TestClient(app) as browser:
    assert (cancel(order("early", 0)), order("too long", 101)) == ("cancelled", None)
    with subprocess.Popen([pathlib.Path(sys.executable).with_name("kraft"), *options]) as worker:
        try:
            wait_for(running := order("running", 60), "running")
            assert cancel(running) == "requested"
            (switch := pathlib.Path("printer-is-off")).touch()
            assert "the printer is off" in wait_for(failed := order("failed", 0), "delayed")["error"]
            assert cancel(failed) == "cancelled"
            switch.unlink()
            wait_for(order("alice", 0), "finished")
            wait_for(running, "cancelled")
        finally:
            worker.terminate()
"""


def test_jobs_commit_with_their_orders_and_are_followed_cancelled_and_traced(application):
    (application.folder / "customers.py").write_text(CUSTOMERS)
    application.kraft.delete_topic("orders")
    application.kraft.create_topic("orders")
    lines = application.run("python", "customers.py").splitlines()
    assert [line for line in lines if line.startswith("Printed")] == ["Printed the invoice of alice"]
    spans = [json.loads(line) for line in lines if line.startswith("{")]
    requests = {span["context"]["span_id"] for span in spans if span["name"] == "place order"}
    assert [span["parent_id"] in requests for span in spans if span["name"] == "print_invoice"] == 3 * [True]
    with application.kraft.client() as kraft:
        assert [event.key for event in kraft.read("orders")] == [b"early", b"running", b"failed", b"alice"]
        assert kraft.api.list_share_group_dead_letters("invoices")["letters"] == []
