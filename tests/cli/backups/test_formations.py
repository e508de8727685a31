"""A backup knows its cluster by its formation and its history, and not by the id that twins share (R8)."""

import contextlib
import json
import shutil
import uuid

import pytest
from msgspec.structs import replace

from archive.checkpoints import checkpoint_key, encode_checkpoint, read_checkpoint
from archive.folder_store import FolderStore
from broker.configuration.meta_properties import MetaProperties, new_cluster_id, write_meta_properties
from cli.local.ports import free_ports
from tests.broker.remote.recipes import copy_directories, recover_from
from tests.cli.backups.failures import files_in
from tests.cli.backups.kept_checkpoints import check_all, numbers_in
from tests.cli.backups.sites import records, running_site
from tests.waiting import until


@pytest.fixture
async def twin(tmp_path, source, monkeypatch):
    """A cluster that was formed separately from `source`, with the same configured id."""
    with monkeypatch.context() as patch:
        patch.setattr("tests.clusters.new_cluster_id", lambda: source.cluster.cluster_id)
        async with running_site(tmp_path / "twin") as site:
            patch.setattr("tests.clusters.new_cluster_id", new_cluster_id)
            yield site


async def write_as_older_release(folder, number, **changes):
    store = FolderStore(str(folder))
    checkpoint = replace(await read_checkpoint(store, number), history=None, **changes)
    await store.put(checkpoint_key(number), encode_checkpoint(checkpoint))


async def put_back(site, saved):
    directory = site.cluster.directories[1]
    await site.cluster.members[1].stop()
    shutil.rmtree(directory)
    shutil.copytree(saved, directory)
    await site.start_again()


@pytest.mark.sampled(1)
@pytest.mark.parametrize("is_of_older_release", [False, True])
async def test_r8_a_twin_is_refused_and_changes_no_file(kraft, source, twin, folder, is_of_older_release):
    for site in (source, twin):
        await site.create("t")
        await site.fill(2)
    await kraft(source, "backup", folder)
    if is_of_older_release:
        await write_as_older_release(folder, 1)
    before = files_in(folder)
    for options in [(), ("--keep", 1), ("--keep", 1, "--dry-run"), ("--topics", "t")]:
        said = (await kraft(twin, "backup", folder, *options, code=4)).err
        assert "was formed separately" in said
        assert f"restore first: `kraft restore {folder}`" in said
        assert "start a new backup" in said
    assert files_in(folder) == before
    assert "0 B new" in (await kraft(source, "backup", folder, "--keep", 1)).out
    assert numbers_in(folder) == [2]


@pytest.mark.sampled(1)
@pytest.mark.parametrize("successor", ["twin", "target"])
async def test_r8_after_a_whole_restore_the_named_command_lets_the_backups_go_on(
    kraft, source, twin, target, folder, successor
):
    site = twin if successor == "twin" else target
    await source.create("t")
    for _ in range(2):
        await source.fill(2)
        await kraft(source, "backup", folder)
    monitoring = "backup", folder, "--check-age", "1h", "--check-cluster"
    await kraft(source, *monitoring)
    assert f"run `kraft backup {folder} --take-over` once" in (await kraft(site, "restore", folder, "-q")).err
    assert "--take-over" in (await kraft(site, *monitoring, code=4)).err
    await kraft(site, "backup", folder, code=4)
    await kraft(site, "backup", folder, "--take-over")
    await kraft(site, *monitoring)
    facts = json.loads((await kraft(site, "backup", folder, "--keep", 1, "--format", "json")).out)
    assert (facts["deleted_checkpoints"], facts["spared_checkpoints"]) == ([1, 3], [2])
    assert "another cluster from here on" in (await kraft(None, "restore", folder, "--list")).out
    await check_all(kraft, folder)
    await kraft(source, "backup", folder, code=4)
    await kraft(source, *monitoring, code=4)


