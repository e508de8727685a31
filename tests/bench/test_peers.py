"""The comparison with other servers counts each answer once, stops at an error, and says who is better by how much."""

import os
import subprocess
import sys
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from scripts.bench.peers import comparison
from scripts.bench.peers.comparison import Measured, Row, Side, compare, markdown, number_text
from scripts.bench.peers.processes import Server
from scripts.bench.peers.pump import EqualFrames


def counted(count, data: bytes, splits: list[int]) -> int:
    """The sum over the pieces between the splits."""
    positions = sorted({0, len(data), *(split for split in splits if split < len(data))})
    return sum(count(data[one:other]) for one, other in pairwise(positions))


FIRST = b"\0\0\0\6\0\1..\0\0"


@pytest.mark.ci
@given(st.lists(st.integers(1, 200), max_size=9))
def test_answers_are_counted_once_wherever_the_stream_is_split(splits):
    assert counted(EqualFrames(FIRST, (0, 1, 2, 3, 8, 9)), b"\0\0\0\6\0\2xy\0\0" * 5, splits) == 5


def test_an_error_ends_the_bench():
    count = EqualFrames(FIRST, (8, 9))
    with pytest.raises(SystemExit, match="bench: "):
        count(b"\0\0\0\6\0\2xy\0\3")


@pytest.mark.parametrize(("lower_is_better", "ratio"), [(False, "**2** (0.5 to 4)"), (True, "**0.5** (0.25 to 2)")])
def test_a_ratio_is_that_of_the_medians_shown_and_above_1_where_kraft_is_better(monkeypatch, lower_is_better, ratio):
    monkeypatch.setattr(comparison, "SETTLE_S", 0)
    values = iter([0, 0, 10, 20, 20, 5, 40, 10])  # the first round warms up
    sides = [
        Side(
            server=Server(name=name, version="1.2", pids=[os.getpid()], port=0),
            run=lambda _: Measured(next(values)),
            syncs=name == "Kraft",
        )
        for name in ("Kraft", "Kafka")
    ]
    row = Row(title="write", unit="MB/s", sides=sides, lower_is_better=lower_is_better)
    (line,) = compare(row, rounds=3, seconds=0)
    assert (line["ratio"], line["beside"], line["syncs first"]) == (ratio, "Kafka 1.2", "Kraft")
    heading, rule, cells = markdown([line]).splitlines()
    assert heading.count("|") == rule.count("|") == cells.count("|")


def test_work_that_a_server_finishes_after_its_load_counts_as_its_cpu_time(monkeypatch):
    monkeypatch.setattr(comparison, "SETTLE_S", 1e-6)
    monkeypatch.setattr(os, "sync", lambda: None)
    spent_s = []
    monkeypatch.setattr(Server, "cpu_seconds", lambda _: sum(spent_s))

    def run(_seconds):
        spent_s.append(1)
        return Measured(100, 100)

    server = Server(name="Kraft", version="", pids=[os.getpid()], port=0)
    sides = [Side(server=server, run=run, finish=lambda: spent_s.append(3)), Side(server=server, run=run)]
    (line,) = compare(Row(title="write", unit="/s", sides=sides, warms_up=False), rounds=1, seconds=0)
    assert (line["ratio"], line["for the same CPU"]) == ("**1**", "**0.25**")


@pytest.mark.parametrize(("warm_up_s", "runs", "beside"), [(600, 5 + 10 + 1, "Kafka"), (0, 2, "Kafka (JIT 50%)")])
def test_a_jvm_gets_the_load_until_it_stops_compiling_or_is_marked(monkeypatch, warm_up_s, runs, beside):
    monkeypatch.setattr(comparison, "SETTLE_S", 0)
    loads = []

    class Jvm(Server):
        def cpu_seconds(self):
            return len(loads)

        def exact_cpu_seconds(self, **_):
            return sum([0.5, 0.5, 0, 0, 0.5][: len(loads)])  # a pause of the compiler is not its end

    ours = Side(server=Server(name="Kraft", version="", pids=[], port=0), run=Measured)
    theirs = Side(server=Jvm(name="Kafka", version="", pids=[], port=0), run=lambda _: loads.append(1) or Measured(1))
    (line,) = compare(Row(title="write", unit="/s", sides=[ours, theirs]), rounds=1, seconds=1, warm_up_s=warm_up_s)
    assert (len(loads), line["beside"]) == (runs, beside)


def test_the_cpu_time_of_a_record_leaves_out_the_compiler_and_the_warm_up(monkeypatch):
    monkeypatch.setattr(comparison, "SETTLE_S", 0)
    monkeypatch.setattr(os, "sync", lambda: None)
    loads = []

    class Jvm(Server):
        def cpu_seconds(self):
            return 4 * len(loads)

        def exact_cpu_seconds(self, **_):
            return len(loads)

    def load(name):
        return lambda _: loads.append(name) or Measured(0, work=10_000)

    server = Jvm(name="Kafka", version="", pids=[], port=0)
    side = Side(server=server, run=load("paced"), warm_up=load("at full speed"))
    row = Row(title="write", unit="µs", sides=[side, side], shows_cpu_time=True)
    (line,) = compare(row, rounds=1, seconds=1, warm_up_s=0)
    assert (line["the other"], line["beside"]) == ("300 µs", "Kafka (JIT 25%)")
    assert loads == ["at full speed", "at full speed", "paced", "paced"]


def test_numbers_have_three_digits():
    assert [number_text(value) for value in (0.60312, 2.8801, 70.8, 403.9, 33_791.0)] == [
        "0.603",
        "2.88",
        "70.8",
        "404",
        "33,800",
    ]


@pytest.mark.skipif(sys.platform != "linux", reason="not applicable: the benchmarks need /proc")
def test_the_peak_memory_includes_what_a_server_has_freed():
    program = "import sys; block = b'x' * 40_000_000; del block; print(flush=True); sys.stdin.read()"
    with subprocess.Popen(
        [sys.executable, "-S", "-c", program], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as child:
        child.stdout.readline()
        server = Server(name="child", version="1", pids=[child.pid], port=0)
        assert server.memory_bytes() < 40_000_000 < server.peak_memory_bytes() < 80_000_000
