"""A write that meets a full leader waits for the handover, and gets 507 only if no replica can take over (S19)."""

import pytest

from tests.api.http.harness.real_groups import C
from tests.api.http.harness.transactional import entry, refusal, transaction_cluster
from tests.waiting import until


@pytest.fixture
async def api(tmp_path, monkeypatch):
    monkeypatch.setattr("logstore.files.disk.SPACE_CHECK_MS", 0)
    monkeypatch.setattr("api.http.forwarding.leading.HANDOVER_WAIT_S", 60.0)
    monkeypatch.setattr("broker.appends.in_transaction.HANDOVER_WAIT_S", 60.0)
    async with transaction_cluster(tmp_path) as made:
        await made.replicated("t", [[1, 2]], min_insync_replicas="1")
        await made.cluster.led("t", 1)
        yield made


def fill_disk(api, node_id):
    node = api.cluster.members[node_id].node
    node.replica(node.image.topic("t").topic_id, 0).log.disk.reserved_bytes = 2**62


async def write(api):
    return await api("POST", f"{C}/topics/t/records", json={"value": {"type": "STRING", "data": "a"}})


async def test_s19_a_write_waits_until_a_full_leader_has_handed_over_unless_all_replicas_are_full(api):
    fill_disk(api, 1)
    answer = await api("POST", f"{C}/topics/t/records?acks=1", json={"value": {"type": "STRING", "data": "a"}})
    assert (answer.status, answer.body.get("offset")) == (200, 0), answer
    fill_disk(api, 2)
    await until(lambda: api.cluster.members[1].node.reporter.full_broker_ids == {1, 2})
    assert refusal(await write(api)) == (507, 50003, "not_written")


@pytest.mark.ci
async def test_s19_an_atomic_batch_waits_until_a_full_leader_has_handed_over(api):
    assert (await api.atomic(entry("t", "first"))).status == 200
    fill_disk(api, 1)
    answer = await api.atomic(entry("t", "second"))
    assert answer.status == 200, answer
