"""A live group moves from the classic protocol to KIP-848 and back, and no partition has two owners meanwhile (G1)."""

import pytest

from broker.groups import consumer_protocol
from broker.groups.group import GroupState, GroupType
from tests.broker.groups.consumer_conversation import Classic, Consumer, conversation, fail_over, protocols
from wire.errors import ErrorCode

ALL = "t0 t1 t2 t3"
WITH_USER_DATA = consumer_protocol._encoded(consumer_protocol._Assignment([], b"own"))
REJOIN = ErrorCode.REBALANCE_IN_PROGRESS


@pytest.fixture
def group():
    return conversation()


@pytest.fixture
def old(group):
    member = Classic(group)
    member.join()
    member.sync(ALL)
    assert ErrorCode.NONE == group.code(group.commit(7, member.joined.member_id, member.joined.generation_id))
    return member


@pytest.mark.parametrize("fails_over", [False, True])
def test_a_group_converts_to_the_consumer_protocol_and_back(group, old, fails_over):
    new = Consumer(group, "new")

    def check():
        nonlocal group
        group = fail_over(group, old, new) if fails_over else group
        assert 7 == group.offset()
        return group.current.type, group.current.is_mixed

    assert ("", (GroupType.CONSUMER, True)) == (new.step(), check())
    assert (REJOIN, "t0 t1", "") == (old.beat(), old.step(ALL), new.step())
    check()
    assert (REJOIN, "t0 t1", "t2 t3", ErrorCode.NONE) == (old.beat(), old.step("t0 t1"), new.step(), old.beat())
    late, present = (
        group.commit(9 - n, old.joined.member_id, old.joined.generation_id - n, partition=3) for n in (1, 0)
    )
    assert (ErrorCode.ILLEGAL_GENERATION, ErrorCode.NONE) == (group.code(late), group.code(present))
    assert 9 == group.offset("t", 3)
    new.step(member_epoch=-1)
    assert ((GroupType.CLASSIC, False), REJOIN) == (check(), old.beat())
    old.join("t0 t1")
    assert (old.joined.member_id, ALL) == (old.joined.leader, old.sync(ALL))
    assert {1, 2} == {key[1] for key, value in dict(group.log).items() if value}, "only offsets and the classic record"


def test_a_group_in_a_rebalance_keeps_what_its_members_may_still_own(group, old):
    old.join(ALL)
    old.sync("t0 t1")  # it has still to give up the others
    waiting = Classic(group, version=4)
    waiting.join()
    call = waiting.join()
    assert ("", REJOIN) == (Consumer(group, "new").step(), group.code(call))
    assert 4 == len(group.current.assignment_of(old.joined.member_id))
    assert "" == waiting.step()


def test_classic_members_with_different_epochs_catch_up_before_the_group_is_classic_again(group, old):
    new, other = Consumer(group, "new"), Classic(group)
    new.step()
    other.step()
    new.step(member_epoch=-1)
    assert (GroupType.CONSUMER, REJOIN, REJOIN) == (group.current.type, old.beat(), other.beat())
    other.step()
    old.step()
    assert (GroupType.CLASSIC, REJOIN, REJOIN) == (group.current.type, old.beat(), other.beat())


def test_a_classic_member_that_does_not_join_again_is_removed(group, old):
    new = Consumer(group, "new")
    for _ in range(6):
        assert ("", REJOIN) == (new.step(), old.beat())
        group.wait(5_000)
    assert (ALL, ErrorCode.UNKNOWN_MEMBER_ID) == (new.step(), old.beat())


def test_a_static_member_changes_its_protocol_and_keeps_its_partitions(group):
    old = Classic(group, instance_id="i")
    old.join()
    old.sync(ALL)
    new = Consumer(group, "new", instance_id="i")
    assert (ALL, ErrorCode.FENCED_INSTANCE_ID) == (new.step(), group.heartbeat(old.joined, instance_id="i"))
    new.step(member_epoch=-2)
    assert (ALL, GroupType.CLASSIC) == (Classic(group, instance_id="i").step(), group.current.type)


