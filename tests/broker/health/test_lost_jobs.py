"""The notice about a queue's lost jobs names damage where that is the cause (Q2, S18)."""

import pytest
from msgspec import structs

from broker.health.trouble_reasons import expiry_notices
from metadata.broker_reports import NO_TROUBLES, DamageReport, QueueTrouble
from metadata.image import LossNotice
from metadata.requests import CreateTopicRequest
from tests.metadata.harness.world import World


@pytest.mark.parametrize(
    ("damage", "cause"),
    [
        ("none", "add workers"),
        ("follower", "add workers"),
        ("leader", "damaged on disk"),
        ("given up", "damaged on disk"),
    ],
)
def test_lost_jobs_are_blamed_on_damage_only_if_the_leader_has_or_had_a_gap(damage, cause):
    world = World(brokers=2)
    world.ask(CreateTopicRequest(name="pay", replicas_assignments=((1, 2),)))
    image = world.image
    topic = image.topics[image.topic_ids["pay"]]
    troubles = structs.replace(NO_TROUBLES, queues=(QueueTrouble("mail", "pay-0", expired_count=3),))
    if damage == "given up":
        loss = LossNotice(
            cause="damage", index=1, partitions_count=1, example="pay-0", partitions={topic.topic_id: (0,)}
        )
        image = structs.replace(image, losses=(loss,))
    elif damage != "none":
        broker_id = topic.partitions[0].replicas[damage == "follower"]
        report = DamageReport(broker_id=broker_id, partitions=((topic.topic_id, 0),))
        troubles = structs.replace(troubles, damage=(report,))
    (notice,) = expiry_notices(troubles, image)
    assert cause in notice.text
