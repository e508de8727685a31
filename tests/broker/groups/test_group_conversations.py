"""Conversations of members with their coordinator: which answer each member gets, and when."""

import pytest

from broker.groups.records import GroupMetadataValue, MemberMetadata, group_record
from tests.broker.groups.conversation import START_MS, Conversation
from wire.errors import ErrorCode

NONE = ErrorCode.NONE


def test_a_single_member_leads_the_group_and_gets_its_own_assignment():
    group = Conversation()
    joined = group.joined(group.join(name="a", version=9))
    assert (joined.error_code, joined.member_id) == (ErrorCode.MEMBER_ID_REQUIRED, "a-1")
    joined = group.joined(group.join("a-1", version=9))
    assert (joined.error_code, joined.generation_id, joined.leader, joined.protocol_name) == (NONE, 1, "a-1", "range")
    assert [member.member_id for member in joined.members] == ["a-1"]
    assert group.synced(group.sync(joined, {"a-1": b"all"})).assignment == b"all"
    assert NONE is group.heartbeat(joined)
    assert group.current.state == "Stable"


def test_a_second_member_starts_a_rebalance_and_shares_the_work():
    group = Conversation()
    a = group.stable("a")["a"]
    waiting = group.join(name="b")
    assert waiting not in group.answers
    assert ErrorCode.REBALANCE_IN_PROGRESS is group.heartbeat(a)
    again = group.joined(group.join(a.member_id))
    b = group.joined(waiting)
    assert (again.generation_id, b.generation_id) == (2, 2)
    assert again.leader == b.leader == a.member_id
    assert ([one.member_id for one in again.members], list(b.members)) == ([a.member_id, b.member_id], [])
    first = group.sync(b)
    assert first not in group.answers, "a follower waits for its leader"
    second = group.sync(again, {a.member_id: b"left", b.member_id: b"right"})
    assert (group.synced(first).assignment, group.synced(second).assignment) == (b"right", b"left")


def test_members_that_start_together_join_one_generation():
    group = Conversation(initial_rebalance_delay_ms=200)
    a = group.join(name="a")
    group.wait(150)
    b = group.join(name="b")
    group.wait(60)
    assert a not in group.answers, "each new member extends the delay"
    c = group.join(name="c")
    group.wait(400)
    assert [group.joined(call).generation_id for call in (a, b, c)] == [1, 1, 1]


def test_the_initial_rebalance_delay_ends_with_the_rebalance_timeout():
    group = Conversation(initial_rebalance_delay_ms=200)
    first = group.join(name="a", rebalance_timeout_ms=1_000)
    for number in range(9):
        group.wait(110)
        group.join(name=f"b{number}", rebalance_timeout_ms=1_000)
    assert first not in group.answers
    group.wait(15)
    assert group.joined(first).generation_id == 1


def test_the_group_chooses_the_common_protocol_that_most_members_prefer():
    group = Conversation(initial_rebalance_delay_ms=10)
    calls = [
        group.join(name="a", protocols={"old": b"1", "range": b"2", "sticky": b"3"}),
        group.join(name="b", protocols={"sticky": b"4", "range": b"5"}),
        group.join(name="c", protocols={"sticky": b"6", "range": b"7"}),
    ]
    group.wait(100)
    leader = group.joined(calls[0])
    assert leader.protocol_name == "sticky"
    assert [member.metadata for member in leader.members] == [b"3", b"4", b"6"]


@pytest.mark.parametrize(
    "request_", [{"protocols": {"other": b""}}, {"protocol_type": "connect"}, {"protocols": {}}, {"protocol_type": ""}]
)
def test_a_member_without_a_common_protocol_is_refused(request_):
    group = Conversation()
    a = group.stable("a")["a"]
    assert ErrorCode.INCONSISTENT_GROUP_PROTOCOL is group.code(group.join(name="b", **request_))
    assert NONE is group.heartbeat(a), "the group does not rebalance"


