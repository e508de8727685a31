"""`kraft log verify --replicas` ends with 0 only if the replicas agree, and otherwise says how to repair them."""

import json

import pytest


def answer(verdict: str, *keys_counts: int, **more) -> dict:
    replicas = [
        {"broker_id": broker_id, "keys_count": abs(count), "records_count": 0, "checksum": str(count)}
        for broker_id, count in enumerate(keys_counts, start=1)
    ]
    offsets = {"start_offset": 0, "end_offset": 11}
    return {"topic_name": "t", "partition_id": 0, "verdict": verdict, "replicas": replicas, **offsets, **more}


@pytest.fixture
def replication(cluster):
    cluster.replication.place("t", (1, 2, 3), (1,))
    return cluster.replication


def test_a_long_comparison_is_awaited_and_a_single_replica_is_left_out(kraft, replication):
    replication.comparisons = [answer("running"), answer("running"), answer("same", 6, 6, 6)]
    ended = kraft("log", "verify", "--replicas")
    assert (ended.code, list(map(str.split, ended.out.splitlines()[1:]))) == (
        0,
        [["t", "0", "1,2,3", "0", "11", "same"]],
    )


@pytest.mark.parametrize(("third", "kept"), [(11, "3"), (-6, "ID")])
def test_the_advice_keeps_the_fullest_replica_against_a_majority(kraft, replication, third, kept):
    """A negative count stands for as many keys with other values."""
    replication.comparisons = [answer("different", 6, 6, third)]
    ended = kraft("log", "verify", "t", "--replicas")
    assert (ended.code, ended.err) == (1, "kraft: the replicas of 1 partition differ\n")
    assert f"kraft partition transfer-leader t-0 --to {kept}\n" in ended.out
    assert f"broker 3: {abs(third)} keys" in ended.out


def test_replicas_that_were_not_compared_are_no_success(kraft, replication):
    replication.comparisons = [answer("unknown", message="broker 2 is not reachable")]
    ended = kraft("log", "verify", "--replicas", "--format", "json")
    assert (ended.code, [row["verdict"] for row in json.loads(ended.out)]) == (1, ["unknown"])
    assert "the replicas of t-0 were not compared: broker 2 is not reachable" in ended.err
    assert kraft("log", "verify", "--replicas", "--log-dir", ".").code == 2
