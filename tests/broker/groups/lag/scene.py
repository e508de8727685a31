"""A real node whose rounds of lags a test takes itself, with a clock that it moves."""

import asyncio
from contextlib import closing

import pytest

from broker.groups.lag import unread_records, watch
from tests.api.kafka.harness.group_requests import coordinator
from tests.api.kafka.harness.raw_client import RawClient
from tests.cli.backups.sites import records, running_site
from wire.messages import ApiKey
from wire.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from wire.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic

V2 = {"Content-Type": "application/vnd.kafka.v2+json"}


class Scene:
    """The group `g`, and the topic `t` with three records that are a day old."""

    def __init__(self, site, kafka):
        self.site = site
        self.node = site.node
        self.kafka = kafka
        self.watch = site.node.coordinators.lag_watch
        self.ahead_ms = 0

    def __getattr__(self, name):
        return getattr(self.node, name)

    @property
    def clock(self):
        return self

    def monotonic_ms(self):
        return self.node.clock.monotonic_ms() + self.ahead_ms

    def wall_ms(self):
        return self.node.clock.wall_ms()

    async def after(self, minutes, each=lambda _: asyncio.sleep(0)):
        """Take a round in each minute, and return the notices."""
        for minute in range(minutes):
            self.ahead_ms += 60_000
            await each(minute)
            await self.watch.take_round()
        return " ".join(notice for notice in self.node.health().notices if "stuck" in notice)

    async def beat(self, epoch):
        fields = {"rebalance_timeout_ms": 9_000, "topic_partitions": [], "subscribed_topic_names": ["t"]}
        request = ConsumerGroupHeartbeatRequest("g", "m", epoch, **({} if epoch else fields))
        assert not (await self.kafka.ask(ApiKey.CONSUMER_GROUP_HEARTBEAT, request, 1)).error_code

    async def begin_at(self, where):
        topic = ListOffsetsTopic("t", [ListOffsetsPartition(partition_index=0, timestamp=where)])
        await self.kafka.ask(ApiKey.LIST_OFFSETS, ListOffsetsRequest(replica_id=-1, topics=[topic]))

    async def join_before_a_record(self):
        await self.beat(0)
        await self.watch.take_round()
        await self.site.write(records(b"d"))

    async def post(self, path, body):
        async with self.site.cluster.client.post(self.site.cluster.url(path), json=body, headers=V2) as response:
            assert response.status < 300, await response.text()

    async def set_timeout(self, value, status=None):
        path = "/groups/g/configs/consumer.stuck.timeout.ms"
        await self.site.http("PUT", path, json={"value": value}, status=status)


@pytest.fixture
async def scene(tmp_path, monkeypatch):
    monkeypatch.setattr(watch.LagWatch, "run", lambda _: asyncio.Event().wait())
    monkeypatch.setattr(unread_records, "READING_S", 60)
    async with running_site(tmp_path / "site") as site:
        await site.create()
        await site.write(records(b"a", b"b", b"c", age_ms=86_400_000))
        with closing(await RawClient.connect(site.cluster.nodes[0].clients.port)) as kafka:
            await coordinator(kafka)
            made = Scene(site, kafka)
            made.watch._node = made
            await made.watch.take_round()
            yield made
