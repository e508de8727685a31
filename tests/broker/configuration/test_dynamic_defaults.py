"""Whole nodes apply the defaults for all topics that an operator changes while they run (S2)."""

from pathlib import Path

from metadata.broker_settings import CLUSTER_WIDE
from metadata.requests import AlterBrokerConfigsRequest, ConfigChange
from tests.broker.nodes import LONG_TIMEOUTS, three_nodes
from tests.clusters import create
from tests.waiting import until


async def test_s2_leaders_health_and_restarted_nodes_apply_the_defaults_of_all_brokers(tmp_path: Path) -> None:
    async with three_nodes(tmp_path, *LONG_TIMEOUTS) as three:
        await until(lambda: three.nodes[1].image.timelines)
        topic_id = await create(three.nodes[1], "pay", replication_factor=3)
        leader_id = three.state(topic_id).leader
        leader, away = three.nodes[leader_id], leader_id % 3 + 1

        async def set_defaults(values: dict[str, str | None]) -> None:
            changes = tuple(ConfigChange(name=name, value=value) for name, value in values.items())
            await leader.admin(AlterBrokerConfigsRequest(broker_id=CLUSTER_WIDE, changes=changes), timeout_s=30)

        await three.all_in_sync(topic_id)
        await set_defaults({"min.insync.replicas": "3", "log.flush.interval.messages": "1000"})
        await three.cluster.members[away].leave()  # after a crash it would stay in sync for the whole long timeout
        await three.stop(away)
        replica = await three.leading(topic_id)
        await until(lambda: not replica.has_enough_in_sync)
        assert (leader.health().under_min_in_sync, replica.log.config.flush_messages) == ([("pay", 0)], 1000)
        await set_defaults({"min.insync.replicas": None})
        assert await three.send(topic_id, b"a") == 0
        await three.start(away)
        assert (await three.replica(away, topic_id)).log.config.flush_messages == 1000
