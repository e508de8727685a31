"""The command line against real nodes: first steps, and how commands end."""

import json
import os
import pty
import random
import signal
import subprocess
import sys
import threading
import time

import pytest

from cli.client.http_client import HttpClient
from tests.cli.harness.real_cluster import KRAFT, PROJECT, Cluster
from wire.record_batch import build_batch


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    found = Cluster(tmp_path_factory.mktemp("cluster"))
    found.run("up", "--any-port", "-q")
    yield found
    found.run("down", "--timeout", "10")
    found.run("purge", "-y")
    assert list(found.folder.iterdir()) == []


def test_ten_thousand_lines_go_in_and_come_out_byte_for_byte(cluster):
    lines = [b"line %d \xff with bytes\r" % i for i in range(10_000)]
    cluster.run("topic", "create", "access", "-p", "6")
    written = json.loads(cluster.run("produce", "access", "--format", "json", stdin=b"\n".join(lines) + b"\n"))
    assert written["records"] == 10_000
    found = cluster.run("consume", "access", "--from-beginning", "-n", "10000")
    assert sorted(found.removesuffix(b"\n").split(b"\n")) == sorted(lines)


@pytest.mark.ci
def test_all_topics_are_described_as_by_name_but_without_a_request_for_each(cluster, kraft, monkeypatch):
    def note(client, call, **options):
        targets.append(call.target)
        return request(client, call, **options)

    settings = {"plain": (), "own": ("-c", "retention.ms=5"), "warned": ("-c", "max.message.bytes=2000000000")}
    for name, options in settings.items():
        cluster.run("topic", "create", f"described-{name}", "-p", "2", *options)
    at = ("-b", cluster.address)
    names = kraft("topic", "list", "-q", *at).out.split()
    targets = []
    request = HttpClient.request
    monkeypatch.setattr(HttpClient, "request", note)
    monkeypatch.setattr("cli.topic.CONFIGS_PAGE", 2)
    described = kraft("topic", "describe", *at)
    assert any("/topics/-/configs" in target for target in targets)
    assert [target for target in targets if "/topics/described" in target] == []
    assert "Configs: retention.ms=5\n" in described.out
    assert "described-warned: max.message.bytes: no request can carry" in described.err
    assert described == kraft("topic", "describe", *names, *at)


@pytest.mark.ci
def test_a_backlog_is_printed_as_its_parts_are(cluster, kraft):
    """The whole comes as record batches, and parts of less than 10,000 records come as JSON."""
    cluster.run("topic", "create", "backlog", "-p", "1")
    at = ("-b", cluster.address)
    lines = b"".join(b"key-%d:v\xc3\xa9 %d\n" % (i % 7, i) for i in range(2600))
    for options in ([], ["-K", ":", "-z", "zstd"], ["-H", "a=b"], ["-K", ":", "--null-marker", "key-3"]):
        assert kraft("produce", "backlog", *at, *options, stdin=lines).code == 0
    whole, *parts = (
        kraft("consume", "backlog", *at, "-o", span, "--format", "ndjson").out for span in ("5:", "5:6000", "6000:")
    )
    assert (whole.count("\n"), whole) == (4 * 2600 - 5, "".join(parts))


@pytest.mark.ci
def test_keys_headers_and_compression_arrive(cluster):
    cluster.run("topic", "create", "typed", "-p", "3")
    cluster.run("produce", "typed", "-K", ":", "-H", "a=b", "-z", "zstd", stdin=b"k:v\nk:w\n")
    found = json.loads(cluster.run("consume", "typed", "--from-beginning", "--format", "json"))
    assert [(record["key"], record["value"]) for record in found] == [("k", "v"), ("k", "w")]
    assert found[0]["headers"] == [{"name": "a", "value": "b"}]
    assert cluster.run("consume", "typed", "-p", str(found[0]["partition_id"]), "-o", "-1") == b"w\n"


