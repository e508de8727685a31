"""Stored state has a share of a node's memory: health warns, and then only new names are refused (L10)."""

import re
from contextlib import asynccontextmanager, closing
from dataclasses import replace
from types import SimpleNamespace
from uuid import uuid4

import pytest
from hypothesis import given
from hypothesis import strategies as st

from broker.groups.offsets import CommittedOffset, GroupOffsets, TopicPartition
from broker.health import node_memory
from broker.health.conditions import Condition
from broker.node_context import NoListeners
from broker.state_limits import limit_bytes
from metadata.image import Partition, Topic
from tests.api.http.harness.queues import HttpQueue, run_command
from tests.api.http.harness.real_groups import C, group_cluster
from tests.api.kafka.harness.group_requests import commit, joining, stable
from tests.api.kafka.harness.raw_client import RawClient
from tests.waiting import until
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from wire.messages.init_producer_id import InitProducerIdRequest
from wire.messages.share_group_heartbeat import ShareGroupHeartbeatRequest

OFFSETS = {("t", 0): 0}


@asynccontextmanager
async def kafka_client(api):
    with closing(await RawClient.connect(api.cluster.nodes[0].listener.port)) as client:
        yield client


def fill(node, host, ratio):
    """Give the node so much memory that the host's present state takes this part of its limit."""
    node.config = replace(node.config, memory_bytes=int(node.config.memory_bytes * host.state_use().ratio / ratio))


def warnings(node):
    return {condition.label: text for condition, text, _ in node.health().findings if "memory" in text}


def consumer_joining(group_id, epoch=0):
    return ConsumerGroupHeartbeatRequest(group_id, "m", epoch, None, None, 60_000, ["t"], None, None, [])


async def restart(api, *settings):
    await api.cluster.nodes[0].stop()
    node = (await api.cluster.start_node(1, *settings)).node
    await until(lambda: api.cluster.nodes[0].is_ready)
    return node


@pytest.mark.parametrize(
    ("nodes", "factor", "loaded_count", "expected_bytes"),
    [(1, 1, 12, 300), (1, 1, 1, 300), (3, 3, 4, 100), (3, 3, 1, 100), (3, 3, 6, 150), (3, 3, 12, 300), (6, 3, 2, 100)],
)
def test_limit_keeps_room_for_the_replicas_that_the_node_does_not_lead(nodes, factor, loaded_count, expected_bytes):
    placements = [tuple((index + step) % nodes for step in range(factor)) for index in range(12)]
    partitions = tuple(Partition(replicas=replicas, in_sync_replicas=replicas) for replicas in placements)
    topic = Topic(topic_id=uuid4(), name="t", partitions=partitions)
    assert limit_bytes(topic, broker_id=0, loaded_count=loaded_count, memory_bytes=1200) == expected_bytes


@given(st.lists(st.tuples(st.sampled_from(["a", "bb"]), st.integers(0, 2), st.none() | st.integers(0, 9))))
def test_estimate_of_offsets_does_not_depend_on_their_history(changes):
    changed, loaded = GroupOffsets(), GroupOffsets()
    for topic, index, length in changes:
        if length is None:
            changed.forget(TopicPartition(topic, index))
        else:
            changed.commit(TopicPartition(topic, index), CommittedOffset(1, metadata="x" * length))
    for partition, offset in changed:
        loaded.commit(partition, offset)
    assert changed.memory_bytes == loaded.memory_bytes


def test_high_memory_is_reported_after_a_minute_without_a_break(monkeypatch):
    node = SimpleNamespace(broker_id=1, config=SimpleNamespace(memory_bytes=300 << 20, memory_share_bytes=100 << 20))
    node.listeners = NoListeners()
    memory = node_memory.NodeMemory(node, list)

    def is_reported(now_s, used_mib):
        node.loop = SimpleNamespace(time=lambda: now_s)
        monkeypatch.setattr(node_memory, "anonymous_bytes", lambda: used_mib << 20)
        return [finding.condition for finding in memory.findings()] == [Condition.MEMORY_HIGH]

    samples = {0: 99, 59: 99, 60: 84, 61: 86, 120: 86, 121: 86, 122: 84}
    assert [now_s for now_s, used_mib in samples.items() if is_reported(now_s, used_mib)] == [121]


