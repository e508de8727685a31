"""Interrupted backups and restores, stores that fail or belong to others, and logs that change their history."""

import json
import shutil
import uuid
from pathlib import Path

import pytest

from archive import frames
from archive.checkpoints import Checkpoint, create_checkpoint
from archive.folder_store import FolderStore
from archive.store import StoreError
from cli.client.http_client import HttpClient
from kraft_log.core.requests.session import CALLS
from tests.cli.backups.failures import fail_after, files_in, interrupt_after
from tests.cli.backups.sites import records, running_site


async def new_bytes(kraft, site, folder):
    return json.loads((await kraft(site, "backup", folder, "--format", "json")).out)["new_bytes"]


@pytest.mark.ci
async def test_a_backup_that_was_interrupted_restores_nothing_and_goes_on(
    kraft, source, folder, small_objects, monkeypatch
):
    await source.create("t")
    await source.fill(100)
    with monkeypatch.context() as broken:
        interrupt_after(broken, "/batches", 7)
        await kraft(source, "backup", folder, code=5)
    assert "was interrupted" in (await kraft(source, "restore", folder, "--prefix", "x", code=3)).err
    assert 0 < await new_bytes(kraft, source, folder) < source.replica().log.size_bytes / 2
    await kraft(source, "restore", folder, "--prefix", "x")
    assert await source.read("xt") == await source.read("t")
    assert not (folder / "unfinished").exists()


@pytest.mark.ci
async def test_a_full_store_ends_a_backup_and_keeps_the_earlier_one(kraft, source, folder, small_objects, monkeypatch):
    await source.create("t")
    await source.fill(10)
    await kraft(source, "backup", folder)
    expected, before = await source.read("t"), files_in(folder)
    await source.fill(50)
    with monkeypatch.context() as full:
        fail_after(full, FolderStore, "put", lambda *_: True, 2, StoreError("cannot write: No space left on device"))
        assert "No space left" in (await kraft(source, "backup", folder, code=5)).err
    assert before.items() <= files_in(folder).items()
    await kraft(source, "restore", folder, "--prefix", "x")
    assert await source.read("xt") == expected


@pytest.mark.sampled(1)
@pytest.mark.parametrize(("part_of_path", "count"), [("/batches", 5), ("offsets:commit", 0), ("configs:alter", 1)])
async def test_r5_a_restore_that_was_interrupted_is_read_only_and_goes_on(
    kraft, source, folder, small_objects, monkeypatch, part_of_path, count
):
    for name in "ab":
        await source.create(name)
        await source.fill(40, name)
    await source.commit("g", 9, "b")
    expected = [await source.read(name) for name in "ab"]
    await kraft(source, "backup", folder)
    await kraft(source, "backup", folder)
    for name in "ab":
        await source.http("DELETE", f"/topics/{name}")
    with monkeypatch.context() as broken:
        interrupt_after(broken, part_of_path, count)
        assert "again to resume it" in (await kraft(source, "restore", folder, code=5)).err
    await source.http("POST", "/topics/b/records", json={"value": {"type": "JSON", "data": 1}}, status=409)
    assert "resume with --checkpoint 2" in (await kraft(source, "restore", folder, "--checkpoint", 1, code=4)).err
    assert "checkpoint 3 is incomplete" in (await kraft(source, "backup", folder, code=1)).err
    assert "checkpoint 2 " in (await kraft(source, "restore", folder, "-r", 1, "--dry-run")).out
    await kraft(source, "restore", folder)
    assert [await source.read(name) for name in "ab"] == expected
    assert (source.node.image.topic("b").configs, (await source.offsets())["g", "b", 0][0]) == ({}, 9)
    await kraft(source, "restore", folder, code=4)


