"""Tutorials for Kafka's tools run as written, with the same meaning of all options."""

import json
import os
import signal
import subprocess
import sys

import click
import pytest

from cli.kafka_tools.bootstrap import http_servers
from cli.kafka_tools.console import kafka_console_consumer, kafka_console_producer
from cli.kafka_tools.groups import kafka_consumer_groups
from cli.kafka_tools.shims import SHIMS, write_shims
from cli.kafka_tools.topics import kafka_topics
from cli.local.ports import free_ports
from cli.terminal.failure import Failure

KRAFT = [sys.executable, "-P", "-m", "kraft_bundle"]
HTTP = ("--bootstrap-server", "http://127.0.0.1:8082")
B = ["-b", "http://127.0.0.1:8082"]


def translated(shim, *arguments):
    with shim.make_context("shim", list(arguments)) as context:
        return shim.invoke(context)


@pytest.mark.parametrize(
    ("options", "meant"),
    [
        ("--create --topic t --partitions 3 --replication-factor 2", "topic create -p 3 -r 2 -- t"),
        (
            "--create --topic=t --config a=b --config c=d --if-not-exists",
            "topic create -c a=b -c c=d --if-not-exists -- t",
        ),
        ("--alter --topic t --partitions 5", "topic add-partitions -p 5 -- t"),
        ("--alter --topic t --config a=b --delete-config c", "topic config -c a=b -d c -- t"),
    ],
)
def test_options_of_kafka_topics_are_translated(options, meant):
    assert translated(kafka_topics, *options.split(), *HTTP) == B + meant.split()


@pytest.mark.parametrize(
    ("options", "meant"),
    [
        ([], []),
        (["--compression-codec", "zstd", "--sync"], ["-z", "zstd"]),
        (["--compression-codec"], ["-z", "gzip"]),
        (["--producer-property", "acks=1", "--batch-size", "5"], ["--acks", "1"]),
        (["--property", "parse.key=true"], ["-K", "\t"]),
        (["--property", "parse.key=true", "--property", "key.separator=:"], ["-K", ":"]),
    ],
)
def test_options_of_the_console_producer_are_translated(options, meant):
    expected = [*B, "-q", "produce", *meant, "--", "t"]
    assert translated(kafka_console_producer, *HTTP, "--topic", "t", *options) == expected


@pytest.mark.parametrize(
    ("options", "meant"),
    [
        ("", []),
        ("--isolation-level read_uncommitted", ["--isolation", "read_uncommitted"]),
        ("--consumer-property isolation.level=read_uncommitted", ["--isolation", "read_uncommitted"]),
        ("--from-beginning", ["-o", "start", "--follow"]),
        ("--from-beginning --max-messages 3", ["-o", "start", "--follow", "-n", "3"]),
        ("--partition 1 --offset 47 --timeout-ms 1500", ["-o", "47", "--follow", "--timeout", "1.5", "-p", "1"]),
        ("--partition 1 --offset earliest", ["-o", "start", "--follow", "-p", "1"]),
        ("--property print.key=true --property key.separator=%", ["-f", "%k%%%v\\n"]),
        ("--property print.timestamp=true --property print.offset=true", ["-f", "CreateTime:%T\\tOffset:%o\\t%v\\n"]),
        ("--group g", ["-g", "g"]),
        ("--consumer-property group.id=g --from-beginning", ["-g", "g", "--from-beginning"]),
    ],
)
def test_options_of_the_console_consumer_are_translated(options, meant):
    expected = [*B, "-q", "consume", *meant, "--", "t"]
    assert translated(kafka_console_consumer, *HTTP, "--topic", "t", *options.split()) == expected


@pytest.mark.parametrize(
    ("options", "meant"),
    [
        ("--list", "-q group list --type=classic --type=consumer"),
        ("--describe --group g", "group describe --as-kafka -- g"),
        ("--describe --all-groups --members --verbose", "group describe --as-kafka --members --format wide --"),
        ("--delete --group g --group h", "group delete -- g h"),
        ("--reset-offsets --group g --all-topics --to-earliest --execute", "group seek --to=start --as-kafka -- g"),
        ("--reset-offsets --group g --all-topics --to-offset 7 --execute", "group seek --to=7 --as-kafka -- g"),
        (
            "--reset-offsets --group g --topic t:0,1 --shift-by -5",
            "group seek --by=-5 -t t:0,1 --dry-run --as-kafka -- g",
        ),
        (
            "--reset-offsets --group g --topic t --by-duration P1DT2H --dry-run",
            "group seek --to=@-93600s -t t --dry-run --as-kafka -- g",
        ),
    ],
)
def test_options_of_kafka_consumer_groups_are_translated(options, meant):
    assert translated(kafka_consumer_groups, *options.split(), *HTTP) == B + meant.split()


