"""Which partitions a fetcher names in its next request, and which it leaves out of fetches."""

from broker.replication.due_partitions import DuePartitions

A, B, C = (1, 0), (1, 1), (2, 0)


def take(partitions, now_s=0.0, with_space=()):
    return list(partitions.take(now_s, lambda key: key in with_space))


def test_a_due_partition_is_taken_once():
    partitions = DuePartitions()
    partitions.due.update({B: None, A: None})
    assert take(partitions) == [B, A]
    assert take(partitions) == []


def test_a_paused_partition_is_due_when_its_pause_ends_and_delays_no_other():
    partitions = DuePartitions()
    partitions.pause(A, 2.0)
    partitions.pause(B, 1.0)
    partitions.due[C] = None
    assert (take(partitions, 0.9), partitions.next_pause_end_s()) == ([C], 1.0)
    assert (take(partitions, 1.0), partitions.next_pause_end_s()) == ([B], 2.0)
    assert (take(partitions, 5.0), partitions.next_pause_end_s()) == ([A], None)


def test_a_partition_with_several_reasons_is_taken_once():
    partitions = DuePartitions()
    partitions.pause(A, 1.0)
    partitions.pause(A, 2.0)
    partitions.due[A] = partitions.full[A] = None
    assert take(partitions, 2.0, with_space=[A]) == [A]
    assert take(partitions, 3.0, with_space=[A]) == []


def test_l1_a_partition_with_a_full_disk_is_tried_in_each_round_until_it_has_space():
    partitions = DuePartitions()
    partitions.full.update({A: None, B: None})
    assert take(partitions) == []
    assert take(partitions, with_space=[B]) == [B]
    assert take(partitions, with_space=[A, B]) == [A]
    assert not partitions.full


def test_a_round_does_not_wait_for_a_partition_that_is_left_out_of_fetches():
    partitions = DuePartitions()
    partitions.unsynced.update({A: 10, B: 20})
    assert partitions.leave_out(A, 3)
    assert partitions.unsynced == {B: 20}
    assert take(partitions) == [A], "the fetcher must remove it from the fetch session"


def test_a_partition_without_unsynced_records_is_not_left_out():
    partitions = DuePartitions()
    assert not partitions.leave_out(A, 3)
    assert (partitions.left_out, take(partitions)) == ({}, [])


def test_a_partition_that_was_left_out_returns_after_its_sync_with_the_leaders_log_start():
    partitions = DuePartitions()
    partitions.unsynced.update({A: 10, B: 20})
    partitions.leave_out(A, 0)
    partitions.leave_out(B, 7)
    assert partitions.take_back(lambda key: key == B) == [(B, 7)]
    assert partitions.take_back(lambda _: True) == [(A, 0)]
    assert partitions.take_back(lambda _: True) == []
