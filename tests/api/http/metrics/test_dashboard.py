"""The dashboard and the alert rules of the manual, in a real Prometheus that scrapes three nodes in one job."""

import asyncio
from pathlib import Path

import pytest
import sqlalchemy
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer

from broker.groups.lag import watch
from kraft_log import Client
from kraft_log.inbox import Inbox
from tests.api.http.harness.prometheus import Dashboard, Prometheus
from tests.api.http.harness.queues import HttpQueue
from tests.api.http.harness.real_groups import group_cluster
from tests.programs import skip_without

DOCS = Path(__file__).resolve().parents[4] / "docs" / "operate" / "monitoring"
RULES = DOCS / "alerts.yml"


async def work(bootstrap):
    """Write and read until cancelled, so that every rate has something to show."""
    async with (
        AIOKafkaProducer(bootstrap_servers=bootstrap) as producer,
        AIOKafkaConsumer("orders", bootstrap_servers=bootstrap, group_id="billing") as consumer,
    ):
        while True:
            await producer.send_and_wait("orders", b"a")
            await consumer.getone()
            await consumer.commit()


def run_inbox(servers, database):
    engine = sqlalchemy.create_engine(f"sqlite:///{database}")
    with Client(servers) as kraft:
        kraft.create_topic("payments")
        kraft.send("payments", "1")
        inbox = Inbox(engine, "accounts", client=kraft)
        inbox.on("payments", int)(lambda _transaction, _amount: None)
        inbox.create_tables()
        inbox.drain()
    engine.dispose()


@pytest.mark.long
async def test_every_panel_shows_data_and_alerts_fire_when_a_node_is_gone(tmp_path, monkeypatch):
    skip_without("prometheus")
    monkeypatch.setattr(watch, "PAUSE_S", 0.05)
    async with group_cluster(tmp_path, settings=["default.replication.factor=3"]) as api:
        await api.ready("orders", 3, replicas=3)
        queue = await HttpQueue(api).create("job", replicas=3)
        await queue.acknowledge("accept", await queue.acquire(timeout=30_000))
        targets = {f"127.0.0.1:{one.http.port}": {} for one in api.cluster.nodes}
        await asyncio.to_thread(run_inbox, ",".join(targets), tmp_path / "accounts.db")
        working = asyncio.create_task(work(api.cluster.bootstrap))
        async with Prometheus(tmp_path, targets, rules=[RULES]) as prometheus:
            await until_all_have_data(prometheus)
            rules = [rule for group in (await prometheus.get("rules"))["groups"] for rule in group["rules"]]
            rules = [rule for rule in rules if rule["type"] == "alerting"]
            async with asyncio.timeout(60):
                while not await prometheus.query("job:kraft_restarted_nodes:count"):  # noqa: ASYNC110 - Prometheus polls
                    await asyncio.sleep(0.1)  # sleeps: until the rules have run
            assert await firing(prometheus, rules) == set()
            working.cancel()
            leaving = next(one for one in api.cluster.nodes if not one.node.quorum.is_leader)
            await leaving.leave()
            async with asyncio.timeout(60):
                while {"KraftNodeDown"} != await firing(prometheus, rules):  # noqa: ASYNC110 - Prometheus polls
                    await asyncio.sleep(0.1)  # sleeps: until the next scrape


async def until_all_have_data(prometheus):
    dashboard = Dashboard((DOCS / "dashboard.json").read_text())
    empty = ["not asked yet"]
    try:
        async with asyncio.timeout(60):
            while empty:
                await asyncio.sleep(0.1)  # sleeps: until the next scrape
                await dashboard.open(prometheus)
                empty = [panel for panel in dashboard.panels() if not await prometheus.query(panel.query)]
    except TimeoutError:
        errors = [target["lastError"] for target in (await prometheus.get("targets"))["activeTargets"]]
        pytest.fail(f"errors of the last scrapes: {errors}; panels without data: {empty}")


async def firing(prometheus, rules):
    """The alerts whose condition holds now, however long it must."""
    return {rule["name"] for rule in rules if await prometheus.query(rule["query"])}
