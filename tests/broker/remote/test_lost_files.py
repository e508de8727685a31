"""A store that loses files, or is slow: no last copy leaves a disk, what can be mended is, and the rest is named."""

import asyncio
import errno
import re
import shlex
from itertools import product
from pathlib import Path

import pytest

from archive import objects, partition_files
from archive.folder_store import FolderStore
from archive.lost_index import Candidate, chain
from archive.manifests import Entry
from archive.store import DeniedError
from broker.remote import repairs
from tests.broker.remote.sites import TIERED, files_in, tiered_site
from tests.cli.backups.conftest import target
from tests.cli.backups.sites import records
from tests.waiting import until

__all__ = ["target"]

COUNT = 60
KEPT = {"segment_bytes": "3000"}
"""The disk keeps all, until a test sets a local retention."""


async def fill(site, count=COUNT, **configs):
    """Objects of up to ten records; the first has ten, with an aborted transaction. A page has three objects."""
    await site.create(**KEPT, **configs)
    await site.write(records(b"aborted", key=b"key"), producer_id=7)
    await site.end(7, commits=False)
    for offset in range(2, count):
        await site.write(records(b"%0100d" % offset, key=b"%d" % offset))
        if offset % 10 == 9:
            await site.checkpoint()
    return await site.read()


def objects_in(folder):
    """In the order of their offsets."""
    paths = folder.glob("topics/*/0/*.batches")
    return sorted(paths, key=lambda path: objects.decode_head(path.read_bytes(), label="").base_offset)


def lose(path, how):
    if how == "missing":
        path.unlink()
    else:
        data = path.read_bytes()
        path.write_bytes(data[:-1] + (bytes([data[-1] ^ 1]) if how == "flipped" else b""))


def forget_caches(site):
    index = site.node.remote.service.reads._index
    for name in list(index._cached):
        index.forget(name)


async def free(site, retention_bytes="0"):
    await site.configure(local_retention_bytes=retention_bytes)
    await until(lambda: site.replica().log.log_start_offset > 0)
    if retention_bytes == "0":
        await site.free()


async def run_advice(site, kraft):
    await until(lambda: "kraft topic trim" in site.reasons())
    (command,) = re.findall("`kraft (.*?)`", site.reasons())
    await kraft(site, *shlex.split(command), "-y")


@pytest.mark.sampled(1)
@pytest.mark.parametrize("how", ["missing", "cut", "flipped"])
async def test_r1_a_disk_is_freed_only_after_its_lost_object_is_uploaded_again(site, folder, how):
    written = await fill(site)
    before = files_in(folder / "topics")
    lose(objects_in(folder)[0], how)
    await site.configure(local_retention_bytes="0")
    await until(lambda: site.replica().log.log_start_offset == COUNT)
    assert files_in(folder / "topics") == before
    assert await site.read() == written


@pytest.mark.ci
async def test_r1_a_large_object_with_a_bad_sector_is_uploaded_again_and_the_disk_is_freed_in_steps(
    site, folder, monkeypatch
):
    monkeypatch.setattr(partition_files, "WHOLE_READ_BYTES_MAX", 0)
    monkeypatch.setattr(repairs, "READ_BACK_BYTES", 1)
    written = await fill(site)
    path, real_open = objects_in(folder)[3], Path.open
    bad_inode = path.stat().st_ino

    def open_file(opened, *arguments, **options):
        if opened == path and path.stat().st_ino == bad_inode:
            raise OSError(errno.EIO, "Input/output error")
        return real_open(opened, *arguments, **options)

    monkeypatch.setattr(Path, "open", open_file)
    await site.configure(local_retention_bytes="0")
    await until(lambda: site.replica().log.log_start_offset == COUNT)
    assert await site.read() == written


@pytest.mark.ci
async def test_r1_the_rest_of_a_damaged_object_stays_on_the_disk_until_the_file_is_back(site, folder):
    await site.create(**KEPT, remote_log_copy_disable="true")
    await site.fill(COUNT)
    written = await site.read()
    await site.configure(remote_log_copy_disable="false")
    await site.checkpoint()
    await free(site, "5000")
    log, (path,) = site.replica().log, objects_in(folder)
    start_offset, intact = log.log_start_offset, path.read_bytes()
    lose(path, "flipped")
    await site.configure(local_retention_bytes="0")
    await until(lambda: f"{path.name} in {folder} is damaged: the CRC" in site.reasons())
    assert start_offset == log.log_start_offset < COUNT
    path.write_bytes(intact)
    await until(lambda: not site.reasons() and log.log_start_offset == COUNT)
    assert await site.read() == written