def test_a_member_without_heartbeats_is_removed_and_the_others_rebalance():
    group = Conversation()
    members = group.stable("a", "b")
    for _ in range(3):
        group.wait(4_000)
        group.heartbeat(members["a"])
    assert ErrorCode.REBALANCE_IN_PROGRESS is group.heartbeat(members["a"])
    assert ErrorCode.UNKNOWN_MEMBER_ID is group.heartbeat(members["b"])
    alone = group.joined(group.join(members["a"].member_id))
    assert (alone.generation_id, [one.member_id for one in alone.members]) == (3, [members["a"].member_id])


def test_the_others_rebalance_at_once_when_a_member_leaves():
    group = Conversation()
    members = group.stable("a", "b")
    assert NONE is group.leave(members["b"].member_id)
    assert ErrorCode.REBALANCE_IN_PROGRESS is group.heartbeat(members["a"])
    assert ErrorCode.UNKNOWN_MEMBER_ID is group.leave(members["b"].member_id)


def test_another_member_leads_when_the_leader_leaves():
    group = Conversation()
    members = group.stable("a", "b")
    group.leave(members["a"].member_id)
    joined = group.joined(group.join(members["b"].member_id))
    assert joined.leader == members["b"].member_id


def test_a_member_that_does_not_rejoin_within_the_rebalance_timeout_is_removed():
    group = Conversation()
    members = group.stable("a", "b")
    waiting = group.join(name="c")
    group.join(members["a"].member_id)
    for _ in range(8):
        group.wait(4_000)
        group.heartbeat(members["b"])  # alive, but it never joins
    assert group.joined(waiting).generation_id == 3
    assert ErrorCode.UNKNOWN_MEMBER_ID is group.heartbeat(members["b"])


def test_a_member_that_joins_and_never_syncs_is_removed():
    group = Conversation()
    a = group.joined(group.join(name="a", rebalance_timeout_ms=20_000))
    for _ in range(4):
        group.wait(4_000)
        assert NONE is group.heartbeat(a)
    group.wait(4_001)
    assert ErrorCode.UNKNOWN_MEMBER_ID is group.heartbeat(a)


def test_a_repeated_request_replaces_the_waiting_one():
    group = Conversation(is_prompt=False)
    a = group.joined(group.join(name="a"))
    group.sync(a, {a.member_id: b"all"})
    group.commit_log()
    group.join(name="b")
    group.join(name="c")
    first, second = group.join("b-2"), group.join("b-2")
    assert ErrorCode.REBALANCE_IN_PROGRESS is group.code(first)
    again = group.joined(group.join(a.member_id))
    assert (group.joined(second).generation_id, len(again.members)) == (2, 3)
    first, second = group.sync(again, {}), group.sync(again, {})
    assert ErrorCode.REBALANCE_IN_PROGRESS is group.code(first)
    group.commit_log()
    assert NONE is group.code(second)


def test_a_follower_that_joins_again_gets_the_same_generation():
    group = Conversation()
    members = group.stable("a", "b")
    again = group.joined(group.join(members["b"].member_id))
    assert (again.error_code, again.generation_id) == (NONE, 2)
    assert group.synced(group.sync(again)).assignment == b"b"
    assert group.current.state == "Stable"


def test_a_leader_that_joins_again_starts_a_rebalance():
    group = Conversation()
    a = group.stable("a")["a"]
    assert group.joined(group.join(a.member_id)).generation_id == 2


def test_old_generations_and_unknown_members_are_fenced():
    group = Conversation()
    old = group.stable("a")["a"]
    group.join(old.member_id)
    assert ErrorCode.ILLEGAL_GENERATION is group.heartbeat(old)
    assert ErrorCode.ILLEGAL_GENERATION is group.code(group.sync(old, {old.member_id: b"stale"}))
    assert ErrorCode.ILLEGAL_GENERATION is group.code(group.commit(5, old.member_id, old.generation_id))
    assert ErrorCode.UNKNOWN_MEMBER_ID is group.code(group.commit(5, "unknown", 2))
    assert ErrorCode.UNKNOWN_MEMBER_ID is group.code(group.commit(5)), "a group with members refuses commits of others"
    assert group.offset() is None


