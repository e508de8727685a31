"""Commands that keep running notice added partitions, and end with complete output."""

import csv
import io
import json
import os
import signal
import subprocess

import click
import pytest

from cli.client.http_client import HttpClient
from cli.records.inputs.line_runs import InputRun, Line
from cli.records.outputs import printer
from cli.records.producing.producer import ProduceOptions, Producer
from cli.records.producing.resumption import ResumePoint
from cli.terminal.invocation import Invocation
from kraft_log.core.partitioner import partition_for_key
from tests.cli.harness.real_cluster import KRAFT
from tests.waiting import wait_until


@pytest.fixture
def growing(cluster, monkeypatch):
    """The topic `a`, which gets a second partition with a record at the first poll, and then a record in the first."""
    monkeypatch.setattr("cli.records.consuming.consumer.COUNT_AGE_S", 0)
    cluster.add_topic("a", 1)
    cluster.add_record("a", 0, "old")
    polls = []

    def grow(_, target):
        polls.extend([target] if "records:consume" in target else [])
        if len(polls) == 1 and len(cluster.topics["a"]) == 1:
            cluster.topics["a"].append([])
            cluster.add_record("a", 1, "added")
        if len(polls) == 4 and len(cluster.topics["a"][0]) == 1:
            cluster.add_record("a", 0, "late")

    cluster.rules.append(grow)


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("options", "printed"),
    [
        ("-n 2", "added late"),
        ("--from-beginning --follow -n 3", "old added late"),
        ("-p 0 -n 1", "late"),
        ("--from-beginning", "old"),
    ],
)
def test_consume_reads_an_added_partition_from_its_start_unless_its_range_is_fixed(kraft, growing, options, printed):
    assert kraft("consume", "a", "--timeout", "20", *options.split()) == (0, printed.replace(" ", "\n") + "\n", "")


@pytest.mark.parametrize("has_keys", [True, False])
def test_produce_uses_added_partitions(away, cluster, monkeypatch, has_keys):
    monkeypatch.setattr("cli.records.producing.producer.COUNT_AGE_S", 0)
    monkeypatch.setattr("cli.records.producing.producer.LEADERS_AGE_S_MIN", 0)
    cluster.add_topic("a", 1)
    keys = [b"k%d" % number for number in range(6)]
    with click.Context(click.Command("produce")):
        client = HttpClient.of(Invocation(bootstrap_servers=cluster.address))
        producer = Producer(client, ProduceOptions("a"), ResumePoint())
        cluster.add_topic("a", 3)
        for number, key in enumerate(keys, 1):
            producer.write(InputRun.of([Line(number, key if has_keys else None, key)]))
    found = {one["value"]["data"].encode(): one["partition_id"] for log in cluster.topics["a"] for one in log}
    assert set(found.values()) == {0, 1, 2}
    assert not has_keys or found == {key: partition_for_key(key, 3) for key in keys}


@pytest.mark.parametrize(
    ("fields", "cause"),
    [
        ({"leader_id": None, "log_end_offset": None}, "it has no leader"),
        ({"log_end_offset": None}, "its leader does not respond"),
        ({"is_under_min_isr": True}, "it waits for in-sync replicas: it has 1, and min.insync.replicas is 2"),
        ({}, "its new leader waits for its followers"),
    ],
)
def test_consume_names_why_a_partition_has_no_end(kraft, cluster, monkeypatch, fields, cause):
    monkeypatch.setattr("cli.records.consuming.printed_range.UNREADABLE_TIMEOUT_S", 0)
    cluster.add_topic("a", 1)
    entry = cluster._partition("a", 0) | {"high_watermark": None, "min_in_sync_replicas": 2} | fields
    cluster.rules.append(lambda _, target: (200, {"data": [entry]}) if target.endswith("/partitions") else None)
    ended = kraft("consume", "a", "--from-beginning")
    assert ended.code == 5, ended.err
    assert cause in ended.err, ended.err


def test_ctrl_c_in_the_middle_of_a_write_leaves_a_valid_array(kraft, cluster, monkeypatch):
    def interrupted(records):
        if records.partition == 1:
            signal.raise_signal(signal.SIGINT)
        return format_items(records)

    format_items = printer._array_items
    monkeypatch.setattr(printer, "_array_items", interrupted)
    cluster.add_topic("a", 2)
    for partition in range(2):
        cluster.add_record("a", partition, "v")
    former = signal.signal(signal.SIGINT, signal.default_int_handler)  # a test run in the background ignores it
    try:
        ended = kraft("consume", "a", "--from-beginning", "--follow", "--format", "json")
    finally:
        signal.signal(signal.SIGINT, former)
    assert (ended.code, len(json.loads(ended.out))) == (130, 2)


@pytest.mark.long
@pytest.mark.parametrize("form", [pytest.param("json", marks=pytest.mark.ci), "csv"])
def test_sigterm_completes_the_output_and_still_ends_the_process(away, cluster, form):
    cluster.add_topic("a", 1)
    cluster.add_record("a", 0, '{"lamps":2}')
    command = [*KRAFT, "consume", "a", "--from-beginning", "-n", "5", "--json-values", "--format", form]
    environment = os.environ | {"KRAFT_BOOTSTRAP_SERVER": cluster.address}
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment) as process:
        try:
            wait_until(lambda: sum("records:consume" in target for _, target in cluster.requests) > 1)
            process.terminate()
            out, _ = process.communicate(timeout=30)
        finally:
            process.kill()
    rows = json.loads(out) if form == "json" else [*csv.DictReader(io.StringIO(out))]
    assert (process.returncode, len(rows)) == (-signal.SIGTERM, 1)
    assert "lamps" in out
