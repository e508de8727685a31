"""Which missing offsets a coordinator stores, and which it must not (G9)."""

import random

import pytest
from msgspec import structs

from broker.groups.group import LONG_IDLE_MS
from broker.groups.missing_offsets import EmptyPartition
from broker.groups.offsets import CommittedOffset, OffsetsToCommit, TopicPartition
from broker.producer import Producer
from metadata.image import Image
from tests.broker.groups.conversation import FILES, Conversation, image_with


def image_of(count, version=16, **fields):
    topics = [structs.replace(topic, **fields) for topic in image_with(t=count).topics.values()]
    return Image.of("c", version, applied_index=1, topics=topics, brokers=(), answers={}, file_defaults=FILES)


def group_that_is_away(count=2, version=16):
    """The group has had a member, which has committed 7 in partition 0."""
    talk = Conversation()
    talk.image = image_of(count, version)
    visit(talk)
    talk.commit(7)
    return talk


def visit(talk):
    joined = talk.joined(talk.join())
    talk.sync(joined)
    talk.leave(joined.member_id)


def offsets(talk):
    return {partition.partition: at.offset for partition, at in talk.core.offsets.committed("g")}


def store_added(talk):
    while talk.core.offsets.store_added("g", "t"):
        talk.carry_out()
    return offsets(talk)


def store_empty(talk, topic, ends):
    talk.core.offsets.store_empty("g", "t", [EmptyPartition(topic, *end) for end in ends.items()])
    talk.carry_out()
    return offsets(talk)


def test_added_partitions_get_0_and_an_older_partition_gets_no_guess():
    talk = group_that_is_away()
    assert store_added(talk) == {0: 7}
    talk.image = image_of(4)
    assert store_added(talk) == {0: 7, 2: 0, 3: 0}
    assert offsets(talk.successor()) == {0: 7, 2: 0, 3: 0}


def test_next_coordinator_finds_the_added_partitions_also_after_later_commits():
    talk = group_that_is_away()
    talk.image = image_of(4)
    talk.commit(8)
    talk.commit(5, partition=3)
    assert store_added(talk.successor()) == {0: 8, 2: 0, 3: 5}


def test_many_added_partitions_are_stored_in_several_writes():
    talk = group_that_is_away(1)
    talk.image = image_of(1_200)
    talk.core.offsets.store_added("g", "t")
    talk.carry_out()
    assert len(offsets(talk)) < 1_200
    assert store_added(talk.successor()) == dict.fromkeys(range(1_200), 0) | {0: 7}


def test_group_that_never_had_a_member_gets_nothing_until_it_has_one():
    talk = Conversation()
    talk.image = image_of(1)
    talk.commit(7)
    talk.image = image_of(2)
    assert store_added(talk) == {0: 7}
    visit(talk)
    assert store_added(talk) == {0: 7, 1: 0}


def test_mirrored_topic_gets_no_offsets():
    talk = group_that_is_away()
    talk.image = image_of(3, configs={"mirror.source": "elsewhere"})
    assert store_added(talk) == {0: 7}
    assert store_empty(talk, talk.image.topic("t"), {1: 0}) == {0: 7}


def test_commit_that_is_under_way_is_not_replaced():
    talk = group_that_is_away()
    talk.image = image_of(3)
    talk.is_prompt = False
    talk.commit(5, partition=1)
    talk.commit(6, partition=2)
    store_added(talk)
    store_empty(talk, talk.image.topic("t"), {1: 0})
    talk.commit_log()
    assert offsets(talk) == {0: 7, 1: 5, 2: 6}


@pytest.mark.parametrize(("commits", "expected"), [(True, 5), (False, 0)])
def test_added_partition_waits_for_the_transaction_that_has_its_offset(commits, expected):
    talk = group_that_is_away(1)
    talk.image = image_of(2)
    pending = OffsetsToCommit("g", "", None, -1, {TopicPartition("t", 1): CommittedOffset(5)})
    talk.core.offsets.commit(-1, pending, talk.now, Producer(9, 0))
    talk.carry_out()
    assert store_added(talk) == {0: 7}
    talk.core.offsets.end_transaction(9, commits=commits)
    assert store_added(talk) == {0: 7, 1: expected}


@pytest.mark.parametrize("deletes_group", [False, True])
@pytest.mark.parametrize("is_deleted_first", [False, True])
def test_deletion_that_meets_a_stored_offset_leaves_nothing(deletes_group, is_deleted_first):
    talk = group_that_is_away(1)
    talk.image = image_of(2)
    talk.is_prompt = False
    if not is_deleted_first:
        store_added(talk)
    if deletes_group:
        talk.delete_group()
    else:
        talk.delete_offsets(TopicPartition("t", 0), TopicPartition("t", 1))
    store_added(talk)
    talk.commit_log()
    assert (store_added(talk), store_added(talk.successor())) == ({}, {})


def test_stored_offsets_do_not_keep_an_idle_group_active():
    talk = group_that_is_away()
    talk.wait(LONG_IDLE_MS)
    talk.image = image_of(3)
    store_added(talk)
    assert store_empty(talk, talk.image.topic("t"), {1: 4}) == {0: 7, 1: 4, 2: 0}
    assert talk.current.is_long_idle(talk.now_ms)


def test_end_that_was_found_before_a_log_loss_is_checked_against_it():
    talk = group_that_is_away()
    asked = talk.image.topic("t")
    talk.image = image_of(3, cut_epochs={1: (4,), 2: (4,)})
    store_added(talk)
    store_empty(talk, asked, {1: 9})
    assert list(talk.core.offsets.outdated("g", ["t"])) == [TopicPartition("t", 1)]


def test_end_of_a_former_topic_is_not_stored_for_a_new_topic_of_its_name():
    talk = group_that_is_away()
    assert store_empty(talk, image_with(T=2).topic("t"), {1: 9}) == {0: 7}


@pytest.mark.parametrize("seed", range(20))
def test_any_history_stores_0_in_just_the_added_partitions_and_revives_nothing(seed):
    chance = random.Random(seed)
    count = 3
    talk = group_that_is_away(count)
    expected = {0: 7}
    for _ in range(25):
        step = chance.choice(["add", "commit", "delete", "fail over"])
        index = chance.randrange(count)
        if step == "add":
            expected |= {count: 0, count + 1: 0} if expected else {}
            count += 2
            talk.image = image_of(count)
        elif step == "commit":
            expected[index] = chance.randrange(1, 100)
            talk.commit(expected[index], partition=index)
        elif step == "delete":
            store_added(talk)
            expected.pop(index, None)
            talk.delete_offsets(TopicPartition("t", index))
        else:
            talk = talk.successor()
    assert store_added(talk.successor()) == expected
