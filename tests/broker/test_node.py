"""Nodes with real quorums and logs: records survive a restart, and each start needs its own registration."""

import asyncio
import shutil
import threading
import uuid
from pathlib import Path

import pytest

from api.kafka.settings import KafkaSettings
from broker.errors import OutcomeUnknownError
from broker.node import Node
from logstore.log_directory import LogDirectory
from logstore.storage import PosixStorage
from metadata import codec
from metadata.answers import Done, Refused
from metadata.deciding.controller import Controller
from metadata.requests import (
    AlterConfigsRequest,
    ConfigChange,
    CreateTopicRequest,
    DeleteTopicRequest,
    Envelope,
    Heartbeat,
)
from tests.broker.nodes import leader_on, ready, send, values
from tests.clusters import RealCluster, RealNode, create
from tests.waiting import until
from wire.errors import ErrorCode, RefusedError


@pytest.fixture
def alone(tmp_path: Path) -> RealCluster:
    return RealCluster(tmp_path)


@pytest.mark.ci
async def test_acknowledged_records_and_topics_survive_a_restart(alone: RealCluster) -> None:
    async with alone.running() as node:
        topic_id = await create(await ready(node), "pay")
        assert await send(await leader_on(node, topic_id), b"a") == 0
        epoch = (await leader_on(node, topic_id)).leader_epoch
    async with alone.running() as node:
        replica = await leader_on(await ready(node), topic_id)
        assert await values(replica) == [b"a"]
        assert replica.leader_epoch > epoch, "S10: each start gets a new leader epoch"
        assert await send(replica, b"b") == 1


async def test_s10_a_broker_leads_nothing_before_it_has_registered(alone: RealCluster) -> None:
    async with alone.running() as node:
        topic_id = await create(await ready(node), "pay")
    async with alone.running() as node:
        with pytest.raises(RefusedError) as refused:
            node.replica(topic_id, 0)
        assert refused.value.code == ErrorCode.LEADER_NOT_AVAILABLE
        assert "not registered yet" in node.readiness()


async def test_clients_are_answered_once_the_broker_is_in_service(alone: RealCluster, monkeypatch) -> None:
    """The metadata of a fenced broker names no leader."""
    monkeypatch.setattr(Controller, "_may_return", lambda *_: False)
    async with alone.running() as node:
        await until(lambda: node.broker_epoch is not None)
        assert not node.can_answer_clients
        monkeypatch.undo()
        await until(lambda: node.can_answer_clients)


async def test_s17_a_topic_that_is_created_again_begins_empty(alone: RealCluster) -> None:
    async with alone.running() as node:
        old = await create(await ready(node), "pay")
        await send(await leader_on(node, old), b"old")
        await node.admin(DeleteTopicRequest(name="pay"), timeout_s=10)
        new = await create(node, "pay")
        assert await values(await leader_on(node, new)) == []
        with pytest.raises(RefusedError) as refused:
            node.replica(old, 0)
        assert refused.value.code == ErrorCode.UNKNOWN_TOPIC_ID


@pytest.mark.ci
async def test_a_topic_deleted_while_its_broker_was_down_leaves_no_folder(tmp_path: Path) -> None:
    cluster = RealCluster(tmp_path, 3)
    async with cluster.running(1) as one, cluster.running(2) as two:
        await ready(one)
        await ready(two)
        async with cluster.running(3) as three:
            await ready(three)
            topic_id = await create(one, "pay", 3)
            await until(lambda: topic_id in three.image.topics)
            await until(lambda: any(three.replica(topic_id, p).is_leader for p in held_by(three, topic_id)))
            folders = set((cluster.directories[3] / "data").glob("pay-*"))
            assert folders
        await one.admin(DeleteTopicRequest(name="pay"), timeout_s=10)
        async with cluster.running(3) as three:
            await ready(three)
            await until(lambda: not any(folder.exists() for folder in folders))


def held_by(node: Node, topic_id: uuid.UUID) -> list[int]:
    partitions = node.image.topics[topic_id].partitions
    return [index for index, partition in enumerate(partitions) if node.broker_id in partition.replicas]


@pytest.mark.ci
async def test_any_node_accepts_an_admin_call_and_answers_once_it_has_applied_the_change(tmp_path: Path) -> None:
    cluster = RealCluster(tmp_path, 3)
    async with cluster.running(1) as one, cluster.running(2) as two, cluster.running(3) as three:
        for node in (one, two, three):
            await ready(node)
        for node in (one, two, three):
            await create(node, f"by-{node.broker_id}", 3)
            assert node.image.topic(f"by-{node.broker_id}") is not None
        with pytest.raises(RefusedError) as refused:
            await two.admin(CreateTopicRequest(name="by-1"), timeout_s=10)
        assert refused.value.code == ErrorCode.TOPIC_ALREADY_EXISTS
        topic = three.image.topic("by-3")
        assert topic is not None
        assert {partition.leader for partition in topic.partitions} == {1, 2, 3}, "partitions are spread over brokers"


async def test_a_changed_topic_setting_applies_to_open_logs(alone: RealCluster) -> None:
    async with alone.running() as node:
        topic_id = await create(await ready(node), "pay")
        replica = await leader_on(node, topic_id)
        change = AlterConfigsRequest(name="pay", changes=(ConfigChange(name="max.message.bytes", value="200"),))
        assert isinstance(await node.admin(change, timeout_s=10), Done)
        with pytest.raises(RefusedError) as refused:
            await send(replica, b"x" * 300)
        assert refused.value.code == ErrorCode.MESSAGE_TOO_LARGE