def test_a_commit_between_join_and_sync_is_refused():
    group = Conversation()
    joined = group.joined(group.join(name="a"))
    assert ErrorCode.REBALANCE_IN_PROGRESS is group.code(group.commit(5, joined.member_id, joined.generation_id))


def test_a_member_may_commit_while_the_others_rebalance():
    group = Conversation()
    a = group.stable("a")["a"]
    group.join(name="b")
    assert NONE is group.code(group.commit(5, a.member_id, a.generation_id))
    assert group.offset() == 5


def test_a_member_gets_its_assignment_only_after_the_log_has_committed_it():
    group = Conversation(is_prompt=False)
    joined = group.joined(group.join(name="a"))
    syncing = group.sync(joined, {joined.member_id: b"all"})
    assert syncing not in group.answers
    group.commit_log()
    assert group.synced(syncing).assignment == b"all"


def test_an_assignment_that_the_log_refuses_starts_another_rebalance():
    group = Conversation(is_prompt=False)
    joined = group.joined(group.join(name="a"))
    syncing = group.sync(joined, {joined.member_id: b"all"})
    group.refuse_writes(ErrorCode.COORDINATOR_NOT_AVAILABLE)
    assert ErrorCode.COORDINATOR_NOT_AVAILABLE is group.code(syncing)
    assert ErrorCode.REBALANCE_IN_PROGRESS is group.heartbeat(joined)
    assert group.joined(group.join(joined.member_id)).generation_id == 2


def test_an_assignment_in_doubt_does_not_replace_a_later_one():
    group = Conversation(is_prompt=False)
    joined = group.joined(group.join(name="a"))
    group.sync(joined, {joined.member_id: b"stale"})
    (late,) = group.in_doubt
    late.failed(ErrorCode.COORDINATOR_NOT_AVAILABLE, group.now)
    group.carry_out()
    again = group.joined(group.join(joined.member_id))
    group.commit_log()
    assert group.current.state == "CompletingRebalance"
    syncing = group.sync(again, {joined.member_id: b"new"})
    group.commit_log()
    assert group.synced(syncing).assignment == b"new"


def test_a_member_that_disconnects_while_it_joins_delays_the_others_for_a_session_timeout_at_most():
    group = Conversation()
    a = group.stable("a")["a"]
    b = group.join(name="b")
    group.hang_up(b)
    assert len(group.current.members) == 1, "the member never got its id"
    assert group.joined(group.join(a.member_id)).generation_id == 2
    c = group.joined(group.join(name="c", version=4))
    group.hang_up(group.join(c.member_id, version=4))
    group.join(a.member_id)
    group.wait(10_001)
    assert group.current.generation_id == 3, "after the session timeout, not the rebalance timeout"
    assert [member.member_id for member in group.current.members] == [a.member_id]


def test_a_new_member_id_delays_a_rebalance_until_it_joins_or_expires():
    group = Conversation()
    a = group.stable("a")["a"]
    b = group.joined(group.join(name="b", version=4))
    again = group.join(a.member_id)
    assert again not in group.answers, "the member that got its id has yet to join"
    group.wait(10_001)
    assert group.joined(again).generation_id == 2
    assert ErrorCode.UNKNOWN_MEMBER_ID is group.code(group.join(b.member_id, version=4))


@pytest.mark.ci
def test_a_group_refuses_members_above_members_max():
    group = Conversation(members_max=2)
    members = group.stable("a", "b")
    assert ErrorCode.GROUP_MAX_SIZE_REACHED is group.code(group.join(name="c"))
    assert NONE is group.heartbeat(members["a"])


