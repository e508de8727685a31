"""Commands pay no round trip for each topic or partition, and continue after their process was frozen."""

import re
import threading
import time

import pytest

from cli.records.inputs.line_runs import RunScale
from cli.records.inputs.line_source import LineFormat, runs


def await_each_other(cluster, pattern, count):
    """Let the requests that match wait until `count` of them are under way."""
    together = threading.Barrier(count)

    def wait(_, target):
        if re.search(pattern, target):
            together.wait(30)

    cluster.rules.append(wait)


def test_topics_are_described_side_by_side_and_printed_in_order(kraft, cluster):
    for name in "abcde":
        cluster.add_topic(name, 1)
    await_each_other(cluster, "/[b-e]/configs$", 4)
    assert re.findall(r"^Topic: (\w)", kraft("topic", "describe", *"abcde").out, re.MULTILINE) == [*"abcde"]
    cluster.rules.clear()
    ended = kraft("topic", "describe", "a", "b", "missing", "c")
    assert (ended.code, re.findall(r"^Topic: (\w)", ended.out, re.MULTILINE)) == (3, [*"ab"])


def test_a_trim_that_fails_in_one_partition_names_those_that_were_trimmed_beside_it(kraft, cluster):
    cluster.add_topic("a", 3)
    await_each_other(cluster, "/records:trim", 3)

    def trim(_, target):
        if not (found := re.search(r"/(\d)/records:trim", target)):
            return None
        trimmed = {"topic_name": "a", "partition_id": int(found[1]), "log_start_offset": 0}
        return (400, {"error_code": 400, "message": "no"}) if found[1] == "0" else (200, trimmed)

    cluster.rules.append(trim)
    ended = kraft("topic", "trim", "a", "-o", "end", "--format", "json")
    assert (ended.code, re.findall(r'"partition_id": ?(\d)', ended.out)) == (1, ["1", "2"])


@pytest.mark.parametrize(("due_s", "lengths"), [(float("inf"), [4]), (0, [2, 2])])
def test_an_enlarged_run_ends_in_time_although_its_input_never_pauses(tmp_path, monkeypatch, due_s, lengths):
    monkeypatch.setattr("cli.records.inputs.line_source.READ_BYTES", 4)
    (tmp_path / "lines").write_text("a\nb\nc\nd\n")
    with (tmp_path / "lines").open() as file:
        assert [len(run) for run in runs(file.fileno(), LineFormat(), scale=RunScale(8, due_s))] == lengths


def test_the_offsets_of_a_time_are_asked_side_by_side(kraft, cluster):
    cluster.add_topic("a", 4)
    await_each_other(cluster, "timestamp=", 4)
    assert kraft("consume", "a", "-o", "@-1h").code == 0


@pytest.mark.ci
def test_backlogs_that_are_fetched_side_by_side_are_printed_once_and_in_order(kraft, cluster, monkeypatch):
    monkeypatch.setattr("kraft_log.core.requests.requester._LOOPBACK_PREFIXES", ())
    monkeypatch.setattr("kraft_log.core.requests.requester.FAR_S", 0)
    monkeypatch.setattr("kraft_log.core.consuming.pager.PAGE_RECORDS", 250)
    cluster.add_topic("a", 4)
    expected = [f"{partition} {offset}" for partition in range(4) for offset in range(900)]
    for value in expected:
        cluster.add_record("a", int(value[0]), value)
    await_each_other(cluster, r"/records\?offset=300", 4)
    printed = kraft("consume", "a", "--from-beginning").out.splitlines()
    assert sorted(printed, key=lambda value: value[0]) == expected


def test_a_follower_that_was_frozen_with_its_cluster_continues(kraft, cluster, monkeypatch):
    cluster.add_topic("a", 1)
    cluster.add_record("a", 0, "after the freeze")
    real, left = time.monotonic, [(503, {"error_code": 50003, "message": "no leader"}), "drop"]
    monkeypatch.setattr("kraft_log.core.requests.requester.monotonic", lambda: real() + (130 if len(left) < 2 else 0))
    cluster.rules.append(lambda _, target: left.pop() if "records:consume" in target and left else None)
    assert kraft("consume", "a", "--from-beginning", "--follow", "-n", "1").out == "after the freeze\n"
