"""A single node truncates a log at a hole, and treats the removed records as acknowledged ones (S18, S21, G4, C1)."""

from pathlib import Path

import pytest

from broker.schemas import calls
from logstore.files.checkpoints import CLEAN_SHUTDOWN_FILE, HIGH_WATERMARK_FILE, RECOVERY_POINT_FILE, render_checkpoint
from logstore.storage import PosixStorage
from schemas.model import SchemaSource
from tests.broker.groups.node_commits import GROUPS, commit, starting_offset
from tests.broker.nodes import leader_on, ready, send
from tests.clusters import RealCluster, create
from tests.waiting import until


def leave_hole(log, position: int) -> bytes:
    """Make a stopped node look crashed before its first checkpoint, with zeros in a log. Return the log's end."""
    segment = Path(log.segments.active.file.path)
    content, size_bytes = bytearray(segment.read_bytes()), 512 - position % 512
    content[position : position + size_bytes] = bytes(size_bytes)
    segment.write_bytes(content)
    (segment.parents[1] / CLEAN_SHUTDOWN_FILE).unlink()
    for name in (RECOVERY_POINT_FILE, HIGH_WATERMARK_FILE):
        (segment.parents[1] / name).write_bytes(render_checkpoint([]))
    return bytes(content[position:])


async def break_third_of_six(cluster: RealCluster):
    async with cluster.running() as node:
        replica = await leader_on(node, await create(await ready(node), "t"))
        for _ in range(6):
            await send(replica, b"x" * 600)
        await commit(node, "readers", 6)
    return replica.log.topic_id, leave_hole(replica.log, replica.log.size_bytes // 3)


async def test_a_hole_moves_commits_back_and_its_end_is_set_aside_and_reported(tmp_path: Path):
    cluster = RealCluster(tmp_path, 1, GROUPS)
    topic_id, end = await break_third_of_six(cluster)
    async with cluster.running() as node:
        replica = await leader_on(await ready(node), topic_id)
        await send(replica, b"new")
        assert (replica.log.log_end_offset, await starting_offset(node, "readers")) == (3, 2)
        assert [path.read_bytes() for path in tmp_path.rglob("set-aside/*-hole/t-0.*/*.log")] == [end]  # noqa: ASYNC240 - few files
        await until(lambda: "has set aside 3 records" in " ".join(node.health().notices))
        assert "records of t-0 may be lost" in " ".join(node.health().notices)
        assert {"records_lost", "hole_truncated"} <= {one.condition.label for one in node.health().findings}
        assert not node.health().reasons


@pytest.mark.ci
async def test_a_hole_stays_damage_until_a_start_has_space_for_the_end(tmp_path: Path, monkeypatch):
    cluster = RealCluster(tmp_path, 1, GROUPS)
    topic_id, _ = await break_third_of_six(cluster)
    with monkeypatch.context() as full:
        full.setattr(PosixStorage, "free_bytes", lambda *_: 1 << 20)
        async with cluster.running() as node:
            await until(lambda: node.broker_epoch)
            assert (await leader_on(node, topic_id)).log.log_end_offset == 6
            await until(lambda: "t-0 on broker 1 is damaged from offset 2" in " ".join(node.health().reasons))
    async with cluster.running() as node:
        await send(await leader_on(await ready(node), topic_id), b"new")
        assert await starting_offset(node, "readers") == 2


@pytest.mark.ci
async def test_c1_the_ids_of_schemas_after_a_hole_are_not_given_again(tmp_path: Path):
    async def register(node, number):
        source = SchemaSource(schema_type="AVRO", text=f'{{"type":"fixed","name":"{"n" * 600}","size":{number}}}')
        return (await node.schemas.ask(calls.RegisterSchema(f"s{number}", source))).version.schema_id

    cluster = RealCluster(tmp_path, 1, GROUPS)
    async with cluster.running() as node:
        await register(await ready(node), 1)
        [shard] = node.coordinators.schema_host.shards()
        position = shard.replica.log.size_bytes
        assert [await register(node, number) for number in (2, 3)] == [2, 3]
    leave_hole(shard.replica.log, position)
    async with cluster.running() as node:
        await ready(node)  # truncates, and writes no schema
    for number, schema_id in ((4, 100_002), (5, 100_003)):
        async with cluster.running() as node:
            assert (await register(await ready(node), 1), await register(node, number)) == (1, schema_id)