@pytest.mark.parametrize(
    ("request_", "code"),
    [
        ({"session_timeout_ms": 5_999}, ErrorCode.INVALID_SESSION_TIMEOUT),
        ({"session_timeout_ms": 1_800_001}, ErrorCode.INVALID_SESSION_TIMEOUT),
        ({"group_id": ""}, ErrorCode.INVALID_GROUP_ID),
        ({"member_id": "unknown"}, ErrorCode.UNKNOWN_MEMBER_ID),
        ({"protocols": {"range": b"x" * (1 << 20)}}, ErrorCode.INVALID_REQUEST),
    ],
)
def test_an_invalid_join_creates_no_group(request_, code):
    group = Conversation()
    assert code is group.code(group.join(**request_))
    assert group.core.groups == {}
    assert group.core.effects.deadlines.next_ms is None


def test_a_group_without_members_and_offsets_is_removed():
    group = Conversation()
    group.join(name="a", version=4)
    assert list(group.core.groups) == ["g"]
    group.wait(10_001)
    assert list(group.core.groups) == []


# ---- static members (KIP-345)


def test_a_static_member_that_restarts_keeps_its_assignment_without_a_rebalance():
    group = Conversation()
    a = group.joined(group.join(name="a", instance_id="ia"))
    b_call = group.join(name="b", instance_id="ib")
    a = group.joined(group.join(a.member_id, instance_id="ia"))
    b = group.joined(b_call)
    group.sync(a, {a.member_id: b"A", b.member_id: b"B"}, instance_id="ia")
    group.sync(b, instance_id="ib")
    again = group.joined(group.join(name="b", instance_id="ib", version=9))
    assert (again.error_code, again.generation_id) == (NONE, b.generation_id)
    assert b.member_id != again.member_id
    assert group.synced(group.sync(again, instance_id="ib")).assignment == b"B"
    assert NONE is group.heartbeat(a, instance_id="ia")
    assert ErrorCode.FENCED_INSTANCE_ID is group.heartbeat(b, instance_id="ib")
    assert ErrorCode.FENCED_INSTANCE_ID is group.code(group.commit(1, b.member_id, b.generation_id, instance_id="ib"))
    assert ErrorCode.UNKNOWN_MEMBER_ID is group.code(group.commit(1, b.member_id, b.generation_id))


@pytest.mark.parametrize(("version", "skips"), [(8, False), (9, True)])
def test_a_static_leader_that_restarts_assigns_nothing(version, skips):
    group = Conversation()
    a = group.joined(group.join(name="a", instance_id="ia"))
    group.sync(a, {a.member_id: b"A"}, instance_id="ia")
    again = group.joined(group.join(name="a", instance_id="ia", version=version))
    assert (again.generation_id, again.skip_assignment) == (1, skips)
    assert (again.leader == again.member_id) is skips, "before version 9 the member must not take itself for the leader"
    assert skips is bool(again.members)
    assert group.synced(group.sync(again, instance_id="ia")).assignment == b"A"


def test_a_static_member_keeps_its_membership_until_its_session_expires():
    group = Conversation()
    a = group.joined(group.join(name="a", instance_id="ia"))
    group.sync(a, {a.member_id: b"A"}, instance_id="ia")
    b = group.join(name="b", rebalance_timeout_ms=3_000)
    group.wait(2_000)
    assert b not in group.answers
    group.wait(28_001)
    assert ErrorCode.UNKNOWN_MEMBER_ID is group.heartbeat(a, instance_id="ia")


def test_a_static_leader_that_restarts_before_it_syncs_starts_a_rebalance():
    group = Conversation()
    first = group.join(name="a", instance_id="i")
    a = group.joined(first)
    waiting = group.join(name="b")
    group.join(a.member_id, instance_id="i")
    b = group.joined(waiting)
    group.sync(a, instance_id="i")
    again = group.join(name="a", instance_id="i")
    assert again not in group.answers, "the leader would assign partitions to the old id"
    group.join(b.member_id)
    assert group.joined(again).generation_id == 3


