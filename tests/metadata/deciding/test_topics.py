"""Create, extend, configure and delete topics; refusals name the fix."""

from dataclasses import replace

import pytest

from broker.configuration.config import load_config
from broker.controller.controller_settings import controller_settings_of
from metadata.answers import Done, Refused, TopicCreated
from metadata.codec import encode_snapshot
from metadata.commands import CreatePartitions, CreateTopic, DeleteTopic, PartitionAssignment
from metadata.requests import (
    AlterConfigsRequest,
    ConfigChange,
    CreatePartitionsRequest,
    CreateTopicRequest,
    DeleteTopicRequest,
    ElectLeadersRequest,
    PartitionName,
    PartitionReassignment,
    ReassignPartitionsRequest,
    SetMetadataVersionRequest,
)
from tests.metadata.harness.world import DEFAULT_SETTINGS, SESSION_MS, World, an_id
from wire.errors import ErrorCode, RefusedError


@pytest.fixture
def world() -> World:
    return World(brokers=3)


def refusal(world: World, request) -> RefusedError:
    before = world.image
    with pytest.raises(RefusedError) as caught:
        world.ask(request)
    assert before is world.image
    return caught.value


def test_a_new_topic_has_leaders_on_every_broker(world):
    answer = world.ask(CreateTopicRequest(name="access", partitions_count=6))
    assert isinstance(answer, TopicCreated)
    assert (answer.name, answer.partitions_count, answer.replication_factor) == ("access", 6, 1)
    assert world.image.topic("access").topic_id == answer.topic_id
    assert sorted(world.leaders("access")) == [1, 1, 2, 2, 3, 3]


def test_an_answer_has_the_index_of_its_entry(world):
    answer = world.ask(CreateTopicRequest(name="access"))
    assert answer.index == world.image.applied_index


def test_counts_left_out_or_minus_one_take_the_defaults(world):
    assert world.ask(CreateTopicRequest(name="a")).partitions_count == 1
    assert world.ask(CreateTopicRequest(name="b", partitions_count=-1, replication_factor=-1)).partitions_count == 1


def test_a_topic_that_exists_is_not_created_again(world):
    world.ask(CreateTopicRequest(name="access"))
    assert refusal(world, CreateTopicRequest(name="access")).code == ErrorCode.TOPIC_ALREADY_EXISTS


@pytest.mark.parametrize(
    ("name", "advice"),
    [
        ("", "is empty"),
        (".", "more than dots"),
        ("..", "more than dots"),
        ("a/b", "other characters"),
        ("%2e%2e", "other characters"),
        ("a b", "other characters"),
        ("a\n", "other characters"),
        ("prüfung", "other characters"),
        ("٣", "other characters"),
        ("x" * 250, "has 250 characters: at most 249"),
        ("__cluster_metadata", "reserved"),
        ("__consumer_offsets", "internal"),
        ("__transaction_state", "internal"),
    ],
)
def test_a_name_that_could_escape_or_confuse_is_refused(world, name, advice):
    refused = refusal(world, CreateTopicRequest(name=name))
    assert refused.code == ErrorCode.INVALID_TOPIC_EXCEPTION
    assert advice in refused.message


def test_a_name_of_249_characters_is_accepted(world):
    assert isinstance(world.ask(CreateTopicRequest(name="x" * 249)), TopicCreated)


@pytest.mark.parametrize(("first", "second"), [("a.b", "a_b"), ("a_b", "a.b"), ("a.b_c", "a_b.c")])
def test_names_that_are_equal_in_metrics_are_refused(world, first, second):
    world.ask(CreateTopicRequest(name=first))
    refused = refusal(world, CreateTopicRequest(name=second))
    assert refused.code == ErrorCode.INVALID_TOPIC_EXCEPTION
    assert repr(first) in refused.message
    world.ask(DeleteTopicRequest(name=first))
    assert isinstance(world.ask(CreateTopicRequest(name=second)), TopicCreated)


def test_two_colliding_creations_decided_at_once_do_not_both_happen(world):
    requests = [CreateTopicRequest(name="a.b"), CreateTopicRequest(name="a_b"), CreateTopicRequest(name="a.b")]
    decided = [
        world.controller.decide(world.image, request, command_id=None, new_id=world.new_id(), now_ms=world.now_ms)
        for request in requests
    ]
    first, second, third = (world.propose(proposal) for proposal in decided)
    assert isinstance(first, TopicCreated)
    assert second.code == ErrorCode.INVALID_TOPIC_EXCEPTION
    assert third.code == ErrorCode.TOPIC_ALREADY_EXISTS