@pytest.mark.ci
async def test_health_names_the_remedy_for_a_damaged_newest_checkpoint(site, folder, kraft):
    """Records have left the disk of which only the damaged checkpoint knows, or no checkpoint at all."""
    await site.create(**TIERED)
    await site.create("table", cleanup_policy="compact")
    for number, name in enumerate(["t", "late"], 1):
        if name == "late":
            await site.create(name, **TIERED)
        await site.fill(30, name)
        await site.write(records(b"%d" % number, key=b"key"), "table")
        await site.commit("g", 10 * number)
        await site.free(name)
    await site.fill(30)
    await until(lambda: site.replica().log.log_start_offset > 30)
    written = [await site.read(name) for name in site.topic_names], await site.offsets()
    await site.cluster.members[1].stop()
    lose(path := max(folder.glob("checkpoints/*")), "flipped")
    await site.start_again()
    await until(lambda: f"{path.name} in {folder} is damaged" in site.reasons())
    assert "delete the file" in site.reasons()
    commands = re.findall("`kraft (.*?)`", site.reasons())
    path.unlink()
    for command in commands:
        await kraft(site, *shlex.split(command), "-y")
    await until(lambda: not site.reasons())
    for _ in range(3):
        await site.checkpoint()
    forget_caches(site)
    assert ([await site.read(name) for name in site.topic_names], await site.offsets()) == written
    await kraft(None, "restore", folder, "--dry-run")


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("kinds", "policy"),
    [
        *(("batches", "delete"), ("batches manifest page", "delete"), ("batches", "compact")),
        *(pytest.param(*rare, marks=pytest.mark.long) for rare in product(["manifest", "page"], ["delete", "compact"])),
    ],
)
async def test_a_sweep_has_lost_files_uploaded_again_from_the_disk(site, target, folder, kraft, kinds, policy):
    written = await fill(site, 40, cleanup_policy=policy)
    for kind in kinds.split():
        for path in list(folder.rglob(f"*.{kind}")):
            path.unlink()
    forget_caches(site)
    await site.checkpoint()
    assert (await site.checkpoint())["lacks"] == []
    assert "is intact" in (await kraft(None, "restore", folder, "--dry-run")).out
    await kraft(target, "restore", folder)
    assert (await target.read())[2] == written[2]


@pytest.mark.ci
async def test_the_controller_has_other_leaders_store_their_files_again(tmp_path, folder):
    async with tiered_site(tmp_path / "site", folder, 3) as site:
        await site.create(partitions=3)
        for partition in range(3):
            await site.fill(5, partition=partition)
        await site.checkpoint()
        before = files_in(folder / "topics")
        for path in list(folder.rglob("*.batches")):
            path.unlink()
        await site.checkpoint()
        assert files_in(folder / "topics") == before


@pytest.mark.ci
async def test_a_loss_is_in_health_and_checkpoints_until_the_file_is_back(site, folder):
    written = await fill(site)
    await free(site)
    path = objects_in(folder)[0]
    intact = path.read_bytes()
    path.unlink()
    await site.checkpoint()
    await until(lambda: f"{path.name} is missing" in site.reasons())
    assert "offsets 0 to 9 of t-0 are on no disk" in site.reasons()
    assert (await site.checkpoint())["stale_partitions"] == ["t-0"]
    path.write_bytes(intact)
    await until(lambda: not site.reasons())
    assert (await site.checkpoint())["lacks"] == []
    assert await site.read() == written


@pytest.mark.ci
async def test_an_object_that_a_reader_finds_truncated_is_in_health_and_checkpoints(site, folder, kraft):
    """The sweep does not notice such an object, because it compares only names."""
    written = await fill(site, 40)
    await free(site)
    lose(objects_in(folder)[0], "cut")
    await site.http("GET", "/topics/t/partitions/0/records?offset=9&format=binary", status=503)
    await until(lambda: "offsets 0 to 9 of t-0 are on no disk" in site.reasons())
    (lack,) = (await site.checkpoint())["lacks"]
    assert "missing or cut short" in lack
    await run_advice(site, kraft)
    assert (await site.checkpoint())["lacks"] == []
    assert (await site.read())[2] == written[2][8:]


@pytest.mark.ci
async def test_r1_the_rest_of_a_lost_object_stays_on_the_disk_and_outlives_the_advised_trim(site, folder, kraft):
    await site.create(**KEPT, remote_log_copy_disable="true")
    await site.fill(COUNT)
    await site.configure(remote_log_copy_disable="false")
    await site.checkpoint()
    await free(site, "5000")
    log, (path,) = site.replica().log, objects_in(folder)
    start_offset = log.log_start_offset
    path.unlink()
    await site.configure(local_retention_bytes="0")
    await until(lambda: f"offsets 0 to {start_offset - 1} of t-0" in site.reasons())
    assert start_offset == log.log_start_offset < COUNT
    await run_advice(site, kraft)
    await site.free()
    assert [record["offset"] for record in (await site.read())[2]] == list(range(start_offset, COUNT))
    await until(lambda: not site.reasons())


