"""A mirror follows a queue's settings even if its target is too old to remember the queue's declaration."""

import asyncio
from contextlib import closing
from functools import partial
from types import SimpleNamespace

from cli.client.bootstrap import Server
from cli.client.http_client import HttpClient
from cli.mirroring.group_settings import GroupSettingsFollower
from metadata.deciding import controller
from metadata.group_configs import SHARE_DECLARED, SHARE_RATE_LIMIT
from tests.api.http.harness.real_groups import group_cluster
from wire.messages.describe_configs import DescribeConfigsResourceResult

OF_GROUP = 8


def declared_queue(rate):
    values = {SHARE_RATE_LIMIT: rate, SHARE_DECLARED: f"{SHARE_RATE_LIMIT}={rate}"}
    configs = [DescribeConfigsResourceResult(key, value, config_source=OF_GROUP) for key, value in values.items()]
    return SimpleNamespace(error_code=0, resource_name="q", configs=configs)


async def test_m5_a_restarted_mirror_keeps_following_a_declared_setting(tmp_path, monkeypatch):
    monkeypatch.setattr(controller, "LATEST_METADATA_VERSION", 9)
    async with group_cluster(tmp_path, size=1) as api:
        with closing(HttpClient([Server("http", "127.0.0.1", api.cluster.nodes[0].http.port)])) as client:
            ask = partial(asyncio.to_thread, client.ask)
            target = SimpleNamespace(read=ask, change=ask)
            first, restarted = (GroupSettingsFollower(None, target, None, bool) for _ in range(2))
            for follower, rate in [(first, "1/s"), (restarted, "1/s"), (restarted, "2/s")]:
                await follower._follow(declared_queue(rate), is_share=True)
                assert api.cluster.running_nodes[0].image.group_configs["q"] == {SHARE_RATE_LIMIT: rate}
