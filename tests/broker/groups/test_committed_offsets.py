"""Committed offsets: when they take effect, how long they are kept, and which deletions remove them."""

import time
from uuid import UUID

import pytest
from msgspec import structs

from broker.groups.offsets import CommittedOffset, OffsetsToCommit, TopicPartition
from broker.groups.records import OffsetRecord
from tests.broker.groups.conversation import SUBSCRIBED_TO_T, Conversation
from wire.errors import ErrorCode

NONE = ErrorCode.NONE
DAY_MS = 24 * 3_600_000
T0, U0 = TopicPartition("t", 0), TopicPartition("u", 0)


def expire_offsets(group: Conversation) -> None:
    group.core.offsets.expire(list(group.core.groups), group.now)
    group.carry_out()


def test_a_commit_is_answered_and_visible_once_the_log_has_committed_it():
    group = Conversation(is_prompt=False)
    call = group.commit(5)
    assert group.offset() is None
    assert call not in group.answers
    group.commit_log()
    assert (group.offset(), group.code(call)) == (5, NONE)


def test_a_commit_that_the_log_refuses_changes_nothing():
    group = Conversation(is_prompt=False)
    group.commit(5)
    group.commit_log()
    call = group.commit(6)
    group.refuse_writes(ErrorCode.COORDINATOR_NOT_AVAILABLE)
    assert (group.offset(), group.code(call)) == (5, ErrorCode.COORDINATOR_NOT_AVAILABLE)


def test_a_commit_in_doubt_takes_effect_when_the_log_commits_it():
    group = Conversation(is_prompt=False)
    call = group.commit(5)
    group.in_doubt[0].failed(ErrorCode.COORDINATOR_NOT_AVAILABLE, group.now)
    group.carry_out()
    assert None is group.offset()
    group.commit_log()
    assert group.offset() == group.successor().offset() == 5
    assert ErrorCode.COORDINATOR_NOT_AVAILABLE is group.code(call), "the answer was sent before"


def test_commits_take_effect_in_the_order_of_the_log():
    group = Conversation(is_prompt=False)
    for offset in (5, 7, 6):
        group.commit(offset)
    group.commit_log(2)
    assert group.offset() == 7
    group.commit_log()
    assert group.offset() == group.successor().offset() == 6


def test_a_commit_with_too_much_metadata_is_refused():
    group = Conversation(offset_metadata_bytes_max=4)
    assert ErrorCode.OFFSET_METADATA_TOO_LARGE is group.code(group.commit(5, metadata="five!"))
    assert group.core.groups == {}
    assert NONE is group.code(group.commit(5, metadata="four"))


def test_a_commit_for_a_generation_of_an_unknown_group_is_refused():
    group = Conversation()
    assert ErrorCode.GROUP_ID_NOT_FOUND is group.code(group.commit(1, "m", 3))
    assert group.core.groups == {}


# ---- retention


def test_the_retention_of_offsets_starts_when_the_last_member_leaves():
    group = Conversation(offsets_retention_ms=7 * DAY_MS)
    a = group.stable("a")["a"]
    group.commit(3, a.member_id, 1)
    group.now_ms += 30 * DAY_MS  # the member has nothing new to commit
    expire_offsets(group)
    assert group.offset() == 3
    group.leave(a.member_id)
    group.now_ms += 7 * DAY_MS - 1
    expire_offsets(group)
    assert group.offset() == group.successor().offset() == 3
    group.now_ms += 1
    expire_offsets(group)
    assert (group.core.groups, group.successor().core.groups) == ({}, {})


