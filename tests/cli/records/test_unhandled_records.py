"""The commands neither commit records that nobody has seen, nor write records that expire at once."""

import json
import os
import subprocess
import time

import pytest

from kraft_log.testing import cluster
from tests.cli.harness.real_cluster import KRAFT

pytestmark = pytest.mark.ci
DAY_MS = 86_400_000


@pytest.fixture(scope="module")
def nodes():
    with cluster() as running, running.client() as client:
        yield running, client


def shell(nodes, script, **options):
    """Run a shell script in which `kraft` is the command for these nodes."""
    function = 'command=("$@"); kraft() { "${command[@]}" "$@"; }; '
    environment = os.environ | {"KRAFT_BOOTSTRAP_SERVER": nodes[0].http_servers}
    arguments = ["bash", "-c", function + script, "bash", *KRAFT]
    return subprocess.run(
        arguments, env=environment, capture_output=True, text=True, timeout=120, check=False, **options
    )


@pytest.mark.parametrize(
    ("name", "reader", "committed"),
    [
        ("head", "| head -3", 0),
        ("unread", "| sleep 3", 0),
        ("counted", "-n 100 | head -3", 0),
        ("all", "-n 100 | cat", 100),
        ("slow", "-n 10 | { sleep 3; cat; }", 10),
    ],
)
def test_a_group_commits_only_what_the_reader_of_its_pipe_has_outlived(nodes, name, reader, committed):
    _, client = nodes
    client.create_topic(name, partitions=1)
    client.send_many(name, [str(number) for number in range(100)])
    shell(nodes, f"kraft consume {name} -g {name} --from-beginning {reader}")
    with client.consume(name, group=name) as records:
        client.send(name, "100")
        assert records.poll(30).offset == committed


@pytest.mark.long
def test_a_group_command_ends_for_a_parent_that_reads_only_afterwards(nodes):
    running, client = nodes
    client.create_topic("late", partitions=1)
    client.send_many("late", ["a", "b"])
    arguments = [*KRAFT, "-b", running.http_servers, "consume", "late", "-g", "late", "--from-beginning", "-n", "2"]
    with subprocess.Popen(arguments, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as command:
        command.wait(timeout=120)
        printed, warnings = command.communicate()
    assert (printed, "come again" in warnings) == ("a\nb\n", True)
    with client.consume("late", group="late") as records:
        assert records.poll(30).text == "a"


@pytest.mark.parametrize(
    ("name", "configs", "option", "is_refused"),
    [
        ("own", {"retention.ms": 7 * DAY_MS}, "", True),
        ("allowed", {"retention.ms": 7 * DAY_MS}, "--allow-expiry", False),
        ("longer", {"retention.ms": 31 * DAY_MS}, "", False),
        ("unlimited", {"retention.ms": -1}, "", False),
        ("waiting", {"retention.ms": 7 * DAY_MS, "retention.waits": "true"}, "", False),
        ("default", {}, "", False),
        ("compacted", {"retention.ms": 7 * DAY_MS, "cleanup.policy": "compact"}, "", False),
        ("stamped", {"retention.ms": 7 * DAY_MS, "message.timestamp.type": "LogAppendTime"}, "", False),
    ],
)
def test_produce_refuses_a_record_that_the_topics_own_retention_would_delete(nodes, name, configs, option, is_refused):
    _, client = nodes
    client.create_topic(name, partitions=1, configs=configs)
    now_ms = time.time_ns() // 1_000_000
    lines = [json.dumps({"key": "k", "value": "v", "timestamp": now_ms - days * DAY_MS}) for days in (1, 30, 0)]
    ended = shell(nodes, f"kraft produce {name} --input ndjson {option}", input="\n".join(lines))
    assert (bool(ended.returncode), "line 2 is dated" in ended.stderr) == (is_refused, is_refused)
    assert client.api.list_partition_offsets(name, 0)["latest_offset"] == (1 if is_refused else 3)


@pytest.mark.parametrize(
    ("kind", "text"),
    [
        ("csv", "id,at\n1,2015-05-17T10:05:03Z\n2,1431857104000\n3,\n"),
        ("json", '{"id":1,"at":"2015-05-17T10:05:03Z"}\n{"id":2,"at":1431857104000}\n'),
    ],
)
def test_the_time_field_dates_records_unless_the_topics_own_retention_would_delete_them(nodes, kind, text):
    _, client = nodes
    client.create_topic(kind, partitions=1, configs={"retention.ms": 7 * DAY_MS})
    command = f"kraft produce {kind} --input {kind} --key-field id --time-field at"
    assert "is dated 2015-05-17T10:05:03Z" in shell(nodes, command, input=text).stderr
    ended = shell(nodes, f"{command} --allow-expiry", input=text)
    assert ("line 4, column at: --time-field needs a time" in ended.stderr) == (kind == "csv")
    assert [(record.key, record.timestamp) for record in client.read(kind)] == [
        (b"1", 1431857103000),
        (b"2", 1431857104000),
    ]
