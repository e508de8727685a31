"""The pytest plugin in another project: clients, sizes, faults, and what is left when pytest ends in any way."""

import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from kraft_log.testing import cluster
from tests.waiting import wait_until

pytest_plugins = ["pytester"]

APPLICATION = Path(__file__).with_name("application_tests.py")
SLOW_PLUGINS = ["-p", "no:schemathesis", "-p", "no:hypothesispytest"]
OPTIONS = [
    *SLOW_PLUGINS,
    "-p",
    "no:cacheprovider",
    "-o",
    "asyncio_mode=auto",
    "-o",
    "asyncio_default_fixture_loop_scope=function",
]


@pytest.fixture
def project(tmp_path):
    """A project whose packages are called like kraft's; clusters have their data in `tmp`."""
    for package in ("api", "cli", "metadata"):
        (tmp_path / package).mkdir()
        (tmp_path / package / "__init__.py").write_text("OWNER = 'the other project'\n")
    (tmp_path / "tmp").mkdir()
    return tmp_path


def start_pytest(project, *options):
    kept = {name: value for name, value in os.environ.items() if not name.startswith(("PYTEST", "PYTHON"))}
    environment = kept | {
        "TMPDIR": str(project / "tmp"),
        "PYTHONPATH": str(project),
        "KAFKA_LISTENERS": "the application's own variable",
        "HTTP_PROXY": "http://127.0.0.1:9",
        "no_proxy": "127.0.0.1",
    }
    command = [sys.executable, "-P", "-m", "pytest", "-q", *OPTIONS, *options]
    return subprocess.Popen(
        command, cwd=project, env=environment, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    )


def is_running(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] not in "ZX"
    except (FileNotFoundError, ProcessLookupError):
        return False


@pytest.mark.long
def test_another_project_tests_with_every_client(project):
    shutil.copy(APPLICATION, project / "test_application.py")
    running = start_pytest(project)
    output, _ = running.communicate(timeout=100)
    assert "6 passed" in output, output
    assert list((project / "tmp").glob("kraft-*")) == []


@pytest.mark.long
def test_each_worker_has_a_cluster_of_its_own(project):
    (project / "test_two.py").write_text(
        "import pytest, time\n"
        "from pathlib import Path\n"
        "@pytest.mark.parametrize('own, other', ['ab', 'ba'])\n"
        "def test(own, other, bootstrap_servers):\n"
        "    Path(own).write_text(bootstrap_servers)\n"
        "    while not Path(other).exists():\n"  # only two workers can pass both tests
        "        time.sleep(0.01)\n"
    )
    running = start_pytest(project, "-n", "2")
    output, _ = running.communicate(timeout=60)
    assert "2 passed" in output, output
    assert (project / "b").read_text() != (project / "a").read_text()


@pytest.mark.ci
def test_nothing_is_left_when_pytest_is_killed(project):
    (project / "test_long.py").write_text(
        "import time\n"
        "from pathlib import Path\n"
        "def test(kraft_cluster):\n"
        "    Path('started').touch()\n"
        "    time.sleep(60)\n"
    )
    running = start_pytest(project)
    try:
        wait_until((project / "started").exists)
        (data,) = (project / "tmp").glob("kraft-*")
        processes = processes_of(project)
        assert len(processes) == 2, "a node, and the process that holds it"
    finally:
        running.send_signal(signal.SIGKILL)
        running.communicate()
    wait_until(lambda: not any(map(is_running, processes)) and not data.exists())


@pytest.mark.long
def test_a_fork_of_a_killed_pytest_does_not_keep_the_cluster(project):
    (project / "test_fork.py").write_text(
        "import os, signal\n"
        "from pathlib import Path\n"
        "def test(kraft_cluster):\n"
        "    if (pid := os.fork()) == 0:\n"  # as the workers of multiprocessing are
        "        signal.pause()\n"
        "    Path('fork').write_text(str(pid))\n"
        "    os.kill(os.getpid(), signal.SIGKILL)\n"
    )
    with start_pytest(project) as running:
        assert running.wait(60) == -signal.SIGKILL
        try:
            wait_until(lambda: is_nothing_left(project))
        finally:
            os.kill(int((project / "fork").read_text()), signal.SIGKILL)