@pytest.mark.parametrize(
    ("needs_memory", "idle_days", "file", "is_kept"),
    [
        (False, 3_650, {}, True),
        (False, 3_650, {"offsets.retention.minutes": "10080"}, True),  # what a node of 0.14.0 states
        (True, 6, {}, True),
        (True, 7, {}, False),
        (True, 7, {"offsets.retention.minutes": "60"}, False),
        (True, 6, {"offsets.retention.minutes": "60"}, True),
        (True, 29, {"offsets.retention.minutes": "43200"}, True),
    ],
)
def test_l10_by_default_offsets_expire_only_for_memory_and_after_a_week(needs_memory, idle_days, file, is_kept):
    group = Conversation()
    group.commit(3)
    group.image = structs.replace(group.image, file_defaults={2: file})
    group.now_ms += idle_days * DAY_MS
    group.core.offsets.expire(["g"], group.now, needs_memory=needs_memory)
    group.carry_out()
    assert group.offset() == (3 if is_kept else None)


def test_offsets_expire_by_the_longest_retention_of_all_files_once_those_are_known():
    group = Conversation(offsets_retention_ms=DAY_MS)
    a = group.stable("a")["a"]
    group.commit(3, a.member_id, 1)
    group.leave(a.member_id)
    group.now_ms += 2 * DAY_MS
    for files, expected in (
        ({}, 1),
        ({2: {"offsets.retention.minutes": "2881"}}, 1),
        ({2: {"offsets.retention.minutes": "2880"}}, 0),
    ):
        group.image = structs.replace(group.image, file_defaults=files)
        expire_offsets(group)
        assert len(group.core.groups) == expected


def test_without_members_the_retention_of_each_offset_starts_at_its_commit():
    group = Conversation(offsets_retention_ms=DAY_MS)
    group.commit(3)
    group.now_ms += DAY_MS - 1
    group.commit(4, topic="u")
    group.now_ms += 1
    expire_offsets(group)
    assert (group.offset(), group.offset("u")) == (None, 4)
    assert (group.successor().offset(), group.successor().offset("u")) == (None, 4)


def test_offsets_of_topics_that_members_no_longer_subscribe_to_expire():
    group = Conversation(offsets_retention_ms=DAY_MS)
    a = group.stable("a")["a"]
    group.commit(3, a.member_id, 1)
    group.commit(4, a.member_id, 1, topic="u")
    group.now_ms += DAY_MS
    expire_offsets(group)
    assert (group.offset(), group.offset("u")) == (3, None)


def test_a_commit_with_the_longest_retention_is_stored_and_never_expires():
    group = Conversation(offsets_retention_ms=DAY_MS)
    group.commit(3, retention_ms=2**63 - 1)
    group = group.successor()
    group.now_ms += 100_000 * DAY_MS
    expire_offsets(group)
    assert group.offset() == 3


def test_a_commit_may_set_its_own_retention():
    group = Conversation()
    group.commit(3, retention_ms=1_000)
    group = group.successor()
    group.now_ms += 999
    expire_offsets(group)
    assert group.offset() == 3
    group.now_ms += 1
    expire_offsets(group)
    assert None is group.offset()


def test_a_topics_offsets_are_deleted_with_it():
    group = Conversation()
    group.commit(3)
    group.commit(4, topic="u")
    group.delete_topic("t")
    for coordinator in (group, group.successor()):
        assert (coordinator.offset(), coordinator.offset("u")) == (None, 4)


def test_an_expired_offset_is_not_deleted_while_a_new_commit_is_in_doubt():
    """The deletion would follow the commit in the log, and remove an offset that was acknowledged."""
    group = Conversation(offsets_retention_ms=DAY_MS)
    group.commit(3)
    group.now_ms += 2 * DAY_MS
    group.is_prompt = False
    call = group.commit(7)
    expire_offsets(group)
    group.commit_log()
    assert (group.code(call), group.offset(), group.successor().offset()) == (NONE, 7, 7)
    group.now_ms += 2 * DAY_MS
    expire_offsets(group)
    group.commit_log()
    assert None is group.offset()