@pytest.mark.parametrize(("count", "is_named"), [(300, False), (4000, True)])
def test_high_memory_names_the_connections_only_if_they_can_be_its_cause(count, is_named, monkeypatch):
    monkeypatch.setattr(node_memory, "HIGH_S", 0)
    monkeypatch.setattr(node_memory, "anonymous_bytes", lambda: 480 << 20)
    config = SimpleNamespace(memory_bytes=512 << 20, memory_share_bytes=512 << 20)
    listeners = SimpleNamespace(connection_count=lambda: count)
    node = SimpleNamespace(broker_id=1, config=config, loop=SimpleNamespace(time=float), listeners=listeners)
    memory = node_memory.NodeMemory(node, list)
    assert [f"{count:,} connections" in finding.text for finding in memory.findings()] == [is_named]


@pytest.mark.ci
async def test_l10_the_longest_idle_groups_make_room_and_no_others(tmp_path, monkeypatch):
    async with group_cluster(tmp_path, size=1) as api:
        node = api.cluster.running_nodes[0]
        await api.ready("t", 1)
        names = ["g3", "g1", "g4", "g2", "g0"]
        for name in names:
            await api.commit(name, OFFSETS)
            committed_ms = node.clock.wall_ms()
            await until(lambda committed_ms=committed_ms: node.clock.wall_ms() > committed_ms)
        await until(lambda: len(node.groups.loaded_shards()) == 6)

        async def left_after(days, ratio):
            monkeypatch.setattr(node.clock_check, "deletion_ms", lambda: node.clock.wall_ms() + days * 86_400_000)
            fill(node, node.groups, ratio)
            await node.groups.expire_offsets()
            return [name for name in names if name in node.groups.shard(name).groups]

        assert await left_after(days=400, ratio=0.7) == names
        assert await left_after(days=6, ratio=0.99) == names
        assert await left_after(days=8, ratio=0.99) == names[2:]


@pytest.mark.ci
async def test_l10_new_groups_of_every_kind_are_refused_while_existing_ones_grow(tmp_path):
    async with group_cluster(tmp_path, size=1) as api, kafka_client(api) as client:
        node = api.cluster.running_nodes[0]
        await api.ready("t", 2)
        await api.commit("g", OFFSETS)
        queue, new_queue = await HttpQueue(api).create("a", "b"), await HttpQueue(api).create()
        await queue.acquire(1, timeout=30_000)
        await until(lambda: len(node.groups.loaded_shards()) == 6)
        fill(node, node.groups, 0.79)
        assert warnings(node) == {}
        fill(node, node.groups, 0.815)
        assert "2 groups and queues take 81%" in warnings(node)["state_nearly_full"]
        fill(node, node.groups, 0.99)
        assert (await api.commit("last", OFFSETS)).status == 200
        assert list(warnings(node)) == ["state_full"]

        assert await commit(client, 0, group="new") == ErrorCode.POLICY_VIOLATION
        for key, request in {
            ApiKey.JOIN_GROUP: joining(group="new"),
            ApiKey.CONSUMER_GROUP_HEARTBEAT: consumer_joining("new"),
            ApiKey.SHARE_GROUP_HEARTBEAT: ShareGroupHeartbeatRequest("new", "m", 0, subscribed_topic_names=["t"]),
        }.items():
            assert (await client.ask(key, request)).error_code == ErrorCode.POLICY_VIOLATION
        for refused in (await api.commit("new", OFFSETS), await new_queue.ask()):
            assert (refused.status, "node.memory.bytes" in refused.body["message"]) == (400, True)
        assert node.image.topic(f"dlq.{new_queue.name}") is None
        assert node.groups.state_use().names_count == 3

        assert (await api("DELETE", f"{C}/consumer-groups/last")).status == 204
        assert (await api.commit("new", OFFSETS)).status == 200
        assert list(warnings(node)) == ["state_full"]
        assert (await api.commit("g", {("t", 1): 0})).status == 200
        await stable(client)
        assert not (await client.ask(ApiKey.CONSUMER_GROUP_HEARTBEAT, consumer_joining("new"))).error_code
        assert await queue.acquire(1, timeout=30_000)


