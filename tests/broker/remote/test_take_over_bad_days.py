"""A take-over that is interrupted, meets damaged files, or was only a rehearsal."""

import re
import shlex

import pytest

from archive.checkpoints import checkpoint_key
from broker.remote.led_partition import LedPartition
from cli.backups import take_over
from cli.terminal.failure import Failure
from tests.broker.remote.recipes import copy_directories, put_back, run_advice, write_each
from tests.broker.remote.sites import TIERED, files_in, tiered_site
from tests.cli.backups.sites import records
from tests.waiting import until

NAMES = ("t", "table", "plain")


async def fill_topics(site):
    await site.create(**TIERED)
    await site.create("table", cleanup_policy="compact")
    await site.create("plain", remote_storage_enable="false")
    for name in NAMES:
        await write_each(site, b"own", 3, name)
    await site.free()


async def contents(site, names=NAMES):
    return [await site.read(name) for name in names]


async def stay_well(site, kraft, folder):
    """Every topic takes writes, and sweeps delete nothing that the next checkpoints need."""
    for name in NAMES:
        await site.write(records(b"next", key=b"next"), name)
    for _ in range(3):
        assert (await site.checkpoint())["stale_partitions"] == []
    await kraft(None, "restore", folder, "--dry-run")
    await until(lambda: not site.reasons())


def interrupt_after(patch, step):
    send = take_over._send

    def send_and_fail(client, call):
        answer = send(client, call)
        if call.target.endswith(step) and b"validate_only" not in call.body:
            raise Failure("killed")
        return answer

    patch.setattr(take_over, "_send", send_and_fail)


def newest_object(site, folder, name):
    return max((folder / "topics" / site.node.image.topic_ids[name].hex).rglob("*.batches"))


@pytest.mark.parametrize("has_later_checkpoint", [False, pytest.param(True, marks=pytest.mark.long)])
async def test_a_take_over_that_is_killed_at_its_end_is_finished(tmp_path, folder, kraft, has_later_checkpoint):
    async with tiered_site(tmp_path / "lost", folder) as lost:
        await fill_topics(lost)
        before = await contents(lost, NAMES[:2])
    async with tiered_site(tmp_path / "new", folder) as site:
        with pytest.MonkeyPatch.context() as patch:
            interrupt_after(patch, "take-over")
            await kraft(site, "restore", folder, "--take-over", "-y", code=1)
        if has_later_checkpoint:
            await site.checkpoint()
        await until(lambda: "a take-over is not finished" in site.reasons())
        await run_advice(kraft, site, "--take-over")
        assert await contents(site, NAMES[:2]) == before
        await stay_well(site, kraft, folder)


@pytest.mark.sampled(1)
@pytest.mark.parametrize(("advice", "has_written"), [("--after-rehearsal", True), (None, False)])
async def test_a_cluster_gets_its_store_back_after_a_rehearsal(site, tmp_path, folder, kraft, advice, has_written):
    await fill_topics(site)
    await site.cluster.members[1].stop()
    async with tiered_site(tmp_path / "rehearsal", folder) as rehearsal:
        assert (
            "was never" in (await kraft(rehearsal, "restore", folder, "--take-over", "--after-rehearsal", code=4)).err
        )
        await kraft(rehearsal, "restore", folder, "--take-over", "-y")
        if has_written:
            await rehearsal.create("test")
            for name in (*NAMES, "test"):
                await write_each(rehearsal, b"test", 5, name)
        for _ in range(3):  # the sweep deletes the manifests and the compacted copy of the real cluster
            await rehearsal.checkpoint()
    await site.start_again()
    for name in NAMES:
        await write_each(site, b"later", 2, name)
    await (run_advice(kraft, site, advice) if advice else kraft(site, "restore", folder, "--take-over", "-y"))
    await stay_well(site, kraft, folder)
    assert site.topic_names == sorted(NAMES)
    assert [len(served) for _, _, served in await contents(site)] == [6, 6, 6]
    await kraft(site, "restore", folder, "--prefix", "again-")
    assert await contents(site, ["again-t", "again-table"]) == await contents(site, NAMES[:2])


@pytest.mark.ci
async def test_s21_a_take_over_refuses_to_drop_records_that_have_left_the_disks(site, tmp_path, folder, kraft):
    await fill_topics(site)
    await site.fill(60)
    await until(lambda: site.replica().log.log_start_offset > 10)
    before = await site.read()
    await site.cluster.members[1].stop()
    async with tiered_site(tmp_path / "rehearsal", folder) as rehearsal:
        await kraft(rehearsal, "restore", folder, "--take-over", "-y")
        await rehearsal.fill(100)
        await rehearsal.checkpoint()
    await site.start_again()
    assert "can't be set aside" in (await kraft(site, "restore", folder, "--take-over", "-y", code=4)).err
    await run_advice(kraft, site, "--after-rehearsal")
    assert await site.read() == before


