"""A member of a share group gets the partitions of as few leaders as leave none without a member."""

import random
from collections import Counter

import pytest

from broker.groups.share.assignor import NO_LEADER, Plan


def placed(draw, names, leaders):
    placement = {name: {} for name in names}
    for by_leader in placement.values():
        for index in range(draw.randint(1, 9)):
            leader = draw.choice(leaders)
            by_leader[leader] = (*by_leader.get(leader, ()), index)
    return placement


@pytest.mark.ci
def test_every_partition_has_a_subscriber_and_every_member_has_work():
    draw = random.Random(random.getrandbits(32))
    for _ in range(300):
        placement, subscriptions = placed(draw, "abc", [NO_LEADER, 1, 2, 3, 4]), {}
        for number in range(draw.randint(1, 8)):
            names = tuple(sorted(draw.sample(["a", "b", "c", "missing"], draw.randint(1, 3))))
            subscriptions.setdefault(names, set()).add(f"m{number}")
        plan, covered = Plan(subscriptions, placement, {}), {}
        for names, member_ids in subscriptions.items():
            for member_id in member_ids:
                for name in names:
                    covered.setdefault(name, set()).update(plan.partitions_of(member_id, name))
                has_leader = any(placement.get(name, {}).keys() - {NO_LEADER} for name in names)
                assert not has_leader or any(plan.partitions_of(member_id, name) for name in names)
        for name, indexes in covered.items():
            assert indexes == {index for own in placement.get(name, {}).values() for index in own}


@pytest.mark.ci
def test_members_have_as_few_leaders_as_possible_and_stay_when_another_joins():
    draw = random.Random(random.getrandbits(32))
    for _ in range(100):
        placement, member_ids, former = placed(draw, "ab", [1, 2, 3, 4, 5]), set(), {}
        leaders_count = len({leader for by_leader in placement.values() for leader in by_leader})
        for count in range(1, 12):
            member_ids.add(f"{draw.random()}")
            plan = Plan({("a", "b"): member_ids}, placement, former)
            assert max(map(len, plan.leaders.values())) == -(-leaders_count // count)
            if count > leaders_count:
                assert former.items() <= plan.leaders.items()
            former = plan.leaders


def test_a_leader_gets_members_by_its_share_of_the_partitions():
    plan = Plan({("t",): [*"abcdefghijkl"]}, {"t": {1: (0, 1, 2, 3), 2: (4,), 3: (5,)}}, {})
    assert Counter(plan.partitions_of(member, "t") for member in plan.leaders) == {(0, 1, 2, 3): 8, (4,): 2, (5,): 2}