@pytest.mark.ci
async def test_l10_state_above_the_limit_loads_with_the_same_estimate_and_deletion_frees_it(tmp_path, monkeypatch):
    async with group_cluster(tmp_path, size=1) as api, kafka_client(api) as client:
        node = api.cluster.running_nodes[0]
        await api.ready("t", 2)
        await api.commit("g", OFFSETS)
        await until(lambda: len(node.groups.loaded_shards()) == 6)
        for epoch in (0, -1):
            before = node.groups.state_use()
            await client.ask(ApiKey.CONSUMER_GROUP_HEARTBEAT, consumer_joining("left", epoch))
            assert (before < node.groups.state_use()) == (epoch == 0)
        for index in (0, 1):
            body = {"partitions": [{"topic_name": "t", "partition_id": index, "next_offset": 0}]}
            assert (await api("POST", f"{C}/share-groups/q/offsets:restore", json=body)).status < 300
        monkeypatch.setattr("broker.state_limits.SHARE", 2**-60)
        before = node.groups.state_use()
        assert before.ratio > 1

        node = await restart(api)
        await until(lambda: len(node.groups.loaded_shards()) == 6)
        assert node.groups.state_use() == before
        assert (await api("DELETE", f"{C}/topics/t")).status == 204
        for path in ("share-groups/q", "consumer-groups/left"):
            assert (await api("DELETE", f"{C}/{path}")).status == 204
        await until(lambda: node.groups.state_use().ratio == 0)


@pytest.mark.ci
async def test_l10_new_transactional_ids_and_writers_are_refused_until_old_ones_expire(tmp_path):
    async def write(**fields):
        entries = [{"topic_name": "t", "value": {"type": "STRING", "data": "a"}}]
        return await api("POST", f"{C}/records:batch", json={"atomic": True, "entries": entries, **fields})

    async with group_cluster(tmp_path, size=1) as api, kafka_client(api) as client:
        node = api.cluster.running_nodes[0]
        await api.ready("t", 1)
        assert (await write(writer="old", sequence=1)).status == 200
        await until(lambda: len(node.transactions.loaded_shards()) == 3)
        fill(node, node.transactions, 1.5)
        response = await client.ask(ApiKey.INIT_PRODUCER_ID, InitProducerIdRequest("new", 60_000))
        assert response.error_code == ErrorCode.POLICY_VIOLATION
        refused = await write(writer="new", sequence=1)
        assert (refused.status, refused.body["outcome"]) == (400, "not_written")
        assert "transactional.id.expiration.ms" in refused.body["message"]
        assert "transactional.id.expiration.ms" in warnings(node)["state_full"]
        assert (await write(writer="old", sequence=2)).status == 200
        assert (await write()).status == 200

        node = await restart(api, "transactional.id.expiration.ms=1")
        await until(lambda: len(node.transactions.loaded_shards()) == 3 and node.transactions.state_use().ratio == 0)


