"""A command whose output closes early finishes its work, unless it only prints."""

import os
import select
import subprocess
import sys
import threading
from pathlib import Path
from types import SimpleNamespace

import pytest

from cli.main import run
from cli.terminal.output import OutputClosed, check_reader
from tests.cli.harness.real_cluster import KRAFT

FULL = Path("/dev/full")


@pytest.fixture
def without_reader(away, cluster, monkeypatch):
    """Run a command whose stdout has no reader; returns its exit code."""
    monkeypatch.setenv("KRAFT_BOOTSTRAP_SERVER", cluster.address)

    def call(*arguments):
        reading, writing = os.pipe()
        os.close(reading)
        with os.fdopen(writing, "w") as stdout, pytest.MonkeyPatch.context() as patch:
            patch.setattr(sys, "stdout", stdout)
            return run(list(arguments))

    return call


def test_a_command_that_changes_something_finishes_without_a_reader(without_reader, cluster, capfd):
    assert without_reader("topic", "create", "a", "b", "c") == 0
    assert set(cluster.topics) == {"a", "b", "c"}
    assert without_reader("topic", "create", "a") == 4, "how it ended is still to be seen"
    assert without_reader("topic", "delete", "a", "b", "c", "--format", "ndjson") == 0
    assert cluster.topics == {}
    assert capfd.readouterr().err == "kraft: topic a exists already\n"


@pytest.mark.ci
def test_a_command_that_only_prints_ends_with_its_reader(without_reader, cluster, capfd):
    cluster.add_topic("a", 1)
    for number in range(40_000):
        cluster.add_record("a", 0, f"{number}")
    assert without_reader("consume", "a", "--from-beginning") == 0
    assert sum("/records" in target for _, target in cluster.requests) <= 2, "of four pages, one is read ahead"
    assert capfd.readouterr().err == ""


def test_describing_many_topics_ends_when_the_reader_leaves(without_reader, cluster):
    for number in range(50):
        cluster.add_topic(f"topic-{number}", 1)
    assert without_reader("topic", "describe") == 0
    assert 1 <= sum(target.endswith("/configs") for _, target in cluster.requests) <= 16  # those that began together


@pytest.mark.ci
def test_a_consumer_that_waits_notices_that_its_reader_has_left(away, cluster, monkeypatch):
    monkeypatch.setenv("KRAFT_BOOTSTRAP_SERVER", cluster.address)
    cluster.add_topic("a", 1)
    cluster.add_record("a", 0, "first")
    answered = threading.Event()
    cluster.rules.append(lambda _, target: answered.wait(60) and "drop" if "timeout=5000" in target else None)
    command = [*KRAFT, "consume", "a", "--from-beginning", "--follow"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as consumer:
        assert consumer.stdout.readline() == b"first\n"
        consumer.stdout.close()
        assert (consumer.wait(30), consumer.stderr.read()) == (0, b"")
    answered.set()


@pytest.mark.skipif(not FULL.exists(), reason="needs a device that is always full")
def test_output_that_can_not_be_written_is_a_failure_after_the_work_is_done(kraft, cluster, monkeypatch):
    with FULL.open("w") as full:
        monkeypatch.setattr(sys, "stdout", full)
        ended = kraft("topic", "create", "a", "b")
        monkeypatch.undo()
    assert (ended.code, ended.err) == (1, "kraft: stdout: No space left on device\n")
    assert set(cluster.topics) == {"a", "b"}


@pytest.mark.sampled(1)
@pytest.mark.parametrize("closed", [">&-", "2>&-", ">&- 2>&-", "<&- >&- 2>&-"])
def test_an_output_closed_at_the_start_does_no_harm(away, cluster, closed):
    command = ["sh", "-c", f'"$@" {closed}', "sh", *KRAFT, "-b", cluster.address, "topic", "create", "a", "b"]
    assert subprocess.run(command, capture_output=True, check=False).returncode == 0
    assert set(cluster.topics) == {"a", "b"}


@pytest.mark.ci
def test_writes_to_a_non_blocking_pipe_wait(away, cluster):
    for number in range(3_000):
        cluster.add_topic(f"a-topic-with-a-rather-long-name-{number}", 1)
    reading, writing = os.pipe()
    os.set_blocking(writing, False)
    with subprocess.Popen([*KRAFT, "-b", cluster.address, "topic", "list", "-q"], stdout=writing) as lister:
        os.close(writing)
        with os.fdopen(reading) as printed:
            assert len(printed.readlines()) == 3_000
        assert lister.wait(30) == 0


def test_a_reader_that_has_left_is_noticed_where_poll_reports_only_what_was_asked_for(monkeypatch):
    """That is how macOS does it."""
    real = select.poll()
    imitated = SimpleNamespace(poll=real.poll, register=lambda file, mask: mask and real.register(file, mask))
    reading, writing = os.pipe()
    with os.fdopen(writing, "w") as stdout, monkeypatch.context() as patch:
        patch.setattr("select.poll", lambda: imitated)
        patch.setattr("sys.stdout", stdout)
        check_reader()
        os.close(reading)
        with pytest.raises(OutputClosed):
            check_reader()