def test_an_empty_group_takes_the_kind_of_its_next_member(group, old):
    group.leave(old.joined.member_id)
    new = Consumer(group, "new")
    assert (ALL, 7) == (new.step(), group.offset())
    new.step(member_epoch=-1)
    assert ErrorCode.UNKNOWN_MEMBER_ID == group.code(old.join())
    assert (GroupType.CONSUMER, GroupState.EMPTY) == (group.current.type, group.current.state)
    assert ErrorCode.NONE == group.code(group.join(protocol_type="connect"))
    assert (GroupType.CLASSIC, 7) == (group.current.type, group.offset())
    assert ErrorCode.GROUP_ID_NOT_FOUND == new.beat(member_epoch=0)
    assert "'connect'" in new.answer.error_message


@pytest.mark.parametrize(
    ("assignor", "assignment", "codes"),
    [
        ("range", b"\0", (ErrorCode.GROUP_ID_NOT_FOUND, ErrorCode.NONE)),
        ("stream", WITH_USER_DATA, (ErrorCode.GROUP_ID_NOT_FOUND, ErrorCode.NONE)),
        ("cooperative-sticky", WITH_USER_DATA, (ErrorCode.NONE, REJOIN)),  # as librdkafka's leader sends it
    ],
)
def test_only_assignments_that_the_coordinator_could_not_make_keep_a_group_classic(group, assignor, assignment, codes):
    joined = group.joined(group.join(protocols={assignor: consumer_protocol.encode_subscription("t")}))
    group.sync(joined, {joined.member_id: assignment})
    assert codes == (Consumer(group, "new").beat(), group.heartbeat(joined))


def test_only_consumers_with_a_common_protocol_join_as_classic_members(group, old):
    Consumer(group, "new").step()
    requests = [{"protocols": {"range": b"\0\0\0\0\0\0\0\0\0\0"}}, {"protocols": {"cooperative-sticky": b""}}]
    calls = [group.join(**one) for one in (*requests, {"protocol_type": "connect", "protocols": protocols()})]
    assert [ErrorCode.INCONSISTENT_GROUP_PROTOCOL] * 3 == [group.code(call) for call in calls]


def test_a_conversion_that_is_refused_changes_nothing(group, old):
    new, classic, group.is_full = Consumer(group, "new"), group.current, True
    assert (ErrorCode.COORDINATOR_NOT_AVAILABLE, classic, ErrorCode.NONE) == (new.beat(), group.current, old.beat())
    group.is_full = False
    new.step()
    mixed, group.is_full = group.current, True
    assert (ErrorCode.COORDINATOR_NOT_AVAILABLE, mixed) == (new.beat(member_epoch=-1), group.current)
    group.is_full = False
    group.wait(45_000)
    assert GroupState.EMPTY is group.current.state


def test_a_conversion_that_is_interrupted_leaves_the_classic_member_its_partitions(group, old):
    new, began = Consumer(group, "new"), len(group.log)
    new.step()
    new.step(member_epoch=-1)
    whole = group.log
    for end in range(began, len(whole) + 1):
        group.log = whole[:end]
        successor = group.successor()
        assert "" == Consumer(successor, "next").step()
        assert 4 == len(successor.successor().current.assignment_of(old.joined.member_id))


@pytest.mark.parametrize("is_deleted", [False, True])
def test_the_rest_of_an_interrupted_conversion_stays_away_though_its_deletion_is_refused(group, old, is_deleted):
    began = len(group.log)
    Consumer(group, "new").step()
    whole = group.log
    for end in range(began, [record.value for record in whole].index(None, began)):
        group.log = whole[: end + 1]
        successor = group.successor(refuses_repairs=True)
        successor.leave(old.joined.member_id)
        if is_deleted:
            assert ErrorCode.NONE == successor.code(successor.delete_group())
            assert {} == successor.successor().core.groups
        else:
            assert ALL == Consumer(successor, "next").step()
            assert ["next"] == [one.member_id for one in successor.successor().current.members]
