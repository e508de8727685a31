"""After a log has become shorter, groups of every kind get the records that take the offsets of the lost ones (G4)."""

import asyncio
import shutil
import time
from pathlib import Path

import confluent_kafka
import pytest

from api.http.settings import HttpSettings
from broker.groups.log_losses import LogLosses
from logstore.files.checkpoints import RECOVERY_POINT_FILE
from metadata.requests import CreateTopicRequest, ElectLeadersRequest
from tests.broker.groups.node_commits import GROUPS, T0, commit, starting_offset
from tests.broker.nodes import leader_on, ready, send
from tests.clusters import RealCluster, create
from tests.waiting import until


@pytest.mark.sampled(1)
@pytest.mark.parametrize("event", ["restored folder", "restart", "planted bug"])
async def test_g4_a_restored_folder_moves_commits_and_a_restart_does_not(tmp_path: Path, monkeypatch, event):
    if event == "planted bug":
        monkeypatch.setattr(LogLosses, "first_after", lambda *_: None)
    cluster, backup = RealCluster(tmp_path, 1, GROUPS), tmp_path / "backup"
    async with cluster.running() as node:
        topic_id = await create(await ready(node), "t")
        replica = await leader_on(node, topic_id)
        for count in range(6):
            if count == 2:
                shutil.copytree(folder := Path(replica.log.folder), backup)
            await send(replica, b"old")
        for group_id, offset in (("slow", 1), ("fast", 6), ("ahead", 1000)):
            await commit(node, group_id, offset)
    if event != "restart":
        shutil.rmtree(folder)
        shutil.copytree(backup, folder)
        (folder.parent / RECOVERY_POINT_FILE).unlink()  # as the manual says
    async with cluster.running() as node:
        await ready(node)
        offsets = [await starting_offset(node, group_id) for group_id in ("slow", "fast", "ahead")]
        assert offsets == ([1, 2, 2] if event == "restored folder" else [1, 6, 1000])
        if event == "restored folder":
            await until(lambda: " ".join(node.health().notices).count("was moved back") == 2)
            assert any(
                "group 'fast' was moved back from offset 6 to 2 of t-0" in text for text in node.health().notices
            )


@pytest.mark.ci
async def test_g4_a_lost_redo_log_moves_commits(tmp_path: Path):
    cluster, on_disk = RealCluster(tmp_path, 1, (*GROUPS, "log.redo.bytes=65536")), tmp_path / "on-disk"
    async with cluster.running() as node:
        replica = await leader_on(node, await create(await ready(node), "t"))
        folder = Path(replica.log.folder)
        for count in range(6):
            if count == 2:
                await until(lambda: replica.log.disk.redo)
                shutil.copytree(folder, on_disk)
            await send(replica, b"old")
        await commit(node, "fast", 6)
    # A power failure has taken the ring and four records, of which no checkpoint knows.
    shutil.rmtree(folder)
    shutil.copytree(on_disk, folder)
    for name in ("redo-log", ".kraft_cleanshutdown", "replication-offset-checkpoint", RECOVERY_POINT_FILE):
        (folder.parent / name).unlink()
    async with cluster.running() as node:
        await until(lambda: node.broker_epoch)
    (folder.parent / RECOVERY_POINT_FILE).unlink()  # as the manual says
    async with cluster.running() as node:
        assert await starting_offset(await ready(node), "fast") == 2


