"""A share group keeps its dead-letter queue when it moves in or is restored, or the command fails (M5)."""

import re

import pytest

from metadata.access.acls import Operation, ResourceType
from tests.api.kafka.harness.rights import allow, set_acls
from tests.cli.backups.queues import Q, acknowledge, acquire
from tests.cli.backups.sites import records
from tests.waiting import until

pytestmark = [pytest.mark.ci, pytest.mark.usefixtures("queue")]
TOPIC = "errors.deadletterqueue.topic.name"
PREFIX = "errors.deadletterqueue.topic.name.prefix"
CREATES = "errors.deadletterqueue.auto.create.topics.enable"


async def set_for_all_brokers(site, name, value):
    await site.http("PUT", f"/broker-configs/{name}", json={"value": value})


@pytest.fixture
async def queue(source):
    """The queue `q` of the source has one job in `t`, and names `failed` for its dead letters, which is missing."""
    await set_for_all_brokers(source, PREFIX, "")
    await source.create("t")
    await source.write(records(b"broken"))
    await source.http("PUT", Q, json={"topics": ["t"], "configs": {TOPIC: "failed", "share.delivery.count.limit": "2"}})
    await source.http("POST", f"{Q}/offsets:reset", json={"topics": ["t"], "offset": 0})


async def reject_into_failed(site):
    await acknowledge(site, reject=list((await acquire(site, timeout=30_000)).values()))
    await until(lambda: "failed" in site.topic_names and site.replica("failed").high_watermark == 1)


async def test_m5_a_promotion_waits_until_the_dead_letter_topic_is_accepted(mirror, promote, target):
    said = (await mirror(code=1)).err
    assert "the dead letters of group q: failed jobs would be dropped here" in said
    assert f"change the brokers' {PREFIX}" in said
    assert target.node.image.group_configs["q"]["share.delivery.count.limit"] == "2"
    assert "nothing was promoted" in (await promote("t", code=1)).err
    assert "mirror.source" in target.node.image.topic("t").configs

    await set_for_all_brokers(target, PREFIX, "")
    assert f"is missing here: set the brokers' {CREATES}=true" in (await mirror()).err
    await set_for_all_brokers(target, CREATES, "true")
    assert "is missing here" not in (await promote("t")).err
    await reject_into_failed(target)


async def test_m5_the_operator_accepts_the_loss_with_the_command_in_the_error(kraft, mirror, promote, target):
    await mirror(code=1)
    command = (await promote("t", code=1)).err.partition("To accept that loss, run `kraft ")[2].partition("`")[0]
    await kraft(target, *command.split())
    assert f"group q keeps {TOPIC}=, which it has here already" in (await promote("t")).err


async def test_a_group_that_reads_other_topics_does_not_hold_up_a_promotion(mirror, promote, source):
    await source.create("other")
    await mirror("--topics", "other")
    assert "group q: failed jobs would be dropped here" in (await promote("other")).err


@pytest.mark.parametrize("operation", [Operation.READ, Operation.ALL])
async def test_m5_a_missing_permission_for_the_dead_letters_fails_the_mirror(mirror, target, tmp_path, operation):
    await set_for_all_brokers(target, PREFIX, "")
    acls = allow("bob", operation, ResourceType.GROUP, "q"), allow("bob", Operation.ALL, ResourceType.TOPIC, "t")
    await set_acls(target.node, *acls)
    await target.http("POST", "/users", json={"user_name": "bob", "password": "a password"})
    await target.http("PUT", "/access-control", json={"control": "on", "force": True})
    (tmp_path / "password").write_text("a password")
    said = (await mirror("--user", "bob", "--password-file", "password", code=1)).err
    assert re.search(r"the dead letters of group q: failed jobs .* User:bob needs", said)


async def test_a_restore_keeps_a_name_from_before_the_prefix_was_changed(kraft, source, target, tmp_path):
    await source.create("failed", **{"errors.deadletterqueue.group.enable": "true"})
    await set_for_all_brokers(source, PREFIX, "dead.")
    await kraft(source, "backup", tmp_path / "backup")
    await kraft(target, "restore", tmp_path / "backup")
    assert target.node.image.broker_configs[-1][PREFIX] == "dead."
    await reject_into_failed(target)
