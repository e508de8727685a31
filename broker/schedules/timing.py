"""Checks a schedule's id and timing, and computes its times. The present time is always an argument.

Cron lines follow Debian's cron, through the library cronsim. A line with a fixed minute and hour fires once on a day on
which summer time skips or repeats that local time. A line whose minute or hour begins with `*` follows the real time.
"""

import datetime as dt
import math
from bisect import bisect_left
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice, takewhile
from typing import Final, NamedTuple
from zoneinfo import ZoneInfoNotFoundError

from cronsim import CronSim, CronSimError

from archive.schedules import TIME_MS_MAX, Schedule, Timing
from broker.schedules.cron_lines import CRON_CHARACTERS_MAX, FIELDS
from broker.schedules.time_zones import load_zone
from wire.errors import ErrorCode, RefusedError

ID_CHARACTERS_MAX: Final = 200
EVERY_MS_MIN: Final = 1_000
AHEAD_DAYS_MAX: Final = 3_660
AHEAD_MS_MAX: Final = AHEAD_DAYS_MAX * 86_400_000
COUNTED_MAX: Final = 1_000
"""The most missed times of a cron line that are counted, because each of them has to be computed."""
JUST_NOW_MS: Final = range(-500, 5_000)
"""The ages of an interval's start that mean "now". A request takes time, and the client's clock may be a bit ahead."""
SHOWN_TIMES: Final = 3
_SEARCH_YEARS_MAX: Final = 50
_CRON_FORM: Final = "give minute, hour, day of the month, month and day of the week, such as '0 3 * * *'"


class Occurrence(NamedTuple):
    """The time of a schedule that a delivery stands for."""

    due_ms: int
    missed_count: int
    """How many earlier times are left out."""
    next_ms: int | None
    """The schedule's next time, or None if the schedule ends with this delivery."""


def check_id(schedule_id: str) -> None:
    """Raise RefusedError unless the id can be printed, and can be a segment of a URL."""
    if not 0 < len(schedule_id) <= ID_CHARACTERS_MAX:
        raise _refusal(f"a schedule's id has 1 to {ID_CHARACTERS_MAX} characters, not {len(schedule_id)}")
    if not schedule_id.isprintable() or schedule_id in (".", ".."):
        raise _refusal(f"{schedule_id!r} can't be a schedule's id: use printable characters, and more than dots")


def check_timing(timing: Timing, now_ms: int) -> None:
    """Raise RefusedError if the timing contradicts itself, never fires, or is beyond a limit."""
    has_start = timing.delay_ms is not None or timing.at_ms is not None
    if not has_start and not timing.repeats:
        raise _refusal("the schedule has no time: give delay_s, at, every_s or cron")
    if timing.delay_ms is not None and timing.at_ms is not None:
        raise _refusal("give delay_s or at, not both")
    if timing.cron is not None and (has_start or timing.every_ms is not None):
        raise _refusal("a cron line names all its times: leave out delay_s, at and every_s")
    if timing.timezone is not None and timing.cron is None:
        raise _refusal("timezone goes only with cron: a time in `at` has its own offset")
    if timing.every_ms is not None and not EVERY_MS_MIN <= timing.every_ms <= AHEAD_MS_MAX:
        raise _refusal(f"the interval must be from {EVERY_MS_MIN // 1000} second to {AHEAD_DAYS_MAX:,} days")
    if first_time(timing, now_ms) > now_ms + AHEAD_MS_MAX:
        raise _refusal(f"the schedule's time is more than {AHEAD_DAYS_MAX:,} days ahead: give an earlier time")


def first_time(timing: Timing, now_ms: int) -> int:
    """Return the first time of a schedule that is made at `now_ms`. Raises RefusedError for a useless cron line."""
    if timing.cron is not None:
        if (due_ms := next(cron_times(timing, now_ms), None)) is None:
            raise _refusal(f"the cron line {timing.cron!r} never fires: no date has that day, month and weekday")
        return due_ms
    if timing.at_ms is None:
        return now_ms + (timing.delay_ms if timing.delay_ms is not None else timing.every_ms or 0)
    if timing.at_ms >= now_ms or timing.every_ms is None:
        return max(timing.at_ms, now_ms)
    return now_ms + (timing.at_ms - now_ms) % timing.every_ms  # a start in the past only sets the rhythm


def declared_time(timing: Timing, pending: Schedule | None, now_ms: int) -> int:
    """Return the next time of a schedule that is declared at `now_ms`. `pending` is the schedule that it replaces.

    Every process of an application declares its repeating schedules at every start, often with the present time as the
    start. Only the first of these declarations may fire at once, and the others must not move the next time back.
    """
    if pending is not None and timing.repeats and pending.timing == timing:
        return pending.due_ms
    if timing.every_ms is None or timing.at_ms is None or now_ms - timing.at_ms not in JUST_NOW_MS:
        return first_time(timing, now_ms)
    present_ms = max(timing.at_ms, now_ms - (now_ms - timing.at_ms) % timing.every_ms)
    if pending is None:
        return present_ms
    next_ms = present_ms + timing.every_ms
    return min(pending.due_ms, next_ms) if pending.timing.every_ms == timing.every_ms else next_ms


