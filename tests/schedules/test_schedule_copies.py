"""Pending schedules are in backups and in the checkpoints of a store, and come back with their topics (D5)."""

import pytest

from broker.remote import uploaded_schedules
from broker.schedules import views
from cli.backups import backup_run
from cli.terminal.failure import ExitCode, Failure
from tests.broker.remote.sites import TIERED, tiered_site
from tests.schedules.sites import HOUR_S, SchedulingSite, text


@pytest.fixture
async def old(source):
    site = SchedulingSite(source.cluster)
    await site.create("t")
    await site.schedule("once", id="once", key=text("k"), delay_s=HOUR_S)
    await site.schedule("nightly", id="nightly", cron="0 3 1 1 *", timezone="Asia/Tokyo")
    return site


@pytest.fixture
def new(target):
    return SchedulingSite(target.cluster)


async def facts(site, name="t"):
    return [(row["id"], row["due"], row["cron"], row["size_bytes"]) for row in await site.pending(name)]


@pytest.mark.ci
async def test_a_restore_brings_the_pending_schedules_with_their_times(old, new, kraft, folder, monkeypatch):
    monkeypatch.setattr(views, "EXPORT_BYTES", 1)
    await old.schedule("delivered", delay_s=0)
    await old.schedule("cancelled", id="c", delay_s=HOUR_S)
    await old.cancel("c")
    await old.schedule("replaced", id="once", delay_s=HOUR_S)
    await old.delivered(left=2)
    assert "2 schedules" in (await kraft(old, "backup", folder)).out
    assert "2 schedules" in (await kraft(new, "restore", folder)).out
    assert await facts(new) == await facts(old)
    await new.cancel("nightly")
    new.move_time(HOUR_S + 1)
    assert await new.delivered() == ["delivered", "replaced"]


@pytest.mark.ci
async def test_a_record_that_becomes_due_during_a_backup_is_not_lost(old, new, kraft, folder, monkeypatch):
    with_schedules = backup_run.with_schedules

    def deliver_first(client, checkpoint):
        client.api.create_schedule("t", {"id": "once", "value": text("meanwhile"), "delay_s": 0})
        while len(client.api.list_schedules("t")["data"]) > 1:
            pass
        return with_schedules(client, checkpoint)

    monkeypatch.setattr(backup_run, "with_schedules", deliver_first)
    await kraft(old, "backup", folder)
    await kraft(new, "restore", folder)
    assert await new.delivered(left=1) == ["meanwhile"]


@pytest.mark.ci
async def test_a_backup_that_cannot_read_the_schedules_has_the_records_and_the_earlier_schedules(
    old, new, kraft, folder, monkeypatch
):
    def refuse(*_):
        raise Failure("no coordinator", ExitCode.UNAVAILABLE)

    await kraft(old, "backup", folder)
    await old.schedule("later", delay_s=0)
    await old.delivered(left=2)
    monkeypatch.setattr(backup_run, "with_schedules", refuse)
    assert "those of an earlier checkpoint: no coordinator" in (await kraft(old, "backup", folder, code=1)).err
    await kraft(new, "restore", folder, "--checkpoint", "2", code=1)
    expected = (["later"], await facts(old))
    assert (await new.delivered(left=2), await facts(new)) == expected


@pytest.mark.ci
async def test_a_topic_under_another_name_gets_its_schedules_only_on_request(old, new, kraft, folder):
    await old.create("other")
    await old.schedule(name="other", delay_s=HOUR_S)
    assert "2 schedules" in (await kraft(old, "backup", folder, "--topics", "t")).out
    assert "unless you add --with-schedules" in (await kraft(old, "restore", folder, "--prefix", "a-")).err
    await kraft(old, "restore", folder, "--prefix", "b-", "--with-schedules")
    await kraft(new, "restore", folder, "--without-schedules")
    assert (await facts(old, "a-t"), await facts(old, "b-t"), await facts(new)) == ([], await facts(old), [])


async def test_a_page_that_is_no_list_of_schedules_is_refused(old):
    for body in (b"", b"text", bytes.fromhex("28b52ffd2001090000c1")):
        await old.http("POST", "/topics/t/schedules:restore", data=body, status=400)


@pytest.mark.ci
async def test_a_take_over_brings_the_schedules_of_the_last_checkpoint_that_could_read_them(
    tmp_path, folder, kraft, monkeypatch
):
    async with tiered_site(tmp_path / "lost", folder) as lost:
        site = SchedulingSite(lost.cluster)
        await site.create(**TIERED)
        await site.schedule("stored", delay_s=HOUR_S)
        assert (await lost.checkpoint())["lacks"] == []
        with monkeypatch.context() as patch:
            patch.setattr(uploaded_schedules, "PAGES_BYTES_MAX", 1)
            (lack,) = (await lost.checkpoint())["lacks"]
        assert "the pending schedules are those of an earlier checkpoint: they take more than" in lack
    async with tiered_site(tmp_path / "new", folder) as successor:
        site = SchedulingSite(successor.cluster)
        await kraft(site, "restore", folder, "--take-over", "-y", code=1)
        site.move_time(HOUR_S + 1)
        assert await site.delivered() == ["stored"]
