"""The decisions that the Python clients and `kraft produce` share."""

from types import SimpleNamespace

import aiokafka.partitioner
import pytest

from kraft_log.core.producing.write_plan import PartitionChoice, RunSize, gathering_s, layout_of, progress_of


def scales(partitions_count, bytes_per_s=1e9, *, is_far=False, needs_small_writes=False):
    link = SimpleNamespace(timeout_s=32, is_far=is_far, needs_small_writes=needs_small_writes)
    size, found = RunSize(), []
    for _ in range(4):
        seconds = size.scale * 2**19 / bytes_per_s
        size.note(link, fullness=size.scale, partitions_count=partitions_count, seconds=seconds)
        found.append(size.scale)
    return found


def test_a_run_grows_with_its_partitions_or_the_distance_up_to_16_mib():
    assert scales(1) == [1, 1, 1, 1]
    assert scales(12) == [4, 6, 6, 6]
    assert scales(2000) == scales(1, is_far=True) == [4, 16, 32, 32]
    assert scales(2000, needs_small_writes=True) == [1, 1, 1, 1]


def test_a_slow_link_gets_small_runs():
    assert scales(100, 2**18) == [2, 2, 2, 2]
    assert scales(100, 2**15) == [1, 1, 1, 1]
    assert scales(1, 2**15, is_far=True) == [0.25] * 4


def test_only_a_run_that_fills_up_gathers_for_longer():
    assert [gathering_s(fullness) for fullness in (0, 0.9, 1, 32)] == [0.1, 0.1, 0.2, 1]


@pytest.mark.parametrize(
    ("flawed", "writable"), [([], [0, 1, 2]), ([[0], [1]], [2]), ([[0], [1, 2]], [1, 2]), ([[0, 1, 2], [1]], [0, 2])]
)
def test_records_without_a_key_avoid_flawed_partitions_while_others_remain(flawed, writable):
    choice = PartitionChoice(0)
    assert sorted({choice.advance(layout_of(3, *flawed)) for _ in range(6)}) == writable


def test_a_key_or_a_name_decides_even_for_a_partition_without_a_leader():
    keys = [None if at % 3 == 0 else b"k%d" % at for at in range(90)]
    found = PartitionChoice(0, is_stalled={3}.__contains__).divide(layout_of(4, [0]), keys, {1: 0, 3: 3}, fullness=2)
    partitions = {index: partition for partition, own in found.items() for index in own}
    assert (partitions.pop(1), partitions.pop(3)) == (0, 3)
    by_java = aiokafka.partitioner.DefaultPartitioner()
    assert all(at == by_java(keys[index], range(4), []) for index, at in partitions.items() if keys[index])
    assert {at for index, at in partitions.items() if not keys[index]} == {1, 2}
    assert all(list(own) == sorted(own) for own in found.values())


def test_progress_names_the_first_missing_record_and_those_after_it():
    assert progress_of(range(10, 16), {10, 11, 14, 13}, [15]) == (12, (13, 14), (15,))
    assert progress_of([3, 7], {3, 7}) == (8, (), ())