def test_nodes_create_their_own_internal_topics(world):
    assert isinstance(world.ask(CreateTopicRequest(name="__consumer_offsets", internal=True)), TopicCreated)
    assert "delete" in refusal(world, DeleteTopicRequest(name="__consumer_offsets")).message
    grow = CreatePartitionsRequest(name="__consumer_offsets", partitions_count=2)
    assert refusal(world, grow).code == ErrorCode.INVALID_TOPIC_EXCEPTION


@pytest.mark.parametrize("count", [0, -2, 10_001, 2**31 - 1])
def test_partition_counts_out_of_bounds_are_refused_with_the_bound(world, count):
    refused = refusal(world, CreateTopicRequest(name="t", partitions_count=count))
    assert refused.code == ErrorCode.INVALID_PARTITIONS
    assert "from 1 to 10000" in refused.message


def test_the_largest_topic_fits_one_command(world):
    answer = world.ask(CreateTopicRequest(name="t", partitions_count=10_000))
    assert answer.partitions_count == 10_000


def test_a_topic_gets_as_many_replicas_as_asked_for_on_different_brokers(world):
    answer = world.ask(CreateTopicRequest(name="t", partitions_count=6, replication_factor=3))
    assert answer.replication_factor == 3
    for state in world.image.topic("t").partitions:
        assert {*state.replicas} == {1, 2, 3}
        assert state.in_sync_replicas == state.replicas
        assert state.leader == state.replicas[0]
    assert [world.leaders("t").count(broker_id) for broker_id in (1, 2, 3)] == [2, 2, 2]


def test_the_clusters_own_replication_factor_holds_where_none_is_asked_for():
    world = World(brokers=3, policy=replace(DEFAULT_SETTINGS.topics, default_replication_factor=2))
    assert world.ask(CreateTopicRequest(name="t")).replication_factor == 2
    assert world.ask(CreateTopicRequest(name="u", replication_factor=-1)).replication_factor == 2
    assert world.ask(CreateTopicRequest(name="v", replication_factor=1)).replication_factor == 1


def test_a_topic_is_created_while_a_broker_is_down_and_has_all_its_replicas(world):
    world.pass_time(SESSION_MS + 500, alive=(1, 3))
    world.ask(CreateTopicRequest(name="t", partitions_count=4, replication_factor=3))
    for partition in world.image.topic("t").partitions:
        assert partition.replicas[-1] == 2, "a broker that is down comes last"
        assert set(partition.in_sync_replicas) == {1, 3}
        assert partition.replicas[0] == partition.leader


def test_more_replicas_than_brokers_are_refused_with_the_list_of_brokers(world):
    refused = refusal(world, CreateTopicRequest(name="t", replication_factor=4))
    assert refused.code == ErrorCode.INVALID_REPLICATION_FACTOR
    assert "number of brokers, 3 ([1, 2, 3])" in refused.message
    assert (
        refusal(world, CreateTopicRequest(name="t", replication_factor=0)).code == ErrorCode.INVALID_REPLICATION_FACTOR
    )


def test_own_assignments_are_followed(world):
    world.ask(CreateTopicRequest(name="t", replicas_assignments=((3,), (3,), (1,))))
    assert world.leaders("t") == [3, 3, 1]


@pytest.mark.parametrize(
    ("assignments", "code", "advice"),
    [
        ((), ErrorCode.INVALID_PARTITIONS, "from 1 to"),
        (((),), ErrorCode.INVALID_REPLICA_ASSIGNMENT, "empty"),
        (((1, 1),), ErrorCode.INVALID_REPLICA_ASSIGNMENT, "twice"),
        (((9,),), ErrorCode.INVALID_REPLICA_ASSIGNMENT, "registered are [1, 2, 3]"),
        (((-1,),), ErrorCode.INVALID_REPLICA_ASSIGNMENT, "not registered"),
        (((1,), (1, 2)), ErrorCode.INVALID_REPLICA_ASSIGNMENT, "as many"),
    ],
)
def test_wrong_assignments_are_refused_with_what_is_wrong(world, assignments, code, advice):
    refused = refusal(world, CreateTopicRequest(name="t", replicas_assignments=assignments))
    assert refused.code == code
    assert advice in refused.message


