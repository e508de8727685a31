"""Plans are even, copy as little as possible, and never put two replicas on one broker."""

from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from metadata.locations import Location, spread_of
from metadata.reassignment_plan import Placement, PlanError, move_away, spread_over

APART = {broker: Location(None, f"host-{broker}") for broker in range(1, 10)}
"""Every broker has a machine to itself."""


def topic(*replicas, name="pay"):
    return [Placement(name, index, each, each) for index, each in enumerate(replicas)]


def after(partitions, moves):
    changed = {(move.topic, move.partition): move.replicas for move in moves}
    return [changed.get((placed.topic, placed.partition), placed.replicas) for placed in partitions]


def test_three_partitions_move_to_three_brokers_and_each_leads_one():
    partitions = topic((1, 2, 3), (2, 3, 1), (3, 1, 2))
    moves = spread_over(partitions, [2, 3, 4], locations=APART)
    assert sorted(after(partitions, moves)) == [(2, 3, 4), (3, 4, 2), (4, 2, 3)]
    assert [move.copied for move in moves] == [(4,), (4,), (4,)]


def test_a_balanced_topic_is_not_changed():
    partitions = topic((1, 3, 2), (2, 3, 1), (3, 1, 2))
    assert spread_over(partitions, [1, 2, 3], locations=APART) == []


def test_a_new_broker_gets_its_share_and_no_more():
    partitions = topic(*[(1 + i % 3, 1 + (i + 1) % 3, 1 + (i + 2) % 3) for i in range(12)])
    moves = spread_over(partitions, [1, 2, 3, 4], locations=APART)
    assert sum(len(move.copied) for move in moves) == 9
    assert Counter(replica for replicas in after(partitions, moves) for replica in replicas) == {1: 9, 2: 9, 3: 9, 4: 9}
    assert Counter(replicas[0] for replicas in after(partitions, moves)) == {1: 3, 2: 3, 3: 3, 4: 3}


def test_many_topics_of_one_partition_are_spread_too():
    partitions = [placed for i in range(8) for placed in topic((1, 2), name=f"t{i}")]
    moves = spread_over(partitions, [1, 2, 3, 4], locations=APART)
    assert Counter(replica for replicas in after(partitions, moves) for replica in replicas) == {1: 4, 2: 4, 3: 4, 4: 4}
    assert Counter(replicas[0] for replicas in after(partitions, moves)) == {1: 2, 2: 2, 3: 2, 4: 2}


def test_a_smaller_factor_keeps_in_sync_replicas():
    partitions = [Placement("pay", 0, (1, 2, 3), (3,))]
    (move,) = spread_over(partitions, [1, 2, 3], replication_factor=1, locations=APART)
    assert (move.replicas, move.copied) == ((3,), ())


RACKS = {1: Location("a", "x"), 2: Location("a", "y"), 3: Location("b", "z"), 4: Location("b", "z")}
MACHINES = {1: Location(None, "x"), 2: Location(None, "x"), 3: Location(None, "y"), 4: Location(None, "y")}


@pytest.mark.parametrize("locations", [RACKS, MACHINES], ids=["racks", "machines"])
def test_new_replicas_go_to_another_rack_or_machine(locations):
    partitions = topic((1,), (1,), (1,), (1,))
    moves = spread_over(partitions, [1, 2, 3, 4], replication_factor=2, locations=locations)
    assert all(spread_of(replicas, locations).machines == 2 for replicas in after(partitions, moves))
    assert all(1 in replicas or 2 in replicas for replicas in after(partitions, moves))


def test_replicas_that_share_a_machine_are_separated_by_one_copy_each():
    partitions = topic((1, 2), (2, 1))
    moves = spread_over(partitions, [1, 2, 3, 4], locations=MACHINES)
    assert [len(move.copied) for move in moves] == [1, 1]
    assert {replica for move in moves for replica in move.replicas} == {1, 2, 3, 4}


