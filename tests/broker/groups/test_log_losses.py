"""A commit from before a log loss moves back to the loss offset, once, and no other commit moves (G4)."""

import pytest
from msgspec import UNSET, structs

from broker.groups.log_losses import STALE_POSITIONS_MS, LogLoss, Move
from broker.groups.offsets import CommittedOffset, OffsetsToCommit, TopicPartition
from broker.groups.records import offset_record, read_record
from broker.producer import Producer
from tests.broker.groups.consumer_conversation import Consumer, settle
from tests.broker.groups.conversation import Conversation
from wire.errors import ErrorCode

T0 = TopicPartition("t", 0)
PRODUCER = Producer(7, 0)


def lose_records(group: Conversation, *leader_epochs: int, forks=UNSET) -> None:
    """Let the metadata know these log losses of t-0."""
    topic = structs.replace(group.image.topic("t"), cut_epochs={0: leader_epochs}, forks=forks)
    group.image = structs.replace(group.image, topics={**group.image.topics, topic.topic_id: topic})


def answer(group: Conversation, loss_offsets: dict[int, int]) -> list[Move]:
    """Do what the driver does with the leader's loss offsets, which are given by their leader epoch."""
    moves, log_losses = [], group.core.offsets.log_losses
    log_losses.on_move = moves.append
    known = {LogLoss(group.image.topic_ids["t"], 0, epoch): offset for epoch, offset in loss_offsets.items()}
    log_losses.learn(known, group.now)
    for _ in known:
        group.core.move_to_losses("g", known, group.now)
        group.carry_out()
    return moves


def commit(group: Conversation, offset: CommittedOffset, producer: Producer | None = None) -> None:
    group.core.offsets.commit(object(), OffsetsToCommit("g", "", None, -1, {T0: offset}), group.now, producer)
    group.carry_out()


@pytest.mark.parametrize(("committed", "expected"), [(60, 20), (21, 20), (20, 20), (5, 5)])
@pytest.mark.parametrize("has_new_coordinator", [False, True])
def test_g4_a_commit_beyond_the_loss_offset_moves_back_once(committed, expected, has_new_coordinator):
    group = Conversation()
    group.commit(committed, metadata="mine")
    lose_records(group, 3)
    group = group.successor() if has_new_coordinator else group
    assert group.core.offsets.stable_offsets("g", [T0]) == {}
    assert answer(group, {3: 20}) == [Move("g", T0, committed, 20)] * (committed > 20)
    kept = group.successor().core.offsets.stable_offsets("g", [T0])[T0]
    assert (kept.offset, kept.metadata) == (expected, "mine")

    group.commit(1000)  # beyond the loss offset and the log's end, but made after the loss
    group = group.successor()
    assert answer(group, {3: 20}) == []
    assert group.offset() == 1000


def test_g4_of_several_log_losses_those_after_the_commit_count():
    early, late = Conversation(), Conversation()
    early.commit(60)
    lose_records(late, 3)
    late.commit(60)
    for group in (early, late):
        lose_records(group, 3, 5)
        answer(group, {3: 20, 5: 50})
    assert [early.offset(), late.offset()] == [20, 50]


@pytest.mark.parametrize("protocol", ["classic", "static", "consumer"])
def test_g4_a_running_member_cannot_commit_its_position_from_before_the_log_loss(protocol):
    group = Conversation()
    if protocol == "consumer":
        settle(member := Consumer(group, "a"))
        sender = ("a", member.epoch)
    else:
        joined = group.joined(group.join(instance_id="i" if protocol == "static" else None))
        group.synced(group.sync(joined, instance_id="i" if protocol == "static" else None))
        sender = (joined.member_id, joined.generation_id)
    group.commit(10, *sender)
    lose_records(group, 3)
    assert group.code(group.commit(50, *sender)) == ErrorCode.NONE  # while the leader is asked
    answer(group, {3: 20})
    for coordinator in (group, group.successor()):
        assert coordinator.code(coordinator.commit(60, *sender)) == ErrorCode.UNKNOWN_MEMBER_ID
        assert coordinator.offset() == 20


def test_g4_a_consumer_without_membership_is_known_by_the_epoch_of_its_last_record():
    group = Conversation()
    commit(group, CommittedOffset(10, leader_epoch=2))
    lose_records(group, 3)
    answer(group, {3: 20})
    stored = []
    for offset in (CommittedOffset(60, 2), CommittedOffset(15, 2), CommittedOffset(60, 3), CommittedOffset(70)):
        commit(group, offset)
        stored.append(group.offset())
    assert stored == [20, 15, 60, 70]
    group.wait(STALE_POSITIONS_MS)
    commit(group, CommittedOffset(80, 0))  # a client that never changes the epoch
    assert group.offset() == 80


@pytest.mark.parametrize("cut_epochs", [(5,), (3, 5)], ids=["take-over", "recovery and take-over"])
def test_g4_a_reader_of_the_records_that_a_take_over_has_brought_is_not_moved_again(cut_epochs):
    group = Conversation()
    commit(group, CommittedOffset(60, leader_epoch=2))
    lose_records(group, *cut_epochs, forks={0: ((5, 20),)})
    answer(group, dict.fromkeys(cut_epochs, 20))
    assert group.offset() == 20
    commit(group, CommittedOffset(50, leader_epoch=2))  # the store's records keep their leader epochs
    assert group.offset() == 50


@pytest.mark.parametrize(("commits", "expected"), [(True, 20), (False, 10)])
def test_g4_the_pending_offset_of_a_transaction_moves_when_it_takes_effect(commits, expected):
    group = Conversation()
    group.commit(10)
    commit(group, CommittedOffset(60), PRODUCER)
    lose_records(group, 3)
    answer(group, {3: 20})
    assert list(group.core.offsets.unstable_partitions("g")) == [T0], "the check must not end the transaction's claim"
    group.core.offsets.end_transaction(PRODUCER.producer_id, commits=commits)
    assert list(group.core.offsets.log_losses.due_topics) == ["t"] * commits
    answer(group, {3: 20})
    assert group.core.offsets.stable_offsets("g", [T0])[T0].offset == expected


@pytest.mark.parametrize("change", ["commit", "deletion"])
def test_g4_a_move_does_not_undo_a_change_that_is_under_way(change):
    group = Conversation()
    group.commit(60)
    group.commit(1, topic="u")
    lose_records(group, 3)
    group.is_prompt = False
    _ = group.commit(5) if change == "commit" else group.delete_offsets(T0)
    answer(group, {3: 20})
    group.commit_log()
    assert [group.offset(), group.successor().offset()] == [5 if change == "commit" else None] * 2


def test_g4_a_move_holds_on_a_full_disk():
    group = Conversation()
    group.commit(60)
    lose_records(group, 3)
    group.is_full = True
    answer(group, {3: 20})
    successor = group.successor()
    answer(successor, {3: 20})
    assert [group.offset(), successor.offset()] == [20, 20]


@pytest.mark.parametrize("expires_at_ms", [None, 99])
@pytest.mark.parametrize("cut_epoch", [-1, 3])
def test_only_an_offset_after_a_log_loss_has_the_newer_format(expires_at_ms, cut_epoch):
    committed = CommittedOffset(60, -1, "mine", 9, expires_at_ms, cut_epoch)
    key, value = offset_record("g", T0, committed)
    assert read_record(key, value).committed == committed
    assert value.startswith(b"\0\4") == (cut_epoch >= 0)