@pytest.mark.parametrize(
    ("shim", "options", "named"),
    [
        (kafka_topics, [], "--create"),
        (kafka_topics, ["--create"], "--topic"),
        (kafka_topics, ["--list", "--topic", "(", *HTTP], "regular expression"),
        (kafka_console_producer, ["--topic", "t", "--property", "parse.headers=true"], "parse.headers"),
        (kafka_console_consumer, ["--topic", "t", "--offset", "7"], "--partition"),
        (kafka_console_consumer, [], "--include"),
        (kafka_consumer_groups, ["--delete"], "--group"),
        (kafka_consumer_groups, ["--reset-offsets", "--group", "g", "--all-topics"], "--to-earliest"),
        (kafka_consumer_groups, ["--reset-offsets", "--group", "g", "--to-latest"], "--all-topics"),
    ],
)
def test_unknown_properties_are_refused(shim, options, named):
    with pytest.raises(click.UsageError) as refused:
        translated(shim, *options)
    assert named in refused.value.format_message()


def test_the_environment_names_the_client_properties_as_for_kraft(tmp_path, monkeypatch):
    file = tmp_path / "client.properties"
    file.write_text("security.protocol=SSL\n")
    monkeypatch.setenv("KRAFT_COMMAND_CONFIG", str(file))
    arguments = translated(kafka_topics, "--create", "--topic", "t", "--bootstrap-server", "127.0.0.1:9092")
    assert arguments[:2] == ["-b", "https://127.0.0.1:8082"]


def test_zookeeper_prints_a_notice_and_uses_the_default_cluster(capsys):
    arguments = ["--create", "--zookeeper", "localhost:2181", "--topic", "t"]
    assert translated(kafka_topics, *arguments) == ["topic", "create", "--", "t"]
    assert capsys.readouterr().err.count("ZooKeeper") == 1


def test_a_kafka_port_of_the_local_cluster_leads_to_its_http_port(tmp_path, monkeypatch):
    node = {"node_id": 1, "http_port": 18082, "kafka_port": 19092, "peer_port": 19093, "is_voter": True}
    other = {**node, "node_id": 2, "http_port": 18083, "kafka_port": 19094}
    document = {"format_version": 1, "cluster_id": "x", "nodes": [node, other]}
    (tmp_path / "cluster.json").write_text(json.dumps(document))
    monkeypatch.setenv("KRAFT_DATA_DIR", str(tmp_path))
    assert [server.port for server in http_servers("localhost:19094")] == [18083, 18082]


def test_a_kafka_port_of_the_local_secure_cluster_comes_with_its_login(tmp_path, monkeypatch):
    node = {"node_id": 1, "http_port": 18082, "kafka_port": 19092, "peer_port": 19093, "is_voter": True}
    secure = {"host": "10.0.0.5", "names": []}
    document = {"format_version": 1, "cluster_id": "x", "nodes": [node], "secure": secure}
    (tmp_path / "cluster.json").write_text(json.dumps(document))
    monkeypatch.setenv("KRAFT_DATA_DIR", str(tmp_path))
    for address in ("localhost:19092", "10.0.0.5:19092"):
        (found,) = http_servers(address)
        assert (*found[:3], found.access.login.user) == ("https", "127.0.0.1", 18082, "admin")


def test_a_default_kafka_port_leads_to_the_default_http_port(tmp_path, monkeypatch):
    monkeypatch.setenv("KRAFT_DATA_DIR", str(tmp_path))
    assert [server[1:3] for server in http_servers("127.0.0.2:10082")] == [("127.0.0.2", 8972 + 100)]
    with pytest.raises(Failure, match="no HTTP listener"):
        http_servers("127.0.0.1:1")
    with pytest.raises(Failure, match="expected host:port"):
        http_servers("a:b:c")


def test_every_shim_is_written_once_and_also_as_sh(tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "prefix", str(tmp_path))
    folder = write_shims()
    assert tmp_path in folder.parents
    assert {path.name for path in folder.iterdir()} == {f"{name}{end}" for name in SHIMS for end in ("", ".sh")}
    written = {path: path.stat().st_mtime_ns for path in folder.iterdir()}
    assert write_shims() == folder
    assert {path: path.stat().st_mtime_ns for path in folder.iterdir()} == written


