"""Tasks run before metadata version 10, with warnings, and nodes store nothing new for them until the upgrade."""

import asyncio

from kraft_log import Client, Retry
from kraft_log.tasks import Queue
from metadata.deciding import controller
from metadata.requests import SetMetadataVersionRequest
from tests.api.http.harness.real_groups import group_cluster


async def test_snoozing_and_remembered_declarations_begin_with_the_upgrade(tmp_path, monkeypatch, caplog):
    def throttled():
        raise Retry(delay_s=3600, uses_delivery=False)

    def deploy(max_deliveries):
        """Run one more job, and return the delivery counts of all jobs."""
        caplog.clear()
        with Client(f"127.0.0.1:{api.cluster.nodes[0].http.port}") as client:
            queue = Queue("q", partitions=1, max_deliveries=max_deliveries, client=client)
            queue.task(throttled).enqueue()
            queue.drain()
            return [job["delivery_count"] for job in client.api.list_share_group_jobs("q")["jobs"]]

    monkeypatch.setattr(controller, "LATEST_METADATA_VERSION", 9)
    async with group_cluster(tmp_path, size=1) as api:
        node = api.cluster.running_nodes[0]
        assert await asyncio.to_thread(deploy, 3) == [1]
        assert node.image.group_configs["q"] == {"share.delivery.count.limit": "3"}
        assert "do not follow changes in the code" in caplog.text
        assert "this delivery counts" in caplog.text

        await node.admin(SetMetadataVersionRequest(version=10), timeout_s=30)
        assert await asyncio.to_thread(deploy, 3) == [1, 0]
        await asyncio.to_thread(deploy, 4)
        assert node.image.group_configs["q"]["share.delivery.count.limit"] == "4"
        assert "kraft cluster upgrade" not in caplog.text


async def test_an_older_cluster_retries_unknown_tasks_by_its_delays_and_cancels_removed_ones(tmp_path, monkeypatch):
    def roll_back(client):
        new, old = (Queue("q", retry_delays_s=[3600], client=client) for _ in range(2))
        new.task(name="added", cron="@yearly", timezone="UTC")(lambda: None).enqueue()
        new.declare()
        old.drain()
        assert client.api.list_share_group_jobs("q")["jobs"][0]["next_try_ms"] > 3_000_000
        assert list(client.schedules("q")) == []

    monkeypatch.setattr(controller, "LATEST_METADATA_VERSION", 9)
    async with group_cluster(tmp_path, size=1) as api:
        with Client(f"127.0.0.1:{api.cluster.nodes[0].http.port}") as client:
            await asyncio.to_thread(roll_back, client)


async def test_a_job_that_saves_its_progress_keeps_its_delivery_in_an_older_cluster(tmp_path, monkeypatch):
    steps = ["first half", "second half"]

    def export():
        steps.pop(0)
        if steps:
            raise Retry(delay_s=0, uses_delivery=False)

    def work(client):
        queue = Queue("q", max_deliveries=1, client=client)
        queue.task(export).enqueue()
        return queue.drain().accepted

    monkeypatch.setattr(controller, "LATEST_METADATA_VERSION", 9)
    async with group_cluster(tmp_path, size=1) as api:
        with Client(f"127.0.0.1:{api.cluster.nodes[0].http.port}") as client:
            assert await asyncio.to_thread(work, client) == 1
