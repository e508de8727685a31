"""Checkpoints in the cluster's store, the sweep, and copies of compacted topics."""

import asyncio
import subprocess
import sys

import pytest

from archive.checkpoints import checkpoint_numbers, read_checkpoint
from archive.folder_store import FolderStore
from broker.remote import checkpoints, completeness
from broker.remote.uploads import Uploads
from cli.local.formation import check_local_settings
from tests.broker.remote.sites import TIERED, files_in, tiered_site
from tests.cli.backups.sites import open_transaction, records, running_site
from tests.waiting import until


def kinds_in(folder):
    return sorted(name.rpartition(".")[2] if "." in name else "checkpoint" for name in files_in(folder))


@pytest.mark.ci
async def test_a_checkpoint_now_needs_a_tiered_topic(tmp_path, folder, kraft):
    async with tiered_site(tmp_path / "site", folder, settings=["log.remote.storage.enable=false"]) as site:
        await site.create("plain")
        assert "no topic is tiered" in (await kraft(site, "backup", code=4)).err
        assert not folder.exists()
        await site.create(remote_storage_enable="true")
        await site.fill(3)
        ended = await kraft(site, "backup")
        assert "to remote storage: 1 topic with " in ended.out
        assert "lack remote.storage.enable: plain" in ended.err
        assert "is intact: 2 topics" in (await kraft(None, "restore", folder, "--dry-run")).out
        assert "remote storage" in (await kraft(site, "backup", folder, code=4)).err
        folder.rename(tmp_path / "elsewhere")
        assert "does not exist" in (await kraft(site, "backup", code=5)).err
        assert not folder.exists()


@pytest.mark.ci
async def test_r5_a_checkpoint_waits_for_a_transaction_or_names_it_and_holds_the_groups_back(
    site, folder, kraft, monkeypatch
):
    await site.create()
    await site.fill(2)
    await site.commit("g", 1)
    await site.checkpoint()
    async with open_transaction(site, "slow") as producer:
        await site.fill(3)
        await site.commit("g", 2)
        with monkeypatch.context() as no_wait:
            no_wait.setattr(completeness, "WAIT_MAX_S", 0.0)
            ended = await kraft(site, "backup", code=1)
        assert "t-0 lacks up to 4 records: transaction 'slow' was still open" in ended.err
        assert await end_and_offset(folder) == (2, 1)
        polls, poll = [], completeness.oldest_open_producer
        monkeypatch.setattr(completeness, "oldest_open_producer", lambda log: (polls.append(log), poll(log))[1])
        writing = asyncio.create_task(site.checkpoint())
        await until(lambda: len(polls) > 1)
        await asyncio.to_thread(producer.commit_transaction, 60)
        assert (await writing)["lacks"] == []
    assert await end_and_offset(folder) == (7, 2)


@pytest.mark.ci
async def test_r3_a_writer_that_was_overtaken_leaves_its_successors_token_alone(site, kraft, monkeypatch):
    await site.create()
    await site.checkpoint()
    announced = []

    async def be_overtaken(writer):
        """Another controller writes one checkpoint meanwhile, and announces the next."""
        monkeypatch.setattr(checkpoints.Checkpoints, "_complete_tails", complete_tails)
        await writer._write()
        confirmed = site.node.image.remote.checkpoint
        await checkpoints.announce(writer._context, confirmed.number + 1, expected=confirmed)
        announced.append(site.node.image.remote.announced)
        return await complete_tails(writer)

    complete_tails = checkpoints.Checkpoints._complete_tails
    monkeypatch.setattr(checkpoints.Checkpoints, "_complete_tails", be_overtaken)
    assert "another node writes a checkpoint" in (await kraft(site, "backup", code=5)).err
    assert [site.node.image.remote.announced] == announced
    assert (await site.checkpoint())["number"] == announced[0].number


async def end_and_offset(folder):
    """Of the only partition and group in the newest checkpoint."""
    store = FolderStore(str(folder))
    checkpoint = await read_checkpoint(store, (await checkpoint_numbers(store))[-1])
    return checkpoint.topics[0].partitions[0].end_offset, checkpoint.groups["g"][0].offset