@pytest.mark.ci
async def test_every_damaged_or_missing_file_is_named_and_no_record_is_skipped(kraft, source, folder, small_objects):
    await source.create("t")
    await source.fill(40)
    await kraft(source, "backup", folder)
    files = files_in(folder)
    assert {path.suffix for path in files} == {".batches", ".page", ".manifest", ""}
    for path, data in files.items():
        path.write_bytes(data[:-9] + bytes([data[-9] ^ 1]) + data[-8:])
        assert f"{path.name} in {folder} is damaged" in (await kraft(None, "restore", folder, "--dry-run", code=1)).err
        if path.suffix:  # a restore does without a manifest or a page
            path.unlink()
            options = ["--prefix", "x"] if path.suffix == ".batches" else ["--dry-run"]
            assert f"{path.name} is missing" in (await kraft(source, "restore", folder, *options, code=1)).err
        path.write_bytes(data)
    assert source.topic_names == ["t"]
    path = next(path for path, data in files.items() if b"%0100d" % 25 in data)
    path.write_bytes(files[path].replace(b"%0100d" % 25, b"%0100d" % 52))
    assert "is damaged" in (await kraft(source, "restore", folder, "--prefix", "x", code=1)).err
    _, end, found = await source.read("xt")
    assert end <= 25
    assert found == (await source.read("t"))[2][:end]


def drop_last_byte(path):
    path.write_bytes(path.read_bytes()[:-1])


@pytest.mark.sampled(2)
@pytest.mark.parametrize("damage", [Path.unlink, drop_last_byte])
@pytest.mark.parametrize("pattern", ["*.batches", "*.manifest"])
async def test_a_backup_does_not_build_on_files_that_are_gone_or_truncated(kraft, source, folder, pattern, damage):
    await source.create("t")
    await source.fill(3)
    await kraft(source, "backup", folder)
    damage(next(folder.rglob(pattern)))
    assert "copying t-0 again" in (await kraft(source, "backup", folder)).err
    await kraft(None, "restore", folder, "--dry-run")


@pytest.mark.ci
async def test_a_store_of_another_owner_or_a_later_format_is_left_alone(kraft, source, folder, monkeypatch):
    await source.create("t")
    await source.fill(1)
    folder.mkdir()
    assert "there is no backup" in (await kraft(source, "restore", folder, code=3)).err
    cases = [
        ("another", None, 1, 4, "has a backup of cluster another"),
        (source.node.cluster_id, uuid.uuid4(), 1, 4, "is the remote storage of this cluster"),
        (source.node.cluster_id, None, 3, 1, "has format 3"),
    ]
    for number, (cluster_id, token, version, code, message) in enumerate(cases, 1):
        with monkeypatch.context() as later:
            later.setattr(frames, "FORMAT_VERSION", version)
            checkpoint = Checkpoint(number=number, created_ms=0, cluster_id=cluster_id, token=token)
            await create_checkpoint(FolderStore(str(folder)), checkpoint)
        before = files_in(folder)
        assert message in (await kraft(source, "backup", folder, code=code)).err
        assert files_in(folder) == before
    assert "use a later version" in (await kraft(source, "restore", folder, code=1)).err
    assert "has format 3" in (await kraft(None, "restore", folder, "--list")).out


@pytest.mark.ci
async def test_r2_a_log_with_another_history_in_the_same_leader_epoch_is_copied_afresh(kraft, tmp_path, folder):
    """After a whole cluster was put back from a copy of its directories, it uses its leader epochs again."""
    async with running_site(tmp_path / "site") as site:
        cluster, directory = site.cluster, site.cluster.directories[1]
        await site.create("t")
        await site.fill(2)
        await cluster.members[1].stop()
        shutil.copytree(directory, tmp_path / "saved")
        for value, count in [(b"lost", 1), (b"kept", 2)]:
            shutil.rmtree(directory)
            shutil.copytree(tmp_path / "saved", directory)
            await site.start_again()
            for _ in range(count):
                await site.write(records(value))
            await kraft(site, "backup", folder)
            await kraft(site, "restore", folder, "--prefix", "x")
            assert await site.read("xt") == await site.read("t")
            await cluster.members[1].stop()


@pytest.mark.ci
async def test_r2_a_key_stays_deleted_although_its_tombstone_went_between_two_backups(kraft, tmp_path, folder):
    async with running_site(tmp_path / "site", settings=["log.cleaner.backoff.ms=15"]) as site:
        compacted = {"cleanup_policy": "compact", "delete_retention_ms": "0", "min_cleanable_dirty_ratio": "0"}
        await site.create("t", segment_bytes="100", **compacted)
        for key in (b"deleted", b"stays"):
            await site.write(records(b"value", key=key))
        await kraft(site, "backup", folder)
        await site.write(records(None, key=b"deleted"))
        for _ in range(500):
            await site.write(records(b"value", key=b"filler"))
            if not {0, 2} & {record["offset"] for record in (await site.read("t"))[2]}:
                break
        await kraft(site, "backup", folder)
        await kraft(site, "restore", folder, "--prefix", "x", "-c", "cleanup.policy=")
        assert {0, 1, 2} & {record["offset"] for record in (await site.read("xt"))[2]} == {1}


