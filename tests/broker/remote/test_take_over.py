"""A store has one owner. Another cluster changes nothing in it, until `kraft restore --take-over`."""

import asyncio
import shutil

import pytest

from archive.partition_files import PartitionFiles
from cli.backups import take_over
from cli.terminal.failure import Failure
from metadata.image import EPOCH_STEP
from tests.broker.remote.recipes import recover_from
from tests.broker.remote.sites import TIERED, files_in, tiered_site
from tests.cli.backups.sites import records, running_site
from tests.waiting import until
from wire.errors import ErrorCode, RefusedError


async def history(site):
    """What a checkpoint has: a tiered, a compacted and a plain topic, and a group."""
    await site.create(partitions=2, **TIERED)
    await site.create("table", cleanup_policy="compact")
    await site.create("plain", remote_storage_enable="false")
    await site.write(records(b"lost"), producer_id=7)
    await site.fill(50)
    await site.end(7, commits=False)
    await site.write(records(b"a", b"b", key=b"k"), "table")
    await site.commit("g", 17)
    await site.free()
    return await site.read(), await site.read("table"), await site.offsets()


@pytest.mark.ci
async def test_a_lost_cluster_comes_back_from_its_store_without_copying(tmp_path, store_url, kraft):
    async with tiered_site(tmp_path / "lost", store_url) as lost:
        before, image = await history(lost), lost.node.image
    async with tiered_site(tmp_path / "new", store_url) as site:
        assert (
            f"is of cluster {image.cluster_id}" in (await kraft(site, "restore", store_url, "--take-over", code=1)).err
        )
        assert site.topic_names == []
        ended = await kraft(site, "restore", store_url, "--take-over", "-y")
        assert "owns" in ended.out
        assert "restored empty: plain" in ended.err
        assert (await site.read(), await site.read("table"), await site.offsets()) == before
        topic = site.node.image.topic("t")
        assert (topic.topic_id, site.replica().log.size_bytes) == (image.topic_ids["t"], 0)
        assert topic.partitions[0].leader_epoch >= EPOCH_STEP
        assert site.node.image.next_producer_id >= image.next_producer_id + 2**32
        await site.write(records(b"next"))
        await site.free()
        for _ in range(3):
            await site.checkpoint()
        assert (await site.read())[2][:-1] == [*before[0][2]]
        assert (site.uploaded().end_offset, site.node.health().reasons) == (53, [])
        await kraft(None, "restore", store_url, "--dry-run")
        assert "owns" in (await kraft(site, "restore", store_url, "--take-over", "-y", code=4)).err


@pytest.mark.ci
async def test_r3_the_new_owner_deletes_the_former_ones_files_when_it_drops_them(tmp_path, folder, kraft):
    async with tiered_site(tmp_path / "lost", folder) as lost:
        await history(lost)
        await lost.fill(40)
        await until(lambda: lost.uploaded().end_offset > 52)
        former = lost.node.image.quorum_id.hex
    async with tiered_site(tmp_path / "new", folder) as site:
        await kraft(site, "restore", folder, "--take-over", "-y")
        number = site.uploaded().number
        await site.http("POST", "/topics/t/partitions/0/records:trim", json={"before_offset": None})
        for _ in range(3):
            await site.checkpoint()
        left = [path.name for path in folder.rglob(f"*{former}*")]
        assert left
        assert all(int(name[:10]) > number for name in left)
        assert f"has {len(left)} files" in " ".join(site.node.health().notices)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("step", ["adopt", "take-over"])
async def test_a_take_over_that_is_interrupted_goes_on(tmp_path, folder, kraft, monkeypatch, step):
    async with tiered_site(tmp_path / "lost", folder) as lost:
        before = await history(lost)
    files, send = files_in(folder), take_over._send

    def send_or_fail(client, call):
        answer = send(client, call) if call.target.endswith(":adopt") else None
        if call.target.endswith(step) and b"validate_only" not in call.body:
            raise Failure("cut short")
        return answer

    async with tiered_site(tmp_path / "new", folder) as site:
        with monkeypatch.context() as patch:
            patch.setattr(take_over, "_send", send_or_fail)
            await kraft(site, "restore", folder, "--take-over", "-y", code=1)
        assert files_in(folder) == files
        await kraft(site, "restore", folder, "--take-over", "-y")
        assert (await site.read(), await site.read("table"), await site.offsets()) == before


