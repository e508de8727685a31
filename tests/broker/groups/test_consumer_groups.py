"""Groups of KIP-848: each partition gets an owner (G3) and never a second one (G1), and commits follow it (G2)."""

from functools import partial

import pytest
from msgspec import structs

from broker.groups.consumer.heartbeats import Heartbeat, Matches
from broker.groups.group import GroupState
from broker.groups.offsets import CommittedOffset, OffsetsToCommit, TopicPartition
from tests.broker.groups.consumer_conversation import Consumer, conversation, fail_over, settle
from tests.broker.groups.conversation import image_with
from wire.errors import ErrorCode
from wire.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest

ALL = "t0 t1 t2 t3"
STALE = ErrorCode.STALE_MEMBER_EPOCH


@pytest.fixture
def group():
    return conversation()


@pytest.fixture
def a(group):
    member = Consumer(group, "a")
    assert member.step() == ALL
    return member


@pytest.fixture
def b(group, a):
    """It waits for half of the partitions, which `a` has been asked to give up."""
    member = Consumer(group, "b")
    assert (member.step(), a.step()) == ("", "t0 t1")
    return member


def test_a_partition_moves_when_its_owner_has_let_go(group, a, b):
    epoch = a.epoch
    assert (a.step(), a.step("t0 t1 t3"), a.epoch) == ("t0 t1", "t0 t1", epoch)
    assert (b.step(), b.answer.heartbeat_interval_ms, group.current.state) == ("", 500, GroupState.RECONCILING)
    a.step("t0 t1")
    assert (b.step(), b.answer.heartbeat_interval_ms, group.current.state) == ("t2 t3", 5_000, GroupState.STABLE)
    assert epoch < a.epoch == b.epoch


def test_a_settled_member_costs_no_write_and_gets_its_assignment_only_if_it_asks(group, a):
    written = len(group.log)
    a.step()
    assert None is a.answer.assignment
    a.step(ALL, **a.fields)
    assert a.answer.assignment is not None
    assert len(group.log) == written


@pytest.mark.parametrize(
    "news",
    [
        {"topic_partitions": []},
        {"subscribed_topic_names": ["u"]},
        {"subscribed_topic_regex": "u"},
        {"server_assignor": "range"},
        {"rack_id": "r"},
        {"rebalance_timeout_ms": 1},
        {"instance_id": "i"},
        {"member_epoch": 1},
        {"member_epoch": -1},
        {"member_id": "b"},
    ],
    ids=str,
)
def test_only_a_heartbeat_without_news_takes_the_short_way(group, a, news):
    settle(a)
    quiet = Heartbeat(ConsumerGroupHeartbeatRequest("g", "a", a.epoch), "c", "/h")
    renew = partial(group.core.consumers.renew, now=group.now)
    group.core.consumers.heartbeat(0, quiet, group.now)
    renewed = renew(quiet)
    assert group.core.effects.take_answers() == [(0, renewed)]
    assert None is renew(quiet._replace(request=structs.replace(quiet.request, **news)))
    assert [renew(quiet._replace(client_id="d")), renew(quiet._replace(client_host="/i"))] == [None, None]
    group.image = image_with(2, t=5)
    assert None is renew(quiet)


def test_the_pause_after_an_assignment_grows_with_the_distinct_subscriptions():
    def pause_ms(names_of):
        group = conversation()
        for number in range(20):
            Consumer(group, f"m{number}", subscribed_topic_names=["t", *names_of(number)]).send()
        group.wait(1_000)
        Consumer(group, "assigned").step()
        began_ms, late = group.now_ms, Consumer(group, "late")
        while late.step() == "" and group.current.state is GroupState.ASSIGNING:
            assert group.now_ms - began_ms < 1_000
        return group.now_ms - began_ms

    assert pause_ms(lambda _: [f"n{at}" for at in range(500)]) == 10
    assert pause_ms(lambda number: [f"n{number + at}" for at in range(500)]) == 105


def test_a_member_that_leaves_frees_its_partitions_at_once(group, a, b):
    a.step(member_epoch=-1)
    assert (a.epoch, b.step()) == (-1, ALL)
    b.step(member_epoch=-1)
    assert GroupState.EMPTY is group.current.state
    assert group.code(group.delete_group()) == ErrorCode.NONE
    assert (group.core.groups, {*dict(group.log).values()}) == ({}, {None})


