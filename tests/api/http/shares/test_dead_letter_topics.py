"""Which topics a share group may name for its dead letters, and when a dead letter creates its topic (KIP-1191)."""

import aiohttp
import pytest

from metadata.access.acls import Operation, ResourceType
from metadata.access.scram import credentials_of
from metadata.requests import AlterUserRequest
from tests.api.http.harness.queues import HttpQueue, values
from tests.api.http.harness.real_groups import C, group_cluster
from tests.api.kafka.harness.rights import CLOSED, allow, set_acls
from tests.waiting import until

pytestmark = pytest.mark.ci
TOPIC = "errors.deadletterqueue.topic.name"
PREFIX = "errors.deadletterqueue.topic.name.prefix"
CREATES = "errors.deadletterqueue.auto.create.topics.enable"
TAKES = "errors.deadletterqueue.group.enable"


async def set_for_all_brokers(api, name, value):
    assert (await api("PUT", f"{C}/broker-configs/{name}", json={"value": value})).status == 204


async def reject_all(queue):
    assert set(await queue.acknowledge("reject", await queue.acquire(timeout=30_000))) == {200}


async def waiting_reason(queue):
    await until(lambda: queue.at_leader().letter_writer.failure is not None, "the dead letter has failed")
    return queue.at_leader().letter_writer.failure


async def test_a_stored_name_keeps_working_after_the_prefix_has_changed(tmp_path):
    async with group_cluster(tmp_path, size=1, settings=[f"{PREFIX}=failed."]) as api:
        await api.cluster.create("failed.mail", **{TAKES: "true"})
        queue = await HttpQueue(api).create("broken", **{TOPIC: "failed.mail"})
        await set_for_all_brokers(api, PREFIX, "dead.")
        await queue.configure(**{TOPIC: "failed.mail", "share.delivery.count.limit": 3})
        refused = await api("PUT", f"{C}/groups/other/configs/{TOPIC}", json={"value": "failed.mail"})
        assert refused.status == 400
        assert "begins with 'dead.'" in refused.body["message"]
        assert PREFIX in refused.body["message"]
        await reject_all(queue)
        await queue.described(dead_count=1)
        assert values((await api.fetch("failed.mail")).body["records"]) == ["broken"]


async def test_q2_a_dead_letter_waits_for_its_topic_until_automatic_creation_is_switched_on(tmp_path):
    async with group_cluster(tmp_path, size=1) as api:
        queue = await HttpQueue(api).create("broken", **{TOPIC: "dlq.mail"})
        await reject_all(queue)
        assert (
            f"`kraft topic create dlq.mail -c {TAKES}=true -c cleanup.policy=delete -c retention.ms=-1`"
            in await waiting_reason(queue)
        )
        await set_for_all_brokers(api, CREATES, "true")
        await queue.described(dead_count=1)
        assert values((await api.fetch("dlq.mail")).body["records"]) == ["broken"]
        configs = api.cluster.running_nodes[0].image.topic("dlq.mail").configs
        assert (configs["retention.ms"], configs["retention.bytes"]) == ("-1", "-1")


async def test_an_existing_topic_gets_no_dead_letters_without_its_own_consent(tmp_path):
    async with group_cluster(tmp_path, size=1, settings=[f"{PREFIX}=", f"{CREATES}=true"]) as api:
        await api.cluster.create("orders")
        queue = await HttpQueue(api).create("broken", **{TOPIC: "orders"})
        await reject_all(queue)
        assert f"-c {TAKES}=true" in await waiting_reason(queue)
        assert (await api.fetch("orders")).body["records"] == []


@pytest.mark.parametrize("may_configure", [False, True])
async def test_an_empty_prefix_does_not_let_a_member_write_to_the_topic_with_its_groups_name(tmp_path, may_configure):
    async with group_cluster(tmp_path, size=1, settings=[*CLOSED, f"{PREFIX}=", f"{CREATES}=true"]) as api:
        node = api.cluster.running_nodes[0]
        await node.admin(AlterUserRequest(name="eve", credentials=credentials_of("password", salt=b"s")), timeout_s=30)
        eve = {"Authorization": aiohttp.encode_basic_auth("eve", "password")}
        jobs = await api.cluster.create("jobs")
        payments = await api.cluster.create("payments", **{TAKES: "true"})
        letters = await api.cluster.create("dlq.payments", **{TAKES: "true"})
        acls = [
            allow("eve", Operation.READ, ResourceType.GROUP, "payments"),
            allow("eve", Operation.ALL, ResourceType.TOPIC, jobs.name),
        ]
        if may_configure:
            acls.append(allow("eve", Operation.ALTER_CONFIGS, ResourceType.GROUP, "payments"))
        await set_acls(node, *acls)

        queue = f"{C}/share-groups/payments"
        named = await api("PUT", f"{C}/groups/payments/configs/{TOPIC}", json={"value": "payments"}, headers=eve)
        declared = await api("PUT", queue, json={"topics": ["jobs"], "configs": {TOPIC: "payments"}}, headers=eve)
        assert (named.status, declared.status) == (403, 403)
        job = {"value": {"type": "STRING", "data": "pay eve"}}
        assert (await api("POST", f"{C}/topics/jobs/partitions/0/records", json=job, headers=eve)).status == 200
        wanted = {"topics": ["jobs"], "timeout": 30_000}
        (record,) = (await api("POST", f"{queue}/records:acquire", json=wanted, headers=eve)).body["records"]
        await api("POST", f"{queue}/records:acknowledge", json={"reject": [record["receipt"]]}, headers=eve)
        await until(lambda: node.replica(letters.topic_id, 0).high_watermark == 1, "dlq.payments has the letter")
        assert node.replica(payments.topic_id, 0).log.log_end_offset == 0


async def test_only_who_may_change_the_prefix_may_ignore_it(tmp_path):
    async with group_cluster(tmp_path, size=1, settings=CLOSED) as api:
        node = api.cluster.running_nodes[0]
        await node.admin(AlterUserRequest(name="eve", credentials=credentials_of("password", salt=b"s")), timeout_s=30)
        eve = {"Authorization": aiohttp.encode_basic_auth("eve", "password")}

        async def status(topic):
            body = {"group_id": "g", "data": [{"name": TOPIC, "value": topic}], "allow_any_prefix": True}
            return (await api("POST", f"{C}/group-configs:alter", json=body, headers=eve)).status

        own = [allow("eve", Operation.ALL, kind, "*") for kind in (ResourceType.GROUP, ResourceType.TOPIC)]
        await set_acls(node, *own)
        assert await status("failed") == 403
        await set_acls(node, *own, allow("eve", Operation.ALTER_CONFIGS, ResourceType.CLUSTER, "kafka-cluster"))
        assert await status("__consumer_offsets") == 400
        assert await status("failed") == 204
