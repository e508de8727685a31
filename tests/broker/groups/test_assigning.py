"""The coordinator's assignors give each partition to one subscriber; `uniform` evenly, and with few moves."""

import random
from uuid import UUID

import pytest

from broker.groups.assigning.assignors import ASSIGNORS, assign_ranges, assign_uniform
from broker.groups.assigning.subscriptions import Subscriptions, TopicSize


def topics_of(**counts):
    return {name: TopicSize(UUID(int=ord(name)), count) for name, count in counts.items()}


def owners_of(assignments):
    return {partition: member_id for member_id, own in assignments.items() for partition in own}


def random_group(chance):
    topics = topics_of(**{name: chance.randint(1, 12) for name in "abcde"})
    names = [frozenset(chance.sample("abcdex", chance.randint(0, 6))) for _ in range(chance.randint(1, 4))]
    return {f"m{n}": chance.choice(names) for n in chance.sample(range(12), chance.randint(1, 9))}, topics


@pytest.mark.sampled(1)
@pytest.mark.parametrize("name", ASSIGNORS)
def test_each_partition_goes_to_one_subscriber_whatever_was_before(name):
    chance, owners = random.Random(1), {}
    for _ in range(300):
        members, topics = random_group(chance)
        assignments = ASSIGNORS[name](members, topics, owners)
        owners = owners_of(assignments)
        wanted = [
            (t.topic_id, i) for n, t in topics.items() if n in set().union(*members.values()) for i in range(t[1])
        ]
        assert sorted(partition for own in assignments.values() for partition in own) == sorted(wanted)
        assert all(chr(topic_id.int) in members[owner] for (topic_id, _), owner in owners.items())
        assert owners_of(ASSIGNORS[name](members, topics, owners)) == owners, "nothing moves without a change"
        if name == "uniform":
            for (topic_id, _), owner in owners.items():
                fewest = min(len(assignments[one]) for one, names in members.items() if chr(topic_id.int) in names)
                assert len(assignments[owner]) <= fewest + 1


def test_uniform_moves_only_the_partitions_of_a_member_that_comes_or_goes():
    chance, topics, owners = random.Random(2), topics_of(a=50, b=47, c=3), {}
    members = {"first": frozenset("abc")}
    for step in range(200):
        before = owners_of(assign_uniform(members, topics, owners))
        changed = chance.choice(sorted(members)) if len(members) > 1 and chance.random() < 0.4 else f"m{step}"
        if members.pop(changed, None) is None:
            members[changed] = frozenset("abc")
        owners = owners_of(assign_uniform(members, topics, before))
        assert all(changed in (before[one], owner) for one, owner in owners.items() if before[one] != owner)


def test_uniform_gives_a_new_member_a_part_of_every_topic():
    topics, names = topics_of(a=4, b=4), frozenset("ab")
    owners = owners_of(assign_uniform({"old": names}, topics, {}))
    new = assign_uniform({"old": names, "new": names}, topics, owners)["new"]
    assert "".join(sorted(chr(topic_id.int) for topic_id, _ in new)) == "aabb"


def test_range_keeps_partitions_of_one_number_together():
    assignments = assign_ranges(dict.fromkeys("xyz", frozenset("ab")), topics_of(a=4, b=4), {})
    assert [[index for _, index in own] for own in assignments.values()] == [[0, 1, 0, 1], [2, 2], [3, 3]]


def test_equal_subscriptions_are_kept_once():
    subscriptions = Subscriptions()
    first = subscriptions.add(frozenset(["one", "two"]))
    assert first is subscriptions.add(frozenset(["two", "one"]))
    subscriptions.add(frozenset(["two"]))
    subscriptions.remove(first)
    assert (set(subscriptions.topic_names), subscriptions.names_bytes) == ({"one", "two"}, 9)
    subscriptions.remove(first)
    assert (set(subscriptions.topic_names), subscriptions.names_bytes) == ({"two"}, 3)
