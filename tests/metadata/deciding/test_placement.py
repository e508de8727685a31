"""New partitions are spread evenly over the brokers, leaders and followers alike, and over racks and machines."""

from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from metadata.deciding.placement import alternating_racks, spread
from metadata.locations import Location, spread_of


def apart(brokers, racks=None):
    """Every broker has a machine to itself."""
    return {broker: Location((racks or {}).get(broker), f"host-{broker}") for broker in brokers}


@st.composite
def located_brokers(draw):
    """Some brokers, several to a machine, and machines in racks or in none."""
    brokers = draw(st.lists(st.integers(0, 1000), min_size=1, max_size=9, unique=True))
    racks = draw(st.sampled_from([[None], [None, "a", "b"], ["a", "b", "c"]]))
    return {broker: Location(draw(st.sampled_from(racks)), draw(st.sampled_from("xyz"))) for broker in brokers}


def test_replicas_lie_as_in_kafkas_own_example():
    """Kafka's documented example: 10 partitions, 5 brokers, 3 replicas, no random start."""
    placed = spread([0, 1, 2, 3, 4], partitions=10, replication_factor=3, start=0, shift=0, locations=apart(range(5)))
    assert placed == [
        (0, 1, 2), (1, 2, 3), (2, 3, 4), (3, 4, 0), (4, 0, 1),
        (0, 2, 3), (1, 3, 4), (2, 4, 0), (3, 0, 1), (4, 1, 2),
    ]  # fmt: skip


@pytest.mark.ci
@given(st.data())
def test_leaders_are_spread_evenly_and_replicas_never_share_a_broker(data):
    brokers = data.draw(st.lists(st.integers(0, 1000), min_size=1, max_size=9, unique=True))
    partitions = data.draw(st.integers(1, 60))
    factor = data.draw(st.integers(1, len(brokers)))
    placed = spread(
        brokers,
        partitions=partitions,
        replication_factor=factor,
        start=data.draw(st.integers(0, 99)),
        shift=data.draw(st.integers(0, 99)),
        first_partition=data.draw(st.integers(0, 99)),
        locations=apart(brokers),
    )
    assert all(factor == len(set(replicas)) for replicas in placed)
    leaders = Counter(replicas[0] for replicas in placed)
    assert max(leaders.values()) - min(leaders[b] for b in brokers) <= 1


def test_new_partitions_continue_the_round_robin():
    facts = {"replication_factor": 2, "start": 1, "shift": 2, "locations": apart([1, 2, 3])}
    whole = spread([1, 2, 3], partitions=9, **facts)
    tail = spread([1, 2, 3], partitions=5, first_partition=4, **facts)
    assert tail == whole[4:]


KAFKAS_RACKS = {0: "rack1", 1: "rack3", 2: "rack3", 3: "rack2", 4: "rack2", 5: "rack1"}


def test_racks_take_turns_as_in_kafkas_own_example():
    """Of the comment of `AdminUtils.assignReplicasToBrokers`."""
    locations = apart(range(6), KAFKAS_RACKS)
    assert alternating_racks(range(6), locations) == [0, 3, 1, 5, 4, 2]
    placed = spread(range(6), partitions=12, replication_factor=3, start=0, shift=0, locations=locations)
    assert placed == [
        (0, 3, 1), (3, 1, 5), (1, 5, 4), (5, 4, 2), (4, 2, 0), (2, 0, 3),
        (0, 4, 2), (3, 2, 0), (1, 0, 3), (5, 3, 1), (4, 1, 5), (2, 5, 4),
    ]  # fmt: skip


@pytest.mark.ci
@given(located_brokers(), st.data())
def test_the_replicas_of_a_partition_are_on_as_many_racks_then_machines_as_there_are(locations, data):
    brokers = list(locations)
    factor = data.draw(st.integers(1, len(brokers)))
    placed = spread(
        brokers,
        partitions=data.draw(st.integers(1, 40)),
        replication_factor=factor,
        start=data.draw(st.integers(0, 99)),
        shift=data.draw(st.integers(0, 99)),
        locations=locations,
    )
    there = spread_of(brokers, locations)
    for replicas in placed:
        assert len(set(replicas)) == factor
        assert spread_of(replicas, locations) == (min(factor, there.racks), min(factor, there.machines))
    leaders = Counter(replicas[0] for replicas in placed)
    assert max(leaders.values()) - min(leaders[broker] for broker in brokers) <= 1


@pytest.mark.ci
@given(st.integers(1, 4), st.integers(1, 4), st.data())
def test_machines_with_as_many_brokers_each_share_the_replicas_evenly(machines, brokers_each, data):
    locations = {broker: Location(None, f"host-{broker % machines}") for broker in range(machines * brokers_each)}
    placed = spread(
        data.draw(st.permutations(range(len(locations)))),
        partitions=len(locations) * data.draw(st.integers(1, 3)),
        replication_factor=data.draw(st.integers(1, len(locations))),
        start=data.draw(st.integers(0, 99)),
        shift=data.draw(st.integers(0, 99)),
        locations=locations,
    )
    held = Counter(replica for replicas in placed for replica in replicas)
    assert len({held[broker] for broker in locations}) == 1


@pytest.mark.ci
@given(st.data())
def test_nodes_that_all_share_one_machine_are_placed_as_if_each_had_its_own(data):
    brokers = data.draw(st.lists(st.integers(0, 99), min_size=1, max_size=9, unique=True))
    facts = {
        "partitions": data.draw(st.integers(1, 40)),
        "replication_factor": data.draw(st.integers(1, len(brokers))),
        "start": data.draw(st.integers(0, 99)),
        "shift": data.draw(st.integers(0, 99)),
    }
    together = dict.fromkeys(brokers, Location(None, "localhost"))
    assert spread(brokers, locations=together, **facts) == spread(brokers, locations=apart(brokers), **facts)


@pytest.mark.ci
@given(located_brokers(), st.data())
def test_absent_brokers_get_replicas_only_if_the_others_are_too_few(locations, data):
    present = data.draw(st.lists(st.sampled_from(list(locations)), min_size=1, unique=True))
    absent = sorted(locations.keys() - {*present})
    factor = data.draw(st.integers(1, len(locations)))
    facts = {"start": data.draw(st.integers(0, 99)), "shift": 0, "locations": locations}
    for replicas in spread(present, partitions=9, replication_factor=factor, absent=absent, **facts):
        assert len(set(replicas)) == factor
        assert replicas[0] in present
        assert len({*replicas} & {*present}) == min(factor, len(present))
