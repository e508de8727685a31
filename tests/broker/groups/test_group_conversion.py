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
    assert group.code(group.commit(7, member.joined.member_id, member.joined.generation_id)) == ErrorCode.NONE
    return member


@pytest.mark.parametrize("fails_over", [False, True])
def test_a_group_converts_to_the_consumer_protocol_and_back(group, old, fails_over):
    new = Consumer(group, "new")

    def check():
        nonlocal group
        group = fail_over(group, old, new) if fails_over else group
        assert group.offset() == 7
        return group.current.type, group.current.is_mixed

    assert (new.step(), check()) == ("", (GroupType.CONSUMER, True))
    assert (old.beat(), old.step(ALL), new.step()) == (REJOIN, "t0 t1", "")
    check()
    assert (old.beat(), old.step("t0 t1"), new.step(), old.beat()) == (REJOIN, "t0 t1", "t2 t3", ErrorCode.NONE)
    late, present = (
        group.commit(9 - n, old.joined.member_id, old.joined.generation_id - n, partition=3) for n in (1, 0)
    )
    assert (group.code(late), group.code(present)) == (ErrorCode.ILLEGAL_GENERATION, ErrorCode.NONE)
    assert group.offset("t", 3) == 9
    new.step(member_epoch=-1)
    assert (check(), old.beat()) == ((GroupType.CLASSIC, False), REJOIN)
    old.join("t0 t1")
    assert (old.joined.leader, old.sync(ALL)) == (old.joined.member_id, ALL)
    assert {key[1] for key, value in dict(group.log).items() if value} == {1, 2}, "only offsets and the classic record"


def test_a_group_in_a_rebalance_keeps_what_its_members_may_still_own(group, old):
    old.join(ALL)
    old.sync("t0 t1")  # it has still to give up the others
    waiting = Classic(group, version=4)
    waiting.join()
    call = waiting.join()
    assert (Consumer(group, "new").step(), group.code(call)) == ("", REJOIN)
    assert len(group.current.assignment_of(old.joined.member_id)) == 4
    assert waiting.step() == ""


def test_classic_members_with_different_epochs_catch_up_before_the_group_is_classic_again(group, old):
    new, other = Consumer(group, "new"), Classic(group)
    new.step()
    other.step()
    new.step(member_epoch=-1)
    assert (group.current.type, old.beat(), other.beat()) == (GroupType.CONSUMER, REJOIN, REJOIN)
    other.step()
    old.step()
    assert (group.current.type, old.beat(), other.beat()) == (GroupType.CLASSIC, REJOIN, REJOIN)


def test_a_classic_member_that_does_not_join_again_is_removed(group, old):
    new = Consumer(group, "new")
    for _ in range(6):
        assert (new.step(), old.beat()) == ("", REJOIN)
        group.wait(5_000)
    assert (new.step(), old.beat()) == (ALL, ErrorCode.UNKNOWN_MEMBER_ID)


def test_a_static_member_changes_its_protocol_and_keeps_its_partitions(group):
    old = Classic(group, instance_id="i")
    old.join()
    old.sync(ALL)
    new = Consumer(group, "new", instance_id="i")
    assert (new.step(), group.heartbeat(old.joined, instance_id="i")) == (ALL, ErrorCode.FENCED_INSTANCE_ID)
    new.step(member_epoch=-2)
    assert (Classic(group, instance_id="i").step(), group.current.type) == (ALL, GroupType.CLASSIC)


def test_an_empty_group_takes_the_kind_of_its_next_member(group, old):
    group.leave(old.joined.member_id)
    new = Consumer(group, "new")
    assert (new.step(), group.offset()) == (ALL, 7)
    new.step(member_epoch=-1)
    assert group.code(old.join()) == ErrorCode.UNKNOWN_MEMBER_ID
    assert (group.current.type, group.current.state) == (GroupType.CONSUMER, GroupState.EMPTY)
    assert group.code(group.join(protocol_type="connect")) == ErrorCode.NONE
    assert (group.current.type, group.offset()) == (GroupType.CLASSIC, 7)
    assert new.beat(member_epoch=0) == ErrorCode.GROUP_ID_NOT_FOUND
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
    assert (Consumer(group, "new").beat(), group.heartbeat(joined)) == codes


def test_only_consumers_with_a_common_protocol_join_as_classic_members(group, old):
    Consumer(group, "new").step()
    requests = [{"protocols": {"range": b"\0\0\0\0\0\0\0\0\0\0"}}, {"protocols": {"cooperative-sticky": b""}}]
    calls = [group.join(**one) for one in (*requests, {"protocol_type": "connect", "protocols": protocols()})]
    assert [group.code(call) for call in calls] == [ErrorCode.INCONSISTENT_GROUP_PROTOCOL] * 3


def test_a_conversion_that_is_refused_changes_nothing(group, old):
    new, classic, group.is_full = Consumer(group, "new"), group.current, True
    assert (new.beat(), group.current, old.beat()) == (ErrorCode.COORDINATOR_NOT_AVAILABLE, classic, ErrorCode.NONE)
    group.is_full = False
    new.step()
    mixed, group.is_full = group.current, True
    assert (new.beat(member_epoch=-1), group.current) == (ErrorCode.COORDINATOR_NOT_AVAILABLE, mixed)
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
        assert Consumer(successor, "next").step() == ""
        assert len(successor.successor().current.assignment_of(old.joined.member_id)) == 4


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
            assert successor.code(successor.delete_group()) == ErrorCode.NONE
            assert successor.successor().core.groups == {}
        else:
            assert Consumer(successor, "next").step() == ALL
            assert [one.member_id for one in successor.successor().current.members] == ["next"]
