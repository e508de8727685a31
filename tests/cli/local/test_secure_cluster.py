"""`kraft up -n 3 --secure`: a real cluster that lets in only users, and commands and clients that find their way in."""

import json
import re
import shlex
import ssl
import stat
import subprocess
import sys
import urllib.error
import urllib.request
from pathlib import Path

import confluent_kafka
import pytest

from cli.terminal.failure import ExitCode
from tests.cli.harness.real_cluster import PROJECT, Cluster, SecureCluster
from tests.programs import skip_without
from tests.waiting import wait_until

TOPICS = "/v3/clusters/-/topics"
SEND = 'print(producer.send("clients", b"kafka-python").get(30).offset)'


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    found = SecureCluster(tmp_path_factory.mktemp("secure"))
    (found.folder / "users").mkdir()
    (found.folder / "users" / "first").write_text("a made-up password\n")
    users = "--set", "first.users.directory=users"
    found.run("up", "-n", "3", "--secure", "--host", "localhost", "--any-port", *users, "-q")
    yield found
    found.run("down", "--timeout", "20")


@pytest.mark.ci
def test_the_first_users_exist_beside_the_administrator(cluster):
    assert {b"admin", b"first"} <= set(cluster.run("user", "list", "-q").split())


@pytest.mark.ci
def test_commands_log_in_by_themselves_and_writes_are_on_three_nodes(cluster):
    cluster.run("topic", "create", "pay", "-p", "3", "-c", "min.insync.replicas=3")
    cluster.run("produce", "pay", "hello")
    assert cluster.run("consume", "pay", "--from-beginning", "-n", "1") == b"hello\n"
    status = json.loads(cluster.run("status", "--format", "json"))
    assert (status["healthy"], [node["state"] for node in status["nodes"]]) == (True, ["ready"] * 3)


@pytest.mark.ci
def test_the_commands_of_the_manual_let_a_team_run_a_queue_under_its_prefix(cluster):
    page = (PROJECT / "docs/operate/access-control.md").read_text()
    create, *grants = (shlex.split(line) for line in re.findall(r"(?m)^kraft (\w+ \w+ shop\b.*)", page))
    password = cluster.run(*create).decode().strip()
    for grant in grants:
        cluster.run(*grant)
    team = Cluster(cluster.folder)
    team.environment |= {"KRAFT_USER": "shop", "KRAFT_PASSWORD": password}
    team.run("topic", "create", "shop-mails")
    team.run("produce", "shop-mails", "hello")
    assert b"hello" in team.run("work", "shop-mails", "-g", "shop-mailers", "--drain", "--", "cat")
    team.run("consume", "dlq.shop-mailers", "--from-beginning")
    team.run("topic", "create", "other", expected=ExitCode.DENIED)


@pytest.mark.ci
def test_a_client_without_a_login_learns_and_changes_nothing(cluster):
    cluster.run("topic", "create", "hidden")
    authority = cluster.folder / "kraft-data" / "security" / "ca.pem"
    context = ssl.create_default_context(cafile=authority)
    for node in cluster.nodes:
        url = f"https://localhost:{node['http_port']}{TOPICS}"
        create = urllib.request.Request(url, b'{"topic_name":"x"}', {"Content-Type": "application/json"})
        for request in (url, create):
            with pytest.raises(urllib.error.HTTPError) as refused:
                urllib.request.urlopen(request, context=context, timeout=30)
            assert refused.value.code == 401
            refused.value.close()
    settings = {"bootstrap.servers": f"localhost:{cluster.nodes[0]['kafka_port']}", "ssl.ca.location": str(authority)}
    quiet = {"log_level": 0, "security.protocol": "SSL"}
    with pytest.raises(confluent_kafka.KafkaException):
        confluent_kafka.Producer(settings | quiet).list_topics(timeout=2)


@pytest.mark.ci
def test_each_output_of_client_config_connects_its_client(cluster):
    skip_without("curl")
    cluster.run("topic", "create", "clients")
    properties = dict(line.split("=", 1) for line in cluster.settings("librdkafka").splitlines())
    producer = confluent_kafka.Producer(properties)
    producer.produce("clients", b"librdkafka")
    assert producer.flush(30) == 0
    program = f"from kafka import KafkaProducer\nproducer = KafkaProducer({cluster.settings('python')})\n{SEND}"
    sent = subprocess.run([sys.executable, "-"], input=program, capture_output=True, text=True, check=False)
    assert (sent.returncode, sent.stdout) == (0, "1\n"), sent.stderr
    (cluster.folder / "curl.conf").write_text(cluster.settings("curl"))
    url = f"https://localhost:{cluster.nodes[1]['http_port']}{TOPICS}/clients"
    curl = ["curl", "-s", "-K", cluster.folder / "curl.conf", url]
    assert json.loads(subprocess.run(curl, capture_output=True, check=True).stdout)["topic_name"] == "clients"
    (cluster.folder / "client.properties").write_text(cluster.settings("java"))
    shim = ("shims", "kafka-topics", "--bootstrap-server", f"localhost:{cluster.nodes[0]['kafka_port']}")
    listed = cluster.run(*shim, "--command-config", "client.properties", "--list", "--exclude-internal")
    assert b"clients" in listed.split()


@pytest.mark.ci
def test_keys_and_the_password_are_private_and_printed_nowhere(cluster):
    folder = cluster.folder / "kraft-data"
    private = [folder / "security" / "admin-password", *folder.rglob("*.key")]
    assert len(private) == 5
    assert {stat.S_IMODE(path.stat().st_mode) for path in private} == {0o600}
    assert stat.S_IMODE(folder.stat().st_mode) == 0o700
    status = json.loads(cluster.run("status", "--format", "json"))
    secret = cluster.password.encode()
    for node in status["nodes"]:
        assert secret not in Path("/proc", str(node["pid"]), "cmdline").read_bytes()
        assert secret not in Path("/proc", str(node["pid"]), "environ").read_bytes()
    seen = [path for path in folder.rglob("*") if path.is_file() and secret in path.read_bytes()]
    assert seen == private[:1]
    for command in (("up",), ("status",), ("broker", "list")):
        assert secret not in cluster.run(*command, "--format", "json")


@pytest.mark.ci
def test_a_new_password_of_the_administrator_is_kept_for_the_next_command(cluster):
    before = cluster.password
    shown = cluster.run("user", "password", "admin", "--random").decode().strip()
    assert before != shown == cluster.password
    cluster.run("user", "list")


def is_well(cluster):
    with cluster.open("status") as status:
        status.communicate(timeout=30)
    return not status.returncode


@pytest.mark.long
def test_a_node_can_be_added_and_the_cluster_stays_secure(cluster):
    cluster.run("up", "--add", "1", "--any-port", "-q")
    before = cluster.password
    cluster.run("down")
    cluster.run("up", "-q")
    assert cluster.password == before
    wait_until(lambda: is_well(cluster), "every replica to catch up")
    status = json.loads(cluster.run("status", "--format", "json"))
    assert [node["http"].startswith("https://") for node in status["nodes"]] == [True] * 4
