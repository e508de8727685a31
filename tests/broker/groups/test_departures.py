"""A member that has left a classic group stays gone at the next coordinator (G6)."""

import pytest

from broker.groups.records import read_departure
from tests.broker.groups.consumer_conversation import Consumer, conversation, protocols
from tests.broker.groups.conversation import Conversation
from wire.errors import ErrorCode


def names(group: Conversation) -> list[str]:
    return [member.member_id.partition("-")[0] for member in group.current.members]


def departures_count(group: Conversation) -> int:
    return sum(value is not None and read_departure(key) is not None for key, value in dict(group.log).items())


@pytest.mark.parametrize("gone", "ab")
@pytest.mark.parametrize("how", ["leaves", "expires"])
def test_the_successor_rebalances_without_the_member(gone, how):
    group = Conversation()
    joined = group.stable("a", "b")
    left, ((name, stays),) = joined.pop(gone), joined.items()
    if how == "leaves":
        group.leave(left.member_id)
    else:
        group.wait(6_000)
        group.heartbeat(stays)
        group.wait(6_000)
    group = group.successor().successor()
    assert [member.assignment for member in group.current.members] == [name.encode()]
    assert group.heartbeat(stays) == ErrorCode.REBALANCE_IN_PROGRESS
    assert group.code(group.commit(5, stays.member_id, stays.generation_id)) == ErrorCode.NONE
    assert group.code(group.commit(4, left.member_id, left.generation_id)) == ErrorCode.UNKNOWN_MEMBER_ID
    group.sync_all({name: group.joined(group.join(stays.member_id))})
    assert (group.successor().current.state, departures_count(group)) == ("Stable", 0)


def test_a_group_whose_stored_members_have_all_left_is_empty():
    group = Conversation()
    joined = group.stable("a")["a"]
    group.join(name="new")
    group.leave(joined.member_id)
    group = group.successor()
    assert (group.current.state, departures_count(group)) == ("Empty", 0)


def test_a_static_member_leaves_under_the_id_that_is_stored():
    group = Conversation()
    group.stable("static", instance_id="i")
    group.join(name="new")
    restarted = group.joined(group.join(name="static", instance_id="i"))
    group.leave(restarted.member_id, "i")
    assert names(group.successor()) == []


def test_a_repeated_leave_writes_the_departure_that_the_log_has_refused():
    group = Conversation()
    member_id = group.stable("a", "b")["b"].member_id
    group.is_full = True
    group.leave(member_id)
    group.is_full = False
    assert group.leave(member_id) == ErrorCode.NONE
    assert names(group.successor()) == ["a"]


@pytest.mark.ci
def test_each_of_a_thousand_leaves_writes_a_few_bytes():
    group = Conversation(members_max=1000)
    joined = group.stable(*(f"m{number}" for number in range(1000)))
    group.log.clear()
    for one in joined.values():
        group.leave(one.member_id)
    assert sum(len(key) + len(value or b"") for key, value in group.log) < 1000 * 50
    assert departures_count(group) == 0


@pytest.mark.parametrize("is_interrupted", [False, True])
def test_a_conversion_leaves_no_departure_behind(is_interrupted):
    group = conversation()
    joined = group.joined(group.join(name="a", protocols=protocols()))
    group.sync(joined, {})
    group.join(name="b", protocols=protocols())
    group.leave(joined.member_id)
    Consumer(group, "new").step()
    if is_interrupted:
        group.log = [one for one in group.log if one.value is not None or not read_departure(one.key)]
        assert departures_count(group) == 1
        group = group.successor()
    assert departures_count(group) == 0


def test_a_late_leave_spares_a_consumer_that_has_joined_again_with_its_id():
    group = conversation()
    Consumer(group, "a").step()
    group = group.successor()
    Consumer(group, "a").step()
    assert group.core.consumers.leave_late("g", ("a", None), group.now, keeps_place=False)
    assert names(group) == ["a"]
