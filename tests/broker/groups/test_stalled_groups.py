"""A group says why it rebalances, which member has expired, and which members it waits for."""

import asyncio

from structlog.testing import capture_logs

from broker.groups import rebalance_log
from broker.groups.group import Cause, Event, GroupNote
from tests.broker.groups.consumer_conversation import Consumer, conversation, settle
from tests.broker.groups.conversation import Conversation, image_with


def notes_of(group: Conversation) -> list[tuple[str, str | None]]:
    notes = []
    group.core.context.on_note = lambda note: notes.append((note.reason, note.member and note.member.member_id[0]))
    return notes


def awaited(group: Conversation) -> dict[str, str]:
    return {one.member_id[0]: step for one in group.current.members if (step := group.current.awaited_step(one))}


def test_a_classic_group():
    group = Conversation()
    joined = group.stable("a", "b", "c")
    notes = notes_of(group)
    assert awaited(group) == {}
    group.leave(joined["c"].member_id)
    call = group.join(joined["a"].member_id)
    assert awaited(group) == {"b": "JOIN"}
    group.wait(10_000)
    assert awaited(group) == {"a": "ASSIGN"}
    group.sync_all({"a": group.joined(call)})
    group.join(name="d")
    assert notes == [(Cause.LEFT, "c"), (Event.SESSION, "b"), (Cause.JOINED, "d")]
    for _ in range(6):
        group.heartbeat(group.joined(call))
        group.wait(5_000)
    assert notes[3:] == [(Event.REBALANCE, "a")]


def test_an_unused_member_id_delays_a_rebalance_only_briefly_and_stays_valid():
    group = Conversation()
    leader_id = group.stable("a")["a"].member_id
    unused_id = group.joined(group.join(version=4)).member_id
    call = group.join(leader_id)
    assert call not in group.answers
    group.wait(3_000)
    assert len(group.joined(call).members) == 1
    group.join(unused_id, version=4)
    assert len(group.current.members) == 2


def test_a_group_of_kip_848():
    group = conversation()
    notes = notes_of(group)
    first, second = Consumer(group, "a"), Consumer(group, "b")
    settle(first)
    group.is_full = True
    assert second.beat(), "a change that is undone is not logged"
    group.is_full = False
    second.step()
    assert awaited(group) == {"a": "REVOKE"}
    first.step()
    assert awaited(group) == {"a": "REVOKE"}
    group.wait(30_000)
    assert awaited(group) == {"b": "HEARTBEAT"}
    settle(second)
    group.image = image_with(2, t=5)
    settle(second)
    assert awaited(group) == {}
    expiry = [(Event.REVOCATION, "a"), (Cause.EXPIRED, "a")]
    assert notes == [(Cause.JOINED, "a"), (Cause.JOINED, "b"), *expiry, (Cause.TOPICS, None)]


async def test_no_group_floods_the_log_or_hides_another():
    log = rebalance_log.RebalanceLog(asyncio.get_running_loop())
    with capture_logs() as lines:
        for name in [*["loud"] * 1000, *map(str, range(1000))]:
            log.write(GroupNote(name, Cause.JOINED, client_reason="x" * 30_000))
        log.end_period()
        log.write(GroupNote("loud", Event.SESSION))
    assert [line["group"] for line in lines[:11]] == [*["loud"] * 10, "0"]
    assert len(lines[0]["client_reason"]) == 255
    assert [line["event"] for line in lines[300:]] == ["group events left out", "member expired"]
    assert (lines[300]["count"], lines[300]["groups"]["loud"]) == (1700, 990)