@pytest.mark.ci
async def test_a_checkpoint_records_topics_that_are_no_longer_copied_or_still_being_restored(site, folder, kraft):
    await site.create()
    await site.fill(2)
    await site.checkpoint()
    await site.configure(remote_log_copy_disable="true")
    assert (await site.checkpoint())["lacks"] == []
    await site.fill(3)
    await site.commit("g", 2)
    await site.create("half", mirror_source="store:x")
    assert (await site.checkpoint())["lacks"] == [
        "t-0 lacks up to 3 records: its topic has remote.log.copy.disable",
        "half was being restored, so any part of it may be missing",
    ]
    assert await end_and_offset(folder) == (2, 2)
    assert "t-0 lacks up to 3" in (await kraft(site, "restore", folder, "--topics", "t", "--prefix", "x", code=1)).err


@pytest.mark.ci
async def test_checkpoints_come_by_themselves_and_an_idle_partition_makes_no_request(tmp_path, folder, monkeypatch):
    settings = ["remote.checkpoint.interval.ms=100", "log.retention.check.interval.ms=100"]
    async with tiered_site(tmp_path / "site", folder, settings=settings) as site:
        await site.create(**TIERED)
        await site.fill(30)
        await until(lambda: site.uploaded().end_offset == 30)
        for _ in range(4):
            await site.checkpoint()
        keys, run = [], FolderStore._run
        monkeypatch.setattr(
            FolderStore,
            "_run",
            lambda store, verb, key, work: (keys.append((verb, key)), run(store, verb, key, work))[1],
        )
        number = site.node.image.remote.checkpoint.number
        await until(lambda: site.node.image.remote.checkpoint.number > number + 2)
        assert [key for verb, key in keys if verb != "list" and key.startswith("topics/")] == []


@pytest.mark.ci
async def test_r3_the_sweep_deletes_what_the_last_two_checkpoints_do_not_name(site, folder, kraft):
    await site.create(**TIERED)
    await site.fill(90)
    await site.checkpoint()
    await site.fill(10)
    await site.free()
    size_bytes = sum(map(len, files_in(folder / "topics").values()))
    await site.http("POST", "/topics/t/partitions/0/records:trim", json={"before_offset": 90})
    earlier = (await site.checkpoint())["number"] - 1
    await kraft(None, "restore", folder, "--dry-run", "--checkpoint", earlier)
    await site.checkpoint()
    assert sum(map(len, files_in(folder / "topics").values())) < size_bytes / 3
    assert kinds_in(folder).count("checkpoint") == 2
    assert [record["offset"] for record in (await site.read())[2]] == list(range(90, 100))
    await site.create("other")
    await site.http("DELETE", "/topics/t")
    await site.checkpoint()
    assert "batches" in kinds_in(folder)
    await site.checkpoint()
    assert kinds_in(folder) == ["checkpoint"] * 2


@pytest.mark.ci
async def test_r3_the_sweep_deletes_nothing_of_a_partition_whose_manifest_is_damaged(site, folder):
    await site.create(**TIERED)
    await site.fill(30)
    await site.free()
    (path,) = folder.rglob(site.uploaded().manifest)
    path.write_bytes(path.read_bytes()[:-1])
    before = files_in(folder / "topics")
    await site.http("DELETE", "/topics/t")
    await site.create("other")
    await site.checkpoint()
    assert files_in(folder / "topics") == before
    await site.checkpoint()
    assert files_in(folder / "topics") == {}  # no checkpoint has the deleted topic any more


@pytest.mark.ci
async def test_switching_off_deletes_the_records_in_the_store_and_ends_the_checkpoints(tmp_path, folder):
    async with tiered_site(tmp_path / "site", folder, settings=["remote.checkpoint.interval.ms=100"]) as site:
        await site.create(**TIERED)
        await site.fill(30)
        await site.free()
        assert "compacted" in (await site.configure(cleanup_policy="compact", status=400))["message"]
        await site.configure(remote_storage_enable="false", status=400)
        await site.configure(remote_storage_enable="false", remote_log_delete_on_disable="true")
        assert await site.read() == (30, 30, [])
        await until(lambda: not site.node.remote.is_used)
        assert kinds_in(folder) == ["checkpoint"] * 2
        await site.configure(remote_storage_enable="true")
        await site.fill(5)
        await site.free()
        assert [record["offset"] for record in (await site.read())[2]] == list(range(30, 35))


