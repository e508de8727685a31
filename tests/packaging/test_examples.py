"""The examples run, and `mypy --strict` accepts them, where Kraft is installed beside an application.

The application has its own packages `api` and `cli`. Kraft comes from a wheel or from a git URL, and the examples'
libraries come from the package index, so these tests need the network.
"""

import contextlib
import hmac
import json
import os
import shutil
import signal
import subprocess
import tomllib
import urllib.request

import pytest

from kraft_log.testing import cluster
from tests.packaging.wheels import PROJECT, build_wheel, copy_checkout, environment_with_dependencies, install, pip, run
from tests.waiting import wait_until

pytestmark = pytest.mark.long
LIBRARIES = tomllib.loads((PROJECT / "pyproject.toml").read_text())["dependency-groups"]["examples"]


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
        "[mypy]\nstrict = True\n[mypy-celery.*]\nignore_missing_imports = True\n"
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
    assert ("Welcome, alice@example.com!" in output, "'bob' is no address" in output) == (True, True)


def test_a_function_finds_the_applications_packages_and_none_of_krafts(application):
    (application.folder / "api/jobs.py").write_text(
        "import cli, importlib.util\n"
        "def show(job: object) -> None:\n    print(cli.OWNER, importlib.util.find_spec('wire'))\n"
    )
    with application.kraft.client() as kraft:
        kraft.send(topic := application.kraft.create_topic(), "x")
    assert "the application None\n" == application.run(
        "kraft", "work", topic, "-g", "g", "--drain", "--call", "api.jobs:show"
    )


def test_a_model_is_a_schema(application):
    refusal, record = application.run("python", "orders_with_schema.py").splitlines()
    assert ("quantity" in refusal, "read: customer='alice' quantity=2" in record) == (True, True)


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
    with application.running("-m", "celery", "-A", "celery_tasks", "worker", "--pool", "threads") as output:
        application.run("python", "-c", "from celery_tasks import add; add.delay(2, 3)")
        wait_until(lambda: "2 + 3 = 5" in output())


def test_faststream_answers(application):
    with application.kraft.client() as kraft:
        for topic in ("names", "greetings"):
            kraft.create_topic(topic)
        kraft.send("names", "Alice")
        with application.running("-m", "faststream", "run", "faststream_app:app"):
            wait_until(lambda: ["Hello, Alice!"] == [record.text for record in kraft.read("greetings")])
