"""Whole nodes whose directories were put back from a backup delete no record (S21, S22)."""

import shutil
from pathlib import Path

import pytest

from logstore.inspection import iterate_folder, list_logs
from logstore.set_aside import places
from logstore.storage import PosixStorage
from metadata.requests import ElectLeadersRequest
from tests.broker.nodes import leader_on, ready, send, values
from tests.clusters import RealCluster, create
from tests.waiting import until
from wire.errors import RefusedError


def set_aside(directory: Path) -> list[bytes]:
    storage = PosixStorage()
    return [
        record.value
        for place in places(storage, str(directory))
        for log in list_logs(storage, place.path)
        for found in iterate_folder(storage, log.folder)
        for record in found.batch.records()
    ]


async def with_older(alone: RealCluster, folder: str):
    """A node that wrote to `pay` before and after a backup, and later to `late`; then `folder` is put back."""
    directory = alone.directories[1]
    async with alone.running() as node:
        topic_id = await create(await ready(node), "pay")
        await send(await leader_on(node, topic_id), b"monday")
    shutil.copytree(directory / folder, directory / "backup")
    async with alone.running() as node:
        await send(await leader_on(await ready(node), topic_id), b"tuesday")
        await send(await leader_on(node, await create(node, "late")), b"late")
    shutil.rmtree(directory / folder)
    (directory / "backup").rename(directory / folder)
    return topic_id


async def test_s22_older_metadata_serves_nothing_until_it_is_recovered(tmp_path: Path) -> None:
    alone = RealCluster(tmp_path, 1)
    topic_id = await with_older(alone, "metadata")
    async with alone.running() as node:
        await until(lambda: "kraft quorum recover" in " ".join(node.readiness()))
        assert node.readiness() == node.health().reasons
        report = await node.recover(dry_run=True, timeout_s=30)
        assert (["late"], None) == ([topic.topic_name for topic in report.unknown_topics], node.broker_epoch)
        await node.recover(dry_run=False, timeout_s=30)
        replica = await leader_on(await ready(node), topic_id)
        await send(replica, b"wednesday")
        assert [b"monday", b"tuesday", b"wednesday"] == await values(replica)
        assert [b"late"] == set_aside(alone.directories[1] / "data")
        await until(lambda: node.health().notices)
        assert (True, True) == (node.health().healthy, node.directory_states()[0].set_aside_bytes > 0)
        with pytest.raises(RefusedError, match="nothing to recover"):
            await node.recover(dry_run=False, timeout_s=30)
        shutil.rmtree(alone.directories[1] / "data" / "set-aside")
        await until(lambda: not node.health().notices)


async def test_s22_an_older_log_directory_leads_only_after_an_unclean_election(tmp_path: Path) -> None:
    alone = RealCluster(tmp_path, 1)
    topic_id = await with_older(alone, "data")
    async with alone.running() as node:
        await ready(node)
        assert [("late", 0), ("pay", 0)] == node.health().leaderless
        await node.admin(ElectLeadersRequest(election="UNCLEAN"), timeout_s=30)
        assert [b"monday"] == await values(await leader_on(node, topic_id))
    async with alone.running() as node:
        assert [b"monday"] == await values(await leader_on(await ready(node), topic_id))