@pytest.mark.ci
def test_a_topic_is_copied_exactly(cluster):
    """The copy has all records, in their partitions and order."""
    chance = random.Random(11)
    contents = [
        None,
        b"",
        b"text",
        '\u2028\ufeff\x00\r\n"\\\U0001f600'.encode(),
        b"\xff\xfe\x00",
        b'{"base64":"AA=="}',
        b"null",
    ]

    def content() -> bytes | None:
        return chance.choice(contents) if chance.random() < 0.7 else chance.randbytes(chance.choice((1, 30, 3000)))

    def record():
        headers = [(chance.choice(("", "a", "a", "ü\n")), content()) for _ in range(chance.choice((0, 0, 1, 3)))]
        return content(), content(), headers, chance.choice((-1, 0, 1, 1_600_000_000_000 + chance.randrange(10**10)))

    # The timestamps are years old, so the first check of retention would delete the records.
    cluster.run("topic", "create", "original", "copy", "-p", "3", "-c", "retention.ms=-1")
    for partition in range(3):
        batches = [[record() for _ in range(chance.choice((1, 20, 200)))] for _ in range(5)]
        batches.append([(None, chance.randbytes(1_000_000), (), 5)])
        for records in batches:
            cluster.http(f"topics/original/partitions/{partition}/records", bytes(build_batch(records)))
    printed = cluster.run("consume", "original", "--from-beginning", "--format", "ndjson")
    cluster.run("produce", "copy", "--input", "ndjson", "-z", "lz4", stdin=printed)
    for partition in range(3):
        original, copy = (cluster.records(topic, partition) for topic in ("original", "copy"))
        assert len(original) > 5
        assert copy == original


@pytest.mark.ci
def test_a_following_consumer_prints_records_at_once_and_ctrl_c_is_130(cluster):
    cluster.run("topic", "create", "live")
    with cluster.open("consume", "live", "--from-beginning", "--follow") as consumer:
        cluster.run("produce", "live", stdin=b"hello\n")
        assert consumer.stdout is not None
        assert consumer.stdout.readline() == b"hello\n"
        consumer.send_signal(signal.SIGINT)
        assert consumer.wait(60) == 130
        assert consumer.stderr is not None
        assert consumer.stderr.read() == b""


@pytest.mark.ci
def test_a_reader_that_leaves_ends_the_command_without_a_message(cluster):
    cluster.run("topic", "create", "much")
    cluster.run("produce", "much", stdin=b"x" * 100 + b"\n" + b"y\n" * 200_000)
    with cluster.open("consume", "much", "--from-beginning") as consumer:
        assert consumer.stdout is not None
        assert len(consumer.stdout.readline()) == 101
        consumer.stdout.close()
        assert consumer.wait(60) == 0
        assert consumer.stderr is not None
        assert consumer.stderr.read() == b""


@pytest.mark.ci
def test_the_quorum_and_the_log_on_disk_are_shown(cluster):
    cluster.run("topic", "create", "kept")
    cluster.run("produce", "kept", stdin=b"a\nb\n")
    assert json.loads(cluster.run("quorum", "status", "--format", "json"))["leader_id"] == 1
    on_disk = json.loads(cluster.run("log", "dirs", "kept", "--format", "json"))
    assert [(log["topic_name"], log["partition_id"], log["log_end_offset"]) for log in on_disk] == [("kept", 0, 2)]
    assert [log["verdict"] for log in json.loads(cluster.run("log", "verify", "kept", "--format", "json"))] == ["ok"]
    dumped = cluster.run("log", "dump", "kept", "--records").decode()
    assert "baseOffset: 0 lastOffset: 1 count: 2" in dumped
    assert "payload: b" in dumped
    cluster.run("log", "dump", "nothing", expected=3)


@pytest.mark.ci
def test_the_dump_of_a_log_does_not_command_the_terminal(cluster):
    cluster.run("topic", "create", "coloured")
    cluster.run("produce", "coloured", stdin=b"\x1b[31mred\n")
    arguments = ("log", "dump", "coloured", "--records")
    assert b"payload: \x1b[31mred\n" in cluster.run(*arguments)
    ours, theirs = pty.openpty()
    with cluster.open(*arguments, stdout=theirs) as dump:
        os.close(theirs)
        assert dump.wait(60) == 0
    screen = os.read(ours, 65536)
    os.close(ours)
    assert b"payload: \\x1b[31mred\r\n" in screen


@pytest.mark.ci
def test_a_topic_from_creation_to_deletion(cluster):
    cluster.run("topic", "create", "short", "-p", "2", "-c", "retention.ms=1000")
    cluster.run("topic", "create", "short", expected=4)
    cluster.run("topic", "create", "short", "--if-not-exists")
    cluster.run("topic", "create", "a/b", expected=1)
    assert cluster.run("topic", "create", "three", "-r", "3", expected=1) == b""
    assert b"retention.ms=1000" in cluster.run("topic", "describe", "short")
    cluster.run("topic", "config", "short", "-c", "retention.ms=2000")
    cluster.run("topic", "add-partitions", "short", "-p", "4")
    assert b"PartitionCount: 4" in cluster.run("topic", "describe", "short")
    cluster.run("produce", "short", "-p", "1", stdin=b"".join(b"%d\n" % i for i in range(10)))
    (trimmed,) = json.loads(cluster.run("topic", "trim", "short", "-o", "-3", "-p", "1", "--format", "json"))
    assert tuple(trimmed[key] for key in ("log_start_offset", "high_watermark", "deleted")) == (7, 10, 7)
    assert cluster.run("consume", "short", "--from-beginning") == b"7\n8\n9\n"
    assert [
        row["log_start_offset"]
        for row in json.loads(cluster.run("topic", "trim", "short", "-o", "@-0s", "--format", "json"))
    ] == [0, 10, 0, 0]
    cluster.run("topic", "trim", "short", "-o", "11", "-p", "1", expected=1)
    cluster.run("topic", "trim", "short", "-o", "1:2", expected=2)
    cluster.run("topic", "trim", "none", "-o", "end", expected=3)
    cluster.run("topic", "delete", "short")
    cluster.run("topic", "describe", "short", expected=3)
    cluster.run("consume", "short", expected=3)