@pytest.mark.ci
async def test_s3_a_partition_whose_directory_was_lost_has_no_leader(alone: RealCluster) -> None:
    two_disks = f"log.dirs={alone.directories.folder / 'disk-a'},{alone.directories.folder / 'disk-b'}"
    async with alone.running(1, two_disks) as node:
        await ready(node)
        kept, lost = await create(node, "kept"), await create(node, "lost")
        for topic_id in (kept, lost):
            await send(await leader_on(node, topic_id), b"a")
    shutil.rmtree(next(alone.directories.folder.glob("disk-*/lost-0.*")).parent)
    async with alone.running(1, two_disks) as node:
        await ready(node)
        assert await values(await leader_on(node, kept)) == [b"a"]
        assert not node.replica(lost, 0).is_leader
        assert node.health().leaderless == [("lost", 0)]


async def test_a_node_that_never_started_can_be_stopped(alone: RealCluster) -> None:
    await alone.directories.node(1, []).stop()


async def test_an_image_that_comes_after_the_logs_are_closed_takes_no_directory_offline(alone: RealCluster) -> None:
    async with alone.running() as node:
        await ready(node)
    node._cluster_image.on_advance(node.image)
    assert [state.is_offline for state in node.directory_states()] == [False]


@pytest.mark.ci
async def test_a_node_reports_its_health_while_it_opens_a_damaged_log(alone: RealCluster, monkeypatch) -> None:
    async with alone.running() as node:
        await send(await leader_on(node, await create(await ready(node), "pay")), b"a")
    next(alone.directories[1].glob("data/pay-0.*/*.log")).write_bytes(b"")
    has_loaded, may_end, really_open = threading.Event(), threading.Event(), LogDirectory.open

    def open_slowly(*arguments) -> None:
        really_open(*arguments)
        has_loaded.set()
        may_end.wait(60)

    monkeypatch.setattr(LogDirectory, "open", open_slowly)
    opening = RealNode(alone.directories.node(1, []), KafkaSettings(), None)
    starting = asyncio.create_task(opening.start())
    try:
        await until(has_loaded.is_set)
        assert "is damaged" not in str(opening.node.health().reasons)
        may_end.set()
        await starting
        assert "is damaged" in str(opening.node.health().reasons)
    finally:
        may_end.set()
        await starting
        await opening.stop()


@pytest.mark.ci
async def test_s10_a_restart_after_a_disk_error_serves_the_stored_records(
    alone: RealCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object) -> int:
        raise OSError(5, "Input/output error")

    async with alone.running() as node:
        topic_id = await create(await ready(node), "pay")
        replica = await leader_on(node, topic_id)
        await send(replica, b"a")
        with monkeypatch.context() as patch:
            patch.setattr(PosixStorage, "pwrite", staticmethod(fail))
            with pytest.raises(OutcomeUnknownError):
                await send(replica, b"b")
        with pytest.raises(RefusedError, match="is offline") as refused:
            node.replica(topic_id, 0)
        assert refused.value.code == ErrorCode.KAFKA_STORAGE_ERROR
        assert any("is offline" in reason for reason in node.health().reasons)
        assert "every log directory is offline" in node.readiness()
    async with alone.running() as node:
        assert (await values(await leader_on(await ready(node), topic_id)))[0] == b"a"


@pytest.mark.ci
async def test_l2_a_partition_that_lost_its_last_directory_waits_for_an_unclean_election(alone: RealCluster) -> None:
    async with alone.running() as node:
        topic_id = await create(await ready(node), "pay")
        await send(await leader_on(node, topic_id), b"a")
    aside = alone.directories[1] / "aside"
    (alone.directories[1] / "data").rename(aside)
    async with alone.running() as node:
        await ready(node)
        assert node.health().leaderless == [("pay", 0)]
        assert any("transfer-leader pay-0 --unclean" in reason for reason in node.health().reasons)
    shutil.rmtree(alone.directories[1] / "data")
    aside.rename(alone.directories[1] / "data")
    async with alone.running() as node:
        await ready(node)
        choice = ConfigChange(name="unclean.leader.election.enable", value="true")
        await node.admin(AlterConfigsRequest(name="pay", changes=(choice,)), timeout_s=10)
        assert await values(await leader_on(node, topic_id)) == [b"a"]
        # The controller counts an election when its proposal is answered, and the replica may lead before that.
        await until(lambda: node.counts.unclean_elections, "the election is counted")
        assert node.counts.unclean_elections == 1


@pytest.mark.ci
async def test_a_node_cannot_send_heartbeats_for_another_broker(tmp_path: Path) -> None:
    cluster = RealCluster(tmp_path, 3)
    async with cluster.running(1) as one, cluster.running(2) as two:
        await ready(one)
        await ready(two)
        leader, other = (one, two) if one.quorum.is_leader else (two, one)
        forged = Heartbeat(broker_id=leader.broker_id, broker_epoch=leader.broker_epoch or 0, applied_index=0)
        payload = codec.encode_request(Envelope(request=forged))
        answer = codec.decode_answer(await other.quorum.request(leader.broker_id, payload, timeout_s=5))
        assert isinstance(answer, Refused)
        assert "speaks for itself only" in answer.message