@pytest.mark.parametrize("is_late", [False, True])
def test_s17_a_commit_in_doubt_is_deleted_with_its_topic(is_late):
    group = Conversation(is_prompt=False)
    group.commit(7)
    group.commit(4, topic="u")
    if is_late:
        group.in_doubt[0].failed(ErrorCode.COORDINATOR_NOT_AVAILABLE, group.now)
    group.delete_topic("t")
    group.commit_log()
    for coordinator in (group, group.successor()):
        assert (coordinator.offset(), coordinator.offset("u")) == (None, 4)


def test_s17_a_commit_for_a_new_topic_of_the_same_name_stays_when_the_old_offsets_are_deleted():
    """The commit comes before the coordinator has deleted this group's offsets of the old topic."""
    group = Conversation()
    group.commit(3)
    group.commit(4, topic="u")
    group.core.offsets.forget_topics(["t"])
    call = group.commit(1)
    group.forget_deleted()
    assert (group.code(call), group.offset(), group.successor().offset()) == (NONE, 1, 1)


def test_s17_a_consumer_of_a_new_topic_of_the_same_name_does_not_get_the_old_offset():
    """Neither before the coordinator deletes this group's old offsets, nor while that deletion is in doubt."""
    group = Conversation(is_prompt=False)
    group.commit(3)
    group.commit(4, topic="u")
    group.commit_log()
    group.core.offsets.forget_topics(["t"])
    assert (group.offset(), group.offset("u")) == (None, 4)
    group.carry_out()
    assert (group.offset(), group.offset("u")) == (None, 4)
    group.commit_log()
    assert (group.successor().offset(), group.successor().offset("u")) == (None, 4)


@pytest.mark.parametrize("is_in_doubt", [False, True])
@pytest.mark.parametrize("new_offset", [None, 1])
def test_s17_the_refused_tombstones_of_a_deleted_topic_are_written_again(is_in_doubt, new_offset):
    """They delete neither an offset of another topic, nor a commit for a new topic of the same name."""
    group = Conversation(is_prompt=False)
    group.commit(4, topic="u")
    group.commit(7)
    group.commit_log(1 if is_in_doubt else 2)
    group.is_full = True
    group.delete_topic("t")
    group.commit_log()
    assert group.offset() is None
    group.is_full = False
    if new_offset is not None:
        group.commit(new_offset)
    group.core.offsets.repeat_tombstones(["g"], group.now)
    group.carry_out()
    group.commit_log()
    assert not group.core.offsets.owed_tombstones
    for coordinator in (group, group.successor()):
        assert (coordinator.offset(), coordinator.offset("u")) == (new_offset, 4)


def test_a_deleted_topic_changes_only_groups_with_offsets_of_it():
    group = Conversation()
    group.commit(3)
    group.core.offsets.forget_topics(["u"])
    assert not group.core.offsets.forget_deleted(1)
    group.core.offsets.forget_topics(["t"])
    assert group.core.offsets.forget_deleted(1)
    group.carry_out()
    group.core.offsets.forget_topics(["t"])
    assert not group.core.offsets.forget_deleted(1)


@pytest.mark.ci
def test_deleting_many_offsets_while_many_are_committed_takes_linear_time():
    """With 5,000 of each it takes seconds if each deletion searches all commits in doubt."""
    group = Conversation(is_prompt=False)
    old, current = ({TopicPartition(topic, n): CommittedOffset(1) for n in range(5_000)} for topic in "tu")
    for call, offsets in enumerate((old, current), start=100):
        group.core.offsets.commit(call, OffsetsToCommit("g", "", None, -1, offsets), group.now)
    group.carry_out()
    group.commit_log()
    group.delete_topic("t")
    group.core.offsets.commit(102, OffsetsToCommit("g", "", None, -1, current), group.now)
    group.carry_out()
    began_s = time.process_time()
    group.commit_log()
    assert time.process_time() - began_s < 1.0
    assert (group.offset(), group.offset("u")) == (None, 1)


