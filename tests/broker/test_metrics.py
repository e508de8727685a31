"""What a broker counts."""

from math import inf

from broker.metrics import BOUNDS_S, BrokerCounts, Histogram
from logstore.log_answers import AppendResult


def test_the_total_keeps_what_a_deleted_topic_has_counted():
    counts = BrokerCounts()
    for name in ("kept", "deleted"):
        counts.topic(name).on_append(AppendResult(5, 7, 100, -1))
    assert set(counts.by_topic({"kept"})) == {"kept"}
    assert tuple(counts.total(name) for name in ("messages_in", "bytes_in", "produces")) == (6, 200, 2)
    assert counts.topic("deleted").messages_in == 0, "a new topic of that name"


def test_a_repeated_batch_adds_no_records():
    counts = BrokerCounts()
    counts.topic("t").on_append(AppendResult(5, 7, 100, -1))
    counts.topic("t").on_append(AppendResult(5, 7, 0, -1, is_duplicate=True))
    assert tuple(counts.total(name) for name in ("messages_in", "bytes_in", "produces")) == (3, 100, 2)


def test_quantiles_are_those_of_recent_requests():
    times = BrokerCounts().requests[0]
    times.recent_s.extend([9.0] * 1_000)
    times.recent_s.extend(number / 1_000 for number in range(1_000))
    assert times.quantiles_s((0.5, 0.99, 1.0)) == [0.5, 0.99, 0.999]


def test_a_duration_counts_for_the_first_bound_that_it_does_not_exceed():
    durations = Histogram()
    for duration_s in (0.0, BOUNDS_S[0], 0.3, BOUNDS_S[-1], 1_000.0):
        durations.add(duration_s)
    counts = dict(zip((*BOUNDS_S, inf), durations.cumulative(), strict=True))
    assert [counts[bound_s] for bound_s in (BOUNDS_S[0], 0.25, 0.5, BOUNDS_S[-1], inf)] == [2, 2, 3, 4, 5]
    assert durations.sum_s == 1_010.3005


def test_a_replica_that_a_move_removes_is_no_dropout():
    counts = BrokerCounts()
    counts.on_in_sync_replicas((1, 2, 3, 4), (1, 2, 4), (1, 2, 4))
    counts.on_in_sync_replicas((1, 2, 4), (1, 2), (1, 2, 4))
    assert (counts.in_sync_shrinks, counts.replica_dropouts) == (2, 1)