@pytest.mark.ci
async def test_a_compacted_topic_stays_whole_and_its_copy_follows_the_cleaner(tmp_path, folder, kraft):
    settings = ["log.cleaner.backoff.ms=10", "log.flush.offset.checkpoint.interval.ms=100"]
    async with tiered_site(tmp_path / "site", folder, settings=settings) as site:
        configs = {"min_cleanable_dirty_ratio": "1", "delete_retention_ms": "0"}
        await site.create(cleanup_policy="compact", **TIERED, **configs)
        for number in range(80):
            await site.write(records(b"%0100d" % number, key=b"%d" % (number % 4)))
        await site.checkpoint()
        log, size_bytes = site.replica().log, site.uploaded().size_bytes
        assert (log.log_start_offset, log.size_bytes) == (0, size_bytes)
        await site.configure(min_cleanable_dirty_ratio="0.01")
        await until(lambda: 2 * log.size_bytes < size_bytes)
        await site.checkpoint()
        assert 2 * site.uploaded().size_bytes < size_bytes
        async with running_site(tmp_path / "other") as other:
            await kraft(other, "restore", folder)
            assert (await other.read())[2][-4:] == (await site.read())[2][-4:]


@pytest.mark.ci
async def test_r5_a_fresh_copy_has_the_records_for_which_the_cleaner_removed_others_meanwhile(site, monkeypatch):
    await site.create(cleanup_policy="compact", min_cleanable_dirty_ratio="0.01")
    await site.http("PUT", "/broker-configs/log.cleaner.backoff.ms", json={"value": "15"})
    for key in (b"a", b"replaced", b"b"):
        await site.write(records(b"first", key=key))
    await site.checkpoint()
    log, build, add_objects, end_offsets = site.replica().log, Uploads._build, Uploads._add_objects, []

    async def replace_and_build(self, led, base_offset, max_bytes):
        if log.log_end_offset == 3:
            await site.write(records(b"second", key=b"replaced"))
            log.roll()
            await until(lambda: log.compaction.clean_end_offset == 4)
        return await build(self, led, base_offset, max_bytes, 3 if base_offset < 3 else 4)

    async def add_and_note(*arguments, **keywords):
        draft = await add_objects(*arguments, **keywords)
        end_offsets.append(draft.end_offset)
        return draft

    monkeypatch.setattr("broker.remote.uploads.OBJECTS_A_MANIFEST", 1)
    monkeypatch.setattr("broker.remote.uploads.needs_fresh_copy", lambda *_: not end_offsets)
    monkeypatch.setattr("broker.remote.leaders.is_manifest_due", lambda *_: not end_offsets)
    monkeypatch.setattr(Uploads, "_build", replace_and_build)
    monkeypatch.setattr(Uploads, "_add_objects", add_and_note)
    await until(lambda: end_offsets)
    assert end_offsets == [4]


PROGRAM = """
import asyncio, pathlib, sys
from tests.clusters import RealCluster
from api.http.settings import HttpSettings

async def main():
    settings = ["remote.storage.url=" + sys.argv[1] + "/store", "log.remote.storage.enable=false"]
    async with RealCluster(pathlib.Path(sys.argv[1]), settings=settings, http=HttpSettings()) as cluster:
        await cluster.create()
        for path in ("/metrics", "/v3/clusters/-/health", "/v3/clusters/-/topics/t/partitions"):
            assert (await cluster.client.get(cluster.url(path))).status == 200
    print(sorted(name for name in sys.modules if name.startswith(("archive", "obstore", "broker.remote."))))

asyncio.run(main())
"""


@pytest.mark.ci
async def test_a_cluster_without_a_tiered_topic_imports_nothing_for_it(tmp_path, request):
    command = [sys.executable, "-c", PROGRAM, str(tmp_path)]
    ran = await asyncio.to_thread(subprocess.run, command, cwd=request.config.rootpath, capture_output=True, text=True)
    light = ["archive", "archive.group_offsets", "broker.remote.context", "broker.remote.remote_storage"]
    assert ran.stdout.splitlines()[-1] == str(light), ran.stderr


def test_the_settings_of_kraft_up_may_rely_on_its_own_store():
    assert check_local_settings(["log.remote.storage.enable=true"], {}) == []
    assert check_local_settings(["remote.storage.url=/another"], {}) == []