@pytest.mark.ci
@pytest.mark.parametrize(("kind", "how"), [("manifest", "missing"), ("manifest", "cut"), ("page", "missing")])
async def test_r4_a_lost_list_leaves_intact_objects_readable(site, target, folder, kraft, kind, how):
    written = await fill(site, 40)
    await free(site)
    await site.checkpoint()
    path = min(folder.rglob(f"*.{kind}"))
    lose(path, how)
    assert path.name in (await kraft(None, "restore", folder, "--dry-run", code=1)).err
    assert path.name in (await kraft(target, "restore", folder)).err
    assert (await target.read())[2] == written[2]
    forget_caches(site)
    assert await site.read() == written
    for _ in range(3):
        await site.checkpoint()
    assert not path.exists()
    assert "is intact" in (await kraft(None, "restore", folder, "--dry-run")).out


@pytest.mark.sampled(1)
@pytest.mark.parametrize("lost", [0, -1])
async def test_a_manifest_that_is_lost_with_an_object_costs_only_what_is_on_no_disk(site, folder, kraft, lost):
    written = await fill(site)
    await free(site, "5000")
    assert 10 <= site.replica().log.log_start_offset <= COUNT - 10
    for path in (objects_in(folder)[lost], *folder.rglob("*.manifest"), *folder.rglob("*.page")):
        path.unlink()
    intact = set(objects_in(folder))
    forget_caches(site)
    await site.checkpoint()
    if lost == 0:
        await until(lambda: "are on no disk" in site.reasons())
        assert set(objects_in(folder)) <= intact, "no manifest can name new objects yet, so each check would add more"
        await run_advice(site, kraft)
    await free(site)
    assert (await site.read())[2] == [record for record in written[2] if lost or record["offset"] >= 10]
    await until(lambda: not site.reasons())


@pytest.mark.sampled(1)
@pytest.mark.parametrize("kind", ["batches", "manifest"])
async def test_a_take_over_names_a_lost_object_and_does_without_a_manifest(tmp_path, folder, kraft, kind):
    async with tiered_site(tmp_path / "lost", folder) as former:
        written = (await fill(former, 30))[2]
        manifest = former.uploaded().manifest
    path = objects_in(folder)[0] if kind == "batches" else next(folder.rglob(manifest))
    path.unlink()
    async with tiered_site(tmp_path / "new", folder) as site:
        ended = await kraft(site, "restore", folder, "--take-over", "-y", code=int(kind == "batches"))
        if kind == "batches":
            assert f"{path.name} is missing" in ended.err
            await run_advice(site, kraft)
            written = written[8:]
        assert (await site.read())[2] == written
        await until(lambda: not site.reasons())


def test_r2_a_chain_takes_the_newest_copy_and_does_not_guess_between_histories():
    def candidate(name, base_offset, end_offset, epoch, number):
        return Candidate(Entry(name, base_offset, end_offset, 1, 0), epoch, (True, number))

    def names(*candidates):
        return [entry.name for entry in chain(candidates, 0, 20, 2)]

    former = candidate("former", 0, 10, 0, 1), candidate("former end", 10, 20, 0, 2)
    fresh = candidate("fresh", 0, 10, 2, 3), candidate("fresh end", 10, 20, 2, 3)
    assert names(*former, *fresh, candidate("failed attempt", 0, 15, 2, 3)) == ["fresh", "fresh end"]
    assert names(*former, fresh[0]) == []
    assert chain(fresh, 10, 20, 2) == [fresh[1].entry], "an object below the start stays deleted"
    assert names(*fresh, candidate("other history", 0, 10, 1, 3)) == ["fresh end"]


@pytest.mark.ci
async def test_a_slow_store_frees_the_disk_later_and_delays_no_trim(site, kraft, monkeypatch):
    written = await fill(site, 40)
    listing, may_answer, waiting = FolderStore.list, asyncio.Event(), []

    async def list_slowly(store, prefix):
        waiting.append(prefix)
        await may_answer.wait()
        async for key in listing(store, prefix):
            yield key

    monkeypatch.setattr(FolderStore, "list", list_slowly)
    await site.configure(local_retention_bytes="0")
    await until(lambda: waiting and site.node.remote.service.leaders._freeing is not None)
    await kraft(site, "topic", "trim", "t", "-o", "5", "-y")
    await until(lambda: site.replica().log.log_start_offset == 5)
    await asyncio.sleep(2.2)  # sleeps: a store must be this slow to show that no short limit gives up on it
    may_answer.set()
    await site.free()
    assert (await site.read())[2] == written[2][3:]


@pytest.mark.ci
async def test_health_says_why_a_disk_is_not_freed(site, monkeypatch):
    await fill(site, 20)
    read = FolderStore.read

    async def deny_objects(store, key, *part):
        if key.endswith(".batches"):
            raise DeniedError("denied")
        return await read(store, key, *part)

    with monkeypatch.context() as denying:
        denying.setattr(FolderStore, "read", deny_objects)
        await site.configure(local_retention_bytes="0")
        await until(lambda: "the disk of t-0 is not freed: denied" in site.reasons())
    await until(lambda: not site.reasons() and site.replica().log.log_start_offset == 20)
