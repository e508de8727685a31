"""`kraft backup --keep` and `--check-age`, and checkpoints by their time (R7)."""

import asyncio
import contextlib
import json
import threading
import time
import uuid

import pytest
from msgspec.structs import replace

from archive.checkpoints import Checkpoint, checkpoint_key, checkpoint_numbers, encode_checkpoint, read_checkpoint
from archive.folder_store import FolderStore
from archive.opening import open_store
from archive.store import StoreError
from archive.store_url import parse_store_url
from cli.backups import pruning
from cli.backups.checkpoint_texts import time_text
from cli.backups.topic_restore import TopicRestore
from cli.main import run
from tests.cli.backups.failures import fail_after, files_in
from tests.cli.backups.kept_checkpoints import check_all, numbers_in
from tests.cli.backups.sites import records
from tests.waiting import until

DAY_MS = 86_400_000


async def make_older(folder, number, days):
    """Returns the checkpoint's new time."""
    store = FolderStore(str(folder))
    checkpoint = replace(await read_checkpoint(store, number), created_ms=time.time_ns() // 1_000_000 - days * DAY_MS)
    await store.put(checkpoint_key(number), encode_checkpoint(checkpoint))
    return checkpoint.created_ms


async def replace_records(site):
    """So that the next checkpoint needs none of the earlier objects."""
    await site.http(
        "POST", "/topics/t/partitions/0/records:trim", json={"before_offset": site.replica().high_watermark}
    )
    await site.fill(5)


@contextlib.asynccontextmanager
async def paused(monkeypatch, owner, method, site, *arguments):
    """Run a command up to its first call of the method, and after the block to its end. Yields its task."""
    original, is_reached, may_go_on = getattr(owner, method), threading.Event(), threading.Event()

    async def call(*given):
        if not is_reached.is_set():
            is_reached.set()
            assert await asyncio.to_thread(may_go_on.wait, 60)
        return await original(*given)

    monkeypatch.setattr(owner, method, call)
    command = asyncio.create_task(asyncio.to_thread(run, [*map(str, arguments), "-b", site.servers]))
    try:
        await until(is_reached.is_set)
        yield command
    finally:
        may_go_on.set()
        await command


@pytest.mark.regression
async def test_r7_a_nightly_backup_stops_growing_and_every_kept_checkpoint_restores(
    kraft, source, store_url, small_objects
):
    store, seen, sizes = open_store(parse_store_url(str(store_url))), [], []
    await source.create("t")
    for night in range(4):
        await source.fill(50)
        await source.http("POST", "/topics/t/partitions/0/records:trim", json={"before_offset": max(0, night * 50 - 9)})
        await kraft(source, "backup", store_url, "--keep", 2)
        seen.append(await source.read())
        sizes.append(sum((await store.sizes("topics/")).values()))
    assert await checkpoint_numbers(store) == [3, 4]
    assert sizes[3] < 1.1 * sizes[2]
    for number in (3, 4):
        await kraft(source, "restore", store_url, "--checkpoint", number, "--prefix", number)
        assert await source.read(f"{number}t") == seen[number - 1]


@pytest.mark.ci
async def test_an_age_deletes_older_checkpoints_and_a_dry_run_first_names_the_topics_that_go(kraft, source, folder):
    for name in ("t", "gone"):
        await source.create(name)
        await source.fill(2, name)
    gone_folder = folder / "topics" / source.node.image.topic_ids["gone"].hex
    await kraft(source, "backup", folder)
    await source.http("DELETE", "/topics/gone")
    await kraft(source, "backup", folder)
    await make_older(folder, 1, 31)
    second_ms = await make_older(folder, 2, 29)
    for moment, number in [("-30d", 1), (time_text(second_ms), 2), (time_text(second_ms - 1000), 1)]:
        assert (
            f"of checkpoint {number} "
            in (await kraft(None, "restore", folder, "--dry-run", "--checkpoint", moment)).out
        )
    assert "as old as that" in (await kraft(None, "restore", folder, "--dry-run", "--checkpoint", "-40d", code=3)).err
    (folder / "topics" / "notes.txt").write_text("not Kraft's")
    before = files_in(folder)
    shown = (await kraft(source, "backup", folder, "--keep", "30d", "--dry-run")).out
    assert "would now delete 1 checkpoint (1).\nThese deleted topics would be deleted permanently: gone." in shown
    assert files_in(folder) == before
    assert "are deleted permanently: gone." in (await kraft(source, "backup", folder, "--keep", "30d")).out
    assert numbers_in(folder) == [2, 3]
    assert not gone_folder.exists()
    assert (folder / "topics/notes.txt").exists()


@pytest.mark.ci
async def test_only_complete_checkpoints_of_the_same_topics_count_and_a_pattern_deletes_only_its_own(
    kraft, source, folder
):
    await source.create("t")
    for options in [(), ("--topics", "t"), ("--topics", ".*"), ("--topics", "t", "--keep", 1)]:
        await replace_records(source)
        await kraft(source, "backup", folder, *options)
    assert numbers_in(folder) == [1, 3, 4]
    await source.write(records(b"open"), producer_id=7)
    await kraft(source, "backup", folder, "--keep", 1, "--wait", 0, code=1)
    await source.end(7, commits=True)
    await kraft(source, "backup", folder, "--keep", 2)
    assert numbers_in(folder) == [1, 3, 4, 5, 6]
    await check_all(kraft, folder)
    await kraft(source, "backup", folder, "--keep", 2)
    assert numbers_in(folder) == [6, 7]


@pytest.mark.ci
async def test_the_check_of_the_age_counts_only_complete_checkpoints_of_the_same_topics(kraft, source, folder):
    await source.create("t")
    await kraft(source, "backup", folder, "--topics", "t")
    assert (
        "no complete checkpoint of the whole" in (await kraft(None, "backup", folder, "--check-age", "1d", code=1)).err
    )
    await kraft(None, "backup", folder, "--check-age", "1d", "--topics", "t")
    await kraft(source, "backup", folder)
    await make_older(folder, 2, 2)
    await source.write(records(b"open"), producer_id=7)
    await kraft(source, "backup", folder, "--wait", 0, code=1)
    assert "newest complete one, is 48 h old" in (await kraft(None, "backup", folder, "--check-age", "26h", code=1)).err
    assert "Checkpoint 2 is complete" in (await kraft(None, "backup", folder, "--check-age", "3d")).out


@pytest.mark.sampled(1)
@pytest.mark.parametrize("deletions_count", [1, 2, 3])
async def test_r7_a_deletion_that_is_refused_or_interrupted_is_reported_and_the_next_run_completes_it(
    kraft, source, folder, monkeypatch, deletions_count
):
    await source.create("t")
    for _ in range(2):
        await replace_records(source)
        await kraft(source, "backup", folder)
    await replace_records(source)
    with monkeypatch.context() as locked:
        fail_after(locked, FolderStore, "delete", lambda *_: True, deletions_count, StoreError("AccessDenied"))
        ended = await kraft(source, "backup", folder, "--keep", 1, "--format", "json", "--quiet")
    assert "the backup succeeded, but --keep could not delete everything: AccessDenied" in ended.err
    assert json.loads(ended.out)["deleted_checkpoints"] + numbers_in(folder) == [1, 2, 3]
    await check_all(kraft, folder)
    await kraft(source, "backup", folder, "--keep", 1)
    assert sorted(path.suffix for path in files_in(folder)) == ["", ".batches", ".manifest"]


@pytest.mark.ci
async def test_r7_nothing_is_deleted_beside_an_unreadable_checkpoint_or_in_a_clusters_store(kraft, source, folder):
    await source.create("t")
    for _ in range(2):
        await replace_records(source)
        await kraft(source, "backup", folder)
    (folder / checkpoint_key(1)).write_bytes(b"damaged")
    before = files_in(folder)
    assert "until you move it away" in (await kraft(source, "backup", folder, "--keep", 1)).err
    of_store = Checkpoint(number=4, created_ms=0, cluster_id=source.node.cluster_id, token=uuid.uuid4())
    (folder / checkpoint_key(4)).write_bytes(encode_checkpoint(of_store))
    for more in [(), ("--dry-run",)]:
        assert "remote storage of this" in (await kraft(source, "backup", folder, "--keep", 1, *more, code=4)).err
    assert before.items() <= files_in(folder).items()


async def test_r7_a_new_checkpoint_that_has_lost_a_file_replaces_no_older_one(kraft, source, folder, monkeypatch):
    await source.create("t")
    await kraft(source, "backup", folder)
    await source.fill(1)
    async with paused(monkeypatch, FolderStore, "sizes", source, "backup", folder, "--keep", 1) as command:
        next(folder.rglob("*.batches")).unlink()
    assert (command.result(), numbers_in(folder)) == (1, [1, 2])


@pytest.mark.ci
async def test_r7_a_slow_backup_gets_no_checkpoint_under_a_number_that_keep_has_freed(
    kraft, source, folder, monkeypatch
):
    await source.create("t")
    await source.fill(5)
    async with paused(monkeypatch, FolderStore, "create", source, "backup", folder) as slow:
        for _ in range(2):
            await kraft(source, "backup", folder, "--keep", 1)
    assert (slow.result(), numbers_in(folder)) == (4, [2])
    await check_all(kraft, folder)


@pytest.mark.ci
async def test_r7_keep_leaves_the_new_files_of_a_backup_that_began_after_its_checkpoint(
    kraft, source, folder, monkeypatch
):
    await source.create("t")
    await source.fill(5)
    await kraft(source, "backup", folder)
    async with contextlib.AsyncExitStack() as later:  # noqa: SIM117 - the first command ends before the second
        async with paused(monkeypatch, FolderStore, "delete", source, "backup", folder, "--keep", 1) as first:
            await source.fill(5)
            second = await later.enter_async_context(
                paused(monkeypatch, FolderStore, "create", source, "backup", folder)
            )
    assert (first.result(), second.result(), numbers_in(folder)) == (0, 0, [2, 3])
    await check_all(kraft, folder)


@pytest.mark.ci
async def test_r7_keep_deletes_no_file_if_a_listed_checkpoint_has_been_replaced_since(
    kraft, source, folder, monkeypatch
):
    for name in ("t", "other"):
        await source.create(name)
    await source.fill(5)
    await kraft(source, "backup", folder)
    read = pruning.read_checkpoints

    class Listing:
        @staticmethod
        async def has_ended():
            pass

    async def read_later(store, numbers):
        if numbers == [1, 2]:  # the listing by which the first command decides about files
            await Listing.has_ended()
        async for outcome in read(store, numbers):
            yield outcome

    monkeypatch.setattr(pruning, "read_checkpoints", read_later)
    some_topics = "backup", folder, "--topics", "other", "--keep", 1
    async with paused(monkeypatch, Listing, "has_ended", source, *some_topics) as first:
        await kraft(source, "backup", folder, "--keep", 1)
    assert (first.result(), numbers_in(folder)) == (0, [3])
    await check_all(kraft, folder)


@pytest.mark.ci
async def test_r7_a_restore_whose_checkpoint_is_deleted_fails_and_says_so(
    kraft, source, target, folder, monkeypatch, capfd
):
    await source.create("t")
    await source.fill(5)
    await kraft(source, "backup", folder)
    await replace_records(source)
    async with paused(monkeypatch, TopicRestore, "write_records", target, "restore", folder) as restore:
        await kraft(source, "backup", folder, "--keep", 1)
    errors = capfd.readouterr().err
    assert restore.result() == 1
    assert "1 was deleted meanwhile" in errors
    assert "to resume" not in errors