@pytest.mark.long
def test_nothing_is_left_of_a_paused_node_whose_holder_is_killed(project, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(project / "tmp"))
    try:
        with cluster() as kraft:
            kraft.pause(1)
            kraft._process.kill()
        wait_until(lambda: is_nothing_left(project))
    finally:
        for pid in processes_of(project):
            os.kill(int(pid), signal.SIGKILL)


@pytest.mark.regression
def test_a_node_that_crashes_costs_one_test_and_an_ended_cluster_none_of_the_others(project):
    (project / "test_crash.py").write_text(
        "import os, signal\n"
        "def nodes(holder):\n"
        "    return [int(pid) for pid in open(f'/proc/{holder}/task/{holder}/children').read().split()]\n"
        "def test_crash(kraft_cluster, kraft_topic):\n"
        "    os.kill(nodes(kraft_cluster._process.pid)[0], signal.SIGKILL)\n"
        "def test_next(kraft_topic): ...\n"
        "def test_end(kraft_cluster):\n"
        "    kraft_cluster.fail_next('produce', 'NOT_LEADER_OR_FOLLOWER')\n"
        "    os.kill(kraft_cluster._process.pid, signal.SIGKILL)\n"
        "def test_without_it(): ...\n"
    )
    output, _ = start_pytest(project).communicate(timeout=60)
    assert "4 passed, 2 errors" in output, output
    assert "node 1 does not respond at http://127.0.0.1:" in output
    assert "node 1 has ended: it exited with signal 9" in output
    assert "the cluster has ended" in output


def is_nothing_left(project):
    return not processes_of(project) and not list((project / "tmp").glob("kraft-*"))


def processes_of(project):
    return [one.name for one in Path("/proc").glob("[0-9]*") if is_of_cluster(one, project)]


def is_of_cluster(process, project):
    try:
        return (
            b"--ephemeral" in (process / "cmdline").read_bytes()
            and f"TMPDIR={project}/tmp".encode() in (process / "environ").read_bytes()
        )
    except OSError:
        return False


def test_without_a_test_that_uses_it_nothing_is_imported():
    code = (
        "import pytest, sys\n"
        "before, path = set(sys.modules), list(sys.path)\n"
        "import kraft_bundle.pytest_plugin\n"
        "print(*sorted(set(sys.modules) - before))\n"
        "import kraft_log.testing\n"
        "print(*sorted({name.partition('.')[0] for name in set(sys.modules) - before} - sys.stdlib_module_names))\n"
        "assert path == sys.path\n"
    )
    output = subprocess.run([sys.executable, "-P", "-c", code], capture_output=True, text=True, check=True).stdout
    of_plugin, of_testing = output.splitlines()
    assert of_plugin == "kraft_bundle kraft_bundle.pytest_plugin"
    assert {*of_testing.split()} - {"typing_extensions"} == {"kraft_bundle", "kraft_log", "msgspec"}


@pytest.mark.long
def test_the_mark_also_chooses_the_size_where_pytest_has_no_parameters(project):
    (project / "test_sizes.py").write_text(
        "import pytest, unittest\n"
        "def test_before(bootstrap_servers):\n"
        "    assert 0 == bootstrap_servers.count(',')\n"
        "@pytest.mark.kraft(nodes=3)\n"
        "class Case(unittest.TestCase):\n"
        "    @pytest.fixture(autouse=True)\n"
        "    def servers(self, bootstrap_servers):\n"
        "        self.servers = bootstrap_servers\n"
        "    def test(self):\n"
        "        assert 2 == self.servers.count(',')\n"
        "def test_between(bootstrap_servers):\n"
        "    assert 0 == bootstrap_servers.count(',')\n"
        "@pytest.mark.kraft(nodes=3)\n"
        "def test_by_name(request):\n"
        "    assert 2 == request.getfixturevalue('bootstrap_servers').count(',')\n"
    )
    output, _ = start_pytest(project).communicate(timeout=60)
    assert "4 passed" in output, output