class Tutorial:
    """Run a tutorial's commands in a shell with the shims on its PATH."""

    def __init__(self, folder):
        self.folder = folder
        names = {name: value for name, value in os.environ.items() if not name.startswith(("KRAFT_", "KAFKA_"))}
        self.environment = names | {"XDG_STATE_HOME": str(folder / "state")}
        shims = self.ended([*KRAFT, "shims"]).stdout.decode().strip()
        self.environment["PATH"] = f"{shims}{os.pathsep}{os.environ['PATH']}"

    def ended(self, arguments, stdin=b"", expected=0):
        found = subprocess.run(
            arguments, input=stdin, capture_output=True, env=self.environment, cwd=self.folder, check=False, timeout=60
        )
        assert found.returncode == expected, (arguments, found.stderr.decode())
        return found

    def types(self, line, stdin=b"", expected=0):
        return self.ended(["sh", "-c", line], stdin, expected)


SERVER_PROPERTIES = """\
# as in config/server.properties of a Kafka that had a ZooKeeper
broker.id=0
listeners=PLAINTEXT://127.0.0.1:{kafka}
num.network.threads=3
log.dirs={folder}/kafka-logs
num.partitions=1
offsets.topic.replication.factor=1
log.retention.hours=168
zookeeper.connect=localhost:2181
zookeeper.connection.timeout.ms=18000
# only because other nodes may run on this machine
http.listeners=http://127.0.0.1:{http}
peer.listeners=127.0.0.1:{peer}
controller.quorum.voters=0@127.0.0.1:{peer}
"""


@pytest.mark.long
@pytest.mark.timeout(300)
def test_an_old_tutorial_runs_as_written(tmp_path):
    """KRAFT_BOOTSTRAP_SERVER is added, since --zookeeper would mean the cluster at port 8082."""
    kafka, http, peer = free_ports(3)
    tutorial = Tutorial(tmp_path)
    tutorial.environment["KRAFT_BOOTSTRAP_SERVER"] = f"127.0.0.1:{http}"
    (tmp_path / "config").mkdir()
    properties = SERVER_PROPERTIES.format(kafka=kafka, http=http, peer=peer, folder=tmp_path)
    (tmp_path / "config" / "server.properties").write_text(properties)

    assert b"not needed" in tutorial.types("zookeeper-server-start.sh config/zookeeper.properties").stderr
    tutorial.types("kafka-server-start.sh -daemon config/server.properties")
    try:
        created = tutorial.types(
            "kafka-topics --create --zookeeper localhost:2181 --replication-factor 1 --partitions 1 --topic test"
        )
        assert created.stdout == b"Created topic test.\n"
        assert len(created.stderr.splitlines()) == 1
        lines = b"This is a message\nThis is another message\n"
        broker = f"localhost:{kafka}"
        tutorial.types(f"kafka-console-producer.sh --broker-list {broker} --topic test", lines)
        consumer = subprocess.Popen(
            ["sh", "-c", f"exec kafka-console-consumer --bootstrap-server {broker} --topic test --from-beginning"],
            stdout=subprocess.PIPE,
            env=tutorial.environment,
            cwd=tmp_path,
        )
        with consumer:
            assert consumer.stdout is not None
            assert consumer.stdout.readline() + consumer.stdout.readline() == lines
            consumer.send_signal(signal.SIGINT)
            assert consumer.wait(60) == 130
        reading = f"kafka-console-consumer --bootstrap-server {broker} --topic test --from-beginning"
        assert tutorial.types(f"{reading} --timeout-ms 3000").stdout == lines, "and its end is a good one"
        assert tutorial.types("kafka-topics.sh --list --zookeeper localhost:2181").stdout == b"test\n"
        described = tutorial.types(f"kafka-topics --describe --topic test --bootstrap-server {broker}").stdout
        assert b"PartitionCount: 1" in described
        tutorial.types(f"kafka-topics --delete --topic 't.*' --bootstrap-server {broker}")
        assert tutorial.types(f"kafka-topics --list --bootstrap-server {broker}").stdout == b""
        tutorial.types("kafka-server-stop --node-id=7", expected=1)
    finally:
        tutorial.types("kafka-server-stop --node-id=0")
    tutorial.types("kafka-server-stop", expected=1)