@pytest.mark.ci
async def test_a_restore_into_the_cluster_itself_needs_no_take_over(kraft, source, folder):
    await source.create("t")
    await kraft(source, "backup", folder)
    await source.http("DELETE", "/topics/t")
    assert "--take-over" not in (await kraft(source, "restore", folder)).err
    await kraft(source, "backup", folder, "--keep", 1)
    assert numbers_in(folder) == [2]


@pytest.mark.ci
async def test_r8_the_last_checkpoint_of_each_history_stays_when_older_directories_are_put_back(
    kraft, source, folder, tmp_path
):
    await source.create("t")
    await source.fill(2)
    await kraft(source, "backup", folder)
    await copy_directories(source, tmp_path / "saved")
    await source.create("late")  # only the metadata shows that this is lost
    await source.fill(2, "late")
    for _ in range(2):
        await kraft(source, "backup", folder)
    late = await source.read("late")
    await put_back(source, tmp_path / "saved")
    assert "Checkpoint 1 is" in (await kraft(source, "backup", folder, "--check-age", "1h", "--check-cluster")).out
    assert "Checkpoint 3 stays" in (await kraft(source, "backup", folder, "--keep", 1, "--dry-run")).out
    for newest in (4, 5):
        said = (await kraft(source, "backup", folder, "--keep", 1)).out
        assert numbers_in(folder) == [3, newest]
        assert "Checkpoint 3 stays" in said
        assert "deleted permanently" not in said
    await kraft(source, "restore", folder, "--topics", "late")
    assert await source.read("late") == late
    (folder / checkpoint_key(3)).unlink()  # as the command says
    assert "stays" not in (await kraft(source, "backup", folder, "--keep", 1)).out
    assert len([*(folder / "topics").glob("*/*/*.batches")]) == 2  # one for each topic


@pytest.mark.sampled(1)
@pytest.mark.parametrize("rewritten_count", [0, 3])
async def test_r8_records_that_a_snapshot_of_a_running_node_lacks_stay_in_the_backup(
    kraft, source, folder, tmp_path, rewritten_count
):
    """The metadata does not change after the snapshot, so only the records show the other history."""
    await source.create("t")
    await kraft(source, "backup", folder)
    with contextlib.suppress(shutil.Error):  # a temporary file has gone
        shutil.copytree(source.cluster.directories[1], tmp_path / "saved")
    await source.write(records(b"lost"))
    await kraft(source, "backup", folder)
    lost = await source.read()
    await put_back(source, tmp_path / "saved")
    await source.fill(rewritten_count)
    for newest in (3, 4, 5):
        await kraft(source, "backup", folder, "--keep", 1)
        assert numbers_in(folder) == [2, newest]
    await kraft(source, "restore", folder, "--checkpoint", 2, "--prefix", "x")
    assert await source.read("xt") == lost


@pytest.mark.ci
@pytest.mark.parametrize("field", ["last_crc", "end_offset"])
async def test_r8_a_missing_file_does_not_hide_that_the_log_has_lost_other_records(kraft, source, folder, field):
    await source.create("t")
    await source.fill(1)
    await kraft(source, "backup", folder)
    (first,) = folder.rglob("*.batches")
    await source.write(records(b"lost"))
    await kraft(source, "backup", folder)
    store = FolderStore(str(folder))
    checkpoint = await read_checkpoint(store, 2)
    (topic,) = checkpoint.topics
    other_records = tuple(replace(copy, **{field: getattr(copy, field) ^ 1}) for copy in topic.partitions)
    checkpoint = replace(checkpoint, topics=(replace(topic, partitions=other_records),))
    await store.put(checkpoint_key(2), encode_checkpoint(checkpoint))
    first.unlink()
    await kraft(source, "backup", folder, "--keep", 1)
    assert numbers_in(folder) == [2, 3]


