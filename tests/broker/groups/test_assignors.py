"""The group leader's assignors divide partitions as Kafka's do: completely, evenly, and each to one member."""

import random
from collections import Counter

import pytest

from broker.groups.classic.assignors import ASSIGNORS, assign_ranges, assign_round_robin, assign_sticky
from broker.groups.consumer_protocol import (
    Subscription,
    decode_assignment,
    decode_subscription,
    encode_assignment,
    encode_subscription,
)
from broker.groups.offsets import TopicPartition
from wire.codec import DecodeError


def partitions(text: str) -> list[TopicPartition]:
    """`t0 t1 u0`."""
    return [TopicPartition(name[:-1], int(name[-1])) for name in text.split()]


def subscribe(**topics: str) -> dict[str, Subscription]:
    return {member: Subscription(tuple(names)) for member, names in topics.items()}


def test_ranges_are_assigned_as_in_kafkas_documentation():
    """Two members, two topics of three partitions."""
    divided = assign_ranges(subscribe(c0="tu", c1="tu"), {"t": 3, "u": 3})
    assert divided == {"c0": partitions("t0 t1 u0 u1"), "c1": partitions("t2 u2")}


def test_round_robin_assigns_as_in_kafkas_documentation():
    """Equal subscriptions, and different ones."""
    divided = assign_round_robin(subscribe(c0="tu", c1="tu"), {"t": 3, "u": 3})
    assert divided == {"c0": partitions("t0 t2 u1"), "c1": partitions("t1 u0 u2")}
    divided = assign_round_robin(subscribe(c0="t", c1="tu", c2="tuv"), {"t": 1, "u": 2, "v": 3})
    assert divided == {"c0": partitions("t0"), "c1": partitions("u0"), "c2": partitions("u1 v0 v1 v2")}


def test_topics_that_are_deleted_or_not_subscribed_are_not_assigned():
    for assign in ASSIGNORS.values():
        assert assign(subscribe(a="t"), {}) == {"a": []}
        assert assign(subscribe(a="t", b=""), {"t": 1, "u": 9}) == {"a": partitions("t0"), "b": []}


@pytest.mark.parametrize("seed", range(60))
def test_each_partition_is_assigned_to_one_subscribed_member(seed):
    chance = random.Random(seed)
    counts = {topic: chance.randrange(7) for topic in "tuvw"}
    members = {f"m{n}": Subscription(tuple(chance.sample("tuvw", chance.randrange(5)))) for n in range(5)}
    read = {topic for said in members.values() for topic in said.topics}
    wanted = Counter(TopicPartition(topic, index) for topic in read for index in range(counts[topic]))
    for name, assign in ASSIGNORS.items():
        divided = assign(members, counts)
        assert Counter(one for own in divided.values() for one in own) == wanted, (seed, name)
        assert all(one.topic in members[member].topics for member, own in divided.items() for one in own), (seed, name)


@pytest.mark.parametrize("seed", range(60))
def test_sticky_assignment_revokes_a_partition_before_it_moves_and_moves_no_others(seed):
    """Cooperative members join and leave: no partition ever has two owners, and a few rounds even it out (KIP-429)."""
    chance = random.Random(seed)
    counts = {"t": chance.randrange(1, 12), "u": chance.randrange(1, 5)}
    owned: dict[str, set[TopicPartition]] = {}
    for step in range(12):
        if owned and chance.random() < 0.4:
            owned.pop(chance.choice(sorted(owned)))
        else:
            owned[f"m{step}"] = set()
        if not owned:
            continue
        for _ in range(3):
            said = {member: Subscription(("t", "u"), tuple(own), step) for member, own in owned.items()}
            divided = {member: set(own) for member, own in assign_sticky(said, counts).items()}
            for member, own in divided.items():
                others = [one for other, theirs in owned.items() if other != member for one in theirs]
                assert own & set(others) == set(), (seed, step, "assigned while another member owns it")
            owned = divided
        sizes = sorted(map(len, owned.values()))
        assert sizes[-1] - sizes[0] <= 1, (seed, step)
        assert sum(sizes) == sum(counts.values()), (seed, step)
        said = {member: Subscription(("t", "u"), tuple(own), step) for member, own in owned.items()}
        assert {member: set(own) for member, own in assign_sticky(said, counts).items()} == owned, (seed, "not stable")


def test_the_later_generation_owns_a_partition_that_two_members_claim():
    old, new = Subscription(("t",), tuple(partitions("t0 t1")), 3), Subscription(("t",), tuple(partitions("t0")), 4)
    assert assign_sticky({"a": old, "b": new}, {"t": 2}) == {"a": partitions("t1"), "b": partitions("t0")}


@pytest.mark.ci
def test_a_large_group_is_divided_evenly():
    members = {f"m{n:03}": Subscription(("t",), (TopicPartition("t", n),), 1) for n in range(300)}
    divided = assign_sticky(members, {"t": 3000})
    assert {len(own) for own in divided.values()} == {10}
    one_has_all = {"a": Subscription(("t",), tuple(TopicPartition("t", n) for n in range(3000)), 1)}
    newcomers = {f"m{n:03}": Subscription(("t",)) for n in range(299)}
    assert len(assign_sticky(one_has_all | newcomers, {"t": 3000})["a"]) == 10


def test_subscriptions_are_read_in_every_version_and_written_in_version_1():
    subscription = encode_subscription(["a", "b"])
    assert subscription[:2] == b"\x00\x01"
    assert decode_subscription(subscription) == Subscription(("a", "b"))
    assert decode_subscription(subscription[:-4]) == Subscription(("a", "b")), "as kafka-go writes it"
    own = b"\x00\x00\x00\x01\x00\x01a\x00\x00\x00\x01\x00\x00\x00\x07"
    in_3 = b"\x00\x03\x00\x00\x00\x01\x00\x01a\xff\xff\xff\xff" + own + b"\x00\x00\x00\x09\xff\xff"
    assert decode_subscription(in_3) == Subscription(("a",), (TopicPartition("a", 7),), 9)
    assert decode_subscription(b"\x00\x04" + in_3[2:] + b"new") == Subscription(("a",), (TopicPartition("a", 7),), 9)
    given = (TopicPartition("a", 0), TopicPartition("a", 2), TopicPartition("b", 1))
    assert decode_assignment(encode_assignment(reversed(given))) == given
    assert decode_assignment(b"") == ()
    for wrong in (b"\x00", b"\xff\xff", b"\x00\x01\x7f\xff\xff\xff", subscription[:7]):
        with pytest.raises(DecodeError):
            decode_subscription(wrong)