@pytest.mark.ci
async def test_a_topic_that_is_deleted_during_a_backup_is_left_out(kraft, source, folder, monkeypatch):
    for name in ("gone", "t"):
        await source.create(name)
    request = HttpClient.request

    def delete_first(client, call, **keywords):
        if "/gone/" in call.target:
            request(client, CALLS.delete_topic("gone"))
        return request(client, call, **keywords)

    monkeypatch.setattr(HttpClient, "request", delete_first)
    assert json.loads((await kraft(source, "backup", folder, "--format", "json")).out)["topics"] == ["t"]


@pytest.mark.long
async def test_a_partition_without_a_leader_keeps_its_last_copy_and_the_backup_says_so(kraft, tmp_path, folder):
    async with running_site(tmp_path / "site", 3) as site:
        await site.create("t", 3)
        for partition in range(3):
            await site.fill(2, "t", partition)
        await kraft(site, "backup", folder)
        for partition in range(3):
            await site.fill(1, "t", partition)
        await site.cluster.leader(site.node.image.topic("t"), 1).leave()
        ended = await kraft(site, "backup", folder, "--timeout", 4, code=1)
        assert "checkpoint 2 is incomplete\nkraft: t-1 may lack records: it did not respond" in ended.err
        assert "behind in t-1" in (await kraft(None, "restore", folder, "--list")).out
        assert "t-1 may lack records" in (await kraft(None, "restore", folder, "--dry-run", code=1)).err
        assert "t-1 may lack records" in (await kraft(site, "restore", folder, "--prefix", "x", code=1)).err
        assert [(await site.read("xt", partition))[1] for partition in range(3)] == [3, 2, 3]


@pytest.mark.long
async def test_a_quota_slows_a_backup_down_beyond_the_timeout_and_does_not_end_it(kraft, source, folder, monkeypatch):
    monkeypatch.setattr("api.http.backups.batches.OBJECT_BYTES", 10_000)
    await source.create("t")
    await source.fill(100)
    quotas = [{"entity": {"user": None}, "limits": {"consumer_byte_rate": 700}}]
    await source.http("POST", "/quotas:alter", json={"data": quotas})
    await kraft(source, "backup", folder, "--timeout", 1)
    await source.http("POST", "/quotas:alter", json={"data": [quotas[0] | {"limits": {"consumer_byte_rate": None}}]})
    await kraft(source, "restore", folder, "--prefix", "x")
    assert await source.read("xt") == await source.read("t")


@pytest.mark.ci
async def test_wrong_arguments_are_refused_at_once(kraft, source, folder):
    for arguments, code, message in [
        (("backup", "gs://bucket"), 2, "at gs:// is not supported"),
        (("backup", folder, "--topics", "*"), 2, "not a regular expression"),
        (("backup", folder, "--topics", "none"), 3, "whole name of no topic"),
        (("backup", folder / "in" / "nothing"), 5, "cannot create the folder"),
        (("backup", folder, "--keep", "0"), 2, "at least 1"),
        (("backup", folder, "--keep", "6m"), 2, "minutes or months"),
        (("backup", folder, "--keep", "-3d"), 2, "a time such as"),
        (("backup", folder, "--keep", "2.5"), 2, "neither a number of checkpoints nor an age"),
        (("backup", folder, "--wait", "soon"), 2, "a time such as"),
        (("backup", "--keep", "3"), 2, "--keep needs a URL"),
        (("backup", folder, "--dry-run"), 2, "what --keep would delete"),
        (("backup", folder, "--check-age", "1d", "--keep", "3"), 2, "can't be combined with --keep"),
        (("restore", folder, "--checkpoint", "yesterday"), 2, "neither a number nor a time"),
        (("restore", folder), 5, "does not exist"),
        (("restore", folder, "-c", "mirror.source=x"), 2, "expected KEY=VALUE"),
        (("restore", folder, "--list", "--dry-run"), 2, "can't be combined"),
    ]:
        assert message in (await kraft(source, *arguments, code=code)).err
    assert not folder.exists()