@pytest.mark.ci
def test_kill_9_and_up_again_finds_everything(cluster):
    cluster.run("topic", "create", "safe", "-p", "3")
    cluster.run("produce", "safe", stdin=b"".join(b"%d\n" % i for i in range(1000)))
    pid = json.loads(cluster.run("status", "--format", "json"))["nodes"][0]["pid"]
    os.kill(pid, signal.SIGKILL)
    cluster.run("up", "-q")
    found = cluster.run("consume", "safe", "--from-beginning")
    assert sorted(found.split()) == sorted(b"%d" % i for i in range(1000))


def test_help_is_fast():
    """No slow module is imported; scripts/bench measures the time."""
    code = "import sys; import cli.main; print(*sys.modules)"
    ended = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, cwd=PROJECT, check=True)
    assert not {"aiohttp", "asyncio", "rich", "msgspec", "http.client", "ssl"} & set(ended.stdout.split())


@pytest.mark.long
def test_a_cluster_grows_moves_and_shrinks_while_it_is_written_and_read(tmp_path):
    """Every line arrives once and in order while all partitions move to other brokers."""
    cluster = Cluster(tmp_path)
    cluster.run("up", "-n", "3", "--any-port", "-q")
    try:
        cluster.run("topic", "create", "pay", "-p", "3", "-r", "3")
        with cluster.open("consume", "pay", "-p", "1", "--from-beginning", "--follow", "-n", "20000") as consumer:
            writer = Writer(cluster, "pay", partition=1)
            cluster.run("up", "--add", "1", "-q")
            assert len(json.loads(cluster.run("partition", "move", "pay", "--to", "2,3,4", "--format", "json"))) == 3
            described = json.loads(cluster.run("topic", "describe", "pay", "--format", "json"))[0]["partitions"]
            assert [sorted(partition["in_sync_replica_ids"]) for partition in described] == [[2, 3, 4]] * 3
            assert {partition["leader_id"] for partition in described} == {2, 3, 4}
            cluster.run("down", "--node", "4", "--remove")
            brokers = json.loads(cluster.run("broker", "list", "--format", "json"))
            assert [broker["broker_id"] for broker in brokers] == [1, 2, 3]
            writer.write_up_to(20_000)
            assert writer.end() == 0
            printed, _ = consumer.communicate(timeout=60)
        assert printed.split() == [b"%d" % i for i in range(20_000)]
        assert cluster.run("consume", "pay", "-p", "1", "--from-beginning") == printed
        cluster.run("up", "-q")
        assert not (tmp_path / "kraft-data" / "node-4").exists()
    finally:
        cluster.run("down", "--timeout", "10")


class Writer(threading.Thread):
    """Writes numbers to a partition, a few at a time, until it is stopped."""

    def __init__(self, cluster, topic, *, partition):
        super().__init__(daemon=True)
        arguments = [*KRAFT, "produce", topic, "-p", str(partition), "-q", "--timeout", "60"]
        self._process = subprocess.Popen(
            arguments, stdin=subprocess.PIPE, env=cluster.environment, cwd=cluster.folder, text=True
        )
        self._written = 0
        self._limit = None
        self.start()

    def run(self):
        while self._limit is None or self._written < self._limit:
            if self._limit is not None or self._written < 10_000:
                self._process.stdin.write("".join(f"{i}\n" for i in range(self._written, self._written + 20)))
                self._process.stdin.flush()
                self._written += 20
            time.sleep(0.005)  # sleeps: between writes, for a steady rate

    def write_up_to(self, number):
        self._limit = number
        self.join(60)

    def end(self):
        self._process.stdin.close()
        return self._process.wait(60)


@pytest.mark.long
def test_the_demo_succeeds():
    subprocess.run([sys.executable, "-P", str(PROJECT / "scripts" / "demo_story.py")], check=True, timeout=110)
