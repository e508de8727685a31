"""What a trim or compaction has removed does not return from remote storage when compaction ends (E1, S36)."""

import asyncio
import shutil
from contextlib import contextmanager
from unittest.mock import patch

import pytest

from archive.store import StoreError
from broker.remote import leaders, uploads
from broker.remote.commits import Commits
from metadata.remote.remote_changes import NewManifest
from tests.broker.remote.marks import OFTEN, marks_in, put, trim, until_gone
from tests.broker.remote.sites import tiered_site
from tests.waiting import until

DAY_MS = 86_400_000


@contextmanager
def failing_uploads():
    async def fail(*_, **__):
        raise StoreError("the store is down")

    with patch.object(uploads.Uploads, "_build", fail):
        yield


async def erase_a_value(site, folder, move_time, before_compaction=lambda: asyncio.sleep(0)):
    """Leave `<gone-erased>` only in remote storage, in a copy that nothing renews while the topic is compacted."""
    unlimited = {"retention_ms": "-1", "max_compaction_lag_ms": str(2**63 - 1)}
    await site.create(replicas=len(site.cluster.nodes), cleanup_policy="compact", **unlimited)
    await put(site, "other", "<kept-other>" + "x" * 1000)
    await put(site, "person", "<gone-erased>")
    await put(site, "person", "replaced")
    await site.checkpoint()
    await before_compaction()
    move_time(8 * DAY_MS)
    logs = [node.replica(*site.replica().key).log for node in site.cluster.running_nodes]
    await until(lambda: all(log.compaction.clean_end_offset == 3 for log in logs))
    await site.checkpoint()
    assert "gone-erased" in marks_in(folder)


async def offsets(site):
    return [record["offset"] for record in (await site.read())[2]]


async def restart(site):
    await site.cluster.members[1].stop()
    await site.start_again()


@pytest.mark.ci
async def test_e1_no_record_leaves_the_disk_until_the_copy_is_renewed(tmp_path, folder, move_time):
    async with tiered_site(tmp_path / "site", folder, settings=OFTEN) as site:
        await erase_a_value(site, folder, move_time)
        with failing_uploads():
            await site.configure(cleanup_policy="delete", local_retention_ms="1")
            await restart(site)
            await until(lambda: "the store is down" in site.reasons())
            assert site.uploaded().local_start_offset == 0
        await site.free()
        assert await offsets(site) == [0, 2]
        await until_gone(folder, site.checkpoint)


@pytest.mark.ci
async def test_e1_a_disk_is_not_freed_while_its_old_copy_cannot_be_renewed(tmp_path, folder, move_time):
    """That is so for a new leader, until it knows its high watermark."""
    async with tiered_site(tmp_path / "site", folder, settings=OFTEN) as site:
        await erase_a_value(site, folder, move_time)
        with (
            patch.object(uploads, "_can_copy_afresh", return_value=False),
            patch.object(leaders.starts, "next_start", wraps=leaders.starts.next_start) as checks,
        ):
            await site.configure(cleanup_policy="delete", local_retention_ms="1")
            await until(lambda: site.replica().log.config.is_tiered)
            checks.reset_mock()
            await until(lambda: checks.call_count >= 3)
            assert site.uploaded().local_start_offset == 0


@pytest.mark.ci
async def test_e1_a_new_leader_renews_the_copy_and_no_later_leader_copies_it_again(tmp_path, folder, move_time):
    async def elect(node_id):
        election = {"election": "DESIGNATED", "partitions": [{"topic_name": "t", "partition_id": 0}]}
        await site.http("POST", "/partitions:elect-leaders", json=election | {"leader_id": node_id})
        await until(lambda: site.cluster.members[node_id].node.replica(*site.replica().key).knows_high_watermark)
        await site.cluster.led("t", 1)

    async with tiered_site(tmp_path / "site", folder, size=3, settings=OFTEN) as site:
        await erase_a_value(site, folder, move_time)
        _, second, third = site.node.image.topic("t").partitions[0].replicas
        with failing_uploads():
            await site.configure(cleanup_policy="delete")
            await elect(second)
        await until_gone(folder, site.checkpoint)
        objects = set(folder.rglob("*.batches"))
        await elect(third)
        for _ in range(3):
            await site.checkpoint()
        assert set(folder.rglob("*.batches")) == objects


@pytest.mark.ci
async def test_a_copy_that_an_earlier_release_has_made_the_only_one_is_kept_and_served(tmp_path, folder, move_time):
    async with tiered_site(tmp_path / "site", folder, settings=OFTEN) as site:
        await erase_a_value(site, folder, move_time)
        with (
            patch.object(uploads, "outlives_compaction", return_value=False),
            patch.object(leaders, "outlives_compaction", return_value=False),
        ):
            await site.configure(cleanup_policy="delete", local_retention_ms="1")
            await site.free()
        await restart(site)
        await put(site, "other", "later")
        await site.free()
        assert await offsets(site) == [0, 1, 2, 3]


@pytest.mark.ci
async def test_e1_a_backup_copies_a_topic_again_when_its_compaction_has_ended(tmp_path, folder, kraft, move_time):
    backup = tmp_path / "backup"
    async with tiered_site(tmp_path / "site", folder, settings=OFTEN) as site:
        await erase_a_value(site, folder, move_time, lambda: kraft(site, "backup", backup))
        await site.configure(cleanup_policy="delete")
        await kraft(site, "backup", backup, "--keep", 1)
        assert marks_in(backup).keys() == {"kept-other"}


async def test_s36_a_fresh_copy_that_is_committed_after_a_trim_keeps_its_start(site):
    commit = Commits.commit
    may_commit = asyncio.Event()
    held = []

    async def commit_late(commits, change, **how):
        if isinstance(change, NewManifest):
            held.append(change)
            await may_commit.wait()
        await commit(commits, change, **how)

    await site.create(cleanup_policy="compact,delete")
    for key in "abc":
        await put(site, key, "value")
    await site.checkpoint()
    (led,) = site.node.remote.service.leaders.partitions.values()
    with patch.object(Commits, "commit", commit_late):
        led.broken_manifest = site.uploaded().manifest
        led.oldest = None
        led.is_retention_due = True
        await until(lambda: held)
        await trim(site, 2)
        await site.configure(cleanup_policy="delete")
        may_commit.set()
        await until(lambda: site.uploaded().number >= held[0].number)
    assert await offsets(site) == [2]


@pytest.mark.ci
async def test_a_new_leader_replaces_a_renewed_copy_whose_files_are_lost(tmp_path, folder, move_time):
    async with tiered_site(tmp_path / "site", folder, settings=OFTEN) as site:
        await erase_a_value(site, folder, move_time)
        await site.configure(cleanup_policy="delete")
        await until_gone(folder, site.checkpoint)
        await site.cluster.members[1].stop()
        shutil.rmtree(folder / "topics")
        await site.start_again()
        await site.configure(local_retention_ms="1")
        await site.free()
        assert await offsets(site) == [0, 2]