@pytest.mark.parametrize(("sends_heartbeats", "removed_ms"), [(False, 45_000), (True, 30_000)])
@pytest.mark.parametrize("fails_over", [False, True])
def test_a_member_that_does_not_let_go_is_removed(group, a, b, sends_heartbeats, removed_ms, fails_over):
    if not sends_heartbeats:
        settle(a, b)
    if fails_over:
        group = fail_over(group, a, b)
    for _ in range(removed_ms // 1_000 - 1):
        group.wait(990 if sends_heartbeats else 995)
        assert b.step() != ALL
        assert (a.beat() if sends_heartbeats else a.commit("t0")) == ErrorCode.NONE
    group.wait(1_000)
    assert (b.step(), a.beat(), a.commit("t0")) == (ALL, ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.UNKNOWN_MEMBER_ID)


def test_only_the_epoch_before_a_lost_answer_is_accepted(group, a, b):
    fenced, old = ErrorCode.FENCED_MEMBER_EPOCH, a.epoch
    a.send("t0 t1")
    assert [a.beat(), a.beat(ALL), a.beat("t0", member_epoch=old + 5)] == [fenced] * 3
    Consumer(group, "c", "u").step()
    a.send("t0 t1")  # this answer, with yet another epoch, is lost too
    assert (a.step("t0 t1"), a.epoch) == ("t0 t1", old + 2)
    a.step()
    assert a.beat("t0", member_epoch=old) == fenced, "a late copy, since the member has shown its new epoch"
    assert a.step(member_epoch=0) == "t0 t1"


def test_a_commit_counts_for_what_the_member_has_held_since_its_epoch(group, a, b):
    old = a.epoch
    assert a.commit("t3") == ErrorCode.NONE
    a.step("t0 t1")
    assert a.commit("t3", old) == STALE
    b.step()
    assert [a.commit("t0", old), a.commit("t3", old), a.commit("t0", a.epoch + 1)] == [ErrorCode.NONE, STALE, STALE]
    assert [a.commit("u0"), a.commit("u0", old)] == [ErrorCode.NONE, STALE], "the group does not assign this topic"
    b.step(member_epoch=-1)
    assert a.step() == ALL
    group = fail_over(group, a)
    assert [a.commit("t0", old), a.commit("t3", old), a.commit("t3")] == [ErrorCode.NONE, STALE, ErrorCode.NONE]
    assert group.code(group.commit(1)) == ErrorCode.UNKNOWN_MEMBER_ID
    errors = [group.current.fetch_error(*one) for one in (("a", a.epoch), (None, -1), ("a", old), ("b", a.epoch))]
    assert errors == [ErrorCode.NONE, ErrorCode.NONE, STALE, ErrorCode.UNKNOWN_MEMBER_ID]


def test_the_present_epoch_commits_the_partitions_of_others_unless_it_is_in_a_transaction(group, a, b):
    def commit(member, offset):
        offsets = dict.fromkeys([TopicPartition("t", 0), TopicPartition("t", 3)], CommittedOffset(offset))
        asked = OffsetsToCommit("g", member.member_id, None, member.epoch, offsets, None)
        group.core.offsets.commit(-offset, asked, group.now)
        group.carry_out()
        assert group.answers[-offset] == dict.fromkeys(offsets, ErrorCode.NONE)
        assert [group.successor().offset(*one) for one in offsets] == [offset, offset], "what succeeds is stored"
        return group.current.commit_error(asked, in_transaction=True)

    assert [commit(b, 1), commit(a, 2)] == [STALE, ErrorCode.NONE]
    a.step("t0 t1")
    assert commit(a, 3) == STALE, "the partition is on its way"
    b.step()
    assert [commit(b, 4), commit(a, 5)] == [STALE, STALE]


def test_a_static_member_hands_its_partitions_to_its_next_process(group, a):
    first, second = (Consumer(group, name, instance_id="i") for name in ("first", "second"))
    assert settle(a, first) == ["t0 t1", "t2 t3"]
    assert second.beat() == ErrorCode.UNRELEASED_INSTANCE_ID
    epoch = first.epoch
    first.step(member_epoch=-2)
    group = fail_over(group, a, first, second)
    assert (a.step(), second.step(), a.epoch, second.epoch) == ("t0 t1", "t2 t3", epoch, epoch)
    assert first.beat(member_epoch=epoch) == ErrorCode.FENCED_INSTANCE_ID
    second.step(member_epoch=-2)
    assert second.step(member_epoch=0) == "t2 t3"
    assert group.leave("", "i") == ErrorCode.NONE, "as an administrator removes it"
    assert a.step() == ALL


def test_a_static_member_that_is_away_holds_up_no_other(group):
    away = Consumer(group, "away", instance_id="i")
    away.step()
    away.step(member_epoch=-2)
    assert Consumer(group, "b").step() == "t2 t3"


@pytest.mark.ci
def test_the_assignment_follows_subscriptions_and_topics(group, a):
    assert (a.step(subscribed_topic_names=["u", "v"]), a.step("")) == ("", "u0 u1")
    group.image = image_with(2, u=3, v=1)
    assert a.step() == "u0 u1 u2 v0"
    group.image = image_with(3, U=1, v=1)  # `u` is created again
    group = fail_over(group, a)
    assert (a.step(), a.step("v0")) == ("v0", "U0 v0")


def test_the_assignor_of_most_members_counts(group):
    members = [Consumer(group, name, "tu", server_assignor="range") for name in "abc"]
    assert settle(*members) == ["t0 t1 u0", "t2 u1", "t3"]
    for member in members[:2]:
        member.step(server_assignor="uniform")
    assert [len(one.split()) for one in settle(*members)] == [2, 2, 2]


def test_a_new_match_of_a_pattern_is_divided_at_once_among_those_who_may_see_it(group):
    a, b = members = [Consumer(group, name, "", subscribed_topic_regex=".") for name in "ab"]
    a.matches = b.matches = Matches(".", frozenset("t"), 1)
    assert settle(a, b) == ["t0 t1", "t2 t3"]
    a.matches, b.matches = Matches(".", frozenset("tu"), 2), Matches(".", frozenset("t"), 2)
    assert a.step() == "t0 t1 u0"
    settled = settle(a, b)
    assert "u0 u1" in settled[0]
    assert "u" not in settled[1]
    epoch = a.epoch
    assert (settle(a, b), a.epoch) == (settled, epoch), "members with other rights do not correct each other forever"
    group = fail_over(group, *members)
    assert group.core.consumers.pattern_of("g", "b") == "."
    for member in members:
        member.step(subscribed_topic_regex="")
    assert not [value for key, value in dict(group.log).items() if key.startswith(b"\0\x10") and value]


def test_settings_of_the_group_time_its_members(group, a):
    own = {"consumer.session.timeout.ms": "600", "consumer.assignment.interval.ms": "200"}
    group.image = structs.replace(group.image, group_configs={"g": own})
    b, c = Consumer(group, "b", "u"), Consumer(group, "c", "t")
    assert (b.step(), b.answer.heartbeat_interval_ms) == ("u0 u1", 300)
    c.step()
    assert (a.step(), group.current.state) == (ALL, GroupState.ASSIGNING)
    group.wait(200)
    assert a.step() == "t0 t1"
    group.wait(600)
    assert GroupState.EMPTY is group.current.state


def test_an_answer_waits_for_the_commit_of_what_it_reveals(group, a, b):
    group.is_prompt = False
    calls = [a.send("t0 t1"), b.send()]
    assert not group.answers.keys() & calls
    successor = group.successor()
    group.commit_log()
    assert len(group.answers[calls[1]].assignment.topic_partitions) == 1
    b.group, successor.is_prompt = successor, True
    assert b.step() == "", "the next coordinator does not know that `a` has let go"


def test_a_write_that_is_refused_changes_nothing(group, a, b):
    def facts():
        current = group.current
        return current.state, current.generation_id, list(current.members), dict(current.members.holders)

    before, group.is_full = facts(), True
    refused = [
        a.beat("t0 t1"),
        a.beat(member_epoch=-1),
        Consumer(group, "c").beat(),
        b.beat(group_id="h", member_epoch=0),
    ]
    assert refused == [ErrorCode.COORDINATOR_NOT_AVAILABLE] * 4
    assert ({*facts()[2]}, facts()[:2], facts()[3], [*group.core.groups]) == (
        {*before[2]},
        before[:2],
        before[3],
        ["g"],
    )
    assert b.beat() == ErrorCode.NONE, "members go on with what they have"
    group.wait(60_000)
    group.is_full = False
    group.wait(45_000)
    assert GroupState.EMPTY is group.current.state, "a removal that was refused is tried again"


@pytest.mark.ci
@pytest.mark.parametrize("refuses_repairs", [False, True])
def test_any_beginning_of_the_log_makes_a_group_that_settles(group, a, b, refuses_repairs):
    """As when a new coordinator has only the first batches of a write."""
    first, second = (Consumer(group, name, "tu", instance_id="i") for name in ("first", "second"))
    settle(a, b, first)
    first.step(member_epoch=-2)
    b.step(member_epoch=-1)
    settle(a, second)
    whole = group.log
    for end in range(len(whole) + 1):
        group.log = whole[:end]
        successor = group.successor(refuses_repairs=refuses_repairs)
        survivor = Consumer(successor, "z", "tu")
        for _ in range(2):
            survivor.step()
            successor.wait(30_000)
        assert settle(survivor) == ["t0 t1 t2 t3 u0 u1"]
        survivor.step(member_epoch=-1)
        successor.delete_group()
        assert {*dict(successor.log).values()} == {None}


def test_of_two_holders_in_the_log_the_earlier_one_keeps_the_partition(group, a, b):
    held = [record for record in group.log if record.key == b"\0\x08\0\1g\0\1a"][-1]
    settle(a, b)
    group.log.append(held)
    group = fail_over(group, a, b)
    assert (b.step(), len(group.current.assignment_of("a"))) == ("", 4)


def test_an_assignment_that_was_corrected_is_stored_with_the_next_write_that_the_log_takes(group, a, b):
    held = [record for record in group.log if record.key == b"\0\x08\0\1g\0\1a"][-1]
    settle(a, b)
    group.log.append(held)
    a.group = group = group.successor(refuses_repairs=True)
    group.is_full = True
    assert a.beat(member_epoch=-1) == ErrorCode.COORDINATOR_NOT_AVAILABLE
    group.is_full = False
    a.step(member_epoch=-1)
    assert group.successor().current.assignment_of("b") == []
    b.group = group
    assert b.step() == ALL
    Consumer(group, "c", "u").step()
    assert len(group.successor().current.assignment_of("b")) == 4, "the repair is not written again"


@pytest.mark.parametrize(
    ("fields", "code"),
    [
        *(({name: ""}, ErrorCode.INVALID_REQUEST) for name in ("group_id", "member_id", "instance_id", "rack_id")),
        ({"member_id": "\ufffd" * 11_000}, ErrorCode.INVALID_REQUEST),
        ({"member_epoch": -2}, ErrorCode.INVALID_REQUEST),
        ({"member_epoch": -3}, ErrorCode.INVALID_REQUEST),
        ({"rebalance_timeout_ms": -2}, ErrorCode.INVALID_REQUEST),
        ({"rebalance_timeout_ms": -1, "topic_partitions": None}, ErrorCode.FENCED_MEMBER_EPOCH),
        ({"topic_partitions": None}, ErrorCode.INVALID_REQUEST),
        ({"subscribed_topic_names": None}, ErrorCode.INVALID_REQUEST),
        ({"subscribed_topic_names": ["x" * 30_000] * 40}, ErrorCode.INVALID_REQUEST),
        ({"server_assignor": "sticky"}, ErrorCode.UNSUPPORTED_ASSIGNOR),
        ({"member_epoch": 3}, ErrorCode.UNKNOWN_MEMBER_ID),
    ],
)
def test_a_refused_heartbeat_leaves_nothing(group, fields, code):
    assert (Consumer(group, "a").beat(**fields), group.core.groups, group.log) == (code, {}, [])


def test_a_group_has_limits():
    group = conversation(members_max=2, group_metadata_bytes_max=1)
    a, b, full = Consumer(group, "a", "tu"), Consumer(group, "b", "tu"), ErrorCode.GROUP_MAX_SIZE_REACHED
    assert [a.beat(), Consumer(group, "c", "u").beat(), b.beat()] == [ErrorCode.NONE, full, ErrorCode.NONE]
    assert [Consumer(group, "c", "tu").beat(), a.beat(member_epoch=0)] == [full, ErrorCode.NONE]


def test_offsets_expire_from_the_time_at_which_the_last_member_left(group, a):
    week_ms = group.settings.offsets_retention_ms
    a.commit("t0")
    group.wait(10_000)
    a.step(member_epoch=-1)
    group.wait(week_ms - 1_000)
    group = fail_over(group)
    for kept in (1, None):
        group.core.offsets.expire(["g"], group.now)
        group.carry_out()
        assert group.offset() == kept
        group.wait(1_000)
    assert group.core.groups == {}