def next_times(timing: Timing, due_ms: int) -> list[int]:
    """Return `due_ms` and the times after it, up to `SHOWN_TIMES` in all, so that a user can check a declaration."""
    if timing.every_ms is not None:
        return [due_ms + number * timing.every_ms for number in range(SHOWN_TIMES)]
    if timing.cron is not None:
        with suppress(RefusedError):  # another node may have accepted a time zone that this node does not know
            return [due_ms, *islice(cron_times(timing, due_ms), SHOWN_TIMES - 1)]
    return [due_ms]


def occurrence(timing: Timing, due_ms: int, now_ms: int) -> Occurrence:
    """Return the latest time up to `now_ms` of a schedule whose first unwritten time is `due_ms`.

    Raises RefusedError if this node does not know the schedule's time zone.
    """
    assert due_ms <= now_ms, "D1: a record is never early"
    if timing.every_ms is not None:
        missed_count = (now_ms - due_ms) // timing.every_ms
        due_ms += missed_count * timing.every_ms
        return Occurrence(due_ms, missed_count, due_ms + timing.every_ms)
    if timing.cron is None:
        return Occurrence(due_ms, 0, None)
    passed = list(islice(takewhile(lambda time_ms: time_ms <= now_ms, cron_times(timing, due_ms)), COUNTED_MAX))
    latest_ms = passed[-1] if passed else due_ms
    if len(passed) == COUNTED_MAX:
        # Going through all times of a long outage would block the node, so find the second after which none has passed.
        seconds = range(latest_ms, now_ms + 1, 1000)
        at = bisect_left(seconds, True, key=lambda time_ms: next(cron_times(timing, time_ms), math.inf) > now_ms)  # noqa: FBT003 - the value to find
        latest_ms = seconds[at]
    return Occurrence(latest_ms, len(passed), next(cron_times(timing, now_ms), None))


def cron_times(timing: Timing, after_ms: int) -> Iterator[int]:
    """Yield the times of a cron line after `after_ms`, in rising order. Raises RefusedError for an invalid line."""
    line = timing.cron or ""
    fields = line.split()
    if len(line) > CRON_CHARACTERS_MAX:
        raise _refusal(f"a cron line has at most {CRON_CHARACTERS_MAX} characters, not {len(line)}")
    if len(fields) != len(FIELDS):
        raise _refusal(f"the cron line {line!r} does not have five fields: {_CRON_FORM}")
    start = dt.datetime.fromtimestamp(after_ms // 1000, zone_named(timing.timezone))
    follows_real_time = fields[0].startswith("*") or fields[1].startswith("*")
    try:
        moments = (
            _real_moments(CronSim(line, _earliest_local(start)), start) if follows_real_time else CronSim(line, start)
        )
    except CronSimError as error:
        field = str(error).removeprefix("Bad ")
        raise _refusal(f"the {field} of the cron line {line!r} is invalid or never comes: {_CRON_FORM}") from None
    if timing.timezone is None and not names_only_minutes(line):
        raise _refusal(f"the cron line {line!r} needs a timezone, such as 'UTC' or 'Europe/Berlin'")
    for moment in moments:
        # During the hour that is repeated at the end of summer time, there are also times of its first pass.
        if after_ms < (time_ms := int(moment.timestamp()) * 1000) <= TIME_MS_MAX:
            after_ms = time_ms
            yield time_ms


def names_only_minutes(line: str) -> bool:
    return set(line.split()[1:]) == {"*"}


def _earliest_local(start: dt.datetime) -> dt.datetime:
    """Return a local time without a zone that is before all local times that the clocks show after `start`."""
    repeated_s = start.replace(fold=1).timestamp() - start.replace(fold=0).timestamp()
    return start.replace(tzinfo=None, fold=0) - dt.timedelta(seconds=repeated_s)


def _real_moments(local_times: Iterator[dt.datetime], start: dt.datetime) -> Iterator[dt.datetime]:
    """Yield each moment at which the clocks in the zone of `start` show one of these local times, in the real order.

    cronsim can do that itself, but only if summer time moves the clocks by whole hours and on the hour. In other zones
    it leaves times out, and in Pacific/Chatham its search never ends.
    """
    second_pass = deque[dt.datetime]()
    last_year = start.year
    for local in local_times:
        first, second = (local.replace(tzinfo=start.tzinfo, fold=fold) for fold in (0, 1))
        first_s = first.timestamp()
        second_s = second.timestamp()
        if first_s > second_s:  # the clocks skip this time
            if local.year > last_year + _SEARCH_YEARS_MAX:
                break
            continue
        while second_pass and second_pass[0].timestamp() < first_s:
            yield second_pass.popleft()
        yield first
        last_year = local.year
        if second_s > first_s:
            second_pass.append(second)
    yield from second_pass


def zone_named(name: str | None) -> dt.tzinfo:
    """Return the time zone of a timing. Raises RefusedError if this node does not know the name."""
    if name is None:
        return dt.UTC
    try:
        if name != "localtime":  # some systems have this file, and it differs from node to node
            return load_zone(name)
    except (ZoneInfoNotFoundError, ValueError, TypeError, OSError, RecursionError):
        pass
    raise _refusal(f"the timezone {name[:64]!r} is not known: give a name such as 'UTC' or 'Europe/Berlin'")


def _refusal(message: str) -> RefusedError:
    return RefusedError(ErrorCode.INVALID_REQUEST, message)
