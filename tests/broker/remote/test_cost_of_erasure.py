"""Counts the bytes that a week rewrites on the disk, uploads and backs up, so that erasure (E1) stays cheap.

A real node runs while its wall clock jumps. Every topic starts with the same 1.2 MB, which is a large copy.
"""

from collections import Counter
from pathlib import Path

import pytest

from archive.objects import OBJECT_BYTES
from archive.partition_files import PartitionFiles
from logstore.compaction.cleaned_file import CleanedFile
from logstore.log_config import DAY_MS
from tests.broker.remote.sites import tiered_site
from tests.cli.backups.kept_checkpoints import check_all
from tests.waiting import until
from wire.record_batch import build_batch

HOUR_MS = 3_600_000
STEPS_A_DAY = 2
STEP_MS = DAY_MS // STEPS_A_DAY
STEPS = 7 * STEPS_A_DAY
VALUE = bytes(86_000)
TABLES = ("quiet", "growing", "changing")
OFTEN = ("log.retention.check.interval.ms=100", "log.cleaner.backoff.ms=20")


class Week:
    """Writes to a site's topics, and counts by topic the bytes of record batches that go to each place."""

    def __init__(self, site, backup, monkeypatch):
        self.site = site
        self.received, self.rewritten, self.uploaded, self.backed_up = Counter(), Counter(), Counter(), Counter()
        put_object, append = PartitionFiles._put_object, CleanedFile.append

        def count_object(files, draft, built, *more):
            counts = self.backed_up if str(backup) in files.store.url else self.uploaded
            counts[site.node.image.topics[files.topic_id].name] += built.head.size_bytes
            return put_object(files, draft, built, *more)

        def count_rewrite(file, batch, *more):
            self.rewritten[Path(file._stem).parent.name.split("-")[0]] += len(batch)
            append(file, batch, *more)

        monkeypatch.setattr(PartitionFiles, "_put_object", count_object)
        monkeypatch.setattr(CleanedFile, "append", count_rewrite)

    async def write(self, name, key, *, age_ms=0):
        record = b"%d" % key, VALUE, [], self.site.node.clock.wall_ms() - age_ms
        self.received[name] += len(build_batch([record]))
        await self.site.write([record], name)

    async def settle(self, *, expired_count):
        """Wait for the compaction, the retention, the erasure and the uploads that are due."""
        site, space = self.site, self.site.node.remote.service.leaders._context.space
        tables = [site.replica(name).log for name in TABLES]
        await until(lambda: all(log.compaction.clean_end_offset == log.log_end_offset for log in tables))
        await until(lambda: expired_count == site.replica("expiring").log.log_start_offset)
        space.erase_trimmed_soon()
        await until(lambda: not space._trimmed)
        await site.checkpoint()
        await until(lambda: all(led.upload is None for led in site.node.remote.service.leaders.partitions.values()))


@pytest.mark.ci
@pytest.mark.timeout(240)
async def test_a_week_copies_only_what_it_must_erase(tmp_path, folder, kraft, monkeypatch, move_time):
    monkeypatch.setattr("broker.disks.log_directories.TICK_S", 0.02)
    monkeypatch.setattr("api.http.backups.batches.OBJECT_BYTES", OBJECT_BYTES)
    # The monotonic clock does not jump, so this pause would hide renewals.
    monkeypatch.setattr("broker.remote.uploads.RENEWAL_PAUSE", 0)
    backup = tmp_path / "backup"
    async with tiered_site(tmp_path / "site", folder, settings=OFTEN) as site:
        week = Week(site, backup, monkeypatch)
        await site.create("expiring", retention_ms="604800000")
        for name in TABLES:
            await site.create(name, cleanup_policy="compact", max_compaction_lag_ms=str(HOUR_MS))
        for key in range(STEPS):
            for name in TABLES:
                await week.write(name, key)
            await week.write("expiring", key, age_ms=(STEPS - key) * STEP_MS - HOUR_MS)
            await site.checkpoint()  # gives each record its own object, so one expires in each step
        table_bytes = week.received["quiet"]

        for step in range(STEPS):
            await week.write("growing", STEPS + step)
            await week.write("changing", step)
            await week.write("expiring", step, age_ms=-HOUR_MS // 2)
            await site.checkpoint()
            move_time(STEP_MS)
            await week.settle(expired_count=step + 1)
            if (step + 1) % STEPS_A_DAY == 0:
                await kraft(site, "backup", backup, "--keep", 2)
        await check_all(kraft, backup)

    for name in ("quiet", "growing", "expiring"):
        assert week.uploaded[name] == week.received[name], name
    for name in ("quiet", "growing"):
        assert week.backed_up[name] == week.received[name], name
    assert week.rewritten["expiring"] == 0
    # Each day, a backup rewrites its first object without the records that have expired.
    assert week.backed_up["expiring"] <= week.received["expiring"] + sum(range(7)) * table_bytes // 7
    # A changing table is copied once a day, and not once in each lag.
    assert week.uploaded["changing"] - week.received["changing"] == week.backed_up["changing"] == 7 * table_bytes
    # The cleaner makes one pass for each lag in which a table gets writes.
    assert week.rewritten["quiet"] == table_bytes
    assert week.rewritten["changing"] <= STEPS * table_bytes
    assert week.rewritten["growing"] <= STEPS * week.received["growing"]
