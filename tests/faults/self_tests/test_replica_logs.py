"""Replicas are read from disk as they are: damage is reported, and hides no other records."""

from pathlib import Path

import pytest

from tests.faults.harness.checkers.record_batches import decode
from tests.faults.harness.checkers.replica_logs import read_replica, settled_replicas
from tests.faults.harness.checkers.written_logs import batch, broken, write
from tests.faults.harness.cluster import Deadline


def test_a_broken_batch_is_reported_and_the_next_ones_are_read(tmp_path: Path):
    node = write(tmp_path, 1, batch("a"), broken(batch("b")), batch("c"))
    final = read_replica(node.directory, 1, "t", 0)
    assert final.records == ((0, "a"), (2, "c"))
    assert final.damage == f"{0:020}.log: the batch at offset 1 is broken"


def test_a_batch_that_is_still_being_written_is_no_damage(tmp_path: Path):
    node = write(tmp_path, 1, batch("a"), batch("b")[:-1])
    final = read_replica(node.directory, 1, "t", 0)
    assert (final.records, final.damage) == (((0, "a"),), "")


def test_bytes_that_are_too_few_for_a_batch_are_refused_as_such():
    with pytest.raises(ValueError, match="20 bytes are no batch"):
        list(decode(bytes(20)))


def test_replicas_that_stay_different_are_returned_as_they_are(tmp_path: Path):
    nodes = [write(tmp_path, 1, batch("a")), write(tmp_path, 2, batch("a")), write(tmp_path, 3)]
    finals = settled_replicas(nodes, "t", 0, replicas=3, deadline=Deadline(0.1))
    assert [final.records for final in finals] == [((0, "a"),), ((0, "a"),), ()]


def test_a_second_folder_of_the_same_partition_is_reported(tmp_path: Path):
    node = write(tmp_path, 1, batch("a"))
    (node.directory / "data" / "t-0.zzz").mkdir()
    final = read_replica(node.directory, 1, "t", 0)
    assert (final.records, final.damage) == (((0, "a"),), "there is t-0.zzz too")