@pytest.mark.long
def test_tests_with_the_same_settings_share_a_cluster_that_has_them(project):
    (project / "test_settings.py").write_text(
        "import json, pytest, urllib.request\n"
        "def partitions(url):\n"
        "    with urllib.request.urlopen(url + '/v3/clusters/-/brokers/1/configs/num.partitions') as answer:\n"
        "        return json.load(answer)['value']\n"
        "seen = set()\n"
        "@pytest.mark.kraft(settings={'num.partitions': 6})\n"
        "def test_first(http_url):\n"
        "    seen.add(http_url)\n"
        "    assert '6' == partitions(http_url)\n"
        "def test_plain(http_url):\n"
        "    assert '1' == partitions(http_url)\n"
        "@pytest.mark.kraft(nodes=1, settings={'num.partitions': 6})\n"
        "def test_by_name(request):\n"
        "    assert {request.getfixturevalue('http_url')} == seen\n"
    )
    output, _ = start_pytest(project).communicate(timeout=60)
    assert "3 passed" in output, output


def test_a_wrong_mark_is_refused_with_the_right_one(pytester):
    pytester.makepyfile("import pytest\n@pytest.mark.kraft(3)\ndef test(kraft_cluster): ...")
    result = pytester.runpytest_inprocess(*OPTIONS)
    result.stdout.fnmatch_lines(["*expected @pytest.mark.kraft(nodes=3)*", "*1 error*"])


REDIRECTED = """
import asyncio, pytest
from kraft_log import AsyncClient, Client
from kraft_log.tasks import Queue

early, early_async, named = Client(), AsyncClient(), Client(REAL)
task = Queue(TOPIC).task(name="note")(lambda text: None)
task.enqueue("at the import")

@pytest.fixture(scope="session", autouse=True)
def application():
    task.enqueue("redirected")

async def send_async():
    async with early_async:
        await early_async.send(TOPIC, task.message("redirected"))

def test_with_the_variable(kraft_cluster, kraft_client, monkeypatch):
    task.enqueue("redirected")
    monkeypatch.setenv("KRAFT_BOOTSTRAP_SERVER", kraft_cluster.http_url.replace("127.0.0.1", "localhost"))
    early.send(TOPIC, task.message("redirected"))
    asyncio.run(send_async())
    named.send(TOPIC, task.message("named"))
    assert 4 == len(list(kraft_client.read(TOPIC)))

def test_without_the_fixture():
    task.enqueue("without the fixture")

def test_with_two_clusters(request):
    request.getfixturevalue("kraft_cluster")
    task.enqueue("redirected")
    for _ in range(2):
        early.send(TOPIC, task.message("on purpose"))
"""
OWN_FIXTURE = """
@pytest.fixture(scope="module")
def kraft_cluster():
    from kraft_log.testing import cluster
    with cluster() as made:
        yield made
"""


@pytest.mark.long
@pytest.mark.parametrize("more", [pytest.param("", marks=pytest.mark.ci), OWN_FIXTURE], ids=["plugin", "own"])
def test_a_test_writes_to_the_real_cluster_only_on_purpose(
    project, kraft_client, kraft_topic, http_url, monkeypatch, more
):
    monkeypatch.setenv("KRAFT_BOOTSTRAP_SERVER", http_url)
    (project / "test_app.py").write_text(f"REAL, TOPIC = {http_url!r}, {kraft_topic!r}{REDIRECTED}{more}")
    output, _ = start_pytest(project, "-W", "error::UserWarning").communicate(timeout=100)
    assert "3 passed, 1 warning" in output, output
    assert "and not this test's kraft_cluster" in output
    texts = [record.json()["kwargs"]["text"] for record in kraft_client.read(kraft_topic)]
    assert texts == ["at the import", "named", "without the fixture", "on purpose", "on purpose"]
