"""Schedules on a full disk: new ones are refused, and removed ones give their space back (S19)."""

import pytest

from logstore.storage import PosixStorage
from metadata.topic_names import is_schedule_log
from tests.schedules.sites import HOUR_S, scheduling_site
from tests.waiting import until

VALUE = "v" * 100_000


def stored_bytes(site):
    return sum(log.size_bytes for log in site.node._directories.logs() if is_schedule_log(log.topic_id))


@pytest.mark.sampled(1)
@pytest.mark.parametrize("has_namesake", [False, True])
async def test_s19_a_full_disk_refuses_new_schedules_and_frees_those_that_are_removed(
    tmp_path, monkeypatch, has_namesake
):
    async with scheduling_site(tmp_path, settings=["log.cleaner.backoff.ms=20"]) as site:
        for name in ("t", "other", *(["__schedules"] if has_namesake else [])):
            await site.create(name)
        for number in range(8):
            await site.schedule(VALUE, "t" if number < 6 else "other", id=f"s{number}", delay_s=HOUR_S)
        assert len(await site.pending()) == 6  # all coordinators have read their logs, so no call needs a retry now
        monkeypatch.setattr("broker.schedules.client.RETRY_S", 0)
        monkeypatch.setattr(PosixStorage, "free_bytes", lambda *_: 60 << 20)
        for log in site.node._directories.logs():
            log.disk._budget_bytes = -1
        refusal = await site.schedule(delay_s=HOUR_S, status=503)
        assert "log.dir.reserved.bytes" in refusal["message"]
        if has_namesake:
            await site.http("POST", "/topics/__schedules/partitions/0/records", json={}, status=507)
        # All is cleaned once, so that the removals are a tiny part of their logs.
        logs = [log for log in site.node._directories.logs() if is_schedule_log(log.topic_id)]
        await until(lambda: all(log.compaction.clean_end_offset == log.log_end_offset for log in logs))
        assert stored_bytes(site) > 800_000
        assert await site.cancel("s0")
        await until(lambda: stored_bytes(site) < 750_000)
        monkeypatch.setattr(PosixStorage, "free_bytes", lambda *_: 100 << 20)  # the rest is freed too
        await until(lambda: not logs[0].disk.is_nearly_full)
        await site.http("DELETE", "/topics/other")
        await until(lambda: stored_bytes(site) < 550_000)
        assert sorted(one["id"] for one in await site.pending()) == [f"s{number}" for number in range(1, 6)]