@pytest.mark.ci
async def test_a_take_over_is_refused_before_any_change(tmp_path, folder, kraft):
    async with tiered_site(tmp_path / "lost", folder) as lost:
        await history(lost)
        await kraft(lost, "backup", tmp_path / "backup")
    async with tiered_site(tmp_path / "other", tmp_path / "backup") as site:
        assert "uses other remote storage" in (await kraft(site, "restore", folder, "--take-over", "-y", code=4)).err
        assert "is a backup" in (await kraft(site, "restore", tmp_path / "backup", "--take-over", "-y", code=4)).err
        await site.create("mine")
        await until(lambda: "is a backup" in site.reasons())
    async with tiered_site(tmp_path / "new", folder) as site:
        assert "set it with -r" in (await kraft(site, "restore", folder, "--take-over", "-y", "-r", "2", code=1)).err
        await kraft(site, "restore", folder, "--take-over", "--topics", "t", code=2)
        for name in ("table", "t"):
            await site.create(name)
            assert name in (await kraft(site, "restore", folder, "--take-over", "-y", code=4)).err
        assert site.topic_names == ["t", "table"]


@pytest.mark.ci
async def test_a_rehearsal_with_the_url_of_production_changes_nothing_in_the_store(site, tmp_path, folder, kraft):
    before = await history(site)
    files, settings = files_in(folder), ["remote.checkpoint.interval.ms=100"]
    async with tiered_site(tmp_path / "rehearsal", folder, settings=settings) as rehearsal:
        await kraft(rehearsal, "restore", folder)
        await rehearsal.http("DELETE", "/topics/table")
        await until(lambda: f"belongs to cluster {site.node.cluster_id}" in rehearsal.reasons())
        await kraft(rehearsal, "backup", code=5)
        assert (await rehearsal.read(), rehearsal.replica().log.log_start_offset) == (before[0], 0)
    assert files_in(folder) == files


@pytest.mark.sampled(1)
@pytest.mark.parametrize("way", ["restore", "dry run", "restore again"])
async def test_a_copy_from_a_live_store_outlasts_its_checkpoint(site, tmp_path, folder, kraft, monkeypatch, way):
    await site.create(**TIERED)
    for _ in range(3):
        await site.fill(20)
        await site.checkpoint()
    loop, read_head, has_swept = asyncio.get_running_loop(), PartitionFiles.read_head, []

    async def go_on():
        await site.fill(20)
        await site.http("POST", "/topics/t/partitions/0/records:trim", json={"before_offset": 55})
        for _ in range(3):
            await site.checkpoint()

    async def read_after_a_sweep(files, entry):
        if asyncio.get_running_loop() is not loop and entry.base_offset and not has_swept:
            has_swept.append(await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(go_on(), loop)))
            if way == "restore again":
                raise Failure("interrupted")
        return await read_head(files, entry)

    monkeypatch.setattr(PartitionFiles, "read_head", read_after_a_sweep)
    async with running_site(tmp_path / "rehearsal") as rehearsal:
        if way == "restore again":
            await kraft(rehearsal, "restore", folder, code=1)
        await kraft(rehearsal, "restore", folder, *["--dry-run"] * (way == "dry run"))
        assert has_swept
        assert way == "dry run" or await rehearsal.read() == await site.read()


@pytest.mark.ci
async def test_a_cluster_whose_store_is_taken_over_stores_and_frees_nothing_more(site, tmp_path, folder, kraft):
    await history(site)
    async with tiered_site(tmp_path / "new", folder) as new:
        await kraft(new, "restore", folder, "--take-over", "-y")
        await until(lambda: f"belongs to cluster {new.node.cluster_id}" in site.reasons())
        await site.fill(40)
        await kraft(site, "backup", code=5)
        assert (site.uploaded().end_offset, site.replica().log.log_start_offset) == (52, 52)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("has_later_checkpoint", [True, False])