def test_a_leaving_broker_is_replaced_on_the_same_machine_if_the_other_has_a_replica():
    partitions = [*topic((1, 3)), *topic((4,), (4,), name="load")]
    (move,) = move_away(partitions[:1], {3}, [1, 2, 3, 4], locations=MACHINES, everything=partitions)
    assert move.replicas == (1, 4)


def test_too_few_brokers_are_reported_with_the_numbers():
    with pytest.raises(PlanError, match="3 replicas of pay need 3 brokers, and there are 2"):
        spread_over(topic((1, 2, 3)), [2, 3], locations=APART)
    with pytest.raises(PlanError, match="3 replicas of pay need 3 brokers, and there are 2"):
        move_away(topic((1, 2, 3)), {3}, [1, 2, 3], locations=APART, everything=topic((1, 2, 3)))


def test_a_leaving_broker_is_replaced_by_the_least_loaded_one_and_nothing_else_moves():
    partitions = topic((4, 1), (1, 4), (2, 3))
    moves = move_away(partitions, {4}, [1, 2, 3, 4], locations=APART, everything=partitions)
    assert {move.partition for move in moves} == {0, 1}
    assert all(4 not in move.replicas and len(move.copied) == 1 for move in moves)
    assert {move.copied[0] for move in moves} == {2, 3}


BROKERS = st.lists(st.integers(1, 9), min_size=1, max_size=6, unique=True)


@st.composite
def clusters(draw):
    partitions = []
    for name in ("a", "b", "c"):
        count, factor = draw(st.integers(1, 12)), draw(st.integers(1, 3))
        for index in range(count):
            replicas = draw(st.permutations(range(1, 7)))[:factor]
            partitions.append(Placement(name, index, tuple(replicas), tuple(replicas[: draw(st.integers(1, factor))])))
    return partitions


@pytest.mark.ci
@given(clusters(), st.lists(st.integers(1, 9), min_size=3, max_size=6, unique=True))
def test_any_cluster_is_spread_evenly_over_any_brokers(partitions, brokers):
    moves = spread_over(partitions, brokers, locations=APART)
    placed = after(partitions, moves)
    for before, replicas in zip(partitions, placed, strict=True):
        assert len(before.replicas) == len(replicas) == len(set(replicas))
        assert set(replicas) <= set(brokers)
    for name in ("a", "b", "c"):
        mine = [replicas for before, replicas in zip(partitions, placed, strict=True) if before.topic == name]
        held = Counter(dict.fromkeys(brokers, 0)) + Counter(replica for replicas in mine for replica in replicas)
        counts = [held[broker] for broker in brokers]
        assert max(counts) - min(counts) <= 1
    again = [before._replace(replicas=replicas) for before, replicas in zip(partitions, placed, strict=True)]
    assert [move for move in spread_over(again, brokers, locations=APART) if move.copied] == []


@pytest.mark.ci
@given(clusters(), st.lists(st.integers(1, 9), min_size=3, max_size=6, unique=True), st.data())
def test_any_cluster_is_spread_over_all_racks_and_machines(partitions, brokers, data):
    any_location = st.builds(Location, st.sampled_from([None, "a", "b"]), st.sampled_from("xyz"))
    locations = {broker: data.draw(any_location) for broker in range(1, 10)}
    there = spread_of(brokers, locations)
    for replicas in after(partitions, spread_over(partitions, brokers, locations=locations)):
        factor = len(replicas)
        assert set(replicas) <= set(brokers)
        assert spread_of(replicas, locations) == (min(factor, there.racks), min(factor, there.machines))


@pytest.mark.ci
@given(clusters(), st.sets(st.integers(1, 6), min_size=1, max_size=3))
def test_any_broker_can_leave_where_enough_are_left(partitions, leaving):
    brokers = list(range(1, 10))
    moves = move_away(partitions, leaving, brokers, locations=APART, everything=partitions)
    for before, replicas in zip(partitions, after(partitions, moves), strict=True):
        assert not leaving & set(replicas)
        assert len(set(replicas)) == len(before.replicas)
        assert set(before.replicas) - leaving <= set(replicas)
