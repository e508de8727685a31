"""A trim by time does not delete the new records that its search has missed (E2)."""

import pytest

from logstore.append_rules import CheckedBatches
from tests.cli.backups.sites import records
from tests.wire.batch_view import view, with_max_timestamp

HOUR_MS = 3_600_000


@pytest.mark.ci
async def test_a_trim_by_time_deletes_untimed_records_only_if_they_are_older(source, kraft):
    await source.create()
    time_ms = source.node.clock.wall_ms() - HOUR_MS
    await source.write(records(*[b"old"] * 20, age_ms=2 * HOUR_MS))
    untimed = with_max_timestamp([time_ms - 1, time_ms], -1)
    unchecked = CheckedBatches([view(untimed)], None)  # as 0.11.0 has appended it
    await source.replica().append(untimed, acks=-1, timeout_ms=20_000, checked=unchecked)
    trim = ("topic", "trim", "t", "-y", "-o")
    assert "offset 21 of partition 0" in (await kraft(source, *trim, f"@{time_ms}", code=1)).err

    await source.write(records(b"backdated", age_ms=2 * HOUR_MS))
    await source.write(records(b"new"))
    assert "Trim by offset" in (await kraft(source, *trim, f"@{time_ms}", code=1)).err
    assert source.replica().earliest_offset == 0

    await kraft(source, *trim, 21, "-p", 0)
    assert source.replica().earliest_offset == 21
    await kraft(source, *trim, f"@{time_ms + 1}")
    assert source.replica().earliest_offset == 23
