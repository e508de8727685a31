"""Keeps the pending time of a cron line right when the rules of its time zone change (D1, D2).

An occurrence is identified by its local date and time, which a schedule stores beside `due_ms` from metadata version 8
on. The log keeps `due_ms` as its writer has computed it, and each coordinator converts the local time with its own
rules when it reads the schedule. The time is never computed again from the present, because that could skip a run.

A line that names only minutes follows the real time, so it has no local time.
"""

import datetime as dt
from contextlib import suppress
from functools import lru_cache
from itertools import takewhile
from typing import Final

from cronsim import CronSim
from msgspec.structs import replace

from archive.schedules import Schedule, Timing
from broker.schedules.timing import cron_times, names_only_minutes, zone_named
from wire.errors import RefusedError

MOVE_MS_MAX: Final = 26 * 3_600_000
"""The most that new rules can move a local time, which is the distance between the first and the last time zone."""


def local_time(timing: Timing, due_ms: int | None) -> dt.datetime | None:
    """Return the local time that identifies the occurrence at `due_ms`, or None if the timing has no local times."""
    if due_ms is None or timing.cron is None or timing.timezone is None or names_only_minutes(timing.cron):
        return None
    try:
        zone = zone_named(timing.timezone)
    except RefusedError:
        return None
    before, shown = (dt.datetime.fromtimestamp(due_ms // 1000 - back_s, zone) for back_s in (1, 0))
    local = shown.replace(tzinfo=None, fold=0)
    if before.utcoffset() == shown.utcoffset():
        return local
    # If summer time skips the line's time, the line fires at the end of the gap, but stands for the skipped time.
    return min(local, next(CronSim(timing.cron, before.replace(tzinfo=None)), local))


def by_own_rules(schedule: Schedule) -> Schedule:
    """Return the schedule with the `due_ms` that its pending occurrence has by this node's time zone rules."""
    timing = schedule.timing
    due_ms = schedule.due_ms
    if timing.cron is None or timing.timezone is None:
        return schedule
    # The delivery reports a time zone that this node does not know. A restored schedule may have any local time.
    with suppress(RefusedError, OverflowError):
        if schedule.due_local is None:
            own_ms = _nearest_occurrence(timing, due_ms)
        else:
            own_ms = _real_time(schedule.due_local, zone_named(timing.timezone), near_ms=due_ms)
        if own_ms > 0 and 0 < abs(own_ms - due_ms) <= MOVE_MS_MAX:
            return replace(schedule, due_ms=own_ms)
    return schedule


@lru_cache(maxsize=1024)  # many schedules have the same time, and a new coordinator reads all of them
def _real_time(local: dt.datetime, zone: dt.tzinfo, *, near_ms: int) -> int:
    """Return when the clocks show a local time, or else skip it. If they repeat it, take the time nearer `near_ms`."""
    while True:
        first_ms, second_ms = (int(local.replace(tzinfo=zone, fold=fold).timestamp()) * 1000 for fold in (0, 1))
        if first_ms <= second_ms:
            return min(first_ms, second_ms, key=lambda time_ms: abs(time_ms - near_ms))
        local += dt.timedelta(minutes=1)


@lru_cache(maxsize=1024)  # as above
def _nearest_occurrence(timing: Timing, due_ms: int) -> int:
    """Return the time of the cron line that is nearest to `due_ms`, for a schedule that has no stored local time."""
    later_ms = next(cron_times(timing, max(0, due_ms - 1)), due_ms + 2 * MOVE_MS_MAX)
    if later_ms == due_ms:
        return due_ms
    since_ms = max(0, due_ms - min(later_ms - due_ms, MOVE_MS_MAX) - 1)
    return max(takewhile(lambda time_ms: time_ms < due_ms, cron_times(timing, since_ms)), default=later_ms)
