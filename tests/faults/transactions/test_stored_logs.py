"""Replicas with markers are compared as they lie on disk: compaction may differ between them, and nothing else."""

from pathlib import Path

import pytest

from tests.faults.harness.checkers.record_batches import CONTROL, TRANSACTIONAL, Batch, Producer, Record, encode
from tests.faults.harness.checkers.written_logs import batch, broken, write
from tests.faults.harness.cluster import Deadline
from tests.faults.transactions.stored_logs import COMMIT_KEY, StoredLog, compare, settled_logs


def stored(text: str) -> StoredLog:
    """One offset a word: `a` is a record of producer a, `a+` and `a-` are its markers, and `.` was compacted."""
    log = StoredLog(text)
    for offset, word in enumerate(text.split()):
        if word != ".":
            key = {"": b"key", "+": COMMIT_KEY, "-": bytes(4)}[word[1:]]
            attributes = TRANSACTIONAL | (CONTROL if word[1:] else 0)
            log.add(
                Batch(offset, offset, 0, attributes, Producer(ord(word[0])), [Record(offset, key, bytes([offset]))])
            )
    return log


def test_a_marker_decides_for_the_open_transaction_of_its_producer_only():
    assert [record.offset for record in stored("a b a- a b+ a+ a+ b").committed] == [1, 3]


@pytest.mark.parametrize(
    ("topic", "one", "other", "names"),
    [
        ("t", "a b a+ b-", "a b a+ b-", set()),
        ("t", "a a+", "a a-", {"replica-divergence"}),
        ("t", "a a+", "a a+ a+", {"replica-divergence"}),
        ("t", "a b b+", "a b b+", {"hanging-transaction"}),
        ("t", "a a a+", ". a a+", {"offset-gap"}),
        ("__consumer_offsets", "a a a+ b b-", ". a a+ . b-", set()),
        ("__consumer_offsets", "a a+ b b-", ". a+ b b-", {"replica-divergence"}),
        ("__consumer_offsets", "b b+ a a- a+", "b b+ a . a+", {"replica-divergence"}),
    ],
)
def test_comparison_of_two_replicas_names_their_defects(topic: str, one: str, other: str, names: set[str]):
    assert {found.name for found in compare(f"{topic}-0", [stored(one), stored(other)], replicas=2)} == names


def test_a_defect_that_is_still_on_disk_at_the_deadline_is_reported(tmp_path: Path):
    undecided = encode(("a",), timestamp_ms=0, producer=Producer(7, 0, 0), attributes=TRANSACTIONAL)
    nodes = [write(tmp_path, 1, undecided, broken(batch("b")))]
    _, violations = settled_logs(nodes, "t", 0, replicas=3, deadline=Deadline(0))
    assert [one.name for one in violations] == ["replica-divergence", "damaged-replica", "hanging-transaction"]
