"""The comparison with other servers counts each answer once, stops at an error, and says who is better by how much."""

import os
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from scripts.bench.peers import comparison
from scripts.bench.peers.comparison import Measured, Row, Side, compare, markdown, number_text
from scripts.bench.peers.processes import Server
from scripts.bench.peers.pump import EqualFrames, Lines
from scripts.bench.peers.rabbitmq import CONFIRM, DELIVER, PUBLISH_ERROR, Records


def counted(count, data: bytes, splits: list[int]) -> int:
    """The sum over the pieces between the splits."""
    positions = sorted({0, len(data), *(split for split in splits if split < len(data))})
    return sum(count(data[one:other]) for one, other in pairwise(positions))


def frame(key: int, content: bytes) -> bytes:
    body = key.to_bytes(2, "big") + b"\0\1" + content
    return len(body).to_bytes(4, "big") + body


FIRST = b"\0\0\0\6\0\1..\0\0"
CONFIRMED = frame(CONFIRM, b"\0" + (3).to_bytes(4, "big") + bytes(24))
DELIVERED = frame(DELIVER, b"\0" + b"\x50\0" + (2).to_bytes(2, "big") + (7).to_bytes(4, "big") + bytes(40))


@pytest.mark.ci
@given(st.lists(st.integers(1, 200), max_size=9))
def test_answers_are_counted_once_wherever_the_stream_is_split(splits):
    assert counted(EqualFrames(FIRST, (0, 1, 2, 3, 8, 9)), b"\0\0\0\6\0\2xy\0\0" * 5, splits) == 5
    assert counted(Lines(2), b"$15\r\n1766434000000-0\r\n" * 4, splits) == 4
    assert counted(Records(), (CONFIRMED + DELIVERED) * 2, splits) == 20


@pytest.mark.parametrize(
    ("count", "answer"),
    [
        (EqualFrames(FIRST, (8, 9)), b"\0\0\0\6\0\2xy\0\3"),
        (Lines(2), b"-ERR unknown command\r\n"),
        (Lines(2), b'MSG _INBOX 1 30\r\n{"error":{"code":503}}\r\n'),
        (Records(), frame(PUBLISH_ERROR, b"\0" + bytes(14))),
    ],
)
def test_an_error_ends_the_bench(count, answer):
    with pytest.raises(SystemExit, match="bench: "):
        count(answer)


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


def test_numbers_have_three_digits():
    assert [number_text(value) for value in (0.60312, 2.8801, 70.8, 403.9, 33_791.0)] == [
        "0.603",
        "2.88",
        "70.8",
        "404",
        "33,800",
    ]
