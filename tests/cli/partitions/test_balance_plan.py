"""The planner of `kraft partition balance` evens out the load with few copies, and makes no partition less safe."""

from collections import Counter
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cli.partitions.balance_plan import BrokerSpace, PartitionLoad, plan_balance
from metadata.locations import Location, spread_of

MB = 10**6


def brokers_of(count):
    return {one: BrokerSpace(Location(None, str(one)), one, 10**18) for one in range(count)}


def moved(partitions, plan):
    targets = {move.partition: move.replicas for move in plan.moves}
    return [one._replace(replicas=targets.get(one.partition, one.replicas)) for one in partitions]


def skewed(rng, count=60):
    """Three brokers have partitions whose loads follow Zipf's law."""
    weights = [1 / (rank + 3) for rank in range(count)]
    return [
        PartitionLoad("t", at, tuple(rng.sample(range(3), 3)), int(w * rng.uniform(1, 3) * 10**9), w * MB, w * 2 * MB)
        for at, w in enumerate(weights)
    ]


@st.composite
def clusters(draw):
    amounts = st.sampled_from([0, 1, 2, 5, 20, 100]).map(lambda number: number * MB)
    location = st.builds(Location, st.sampled_from([None, "a", "b"]), st.sampled_from("xy"))
    space = st.builds(BrokerSpace, location, st.integers(0, 5), st.sampled_from([-1, 10 * MB, 10**12]))
    brokers = dict(enumerate(draw(st.lists(space, min_size=1, max_size=6))))
    replicas = st.lists(st.sampled_from(sorted(brokers)), min_size=1, max_size=3, unique=True).map(tuple)
    rows = draw(st.lists(st.tuples(replicas, amounts, amounts, amounts), max_size=25))
    return [PartitionLoad("t", at, *row) for at, row in enumerate(rows)], brokers


@pytest.mark.ci
@given(clusters())
def test_a_plan_keeps_the_factor_the_spread_and_the_free_space_and_predicts_its_result(cluster):
    partitions, brokers = cluster
    plan, copied = plan_balance(partitions, brokers), Counter()
    locations = {broker: one.location for broker, one in brokers.items()}
    for move in plan.moves:
        assert len(move.before) == len(set(move.replicas)) == len(move.replicas)
        before, after = spread_of(move.before, locations), spread_of(move.replicas, locations)
        assert after.racks >= before.racks
        assert after.machines >= before.machines
        for broker in move.copied:
            copied[brokers[broker].disk] += partitions[move.partition].size_bytes
            assert copied[brokers[broker].disk] <= brokers[broker].space_bytes
    assert plan_balance(moved(partitions, plan), brokers).before == plan.after


@pytest.mark.ci
@given(clusters())
def test_a_second_plan_moves_nothing(cluster):
    partitions, brokers = cluster
    brokers = {broker: one._replace(space_bytes=10**18) for broker, one in brokers.items()}
    assert plan_balance(moved(partitions, plan_balance(partitions, brokers)), brokers).moves == []


@pytest.mark.parametrize("seed", range(20))
def test_a_new_broker_gets_no_more_than_its_share_and_noise_moves_nothing(seed):
    rng, brokers = Random(seed), brokers_of(4)
    partitions = skewed(rng)
    plan = plan_balance(partitions, brokers)
    for loads in zip(*plan.after.values(), strict=True):
        assert max(loads) <= 1.15 * sum(loads) / 4
    copied_bytes = sum(partitions[move.partition].size_bytes * len(move.copied) for move in plan.moves)
    assert copied_bytes <= 1.08 * 3 * sum(one.size_bytes for one in partitions) / 4
    noisy = [one._replace(bytes_in_per_s=one.bytes_in_per_s * rng.uniform(0.9, 1.1)) for one in moved(partitions, plan)]
    assert plan_balance(noisy, brokers).moves == []


def test_nothing_is_copied_where_other_leaders_are_enough():
    partitions = [PartitionLoad("t", at, (0, 1) if at % 2 else (2, 3), 100 * MB, MB, 5 * MB) for at in range(24)]
    plan = plan_balance(partitions, brokers_of(4))
    assert plan.is_balanced
    assert len(plan.moves) == 12
    assert not any(move.copied for move in plan.moves)


def test_a_partition_that_is_too_hot_is_named_and_its_leader_leads_nothing_else():
    partitions = [PartitionLoad("t", at, (0, 1, 2), MB, 0, MB if at else 20 * MB) for at in range(9)]
    plan = plan_balance(partitions, brokers_of(3))
    assert (plan.is_balanced, plan.too_hot) == (False, partitions[:1])
    assert sorted(load.bytes_per_s for load in plan.after.values()) == [4 * MB, 4 * MB, 20 * MB]


def test_a_nearly_idle_cluster_stays_as_it_is():
    assert plan_balance([PartitionLoad("t", at, (0,), 1000, 10, 10) for at in range(50)], brokers_of(3)).moves == []


def in_racks(racks):
    return {one: BrokerSpace(Location(rack, str(one)), one, 10**18) for one, rack in enumerate(racks)}


def test_reads_in_a_brokers_own_rack_stay_there_whoever_leads():
    partitions = [PartitionLoad("t", at, (0, 1, 2), MB, 0, MB, (0, 2 * MB, 0)) for at in range(12)]
    plan = plan_balance(partitions, in_racks("abc"))
    assert [load.bytes_per_s for load in plan.before.values()] == [12 * MB, 24 * MB, 0]
    assert [load.bytes_per_s for load in plan.after.values()] == [6 * MB, 24 * MB, 6 * MB]


def test_a_replica_takes_the_consumers_of_its_rack_along_and_never_leaves_that_rack():
    partitions = [PartitionLoad("t", at, (0, 1), 0, 0, 0, (0, MB)) for at in range(12)]
    assert plan_balance(partitions, in_racks("abc")).moves == []
    plan = plan_balance(partitions, in_racks("abb"))
    assert [load.bytes_per_s for load in plan.after.values()] == [0, 6 * MB, 6 * MB]
