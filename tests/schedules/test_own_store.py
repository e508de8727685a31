"""Schedules in the cluster's own store: a checkpoint copies what has changed, and a take-over brings them back."""

import random

import pytest

from archive import frames
from archive.checkpoints import checkpoint_numbers, read_checkpoint
from archive.folder_store import FolderStore
from archive.schedule_files import read_schedules, schedules_count_of
from archive.schedule_pages import unpack_schedules
from archive.store import NewerFormatError
from broker.remote import uploaded_schedules
from broker.schedules import stretches
from broker.schedules.client import ScheduleClient
from tests.broker.remote.sites import TIERED, files_in, tiered_site
from tests.schedules.sites import HOUR_S, SchedulingSite, text


@pytest.mark.ci
async def test_a_take_over_warns_of_the_schedules_of_topics_that_the_cluster_has(tmp_path, folder, kraft):
    async with tiered_site(tmp_path / "lost", folder) as lost:
        site = SchedulingSite(lost.cluster)
        await site.create("t", remote_storage_enable="false")
        await site.create("other", **TIERED)
        for name in ("t", "other"):
            await site.schedule(name=name, delay_s=HOUR_S)
        await lost.checkpoint()
    async with tiered_site(tmp_path / "new", folder) as successor:
        site = SchedulingSite(successor.cluster)
        await site.create("t")
        taken = await kraft(site, "restore", folder, "--take-over", "-y")
        assert "The checkpoint has 1 schedule of topics that this cluster has already" in taken.err
        assert len(await site.pending()) == 1


@pytest.fixture
async def stored(tmp_path, folder, monkeypatch):
    """A cluster with a store and 120 schedules, of which at most eight share a file."""
    monkeypatch.setattr(stretches, "CELL_OFFSETS", 4)
    monkeypatch.setattr(stretches, "STRETCH_SCHEDULES_MAX", 8)
    async with tiered_site(tmp_path / "site", folder) as running:
        site = SchedulingSite(running.cluster)
        site.checkpoint = running.checkpoint
        await site.create("t")
        entries = [{"id": str(at), "value": text("first"), "delay_s": HOUR_S} for at in range(120)]
        await site.http("POST", "/topics/t/schedules:batch", json={"entries": entries})
        yield site


async def values_in(folder):
    """The values of the newest checkpoint's schedules, by id."""
    store = FolderStore(str(folder))
    checkpoint = await read_checkpoint(store, (await checkpoint_numbers(store))[-1])
    pages = await read_schedules(store, checkpoint)
    found = [one for page in pages for one in unpack_schedules(page.packed)]
    assert len(found) == schedules_count_of(checkpoint) == len({one.schedule_id for one in found})
    return {one.schedule_id: one.value.decode() for one in found}


@pytest.mark.ci
async def test_a_checkpoint_reads_and_uploads_only_the_schedules_near_a_change(stored, folder, monkeypatch):
    await stored.checkpoint()
    before, expected = files_in(folder / "schedules"), dict.fromkeys(map(str, range(120)), "first")
    assert len(before) >= 15
    with monkeypatch.context() as unchanged:
        unchanged.delattr(ScheduleClient, "export")
        assert (await stored.checkpoint())["lacks"] == []
    assert files_in(folder / "schedules") == before
    await stored.cancel("7")
    await stored.schedule("second", id="50", delay_s=HOUR_S)
    await stored.checkpoint()
    del expected["7"]
    assert await values_in(folder) == expected | {"50": "second"}
    assert before.keys() < files_in(folder / "schedules").keys(), "the previous checkpoint still needs its files (R3)"
    assert len(files_in(folder / "schedules")) <= len(before) + 4
    await stored.checkpoint()
    assert 1 <= len(before.keys() - files_in(folder / "schedules").keys()) <= 3


@pytest.mark.ci
async def test_d5_a_schedule_that_changes_while_it_is_read_stays_in_the_checkpoint(stored, folder, monkeypatch):
    export = ScheduleClient.export

    async def replace_all_and_export(*arguments):
        monkeypatch.setattr(ScheduleClient, "export", export)
        entries = [{"id": str(at), "value": text("second"), "delay_s": HOUR_S} for at in range(120)]
        await stored.http("POST", "/topics/t/schedules:batch", json={"entries": entries})
        return await export(*arguments)

    monkeypatch.setattr(ScheduleClient, "export", replace_all_and_export)
    for _ in range(2):
        await stored.checkpoint()
        assert await values_in(folder) == dict.fromkeys(map(str, range(120)), "second")


@pytest.mark.ci
async def test_a_lost_file_of_schedules_is_named_and_written_again(stored, folder, kraft, target, monkeypatch):
    await stored.checkpoint()
    missing, truncated, *_ = (folder / "schedules").iterdir()
    missing.unlink()
    truncated.write_bytes(truncated.read_bytes()[:-1])
    assert "--without-schedules" in (await kraft(None, "restore", folder, "--dry-run", code=1)).err
    await kraft(None, "restore", folder, "--dry-run", "--without-schedules")
    await stored.checkpoint()
    monkeypatch.setattr(uploaded_schedules, "PAGES_BYTES_MAX", 1)
    for _ in range(2):
        assert "those of an earlier checkpoint" in (await stored.checkpoint())["lacks"][0]
    assert "120 schedules" in (await kraft(target, "restore", folder, "--topics", "t", code=1)).out
    assert len(await SchedulingSite(target.cluster).pending()) == 120


@pytest.mark.ci
async def test_a_file_of_schedules_that_has_rotted_is_not_shared_for_ever(stored, folder, monkeypatch):
    monkeypatch.setattr(stretches, "STRETCH_SCHEDULES_MAX", 1_000)
    await stored.checkpoint()
    paths = list((folder / "schedules").iterdir())
    for path in paths:
        path.write_bytes(path.read_bytes()[:-1] + bytes([path.read_bytes()[-1] ^ 1]))
    for _ in range(3 * len(paths)):  # a replaced file changes the order of the others
        await stored.checkpoint()
    assert len(await values_in(folder)) == 120


@pytest.mark.ci
async def test_a_reader_without_files_of_schedules_refuses_their_checkpoint(stored, folder, monkeypatch):
    in_files = (await stored.checkpoint())["number"]
    assert len(await values_in(folder)) == 120
    monkeypatch.setattr(frames, "READ_VERSION_MAX", 1)  # as in release 0.5.0
    with pytest.raises(NewerFormatError):
        await read_checkpoint(FolderStore(str(folder)), in_files)


def test_d5_stretches_cover_all_schedules_and_only_equal_stretches_look_equal(monkeypatch):
    monkeypatch.setattr(stretches, "CELL_OFFSETS", 4)
    monkeypatch.setattr(stretches, "STRETCH_SCHEDULES_MAX", 6)
    rng, census, pending, seen = random.Random(1), stretches.OffsetCensus(), [], {}
    for step in range(1_500):
        if pending and rng.random() < (0.7 if step // 150 % 2 else 0.3):
            census.remove(pending.pop(rng.randrange(len(pending))))
        else:
            pending.append(census.end_offset + rng.choice([0, 0, 1, 50]))
            census.add(pending[-1])
        covered = []
        for one in stretches.stretches_of(list(census.cells.values()), census.end_offset):
            offsets = [offset for offset in pending if one.start_offset <= offset < one.end_offset]
            assert seen.setdefault((one.start_offset, one.count, one.offsets_sum), offsets) == offsets
            assert len(offsets) <= 6
            covered += offsets
        assert covered == pending