async def test_r3_a_recovered_quorum_deletes_nothing_that_it_has_forgotten(site, folder, kraft, has_later_checkpoint):
    await site.create(**TIERED)
    await site.fill(30)
    await site.free()
    await site.cluster.members[1].stop()
    backup = shutil.copytree(site.cluster.directories[1] / "metadata", site.cluster.directories[1] / "backup")
    await site.start_again()
    await site.create("late", **TIERED)
    await site.fill(40, "late")
    await site.fill(40)
    if has_later_checkpoint:
        await site.free("late")
    await site.fill(60)
    await until(lambda: site.replica().log.log_start_offset > 100 and site.uploaded("late").has_records)
    before, late = await site.read(), await site.read("late")
    await recover_from(site, backup)
    objects = {name for name in files_in(folder) if name.endswith(".batches")}
    if has_later_checkpoint:
        await until(lambda: "--take-over" in site.reasons())
        await site.http("GET", "/topics/t/partitions/0/records?offset=50", status=503)
        await kraft(site, "restore", folder, "--take-over", "-y")
        assert await site.read("late") == late
    for _ in range(3):
        await site.checkpoint()
    assert await site.read() == before
    assert objects <= files_in(folder).keys()


async def test_an_applications_topic_is_not_taken_for_the_copy_of_a_compacted_one(tmp_path, folder, kraft):
    async with tiered_site(tmp_path / "lost", folder) as lost:
        await lost.create("table", cleanup_policy="compact")
        await lost.write(records(b"precious", key=b"a"), "table")
        await lost.checkpoint()
    async with tiered_site(tmp_path / "new", folder) as site:
        await site.create("table", cleanup_policy="compact")
        await site.write(records(b"by an application", key=b"z"), "table")
        assert "table exists already" in (await kraft(site, "restore", folder, "--take-over", "-y", code=4)).err


@pytest.mark.ci
async def test_r3_restored_directories_lose_nothing_that_the_store_got_later(site, tmp_path, folder, kraft):
    directory, saved = site.cluster.directories[1], tmp_path / "saved"
    await site.create(**TIERED)
    await site.create("table", cleanup_policy="compact")
    await site.write(records(b"old", key=b"a"), "table")
    await site.checkpoint()
    await site.cluster.members[1].stop()
    shutil.copytree(directory, saved)
    await site.start_again()
    await site.configure(retention_ms="-1")
    await site.write(records(b"new", key=b"b"), "table")
    await site.checkpoint()
    await site.cluster.members[1].stop()
    shutil.rmtree(directory)
    saved.rename(directory)
    await site.start_again()
    assert "newer records" in (await kraft(site, "restore", folder, "--take-over", "-y", code=4)).err
    await site.http("DELETE", "/topics/table")
    await kraft(site, "restore", folder, "--take-over", "-y")
    assert (len((await site.read("table"))[2]), site.node.image.topic("t").configs["retention.ms"]) == (2, "-1")


@pytest.mark.ci
async def test_c1_schemas_come_back_from_the_store_with_their_ids(tmp_path, folder, kraft):
    for name in ("int", "string"):
        (tmp_path / f"{name}.avsc").write_text(f'"{name}"')
    async with tiered_site(tmp_path / "lost", folder) as lost:
        await lost.create(**TIERED)
        for name in ("string", "int"):
            await kraft(lost, "schema", "register", name, str(tmp_path / f"{name}.avsc"))
        await lost.checkpoint()
    async with tiered_site(tmp_path / "new", folder) as site:
        await kraft(site, "restore", folder, "--take-over", "-y")
        assert '"int"' in (await kraft(site, "schema", "get", "--id", "2")).out


@pytest.mark.ci
async def test_c1_a_checkpoint_without_the_last_schemas_does_not_free_their_ids(tmp_path, folder, kraft, monkeypatch):
    async def fail():
        raise RefusedError(ErrorCode.NOT_COORDINATOR, "it is moving")

    (file := tmp_path / "int.avsc").write_text('"int"')
    async with tiered_site(tmp_path / "lost", folder) as lost:
        await lost.create(**TIERED)
        await kraft(lost, "schema", "register", "s", str(file))
        monkeypatch.setattr(lost.node.schemas, "export", fail)
        await lost.checkpoint()
    async with tiered_site(tmp_path / "new", folder) as site:
        await kraft(site, "restore", folder, "--take-over", "-y")
        assert "has the id 100002" in (await kraft(site, "schema", "register", "t", str(file))).out