@pytest.mark.parametrize("has_intact_earlier_copy", [True, pytest.param(False, marks=pytest.mark.long)])
async def test_r3_a_damaged_topic_blocks_no_other_and_keeps_its_files(tmp_path, folder, kraft, has_intact_earlier_copy):
    async with tiered_site(tmp_path / "lost", folder) as lost:
        await fill_topics(lost)
        await lost.commit("g", 3, "table")
        await lost.checkpoint()
        earlier = await lost.read("table")
        if has_intact_earlier_copy:
            await write_each(lost, b"later", 2, "table")
            await lost.commit("g", 5, "table")
        await lost.checkpoint()
        before, path = await contents(lost, NAMES[:2]), newest_object(lost, folder, "table")
    intact = path.read_bytes()
    path.write_bytes(intact[:-1] + b"!")
    async with tiered_site(tmp_path / "new", folder) as site:
        with pytest.MonkeyPatch.context() as patch:
            interrupt_after(patch, "adopt")
            await kraft(site, "restore", folder, "--take-over", "-y", code=1)
        error = (await kraft(site, "restore", folder, "--take-over", "-y", code=1)).err
        assert path.name in error
        assert await site.read() == before[0]
        for name in ("t", "plain"):
            await site.write(records(b"next"), name)
        if has_intact_earlier_copy:
            assert (await site.read("table"), (await site.offsets())["g", "table", 0][0]) == (earlier, 3)
        for _ in range(3):
            await site.checkpoint()
        assert path.exists()
        await until(lambda: "could not copy the records of table" in " ".join(site.node.health().notices))
        path.write_bytes(intact)
        await kraft(site, *shlex.split(re.search(r"`kraft (restore [^`]+)`", error)[1]))
        assert await site.read("repaired-table-damaged" if has_intact_earlier_copy else "repaired-table") == before[1]


@pytest.mark.ci
async def test_r2_two_histories_that_an_earlier_release_has_joined_count_as_damage(tmp_path, folder, kraft):
    async with tiered_site(tmp_path / "lost", folder) as lost:
        await fill_topics(lost)
        copy = await copy_directories(lost, tmp_path / "copy")
        await write_each(lost, b"stored", 2, "table")
        await lost.checkpoint()
        await put_back(lost, copy)
        await lost.write(records(*[b"later"] * 4, key=b"k"), "table")
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(LedPartition, "continues_store", lambda _: True)
            await run_advice(kraft, lost, "--take-over")
    assert "other records for offset 4" in (await kraft(None, "restore", folder, "--dry-run", code=1)).err
    async with tiered_site(tmp_path / "new", folder) as site:
        assert "topic table" in (await kraft(site, "restore", folder, "--take-over", "-y", code=1)).err
        await site.write(records(b"next"))
        await site.checkpoint()
        assert site.uploaded().end_offset == 4


@pytest.mark.parametrize("is_damaged", [pytest.param(False, marks=pytest.mark.long), True])
async def test_a_take_over_can_use_the_previous_checkpoint(tmp_path, folder, kraft, is_damaged):
    async with tiered_site(tmp_path / "lost", folder) as lost:
        await fill_topics(lost)
        before = await contents(lost, NAMES[:2])
        for name in NAMES:
            await write_each(lost, b"later", 2, name)
        newest = (await lost.checkpoint())["number"]
    if is_damaged:
        (folder / checkpoint_key(newest)).write_bytes(b"garbage")
    files = files_in(folder)
    async with tiered_site(tmp_path / "new", folder) as site:
        asked = await kraft(site, "restore", folder, "--take-over", "--checkpoint", newest - 1, code=1)
        assert "only later checkpoints have is deleted" in asked.err
        assert files == files_in(folder)
        await kraft(site, "restore", folder, "--take-over", "--checkpoint", newest - 1, "-y")
        assert await contents(site, NAMES[:2]) == before
        await stay_well(site, kraft, folder)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("policy", ["delete", "compact"])
async def test_h3_a_take_over_names_the_way_past_a_topic_that_was_created_again(site, tmp_path, folder, kraft, policy):
    await site.create(cleanup_policy=policy)
    await site.checkpoint()
    copy = await copy_directories(site, tmp_path / "copy")
    await kraft(site, "topic", "delete", "t", "-y")
    await site.create(cleanup_policy=policy)
    await write_each(site, b"second", 3)
    await site.checkpoint()
    uploaded = await site.read()
    await put_back(site, copy)
    refusal = (await kraft(site, "restore", folder, "--take-over", "-y", code=4)).err
    await kraft(site, *shlex.split(re.search(r"`kraft (topic [^`]+)`", refusal)[1]), "-y")
    await kraft(site, "restore", folder, "--take-over", "-y")
    assert await site.read() == uploaded
