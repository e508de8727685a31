"""Records get their own timestamps from `--time-field`, and from the times in `--input ndjson`."""

import datetime as dt
import json

import pytest

from cli.records.inputs.record_documents import DocumentFormat
from cli.records.inputs.record_times import TimeField
from cli.terminal.failure import Failure

MORNING_MS = 1_738_310_400_000  # 2025-01-31T08:00:00Z


@pytest.mark.parametrize(
    ("value", "numbers", "later_ms"),
    [
        ("2025-01-31T08:00:00Z", None, 0),
        ("2025-01-31 09:00:00.123999+01", None, 123),
        (dt.datetime(2025, 1, 31, 8, tzinfo=dt.UTC), None, 0),
        (MORNING_MS, None, 0),
        ("1738310400000.0", None, 0),
        (1738310400.5, "seconds", 500),
        ("1738310400001999999", "nanos", 1),
        ("202501310800", "yyyymmdd", 0),
    ],
)
def test_a_time_becomes_its_timestamp(value, numbers, later_ms):
    assert TimeField("at", numbers, pytest.fail).timestamp_ms(value) == MORNING_MS + later_ms


@pytest.mark.parametrize(
    ("value", "reason"),
    [
        (1738310400, "--time-numbers"),
        ("20250131", "--time-numbers"),
        (MORNING_MS * 1000, "--time-numbers"),
        ("01/02/2025", "ISO 8601"),
        (True, "ISO 8601"),
        ("1969-12-31T23:59:59Z", "before 1970"),
        (None, "has none"),
        (" ", "has none"),
    ],
)
def test_a_time_that_is_not_clear_is_refused(value, reason):
    with pytest.raises(ValueError, match=reason):
        TimeField("at", None, pytest.fail).timestamp_ms(value)


def test_a_time_without_a_zone_is_utc_and_gets_one_notice():
    notices = []
    field = TimeField("at", None, notices.append)
    assert [field.timestamp_ms(text) for text in ("2025-01-31 08:00", "2025-01-31")] == [MORNING_MS, 1738281600000]
    assert len(notices) == 1


def test_ndjson_takes_iso_times_and_refuses_seconds_unless_they_were_exported():
    def timestamp_ms(**fields):
        return DocumentFormat().parse(1, json.dumps({"value": "v", **fields}).encode()).timestamp_ms

    assert timestamp_ms(timestamp="2025-01-31T09:00:00+01:00") == MORNING_MS
    assert timestamp_ms(timestamp="2025-01-31T08:00:00") == MORNING_MS
    for value in ("v", {"n": 1}):
        with pytest.raises(Failure, match=r"line 1: timestamp 1738310400 looks like seconds.* 1738310400000"):
            timestamp_ms(timestamp=1738310400, value=value)
        assert timestamp_ms(timestamp=1738310400, value=value, offset=0) == 1738310400
    with pytest.raises(Failure, match="milliseconds"):
        timestamp_ms(timestamp="20250131")


@pytest.mark.ci
@pytest.mark.parametrize(("kind", "text"), [("csv", b"at\n2025-01-31\n"), ("json", b'{"at":"2025-01-31"}')])
def test_a_time_field_that_can_not_apply_is_refused(kraft, cluster, kind, text):
    cluster.add_topic("a", 1)
    for options, code in ((("--time-field", "when"), 1), (("--time-field", "at", "--delay", "1m"), 2)):
        ended = kraft("produce", "a", "--input", kind, *options, stdin=text)
        assert (ended.code, "--time-field" in ended.err) == (code, True)
    assert kraft("produce", "a", "--input", kind, "--time-numbers", "seconds").code == 2
    assert cluster.values("a") == []
