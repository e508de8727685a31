"""An inbox that has applied records which the cluster then loses stops, and continues where an operator says (P10)."""

import asyncio
import contextlib

import pytest

from api.http.settings import HttpSettings
from kraft_log import Client, Record
from metadata.requests import CreateTopicRequest, ElectLeadersRequest
from tests.broker.nodes import leader_on, ready, send
from tests.clusters import RealCluster
from tests.python.inbox.shops import Shop, note, running
from tests.waiting import until


@pytest.mark.regression
async def test_an_unclean_election_stops_a_running_inbox_that_has_applied_a_lost_record(tmp_path, sqlite_engine):
    quick = ("broker.session.timeout.ms=2500", "replica.lag.time.max.ms=2500", "min.insync.replicas=1")
    async with RealCluster(tmp_path, 3, quick, http=HttpSettings()) as cluster:
        node = cluster.members[1].node
        topic_id = (
            await node.admin(CreateTopicRequest(name="t", replicas_assignments=((2, 3),)), timeout_s=30)
        ).topic_id
        await cluster.led("t", 1)

        async def append(node_id, *texts):
            for text in texts:
                await send(await leader_on(cluster.members[node_id].node, topic_id), text.encode())

        with Client(cluster.url("")) as kraft, contextlib.ExitStack() as stack:
            shop = Shop(sqlite_engine, kraft, "t")
            inbox = shop.inbox(lambda tx, record: note(tx, record.text), model=Record)
            stack.enter_context(running(inbox))
            await append(2, "kept")
            await until(shop.notes)
            await cluster.members[3].leave()
            await append(2, "lost")
            await until(lambda: shop.notes() == "kept lost")
            await cluster.members[2].stop()
            await ready((await cluster.start_node(3)).node)
            await until(lambda: node.image.brokers[2].fenced and node.image.topic("t").partitions[0].leader == -1)
            await node.admin(ElectLeadersRequest(election="UNCLEAN"), timeout_s=30)
            await append(3, "new1", "new2")
            await until(lambda: inbox.status().stopped_partitions)
            advice = inbox.status().stopped_partitions["t-0"]
            assert "has lost its records from offset 1 on" in advice
            assert "--topic t --partition 0 --at 1`" in advice
            with pytest.raises(RuntimeError, match="can't continue at a stored offset"):
                inbox.resume("stored")
            inbox.resume(1, topic="t", partition=0)
            await until(lambda: shop.notes() == "kept lost new1 new2")
            await asyncio.to_thread(stack.close)  # the nodes run on this loop