@pytest.mark.ci
async def test_r8_a_copy_that_backs_up_to_the_same_url_pushes_out_no_last_checkpoint(kraft, source, folder, tmp_path):
    await source.create("t")
    await copy_directories(source, tmp_path / "original")
    shutil.copytree(tmp_path / "original", tmp_path / "copy")
    for night in range(4):
        name = "copy" if night % 2 else "original"
        await put_back(source, tmp_path / name)
        await source.write(records(name.encode()))
        await kraft(source, "backup", folder, "--keep", 1)
        assert numbers_in(folder) == [night, night + 1][not night :]
        shutil.rmtree(tmp_path / name)
        await copy_directories(source, tmp_path / name)
    await check_all(kraft, folder)


@pytest.mark.ci
async def test_r8_a_recovered_cluster_is_the_same_cluster(kraft, source, folder):
    await source.create("t")
    await source.fill(2)
    older_metadata = await copy_directories(source, source.cluster.directories[1] / "older", "metadata")
    await kraft(source, "backup", folder)
    await recover_from(source, older_metadata)
    assert "0 B new" in (await kraft(source, "backup", folder, "--keep", 1)).out
    assert numbers_in(folder) == [1, 2]  # checkpoint 1 may have topics that the older metadata lacks


@pytest.mark.ci
async def test_r8_a_grown_cluster_is_the_same_cluster_at_its_new_node_too(kraft, source, folder):
    await source.create("t")
    await source.fill(2)
    await kraft(source, "backup", folder)
    cluster = source.cluster
    cluster.directories[2].mkdir()
    write_meta_properties(cluster.directories[2], MetaProperties(cluster.cluster_id, 2, uuid.uuid4()))
    joined = await cluster.start_node(2, f"peer.listeners=127.0.0.1:{free_ports(1)[0]}")
    await until(lambda: joined.is_ready)
    await source.fill(2)
    await kraft(None, "backup", folder, "--keep", 1, "-b", f"127.0.0.1:{joined.http.port}")
    assert numbers_in(folder) == [2]
    await kraft(source, "restore", folder, "--prefix", "x")
    assert await source.read("xt") == await source.read()


@pytest.mark.long
async def test_r8_a_cluster_that_has_lost_its_majority_goes_on_with_its_backups(kraft, folder, tmp_path):
    async with running_site(tmp_path / "three", 3) as site:
        cluster = site.cluster
        await site.create("t", replicas=3)
        await site.fill(2)
        await cluster.members[1].leave()
        await site.create("late", replicas=2)  # node 1 never learns of it
        await site.fill(2, "late")
        await kraft(site, "backup", folder)
        late = await site.read("late")
        for node_id in (2, 3):
            await cluster.members[node_id].stop()
        survivor = (await cluster.start_node(1)).node
        await survivor.recovery.recover(lost=[2, 3], dry_run=False, timeout_s=30)
        await until(survivor.failed.is_set)
        await cluster.members[1].stop()
        await site.start_again()
        for newest in (2, 3):
            assert "Checkpoint 1 stays" in (await kraft(site, "backup", folder, "--keep", 1)).out
            assert numbers_in(folder) == [1, newest]
        await kraft(site, "restore", folder, "--checkpoint", 1, "--topics", "late", "-r", 1)
        assert await site.read("late") == late


@pytest.mark.ci
async def test_the_backup_of_an_older_release_goes_on_after_recoveries(kraft, source, folder):
    await source.create("t")
    await source.fill(2)
    await kraft(source, "backup", folder)
    await write_as_older_release(folder, 1, quorum_id=source.node.image.topic("t").topic_id)  # any other id
    assert "0 B new" in (await kraft(source, "backup", folder, "--keep", 1)).out
    assert numbers_in(folder) == [1, 2]  # nothing shows whether the recovery has lost a part of checkpoint 1


@pytest.mark.parametrize(
    "arguments",
    [
        ("--take-over",),
        ("b", "--check-cluster"),
        ("b", "--leave-out-hidden"),
        ("b", "--check-age", "1h", "--take-over"),
    ],
)
async def test_options_that_would_do_nothing_are_refused(kraft, arguments):
    await kraft(None, "backup", *arguments, code=2)