def test_the_next_coordinator_deletes_offsets_of_a_topic_that_was_deleted_meanwhile():
    group = Conversation()
    group.commit(3)
    group.commit(4, topic="gone")
    group = group.successor()
    assert (group.offset(), group.offset("gone")) == (3, None)


# ---- deletion


def test_a_group_without_members_can_be_deleted_for_good():
    group = Conversation()
    a = group.stable("a")["a"]
    group.commit(3, a.member_id, 1)
    assert ErrorCode.NON_EMPTY_GROUP is group.code(group.delete_group())
    group.leave(a.member_id)
    assert NONE is group.code(group.delete_group())
    assert (group.core.groups, group.successor().core.groups) == ({}, {})
    assert ErrorCode.GROUP_ID_NOT_FOUND is group.code(group.delete_group())


def test_a_group_refuses_commits_and_members_while_it_is_deleted():
    group = Conversation(is_prompt=False)
    group.commit(3)
    group.commit_log()
    deleting = group.delete_group()
    for call in (group.commit(4), group.join(name="a")):
        assert ErrorCode.COORDINATOR_NOT_AVAILABLE is group.code(call)
    group.commit_log()
    assert (group.code(deleting), group.core.groups) == (NONE, {})


def test_a_deletion_that_the_log_refuses_changes_nothing():
    group = Conversation(is_prompt=False)
    group.commit(3)
    group.commit_log()
    deleting = group.delete_group()
    group.refuse_writes(ErrorCode.COORDINATOR_NOT_AVAILABLE)
    assert ErrorCode.COORDINATOR_NOT_AVAILABLE is group.code(deleting)
    group.commit(4)
    group.commit_log()
    assert group.offset() == 4


def test_a_commit_after_a_deletion_in_doubt_is_kept():
    group = Conversation(is_prompt=False)
    group.commit(3)
    group.commit_log()
    group.delete_group()
    group.in_doubt[0].failed(ErrorCode.COORDINATOR_NOT_AVAILABLE, group.now)
    group.carry_out()
    group.commit(4)
    group.commit_log()
    assert group.offset() == group.successor().offset() == 4


@pytest.mark.parametrize(("topic", "code"), [("t", ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC), ("u", NONE)])
def test_offsets_of_subscribed_topics_are_not_deleted(topic, code):
    group = Conversation()
    a = group.stable("a")["a"]
    group.commit(3, a.member_id, 1, topic=topic)
    assert code is group.code(group.delete_offsets(TopicPartition(topic, 0)))
    assert group.offset(topic) == group.successor().offset(topic) == (None if code is NONE else 3)


def test_offsets_of_a_group_with_members_of_another_protocol_type_are_not_deleted():
    group = Conversation()
    group.stable("a", protocol_type="connect", protocols={"x": SUBSCRIBED_TO_T})
    assert ErrorCode.NON_EMPTY_GROUP is group.code(group.delete_offsets(T0))


def test_deleting_offsets_needs_a_known_group_but_no_offset():
    group = Conversation()
    assert ErrorCode.GROUP_ID_NOT_FOUND is group.code(group.delete_offsets(T0))
    group.commit(3)
    assert NONE is group.code(group.delete_offsets(U0))


@pytest.mark.parametrize(("pending_id", "offset"), [(UUID(int=1), None), (UUID(int=ord("t")), 7)])
def test_s17_an_open_transaction_commits_only_an_offset_of_the_present_topic(pending_id, offset):
    group = Conversation()
    store = group.core.offsets
    store.load(OffsetRecord("g", T0, CommittedOffset(5, topic_id=UUID(int=1))), group.now)
    store.load_pending(OffsetRecord("g", T0, CommittedOffset(7, topic_id=pending_id)), 9, group.now)
    store.repeat_tombstones(["g"], group.now)
    group.carry_out()
    store.end_transaction(9, commits=True)
    assert group.offset() == offset
