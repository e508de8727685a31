"""The cron lines of other schedulers are rewritten for the library that every release uses, and pitfalls are named."""

import datetime as dt

import pytest
from cronsim import CronSim, CronSimError
from hypothesis import given
from hypothesis import strategies as st

from broker.schedules.cron_lines import standard_line, warnings_for

START = dt.datetime(2027, 1, 1, tzinfo=dt.UTC)


@pytest.mark.parametrize(
    ("line", "stored"),
    [
        (" @Daily", "0 0 * * *"),
        ("0 3 * * sat-sun", "0 3 * * SAT,SUN"),
        ("0 3 * * MON-SUN", "0 3 * * MON-SAT,SUN"),
        ("0 12,22-2 * NOV-FEB 5-1", "0 12,22-23,0-2 * NOV-DEC,JAN-FEB FRI-SAT,SUN-MON"),
        ("0 21-4/2 28-3 * *", "0 21,23,1,3 28-31,1-3 * *"),
    ],
)
def test_a_line_with_one_meaning_is_rewritten(line, stored):
    assert standard_line(line) == stored
    assert next(CronSim(stored, START)) > START


@pytest.mark.parametrize("line", ["@reboot", "0 0 28-3/2 * *", "0 25-2 * * *", "0 22-2/0 * * *", "0  3 * * 1-7"])
def test_other_lines_stay_as_they_are(line):
    assert standard_line(line) == line


@given(st.integers(0, 4), st.lists(st.sampled_from([*"01257-/,*L#²", "SUN", "DEC"]), min_size=1, max_size=6))
def test_a_valid_line_is_never_changed(position, parts):
    line = " ".join("".join(parts) if at == position else "*" for at in range(5))
    rewritten = standard_line(line)
    try:
        CronSim(line, START)
    except CronSimError:
        return
    assert rewritten == line


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("0 3 8-14 * MON", "'0 3 * * MON#2'"),
        ("0 3 13 * FRI", "let the job check"),
        ("*/90 * * * *", "every_s=5400"),
        ("0 */36 * * *", "every_s=129600"),
    ],
)
def test_a_pitfall_is_named_with_what_to_write(line, advice):
    (warning,) = warnings_for(line)
    assert advice in warning


@pytest.mark.parametrize("line", ["*/60 */24 * * *", "0 3 */2 * MON", "0 3 1-7 * *", "0 3 * * MON#1"])
def test_a_line_that_means_what_it_says_gets_no_warning(line):
    assert warnings_for(line) == []