@pytest.mark.ci
async def test_restore_names_the_groups_that_do_not_fit_and_adds_them_with_more_memory(tmp_path, capfd):
    (tmp_path / "a").mkdir()
    (tmp_path / "b").mkdir()
    async with group_cluster(tmp_path / "a", size=1) as source, group_cluster(tmp_path / "b", size=1) as target:
        await source.ready("t", 1)
        await source.produce("t", 0, "a")
        await source.commit("billing", OFFSETS)
        entries = [{"value": {"type": "STRING", "data": "a"}, "delay_s": 3600}] * 20
        await source("POST", f"{C}/topics/t/schedules:batch", json={"entries": entries})
        assert (await run_command(source, capfd, "backup", tmp_path / "backup"))[0] == 0
        await target.ready("other", 1)
        await target.commit("g", {("other", 0): 0})
        node = target.cluster.running_nodes[0]
        node.config = replace(node.config, memory_bytes=2**31 // 500_000)

        code, output = await run_command(target, capfd, "restore", tmp_path / "backup", "-y")
        assert code
        for words in ("1 item was not restored", "1 group: billing", "node.memory.bytes", "--checkpoint 1"):
            assert words in output
        assert len((await target("GET", f"{C}/topics/t/schedules")).body["data"]) == 20
        node.config = replace(node.config, memory_bytes=2**31)
        assert (await run_command(target, capfd, "restore", tmp_path / "backup", "--checkpoint", 1, "-y"))[0] == 0
        assert await target.committed("billing") == OFFSETS


@pytest.mark.ci
async def test_backup_and_restore_name_a_memory_with_which_all_groups_fit(tmp_path, capfd, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("cli.backups.group_memory.NODE_MIB_MIN", 0)
    (tmp_path / "a").mkdir()
    (tmp_path / "b").mkdir()
    offsets = [{"topic_name": "t", "partition_id": at, "offset": 0, "metadata": "x" * 4000} for at in range(5)]
    async with (
        group_cluster(tmp_path / "a", size=1) as source,
        group_cluster(tmp_path / "b", size=1) as target,
    ):

        def set_memory(api, mib):
            node = api.cluster.running_nodes[0]
            node.config = replace(node.config, memory_bytes=mib << 20)

        async def group_ids():
            return {one["consumer_group_id"] for one in (await target("GET", f"{C}/consumer-groups")).body["data"]}

        await source.ready("t", 5)
        await source.produce("t", 0, "a")
        for number in range(40):
            response = await source("POST", f"{C}/consumer-groups/g{number}/offsets:commit", json={"offsets": offsets})
            assert response.status < 300, response
        assert "warning" not in (await run_command(source, capfd, "backup", "backup"))[1]
        set_memory(source, 1)
        set_memory(target, 1)
        code, output = await run_command(source, capfd, "--quiet", "backup", "backup")
        assert (code, "these 40 groups needs about 5 MiB in each node: a node of this" in output) == (0, True)

        code, output = await run_command(target, capfd, "restore", "backup", "-y")
        [script] = tmp_path.glob("kraft-groups-*.sh")
        assert (code, "about 5 MiB" in output, str(script) in output) == (1, True, True)
        assert len(output) < 12 * 80
        left_out = {f"g{number}" for number in range(40)} - await group_ids()
        assert set(re.findall(r"kraft group seek (\w+) -t t:0,1,2,3,4 --to 0\n", script.read_text())) == left_out
        set_memory(target, 5)
        assert (await run_command(target, capfd, "restore", "backup", "-y"))[0] == 0
        assert left_out < await group_ids()


@pytest.mark.ci
async def test_status_shows_the_memory_of_each_node_and_another_nodes_warning(tmp_path, capfd, monkeypatch):
    monkeypatch.setattr(node_memory, "anonymous_bytes", lambda: 90 << 20)
    monkeypatch.setattr(node_memory, "HIGH_S", 0)
    async with group_cluster(tmp_path, settings=["node.memory.bytes=2GiB"]) as api:
        first, second, _ = api.cluster.running_nodes
        second.config = replace(second.config, memory_bytes=100 << 20)
        await until(lambda: "memory_high" in warnings(first))
        _, output = await run_command(api, capfd, "status")
        for words in ("90/2,048 MiB", "90/100 MiB", "node 2 uses 90 of its 100 MiB"):
            assert words in output