def test_assignments_that_contradict_the_counts_are_refused(world):
    contradiction = CreateTopicRequest(name="t", partitions_count=3, replicas_assignments=((1,),))
    assert "partitions_count 3 contradicts" in refusal(world, contradiction).message
    agreeing = CreateTopicRequest(name="t", partitions_count=1, replicas_assignments=((1,),))
    assert isinstance(world.ask(agreeing), TopicCreated)


def test_validate_only_answers_as_usual_and_creates_nothing(world):
    answer = world.ask(CreateTopicRequest(name="t", partitions_count=4, validate_only=True))
    assert answer.partitions_count == 4
    assert world.image.topic("t") is None


def test_configs_are_checked_and_kept_as_canonical_text(world):
    configs = (
        ConfigChange(name="retention.ms", value=" 007 "),
        ConfigChange(name="cleanup.policy", value=" delete "),
    )
    world.ask(CreateTopicRequest(name="t", configs=configs))
    assert world.image.topic("t").configs == {"retention.ms": "7", "cleanup.policy": "delete"}
    bad = CreateTopicRequest(name="u", configs=(ConfigChange(name="retention.ms", value="a week"),))
    assert refusal(world, bad).code == ErrorCode.INVALID_CONFIG


def test_partitions_can_be_added_but_never_taken_away(world):
    world.ask(CreateTopicRequest(name="t", partitions_count=2))
    before = world.image.topic("t").partitions
    assert isinstance(world.ask(CreatePartitionsRequest(name="t", partitions_count=6)), Done)
    assert world.image.topic("t").partitions[:2] == before
    assert sorted(world.leaders("t")) == [1, 1, 2, 2, 3, 3]
    for count in (6, 3):
        refused = refusal(world, CreatePartitionsRequest(name="t", partitions_count=count))
        assert refused.code == ErrorCode.INVALID_PARTITIONS
        assert "only be added" in refused.message


def test_added_partitions_follow_own_assignments(world):
    world.ask(CreateTopicRequest(name="t"))
    few = CreatePartitionsRequest(name="t", partitions_count=3, replicas_assignments=((2,),))
    assert "one for each of the 2 new" in refusal(world, few).message
    world.ask(CreatePartitionsRequest(name="t", partitions_count=3, replicas_assignments=((2,), (3,))))
    assert world.leaders("t")[1:] == [2, 3]


def test_two_growths_decided_at_once_do_not_both_happen(world):
    world.ask(CreateTopicRequest(name="t"))
    topic_id = world.image.topic("t").topic_id
    added = (PartitionAssignment(replicas=(1,), leader=1, leader_broker_epoch=world.image.brokers[1].epoch),)
    growth = CreatePartitions(topic_id=topic_id, expected_partitions_count=1, assignments=added)
    assert isinstance(world.propose(growth), Done)
    late = world.propose(growth)
    assert late.code == ErrorCode.INVALID_PARTITIONS
    assert len(world.image.topic("t").partitions) == 2


def test_a_deleted_topic_is_gone_by_name_and_id(world):
    world.ask(CreateTopicRequest(name="t"))
    topic_id = world.image.topic("t").topic_id
    assert isinstance(world.ask(DeleteTopicRequest(topic_id=topic_id)), Done)
    assert world.image.topic("t") is None
    assert world.image.partition(topic_id, 0) is None
    assert refusal(world, DeleteTopicRequest(name="t")).code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    assert refusal(world, DeleteTopicRequest(topic_id=topic_id)).code == ErrorCode.UNKNOWN_TOPIC_ID


def test_a_topic_created_again_is_another_topic(world):
    """S17: an entry about the old id can't touch the new topic of that name."""
    world.ask(CreateTopicRequest(name="t"))
    old = world.image.topic("t").topic_id
    world.ask(DeleteTopicRequest(name="t"))
    world.ask(CreateTopicRequest(name="t"))
    assert world.propose(DeleteTopic(topic_id=old)).code == ErrorCode.UNKNOWN_TOPIC_ID
    assert old != world.image.topic("t").topic_id
    contradiction = DeleteTopicRequest(name="u", topic_id=world.image.topic("t").topic_id)
    assert refusal(world, contradiction).code == ErrorCode.INCONSISTENT_TOPIC_ID


