"""A producer of tasks with only the permission to write has its jobs kept (S37)."""

import asyncio

import pytest

from kraft_log import Client
from kraft_log.tasks import Queue
from metadata.access.acls import Operation, ResourceType
from tests.api.kafka.harness.rights import allow, set_acls
from tests.cli.backups.sites import running_site

pytestmark = pytest.mark.ci


def enqueue(site, user):
    with Client(site.servers, user=user, password="a password") as client:
        Queue("t", client=client).task(name="job")(lambda: None).enqueue()


async def test_s37_a_producer_with_only_write_marks_its_topic_without_a_warning(tmp_path, caplog):
    async with running_site(tmp_path) as site:
        await site.create("t")
        await site.http("POST", "/users", json={"user_name": "web", "password": "a password"})
        await set_acls(site.node, allow("web", Operation.WRITE, ResourceType.TOPIC, "t"))
        await site.http("PUT", "/access-control", json={"control": "on", "force": True})
        await asyncio.to_thread(enqueue, site, "web")
        assert site.node.image.topic("t").configs == {"retention.jobs": "true"}
        assert [record.message for record in caplog.records if record.name == "kraft_log"] == []


async def test_a_producer_that_adds_its_topic_to_the_queue_changes_no_setting(tmp_path):
    async with running_site(tmp_path) as site:
        await site.create("t")
        await site.http("POST", "/users", json={"user_name": "web", "password": "a password"})
        await asyncio.to_thread(enqueue, site, "web")
        assert site.node.image.topic("t").configs == {}
        await site.http("POST", "/topics/__consumer_offsets/jobs:keep", status=400)
