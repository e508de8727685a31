"""A mirror frees full disks by following its source's start, and never trims a promoted topic (L12, M2)."""

from unittest.mock import ANY

import pytest

from cli.mirroring import feed, fetcher
from logstore.storage import PosixStorage
from tests.cli.backups.sites import records
from tests.cli.mirroring.conftest import kraft, mirror, promote, source, target
from tests.full_disks.harness.small_disks import small_disks
from tests.waiting import until
from wire.identifiers import uuid_to_text

__all__ = ["kraft", "mirror", "promote", "source", "target"]

TRIM = "/topics/t/partitions/0/records:trim"


async def write(source, count):
    for _ in range(count):
        await source.write(records(b"x" * 600_000))


@pytest.mark.ci
@pytest.mark.parametrize("source_start", [40, 48], ids=["within the copy", "beyond the copy"])
async def test_l12_a_mirror_trims_while_full_followers_block_its_writes(
    tmp_path, monkeypatch, kraft, source, source_start
):
    monkeypatch.setattr(feed, "BLOCKED_TRIM_S", 0.2)
    monkeypatch.setattr(fetcher, "FETCH_BYTES", 700_000)
    monkeypatch.setattr("cli.mirroring.partition_mirror.JOINED_BYTES_MAX", 1)
    real = {name: getattr(PosixStorage, name) for name in ("free_bytes", "total_bytes")}
    (tmp_path / "small").mkdir()
    async with small_disks(tmp_path / "small", monkeypatch, [200] * 3, ["min.insync.replicas=2"]) as disks:
        for name, of_source in real.items():
            monkeypatch.setattr(PosixStorage, name, by_cluster(getattr(PosixStorage, name), of_source))
        once = "mirror", "--from", source.cluster.bootstrap, "--once", "-r", "3"
        await source.create("t", segment_bytes="1048576")
        await write(source, 40)
        await kraft(disks, *once)
        leader = disks.replica()
        await disks.leave_free(50, *(follower.broker_id for follower in leader.follower_states()))
        await write(source, 10)

        async def is_blocked():
            ended = await kraft(disks, *once, "--timeout", "2", code=ANY)
            assert ended.code != 0
            return ended.code == 1 and len(disks.node.image.partition(*leader.key).in_sync_replicas) == 1

        # On a busy machine, a run may time out before it has filled the followers.
        assert await is_blocked() or await is_blocked()
        assert (leader.log.log_start_offset, leader.high_watermark < 48) == (0, True)

        await source.http("POST", TRIM, json={"before_offset": source_start})
        ended = await kraft(disks, *once)
        assert ended.err.count("before they were copied") == (0 if source_start == 40 else 1)
        assert await disks.read() == await source.read()
        await until(lambda: all(disks.free_mib(node_id) > 64 for node_id in disks.nodes))


def by_cluster(of_small_disks, of_source):
    return lambda storage, path: (of_small_disks if "/small/" in str(path) else of_source)(storage, path)


@pytest.mark.ci
async def test_m2_a_mirrors_trim_is_refused_by_a_promoted_or_recreated_topic(mirror, promote, source, target):
    await source.create("t")
    await source.fill(5)
    await mirror()
    topic_id = uuid_to_text(target.node.image.topic("t").topic_id)
    other_id = uuid_to_text(source.node.image.topic("t").topic_id)
    await target.http("POST", TRIM, json={"before_offset": 1, "mirror_topic_id": topic_id})
    await target.http("POST", TRIM, json={"before_offset": 2, "mirror_topic_id": other_id}, status=404)
    await promote("t")
    await target.http("POST", TRIM, json={"before_offset": 3, "mirror_topic_id": topic_id}, status=409)
    assert (await target.read())[0] == 1
