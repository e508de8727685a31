"""A queue with many partitions is set up, restored and removed in steps, and ends up as if it were done at once."""

import pytest

from broker.groups.share import coordinator
from broker.groups.share.group import ShareGroup
from broker.shares import leader, state_writer
from broker.shares.coordinator_driver import ShareCoordinatorDriver
from metadata.requests import DeleteTopicRequest
from tests.api.http.harness.queues import HttpQueue
from tests.api.http.harness.real_groups import group_cluster
from tests.waiting import until

PARTITIONS = 12
AT_ONCE = 3


@pytest.fixture
async def api(tmp_path):
    async with group_cluster(tmp_path, size=1, replicas=1) as made:
        yield made


@pytest.fixture
async def writes(api, monkeypatch):
    """The number of partitions' states in each write of the coordinator, by the write's offset."""
    for module, name in ((coordinator, "STATES_AT_ONCE"), (leader, "OPENINGS_MAX"), (state_writer, "SAVED_AT_ONCE")):
        monkeypatch.setattr(module, name, AT_ONCE)
    found, put_state = {}, ShareGroup.put_state

    def count(group, *arguments):
        offset = api.cluster.running_nodes[0].groups.shard(group.group_id).replica.log.log_end_offset
        found[offset] = found.get(offset, 0) + 1
        put_state(group, *arguments)

    monkeypatch.setattr(ShareGroup, "put_state", count)
    return found


@pytest.mark.ci
async def test_the_first_acquire_and_the_deletion_of_the_topic_take_small_steps(api, writes, monkeypatch):
    opening, real_open = [0], ShareCoordinatorDriver.open

    async def count_open(driver, call):
        opening.append(opening[-1] + 1)
        try:
            return await real_open(driver, call)
        finally:
            opening.append(opening[-1] - 1)

    monkeypatch.setattr(ShareCoordinatorDriver, "open", count_open)
    queue = await HttpQueue(api).create(partitions=PARTITIONS)
    for partition in range(PARTITIONS):
        await queue.produce(f"job {partition}", partition=partition)
    jobs = []
    while len(jobs) < PARTITIONS:
        jobs += await queue.acquire(100, timeout=20_000)
    assert sorted(job["partition_id"] for job in jobs) == list(range(PARTITIONS))
    assert set(await queue.acknowledge("accept", jobs)) == {200}
    node = api.cluster.running_nodes[0]
    await node.admin(DeleteTopicRequest(topic_id=queue.topic.topic_id), timeout_s=30)
    await node.shares.coordinator.watch()
    await until(lambda: not node.shares.coordinator.group(queue.name).states)
    assert (max(writes.values()), max(opening)) == (AT_ONCE, AT_ONCE)


async def test_a_restore_writes_each_new_partition_once_and_leaves_the_others_unstarted(api, writes):
    queue = await HttpQueue(api).create(partitions=PARTITIONS)
    restored = [{"topic_name": queue.name, "partition_id": index, "next_offset": 0} for index in (2, 7)]
    assert (await api("POST", f"{queue.path}/offsets:restore", json={"partitions": restored})).status == 204
    assert writes[min(writes)] == PARTITIONS
    states = api.cluster.running_nodes[0].shares.coordinator.group(queue.name).partitions()
    assert [one.next_offset for _, one in states] == [0 if index in (2, 7) else -1 for index in range(PARTITIONS)]