def delete_after_elections(world: World, name: str, count: int) -> None:
    """Create a topic, change the leader of its second partition `count` times, and delete the topic."""
    world.create(name, (1, 2), (1, 2))
    for _ in range(count):
        world.ask(ElectLeadersRequest(partitions=(PartitionName(name=name, partition=1),), election="DESIGNATED"))
    world.ask(DeleteTopicRequest(name=name))


def first_epochs(world: World, name: str) -> list[int]:
    """The leader epochs of a new topic's first partition, and of a partition that is added to it."""
    world.create(name, (3,))
    world.ask(CreatePartitionsRequest(name=name, partitions_count=2))
    return [partition.leader_epoch for partition in world.image.topic(name).partitions]


def test_s17_a_recreated_topic_continues_the_leader_epochs(world):
    world.upgrade()
    delete_after_elections(world, "t", 2)
    delete_after_elections(world, "t", 1)
    delete_after_elections(world, "never-moved", 0)
    world.restore()
    assert [first_epochs(world, name) for name in ("t", "never-moved", "other")] == [[5, 5], [1, 1], [0, 0]]


def test_the_epochs_of_the_oldest_deleted_topics_are_forgotten(world, monkeypatch):
    monkeypatch.setattr("metadata.applying.topic_entries.DELETED_MAX", 2)
    world.upgrade()
    for name in "abac":
        delete_after_elections(world, name, 1)
    assert [first_epochs(world, name) for name in "abc"] == [[4, 4], [0, 0], [2, 2]]


def test_a_recreated_partition_that_was_never_led_has_epoch_0(world):
    world.upgrade()
    delete_after_elections(world, "t", 1)
    assignments = (
        PartitionAssignment(replicas=(1,), leader=1, leader_broker_epoch=world.epoch(1)),
        PartitionAssignment(replicas=(3,), leader=-1, leader_broker_epoch=-1),
    )
    world.propose(CreateTopic(name="t", topic_id=world.new_id(), assignments=assignments, configs={}))
    assert [(state.leader, state.leader_epoch) for state in world.image.topic("t").partitions] == [(1, 2), (-1, 0)]


def test_a_cluster_with_an_older_node_remembers_no_deleted_topic():
    world = World(brokers=3, releases={1: 7})
    world.ask(SetMetadataVersionRequest(version=7))
    delete_after_elections(world, "t", 1)
    assert b"deleted_epochs" not in encode_snapshot(world.image)
    assert first_epochs(world, "t") == [0, 0]


def test_configs_change_one_by_one_and_all_or_none(world):
    world.ask(CreateTopicRequest(name="t", configs=(ConfigChange(name="retention.ms", value="5"),)))
    world.ask(AlterConfigsRequest(name="t", changes=(ConfigChange(name="segment.ms", value="9"),)))
    assert world.image.topic("t").configs == {"retention.ms": "5", "segment.ms": "9"}
    mixed = (ConfigChange(name="retention.ms", operation="DELETE"), ConfigChange(name="segment.ms", value="x"))
    assert "segment.ms" in refusal(world, AlterConfigsRequest(name="t", changes=mixed)).message
    world.ask(AlterConfigsRequest(name="t", changes=mixed[:1]))
    assert world.image.topic("t").configs == {"segment.ms": "9"}


def test_a_change_that_changes_nothing_is_not_logged(world):
    world.ask(CreateTopicRequest(name="t", configs=(ConfigChange(name="retention.ms", value="5"),)))
    before = world.image
    same = AlterConfigsRequest(name="t", changes=(ConfigChange(name="retention.ms", value="5"),))
    assert world.ask(same) == Done(index=before.applied_index)
    assert before is world.image


def test_a_config_named_twice_or_unknown_is_refused(world):
    world.ask(CreateTopicRequest(name="t"))
    twice = (ConfigChange(name="retention.ms", value="5"), ConfigChange(name="retention.ms", operation="DELETE"))
    assert "named twice" in refusal(world, AlterConfigsRequest(name="t", changes=twice)).message
    unknown = (ConfigChange(name="retention.mss", operation="DELETE"),)
    assert "did you mean 'retention.ms'?" in refusal(world, AlterConfigsRequest(name="t", changes=unknown)).message