class KafkaReader:
    """A consumer of librdkafka that commits what it has read."""

    def __init__(self, cluster: RealCluster, protocol: str) -> None:
        settings = {"bootstrap.servers": cluster.members[1].address, "group.id": protocol, "group.protocol": protocol}
        settings |= {"heartbeat.interval.ms": 200} if protocol == "classic" else {}
        self.consumer = confluent_kafka.Consumer(
            settings | {"auto.offset.reset": "earliest", "auto.commit.interval.ms": 100, "log_level": 0}
        )
        self.groups, self.group_id = cluster.members[1].node.groups, protocol
        self.consumer.subscribe(["t"])

    async def read(self, wanted: set[str], *, end_offset: int) -> None:
        """Poll until these records have come and the group has committed the log's end."""
        lacking, until_s = set(wanted), time.monotonic() + 60
        while lacking or getattr(self.groups.stable_offsets(self.group_id, [T0]).get(T0), "offset", 0) != end_offset:
            assert time.monotonic() < until_s, f"{len(lacking)} records were skipped"
            if (message := await asyncio.to_thread(self.consumer.poll, 0.1)) is not None and not message.error():
                lacking.discard(message.value().decode())


async def read_over_http(cluster: RealCluster, instance: str, count: int) -> list[int]:
    """Create the instance, read and commit `count` records, and return their offsets."""
    path, offsets = f"/consumers/http/instances/{instance}", []
    v2 = {"Content-Type": "application/vnd.kafka.v2+json"}
    settings = {"name": instance, "auto.offset.reset": "earliest"}
    await cluster.client.post(cluster.url("/consumers/http"), json=settings, headers=v2, raise_for_status=True)
    await cluster.client.post(cluster.url(f"{path}/subscription"), json={"topics": ["t"]}, headers=v2)
    while len(offsets) < count:
        polled = await cluster.client.get(cluster.url(f"{path}/records"), raise_for_status=True)
        offsets += [record["offset"] for record in await polled.json(content_type=None)]
    await cluster.client.post(cluster.url(f"{path}/offsets"), headers=v2, raise_for_status=True)
    return offsets


@pytest.mark.long
async def test_g4_running_consumers_get_every_record_after_an_unclean_election(tmp_path: Path):
    """The coordinator runs throughout, and the log has grown beyond the old positions when the readers poll again."""
    quick = ("broker.session.timeout.ms=2500", "replica.lag.time.max.ms=2500", "min.insync.replicas=1")
    async with RealCluster(tmp_path, 3, (*GROUPS, *quick), http=HttpSettings()) as cluster:
        node = cluster.members[1].node
        await node.admin(
            CreateTopicRequest(name="__consumer_offsets", replicas_assignments=((1,),), internal=True), timeout_s=30
        )
        topic_id = (
            await node.admin(CreateTopicRequest(name="t", replicas_assignments=((2, 3),)), timeout_s=30)
        ).topic_id
        await cluster.led("t", 1)

        async def write(node_id: int, prefix: str, count: int) -> set[str]:
            replica = await leader_on(cluster.members[node_id].node, topic_id)
            for number in range(count):
                await send(replica, f"{prefix}{number}".encode())
            return {f"{prefix}{number}" for number in range(count)}

        await write(2, "kept", 2)
        await cluster.members[3].leave()
        lost = await write(2, "lost", 4)
        readers = [KafkaReader(cluster, protocol) for protocol in ("classic", "consumer")]
        try:
            await asyncio.gather(*(reader.read(lost, end_offset=6) for reader in readers))
            assert await read_over_http(cluster, "before", 6) == list(range(6))
            await cluster.members[2].stop()
            await ready((await cluster.start_node(3)).node)
            await until(lambda: node.image.brokers[2].fenced and node.image.topic("t").partitions[0].leader == -1)
            await node.admin(ElectLeadersRequest(election="UNCLEAN"), timeout_s=30)
            new = await write(3, "new", 8)

            assert await starting_offset(node, "http") == 2
            stale = await cluster.client.post(cluster.url("/consumers/http/instances/before/offsets"))
            assert stale.status == 404
            assert await read_over_http(cluster, "after", 8) == list(range(2, 10))
            await asyncio.gather(*(reader.read(new, end_offset=10) for reader in readers))
        finally:
            await asyncio.gather(*(asyncio.to_thread(reader.consumer.close) for reader in readers))
