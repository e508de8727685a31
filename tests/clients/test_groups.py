"""Members of a group share the partitions, also after one leaves or dies, and resume at the committed offsets."""

import pytest

from tests.clients.members import PARTITIONS, TIMEOUT_S, Member, fill, new_group
from tests.waiting import wait_until

pytestmark = pytest.mark.long


def share_everything(*members):
    """Between them they have each partition once."""
    return list(range(PARTITIONS)) == sorted(partition for member in members for partition in member.poll())


def two_members(name, client, clients, topics, *, strategy="range"):
    topic, group = topics.new(partitions=PARTITIONS), new_group()
    fill(client, topic, range(200))
    first = Member(clients.another(name), group, topic, strategy=strategy)
    wait_until(lambda: first.has(range(200)), "one member has all of it", timeout_s=TIMEOUT_S)
    first.client.call("commit")
    second = Member(clients.another(name), group, topic, strategy=strategy)
    wait_until(
        lambda: share_everything(first, second) and len(first.assignment) == len(second.assignment) == 2,
        "each has half of the partitions",
        timeout_s=TIMEOUT_S,
    )
    return topic, first, second


@pytest.mark.feature("group")
def test_members_share_partitions_and_take_over_from_one_that_leaves(name, client, clients, topics):
    topic, first, second = two_members(name, client, clients, topics)
    fill(client, topic, range(200, 400))
    wait_until(
        lambda: first.poll() and second.poll() and set(range(200, 400)) <= set(first.taken + second.taken),
        "both together have what is new",
        timeout_s=TIMEOUT_S,
    )
    assert set(range(200, 400)) & set(second.taken), "the second one had its share"
    second.client.call("commit")
    first.client.call("leave")
    wait_until(lambda: share_everything(second), "the one who stays has everything", timeout_s=TIMEOUT_S)


@pytest.mark.feature("cooperative")
def test_members_share_partitions_with_cooperative_rebalances(name, client, clients, topics):
    topic, first, second = two_members(name, client, clients, topics, strategy="cooperative")
    fill(client, topic, range(200, 400))
    wait_until(
        lambda: first.poll() and second.poll() and set(range(200, 400)) <= set(first.taken + second.taken),
        "both together have what is new",
        timeout_s=TIMEOUT_S,
    )


@pytest.mark.feature("death")
def test_a_member_that_dies_is_missed_after_its_session(name, client, clients, topics):
    topic, first, second = two_members(name, client, clients, topics)
    second.client.kill()
    wait_until(lambda: share_everything(first), "the one who lives has everything", timeout_s=TIMEOUT_S)
    fill(client, topic, range(200, 400))
    wait_until(lambda: first.has(range(200, 400)), "it has what is new of all partitions", timeout_s=TIMEOUT_S)


@pytest.mark.feature("resume")
def test_the_next_member_begins_where_the_last_one_committed(name, client, clients, topics):
    topic, group = topics.new(partitions=PARTITIONS), new_group()
    fill(client, topic, range(100))
    first = Member(clients.another(name), group, topic)
    wait_until(lambda: first.has(range(100)), "the first one has all of it", timeout_s=TIMEOUT_S)
    first.client.call("commit")
    first.client.call("leave")
    fill(client, topic, range(100, 200))
    second = Member(clients.another(name), group, topic)
    wait_until(lambda: second.has(range(100, 200)), "the second one has the rest", timeout_s=TIMEOUT_S)
    assert sorted(second.taken) == list(range(100, 200))