def test_without_a_broker_in_service_the_refusal_says_to_retry():
    refused = refusal(World(), CreateTopicRequest(name="t"))
    assert refused.code == ErrorCode.BROKER_NOT_AVAILABLE
    assert "retry" in refused.message


def test_an_entry_with_an_unregistered_replica_is_refused(world):
    stray = (PartitionAssignment(replicas=(7,), leader=7, leader_broker_epoch=1),)
    answer = world.propose(CreateTopic(topic_id=an_id(5), name="t", assignments=stray, configs={}))
    assert isinstance(answer, Refused)
    assert answer.code == ErrorCode.INVALID_REPLICA_ASSIGNMENT


def test_l10_half_of_a_nodes_memory_is_for_replicas_of_10_kib():
    config, _ = load_config(None, {}, [f"node.memory.bytes={500 * 2**20}"])
    assert controller_settings_of(config).topics.replicas_max == 25_600


def test_l10_new_partitions_are_refused_at_the_limit_of_memory_but_restores_and_internal_topics_are_not():
    world = World(brokers=3, policy=replace(DEFAULT_SETTINGS.topics, replicas_max=4))
    world.ask(SetMetadataVersionRequest(version=13))
    world.ask(CreateTopicRequest(name="a", partitions_count=3, replication_factor=3))
    world.ask(CreateTopicRequest(name="b", partitions_count=3, replication_factor=1))
    for request in (
        CreateTopicRequest(name="c", partitions_count=1),
        CreateTopicRequest(name="c", replicas_assignments=((1,),), validate_only=True),
        CreatePartitionsRequest(name="b", partitions_count=4),
    ):
        refused = refusal(world, request)
        assert ErrorCode.POLICY_VIOLATION is refused.code
        assert "memory for 12 replicas, and has 12, so 1 more" in refused.message
    world.ask(DeleteTopicRequest(name="b"))
    world.ask(CreatePartitionsRequest(name="a", partitions_count=4))
    world.ask(CreateTopicRequest(name="restored", configs=(ConfigChange(name="mirror.source", value="backup"),)))
    world.ask(CreatePartitionsRequest(name="restored", partitions_count=50))
    world.ask(CreateTopicRequest(name="taken-over", topic_id=an_id(77)))
    world.ask(CreateTopicRequest(name="__consumer_offsets", internal=True))
    assert world.image.topic_ids.keys() == {"a", "restored", "taken-over", "__consumer_offsets"}


def test_l10_the_move_of_one_partition_does_not_count_for_all_partitions_of_its_topic():
    world = World(brokers=2, policy=replace(DEFAULT_SETTINGS.topics, replicas_max=4))
    world.ask(SetMetadataVersionRequest(version=13))
    world.ask(CreateTopicRequest(name="a", replicas_assignments=((1,),) * 4))
    world.ask(ReassignPartitionsRequest(assignments=(PartitionReassignment(name="a", partition=0, replicas=(2,)),)))
    assert len(world.image.topic("a").partitions[0].replicas) == 2
    assert world.ask(CreateTopicRequest(name="b", partitions_count=3, replication_factor=1)).partitions_count == 3


@pytest.mark.parametrize(
    ("name", "on", "off"), [("retention.queue", "q", ""), ("deletion.protection", "true", "false")]
)
def test_a_declarative_tool_switches_a_kept_setting_off_and_then_drops_it(name, on, off):
    world = World(brokers=1)
    world.ask(SetMetadataVersionRequest(version=13))
    world.ask(CreateTopicRequest(name="a"))
    for declared in ({name: on}, {name: off}, {}):
        changes = tuple(ConfigChange(name=key, value=value) for key, value in declared.items())
        world.ask(AlterConfigsRequest(name="a", changes=changes, replaces=True))
        assert world.image.topic("a").configs == declared


def test_retention_queue_is_deleted_only_by_name():
    world, queue = World(brokers=1), ConfigChange(name="retention.queue", value="mails")
    world.ask(CreateTopicRequest(name="a"))
    world.ask(AlterConfigsRequest(name="a", changes=(queue,)))
    world.ask(AlterConfigsRequest(name="a", changes=(), replaces=True))
    assert world.image.topic("a").configs == {"retention.queue": "mails"}
    world.ask(CreateTopicRequest(name="__consumer_offsets", internal=True))
    assert "internal topic" in refusal(world, AlterConfigsRequest(name="__consumer_offsets", changes=(queue,))).message
