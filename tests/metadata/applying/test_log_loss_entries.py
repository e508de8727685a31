"""The metadata notes every event after which a log may be shorter, and no other (G4)."""

import pytest
from msgspec import UNSET

from broker.health.cluster_health import PartitionSurvey, early_end_reasons, health_of
from broker.health.trouble_reasons import NodeView, loss_notices
from metadata.answers import Refused
from metadata.applying.log_loss_entries import with_loss
from metadata.codec import encode_snapshot
from metadata.commands import ForgetLosses, Recover, RecoveredTopic, SetMetadataVersion
from metadata.deciding.keeper import LOSS_NOTICE_MS, RedundancyKeeper
from metadata.remote.remote_changes import AdoptPartitions
from metadata.remote.remote_state import UploadedPartition
from metadata.requests import ChangeRemoteRequest, ElectLeadersRequest, LostReplicasRequest
from tests.metadata.harness.world import World


def world_at(version: int) -> World:
    world = World(brokers=3)
    world.propose(SetMetadataVersion(expected_version=1, version=version, secret=bytes(16)))
    world.create("pay", (1, 2), (3, 2))
    return world


def report_shorter_log(world: World, broker_id: int) -> None:
    replicas = ((world.image.topic_ids["pay"], 0),)
    world.ask(
        LostReplicasRequest(
            broker_id=broker_id, broker_epoch=world.epoch(broker_id), loss="SHORTENED", replicas=replicas
        )
    )


def elect_uncleanly(world: World) -> None:
    world.in_sync("pay", 1)
    world.die(1)
    world.ask(ElectLeadersRequest(election="UNCLEAN"))


def recover(world: World) -> None:
    topic = RecoveredTopic(topic_id=world.image.topic_ids["pay"], partitions=(((1, 2), (2,)),))
    world.propose(Recover(topics=(topic,), epoch_step=10**6, is_last=True))


def take_over(world: World) -> None:
    adopted = {0: UploadedPartition(number=1, end_offset=20)}
    change = AdoptPartitions(topic_id=world.image.topic_ids["pay"], partitions=adopted, next_producer_id=0)
    world.ask(ChangeRemoteRequest(change=change))


def restore_a_folder(world: World) -> None:
    world.in_sync("pay", 1)
    world.die(1)
    report_shorter_log(world, 1)


@pytest.mark.parametrize("event", [elect_uncleanly, recover, take_over, restore_a_folder])
def test_g4_a_log_loss_is_noted_with_a_new_leader_epoch_once_all_nodes_can_read_that(event):
    world = world_at(5)
    event(world)
    world.restore()
    assert world.partition("pay").leader_epoch > 0
    assert world.image.topic("pay").cut_epochs == {0: (world.partition("pay").leader_epoch,)}

    older = world_at(4)
    event(older)
    assert b"cut_epochs" not in encode_snapshot(older.image)
    assert b"losses" not in encode_snapshot(older.image)


@pytest.mark.parametrize(
    ("event", "words"),
    [
        (elect_uncleanly, "of pay-0 may be lost: an unclean election"),
        (recover, "of up to 2 partitions, such as pay-0, may be lost: a recovery"),
        (take_over, "of pay-0 may be lost: a take-over"),
        (restore_a_folder, "of pay-0 may be lost: a leader's log was shorter"),
    ],
)
def test_h1_a_log_loss_has_a_notice_for_a_day_although_no_node_has_set_anything_aside(event, words):
    world, keeper = world_at(5), RedundancyKeeper()

    def notices() -> list[str]:
        return health_of(
            PartitionSurvey(world.image), leader_id=1, disk_reasons=[], view=NodeView(node_id=1, voters=[1])
        ).notices

    assert notices() == []
    event(world)
    world.restore()
    assert keeper.end_old_notices(world.image, now_ms=5) == []
    assert keeper.end_old_notices(world.image, now_ms=LOSS_NOTICE_MS + 4) == []
    (notice,) = notices()
    assert words in notice
    (command,) = keeper.end_old_notices(world.image, now_ms=LOSS_NOTICE_MS + 5)
    world.propose(ForgetLosses(last_index=command.last_index - 1))
    assert notices() == [notice], "a command that was decided before the loss does not end its notice"
    world.propose(command)
    assert notices() == []


@pytest.mark.parametrize(
    ("version", "first", "both"),
    [(6, "up to 15 partitions", "up to 17"), (7, "pay-0", "2 part")],
)
def test_h1_a_partition_with_many_losses_counts_once(version, first, both):
    world = world_at(version)
    elect_uncleanly(world)
    world.restore()
    image, topic_id = world.image, world.image.topic_ids["pay"]
    for index in range(14):
        image = with_loss(image, index, "unclean election", {topic_id: [0]})
    assert f"records of {first}" in next(loss_notices(image.losses)).text
    image = with_loss(image, 15, "unclean election", {topic_id: [0, 1]})
    assert f"records of {both}" in next(loss_notices(image.losses)).text
    assert (image.losses[0].partitions is UNSET) == (version == 6), "older nodes refuse it"


def test_a_recovered_partition_with_too_few_replicas_may_end_early():
    world = world_at(7)

    def reasons() -> str:
        survey = PartitionSurvey(world.image, {"min.insync.replicas": "2"})
        survey.finish()
        return " ".join(reason.text for reason in early_end_reasons(survey))

    world.in_sync("pay", 1)
    assert reasons() == "", "a leader that has only lost its follower knows what is committed"
    recover(world)
    world.start(2, incarnation=2)
    assert "(pay-0) was recovered, so readers may reach the end early" in reasons()


def test_g4_neither_a_failover_nor_the_shorter_log_of_a_follower_is_a_log_loss():
    world = world_at(5)
    world.die(1)
    report_shorter_log(world, 1)
    assert world.partition("pay").leader == 2
    assert not world.image.topic("pay").cut_epochs


@pytest.mark.parametrize("order", [(1, 2), (2, 1)])
def test_g4_a_power_loss_with_relaxed_flush_is_a_log_loss_in_whatever_order_the_brokers_return(order):
    world = World(brokers=2)
    world.propose(SetMetadataVersion(expected_version=1, version=5, secret=bytes(16)))
    world.create("pay", (1, 2), flush_messages="1000", min_insync_replicas="2")
    world.die(2)
    world.die(1)
    for broker_id in order:
        assert not isinstance(world.register(broker_id, incarnation=2, clean=False), Refused)
        world.settle()  # the controller elects before the broker's report arrives
        report_shorter_log(world, broker_id)
    for broker_id in order:
        world.beat(broker_id)
    world.settle()
    assert world.leaders("pay")[0] != -1
    assert world.image.topic("pay").loss_epochs_of(0)
