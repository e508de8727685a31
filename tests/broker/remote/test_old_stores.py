"""A store with many objects: a sweep costs what has changed, and history is read with many requests at once."""

import asyncio
from collections import Counter
from uuid import uuid4

import pytest

from archive import objects
from archive.checkpoints import checkpoint_numbers, read_checkpoint
from archive.folder_store import FolderStore
from archive.names import parse_key, partition_prefix
from archive.partition_files import PartitionFiles
from archive.store import StoreError
from broker.remote import checkpoints, reads, sweep
from tests.broker.remote.sites import TIERED, files_in, tiered_site
from tests.cli.backups.sites import records
from tests.waiting import until


@pytest.fixture
def large(monkeypatch):
    """A partition with a few objects counts as large."""
    monkeypatch.setattr(sweep, "LISTED_AT_ONCE", 3)
    monkeypatch.setattr(sweep, "SMALL_STORE_REQUESTS", 0)


@pytest.fixture
def requests(monkeypatch):
    """The verb and the key of each request to the store."""
    seen, run = [], FolderStore._run
    monkeypatch.setattr(
        FolderStore, "_run", lambda store, verb, key, work: (seen.append((verb, key)), run(store, verb, key, work))[1]
    )
    return seen


async def add_objects(site, count, name="t"):
    for _ in range(count):
        await site.write(records(b"login"), name=name)
        await site.checkpoint()


async def needed_files(folder):
    """What the store's checkpoints name."""
    store, keys = FolderStore(str(folder)), set()
    for number in await checkpoint_numbers(store):
        for topic in (await read_checkpoint(store, number)).topics:
            for index, copy in enumerate(topic.partitions):
                if copy.manifest is not None:
                    files = PartitionFiles(store, topic.topic_id, index)
                    manifest = await files.read_manifest(copy.manifest)
                    entries = [entry async for entry in files.objects_from(manifest, copy.start_offset)]
                    entries += [page for page in manifest.pages if page.end_offset > copy.start_offset]
                    keys |= {files.prefix + name for name in (copy.manifest, *(one.name for one in entries))}
    return keys


def present_files(folder):
    return {key for key in files_in(folder) if parse_key(key)}


async def trim(site, offset):
    await site.http("POST", "/topics/t/partitions/0/records:trim", json={"before_offset": offset})


def let_a_day_pass(site):
    listings = site.node.remote.service.checkpoints._listings
    listings |= {key: listing._replace(next_s=listing.next_s - 86_400) for key, listing in listings.items()}


@pytest.mark.ci
@pytest.mark.usefixtures("large")
async def test_r3_a_large_partition_loses_exactly_its_dropped_files_without_a_listing(site, folder, requests):
    prefix = partition_prefix((await site.create(**TIERED)).topic_id, 0)
    await add_objects(site, 18)
    requests.clear()
    await add_objects(site, 1)
    assert len([key for verb, key in requests if verb == "read" and key.endswith(".page")]) <= 2, "of six pages"
    for offset in (1, 2, 4, 7):
        await trim(site, offset)
        await add_objects(site, 1)
        assert await needed_files(folder) <= present_files(folder)
        # Between two checkpoints, the trim may have had a manifest of its own.
        assert [key for key in present_files(folder) - await needed_files(folder) if "manifest" not in key] == []
    assert ("list", prefix) not in requests


@pytest.mark.usefixtures("large")
async def test_an_idle_partition_is_listed_within_a_day_and_a_deleted_topic_at_once(site, folder):
    prefix = partition_prefix((await site.create()).topic_id, 0)
    await add_objects(site, 6)
    await site.checkpoint()
    lost = min((folder / prefix).glob("*.batches"))
    left_over = lost.with_name(lost.name + ".0.tmp")
    lost.rename(left_over)
    # No checkpoint has ever had this topic, which was deleted right after an upload.
    short_lived = folder / partition_prefix(uuid4(), 7) / lost.name
    short_lived.parent.mkdir(parents=True)
    short_lived.touch()
    await site.checkpoint()
    assert not lost.exists()
    assert left_over.exists()
    assert not short_lived.exists()
    let_a_day_pass(site)
    await site.checkpoint()
    assert lost.exists()
    assert not left_over.exists()
    await site.create("other")
    await site.http("DELETE", "/topics/t")
    for _ in range(2):
        await site.checkpoint()
    assert present_files(folder) == set()


@pytest.mark.ci
@pytest.mark.usefixtures("large")
async def test_one_sweep_catches_up_with_any_number_of_checkpoints(site, folder, monkeypatch):
    monkeypatch.setattr(sweep, "RETIRED_AT_ONCE", 2)
    await site.create()
    with monkeypatch.context() as stalled:
        stalled.setattr(checkpoints.Checkpoints, "_sweep", lambda *_: asyncio.sleep(0))
        await add_objects(site, 9)
    await site.checkpoint()
    assert len(files_in(folder / "checkpoints")) == 2
    assert present_files(folder) == await needed_files(folder)


@pytest.mark.ci
@pytest.mark.usefixtures("large")
async def test_r3_a_checkpoint_stays_until_the_files_of_a_former_owner_that_it_names_are_deleted(
    tmp_path, folder, kraft, monkeypatch
):
    async with tiered_site(tmp_path / "lost", folder) as lost:
        await lost.create(**TIERED)
        await add_objects(lost, 11)
    async with tiered_site(tmp_path / "new", folder) as site:
        await kraft(site, "restore", folder, "--take-over", "-y")
        await site.checkpoint()
        first = min(folder.rglob("*.batches"))
        await trim(site, 2)
        await site.checkpoint()

        async def refuse(*_):
            raise StoreError("the store is busy")

        with monkeypatch.context() as failing:
            failing.setattr(sweep.Sweep, "_delete", refuse)
            await site.checkpoint()
        assert len(files_in(folder / "checkpoints")) == 3
        assert first.exists()
        await site.checkpoint()
        assert len(files_in(folder / "checkpoints")) == 2
        assert not first.exists()
        assert present_files(folder) == await needed_files(folder)


@pytest.mark.ci
async def test_tiny_objects_are_downloaded_together_and_each_with_one_request(site, folder, kraft, monkeypatch):
    monkeypatch.setattr("archive.manifests.PAGE_ENTRIES", 12)
    await site.create(**TIERED)
    await add_objects(site, 14)
    await site.write(records(b"x" * objects.BLOCK_BYTES))
    await site.write(records(b"a second block"))
    await site.checkpoint()
    await add_objects(site, 3)
    await site.free()
    read, counts, running = FolderStore.read, Counter(), set()

    async def count_read(store, key, *limits):
        if not key.endswith(".batches"):
            return await read(store, key, *limits)
        counts[key] += 1
        running.add(key)
        counts["most"] = max(counts["most"], len(running))
        try:
            return await read(store, key, *limits)
        finally:
            running.discard(key)

    monkeypatch.setattr(FolderStore, "read", count_read)
    monkeypatch.setattr(reads, "AHEAD_MAX", 8)
    assert [batch.base_offset for batch in await site.fetch_all()] == list(range(19))
    assert 3 <= counts.pop("most") <= 9
    assert sorted(counts.values())[:-1] == [1] * 17
    service = site.node.remote.service
    await until(lambda: not service.reads._downloads)
    assert service.reads.cache.budget.taken_bytes == 0
    await kraft(None, "restore", folder, "--dry-run")
    assert counts["most"] >= 3