def test_a_static_member_can_be_removed_by_its_instance_id():
    group = Conversation()
    a = group.joined(group.join(name="a", instance_id="ia"))
    group.sync(a, {a.member_id: b"A"}, instance_id="ia")
    assert ErrorCode.UNKNOWN_MEMBER_ID is group.leave("", "other")
    assert NONE is group.leave("", "ia")
    assert group.current.state == "Empty"


def test_a_static_member_is_fenced_even_if_writing_its_replacement_failed():
    """The log may have the new id, and then commits of the old one would belong to an unknown member."""
    group = Conversation(is_prompt=False)
    a = group.joined(group.join(name="a", instance_id="ia"))
    group.sync(a, {a.member_id: b"A"}, instance_id="ia")
    group.commit_log()
    again = group.join(name="a", instance_id="ia", version=9)
    group.refuse_writes(ErrorCode.COORDINATOR_NOT_AVAILABLE)
    assert ErrorCode.COORDINATOR_NOT_AVAILABLE is group.code(again)
    assert ErrorCode.FENCED_INSTANCE_ID is group.heartbeat(a, instance_id="ia")
    again = group.join(name="a", instance_id="ia", version=9)
    group.commit_log()
    assert group.synced(group.sync(group.joined(again), instance_id="ia")).assignment == b"A"


# ---- the next coordinator


def test_the_next_coordinator_continues_the_group():
    group = Conversation()
    members = group.stable("a", "b")
    group.commit(7, members["a"].member_id, 2, metadata="note")
    group = group.successor()
    assert (group.current.state, group.current.generation_id, group.offset()) == ("Stable", 2, 7)
    assert NONE is group.heartbeat(members["a"])
    again = group.joined(group.join(members["b"].member_id))
    assert group.synced(group.sync(again)).assignment == b"b"
    group.wait(6_000)
    group.heartbeat(members["a"])
    group.wait(6_000)
    assert ErrorCode.REBALANCE_IN_PROGRESS is group.heartbeat(members["a"]), "b sent no heartbeat to this coordinator"


def test_the_next_coordinator_repeats_an_unfinished_rebalance():
    group = Conversation()
    a = group.stable("a")["a"]
    group.join(name="b")
    again = group.joined(group.join(a.member_id))
    group = group.successor()
    assert ErrorCode.ILLEGAL_GENERATION is group.heartbeat(again)
    assert group.joined(group.join(a.member_id)).generation_id == 2


def test_the_next_coordinator_knows_static_members():
    group = Conversation()
    a = group.joined(group.join(name="a", instance_id="ia"))
    group.sync(a, {a.member_id: b"A"}, instance_id="ia")
    again = group.joined(group.join(name="a", instance_id="ia", version=9))
    group = group.successor()
    assert NONE is group.heartbeat(again, instance_id="ia")
    assert ErrorCode.FENCED_INSTANCE_ID is group.heartbeat(a, instance_id="ia")


def test_the_next_coordinator_knows_an_empty_groups_generation_and_when_it_became_empty():
    group = Conversation()
    a = group.stable("a")["a"]
    group.commit(3, a.member_id, 1)
    group.wait(5_000)
    group.leave(a.member_id)
    current = group.successor().current
    assert (
        current.state, current.generation_id, current.protocol_type, current.state_since_ms,
    ) == ("Empty", 2, "consumer", START_MS + 5_000)  # fmt: skip


def test_a_record_with_a_duplicate_member_loads_without_it():
    twice = GroupMetadataValue("consumer", 3, "range", "m", 0, [MemberMetadata("m", "i"), MemberMetadata("m", "j")])
    same = GroupMetadataValue("consumer", 4, "range", "m", 0, [MemberMetadata("m", "i"), MemberMetadata("n", "i")])
    for value in (twice, same):
        group = Conversation()
        group.log.append(group_record("g", value))
        assert [member.member_id for member in group.successor().current.members] == ["m"]
