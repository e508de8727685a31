"""`kraft log` lists, reads and exports what is set aside and the truncated tails (S21)."""

import json
import shutil
from pathlib import Path
from uuid import UUID

import pytest

from cli.records.inputs.record_documents import DocumentFormat
from logstore.files.partition_folder import folder_name
from wire.compression import Compression
from wire.markers import Marker, build_marker
from wire.record_batch import build_batch, stamp

TOPIC_ID = UUID(int=7)
ASIDE, LATER_ASIDE, TAIL = "set-aside/20260131T0800Z-cut", "set-aside/20260131T0900Z-cut", "cut-tails/20260131T0800Z"


def plain(value: str) -> bytearray:
    return build_batch([(None, value.encode(), (), 1000)])


def transactional(producer_id: int, value: str) -> bytearray:
    records = [(None, value.encode(), (), 1000)]
    return build_batch(records, producer_id=producer_id, producer_epoch=0, base_sequence=0, is_transactional=True)


def marker(producer_id: int, *, commits: bool) -> bytearray:
    return bytearray(build_marker(Marker(producer_id, 0, commits, 0), timestamp_ms=1000))


def put(parent: str, first_offset: int, *batches: bytearray, topic: str = "pay", node: str = "one") -> Path:
    """Write a segment whose batches follow each other at one offset each."""
    folder = Path(node, parent, folder_name(TOPIC_ID, topic, 0))
    folder.mkdir(parents=True, exist_ok=True)
    for offset, batch in enumerate(batches, first_offset):
        stamp(batch, 0, base_offset=offset, leader_epoch=1)
    segment = folder / f"{first_offset:020d}.log"
    segment.write_bytes(b"".join(batches))
    return segment


@pytest.fixture
def log(kraft):
    for node in ("one", "two"):
        Path(node).mkdir()
    return lambda *words: kraft("log", *words, "--log-dir", "one", "--log-dir", "two")


def values(ended):
    return [json.loads(line)["value"] for line in ended.out.splitlines()]


def test_every_folder_is_listed_with_its_state(kraft, log):
    put(".", 0, plain("a"))
    put(ASIDE, 1, plain("b"))
    put(ASIDE, 9, plain("after a hole that compaction left"))
    put(TAIL, 1, plain("c"))
    put("set-aside/20260131T0800Z-unknown", 0, plain("d"), topic="late")
    expected = [("late", "set-aside"), ("pay", "live"), ("pay", "set-aside"), ("pay", "cut-tail")]
    for command in ("dirs", "verify"):
        ended = log(command, "--format", "json")
        assert (ended.code, [(row["topic_name"], row["state"]) for row in json.loads(ended.out)]) == (0, expected)
        states = [line.split()[-2] for line in log(command).out.splitlines()[1:]]
        assert states == ["set-aside", "ok", "set-aside", "cut-tail"]
    for folder, found in ((f"one/{ASIDE}", 1), ("one/set-aside", 2)):
        rows = json.loads(kraft("log", "dirs", "--log-dir", folder, "--format", "json").out)
        assert [row["state"] for row in rows] == ["set-aside"] * found


def test_a_dump_keeps_the_states_apart(log):
    put(".", 0, plain("served"))
    put(ASIDE, 1, plain("aside"))
    put(ASIDE, 0, plain("late"), topic="late")
    ended = log("dump", "pay", "--records")
    assert "payload: served" in ended.out
    assert "aside" not in ended.out
    assert "--set-aside reads them" in ended.err
    ended = log("dump", "pay", "--records", "--set-aside")
    assert "served" not in ended.out
    assert ".log (set-aside)\n" in ended.out
    assert [one["state"] for one in json.loads(log("dump", "pay", "--set-aside", "--format", "json").out)] == [
        "set-aside"
    ]
    ended = log("dump", "late")
    assert ended.code == 3
    assert "--set-aside reads them" in ended.err
    assert log("export", "pay", "--cut-tails").code == 3


def test_exported_records_are_those_that_produce_writes(log):
    records = [(b"\xff", b"\0\xfe\n", (("h", b"\x80"), ("h", None)), 5), (b"gone", None, (), 7), (None, b"", (), 6)]
    segment = put(ASIDE, 40, build_batch(records, compression=Compression.GZIP))
    for target in (("pay", "--set-aside"), (str(segment.parent),)):
        lines = [DocumentFormat().parse(1, line.encode()) for line in log("export", *target).out.splitlines()]
        assert [(line.key, line.value, line.headers, line.timestamp_ms) for line in lines] == records
    assert values(log("export", "pay", "--set-aside", "-o", "41")) == [None, ""]
    assert log("export", f"one/{ASIDE}").code == 3


def test_only_committed_records_are_exported(log):
    put(
        ASIDE, 10, marker(1, commits=False), transactional(1, "committed"), transactional(2, "aborted"), plain("plain"),
        marker(2, commits=False), marker(1, commits=True), transactional(2, "committed later"),
        marker(2, commits=True), transactional(1, "open"),
    )  # fmt: skip
    ended = log("export", "pay", "--set-aside")
    assert values(ended) == ["committed", "plain", "committed later"]
    assert "Left out 1 record of transactions" in ended.err
    with_open = values(log("export", "pay", "--set-aside", "--open-transactions"))
    assert with_open == ["committed", "plain", "committed later", "open"]


def test_a_record_of_several_replicas_is_exported_once_by_the_one_that_knows_its_outcome(log):
    put(ASIDE, 4, plain("a"), plain("b"), transactional(1, "committed"), transactional(2, "aborted"))
    ends = marker(1, commits=True), marker(2, commits=False), plain("c")
    put(ASIDE, 5, plain("b"), transactional(1, "committed"), transactional(2, "aborted"), *ends, node="two")
    put(LATER_ASIDE, 5, plain("another history"))
    ended = log("export", "pay", "--set-aside", "--open-transactions")
    assert values(ended) == ["a", "b", "committed", "c", "another history"]
    shutil.rmtree(f"one/{LATER_ASIDE}")
    assert log("export", "pay", "--set-aside").err == ""


def test_damage_is_skipped_and_reported_and_hides_no_abort(log):
    batches = transactional(1, "aborted"), marker(1, commits=False), transactional(1, "good"), marker(1, commits=True)
    segment = put(ASIDE, 0, *batches)
    content = bytearray(segment.read_bytes())
    content[len(batches[0]) + len(batches[1]) - 2] ^= 1
    segment.write_bytes(content)
    ended = log("export", "pay", "--set-aside")
    assert (ended.code, values(ended)) == (1, ["good"])
    assert "skipped 1 place of damage" in ended.err
