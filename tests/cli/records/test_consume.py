"""`kraft consume` prints the requested range, each record once, in the requested format."""

import json
import threading

import pytest

from cli.records.outputs.record_format import ConsumedRecords, template
from cli.terminal.offsets import Point, Span, parse_span

NOW_MS = 1_700_000_000_000


def fill(cluster, name="a", partitions=2, records=10):
    cluster.add_topic(name, partitions)
    for i in range(records):
        cluster.add_record(name, i % partitions, f"v{i}", key=f"k{i}")


def test_from_the_beginning_prints_existing_records_and_ends(kraft, cluster):
    fill(cluster)
    ended = kraft("consume", "a", "--from-beginning")
    assert ended.code == 0
    assert sorted(ended.out.split()) == sorted(f"v{i}" for i in range(10))
    assert ended.err == ""


@pytest.mark.sampled(3)
@pytest.mark.parametrize(
    ("span", "expected"),
    [
        ("start", ["v0", "v1", "v2", "v3"]),
        ("end", []),
        ("2", ["v2", "v3"]),
        ("+1", ["v1", "v2", "v3"]),
        ("-1", ["v3"]),
        ("-100", ["v0", "v1", "v2", "v3"]),
        ("1:3", ["v1", "v2"]),
        (":2", ["v0", "v1"]),
        ("2:", ["v2", "v3"]),
        ("2:100", ["v2", "v3"]),
        ("4", []),
        ("4:4", []),
        ("@2", ["v2", "v3"]),
        ("@1:@3", ["v1", "v2"]),
    ],
)
def test_offsets_set_the_start_and_the_end(kraft, cluster, span, expected):
    cluster.add_topic("a", 1)
    for i in range(4):
        cluster.add_record("a", 0, f"v{i}")
    ended = kraft("consume", "a", "-o", span)
    assert (ended.code, ended.out.split()) == (0, expected)


@pytest.mark.sampled(5)
@pytest.mark.parametrize(
    ("span", "code", "reason"),
    [
        ("5:3", 2, "it ends before it begins"),
        ("@2:@1", 2, "it ends before it begins"),
        ("-1:-3", 2, "it ends before it begins"),
        ("100", 1, "a-0 ends at 4, before offset 100"),
        ("100:200", 1, "a-0 ends at 4, before offset 100"),
        ("4:-2", 1, "a-0: from 4 to 2"),
        ("end:start", 1, "a-0: from 4 to 0"),
    ],
)
@pytest.mark.parametrize("more", [[], ["--follow"], ["-n", "1"]])
def test_a_range_without_records_is_an_error(kraft, cluster, span, code, reason, more):
    cluster.add_topic("a", 1)
    for i in range(4):
        cluster.add_record("a", 0, f"v{i}")
    ended = kraft("consume", "a", "-o", span, *more)
    assert (ended.code, ended.out) == (code, "")
    assert reason in ended.err
    assert f"-o {span}" in ended.err


def test_an_offset_is_read_from_the_partitions_that_have_it(kraft, cluster):
    cluster.add_topic("a", 2)
    for i in range(4):
        cluster.add_record("a", 1, f"v{i}")
    assert kraft("consume", "a", "-o", "3") == (0, "v3\n", "")
    assert kraft("consume", "a", "-o", "3", "-p", "0").code == 1


def test_num_waits_for_records_and_then_ends(kraft, cluster):
    fill(cluster, records=3)
    assert len(kraft("consume", "a", "--from-beginning", "-n", "2").out.split()) == 2
    timer = threading.Timer(0.2, lambda: cluster.add_record("a", 0, "late"))
    timer.start()
    ended = kraft("consume", "a", "--from-beginning", "-n", "4")
    timer.join()
    assert "late" in ended.out.split()
    assert len(ended.out.split()) == 4


def test_without_options_new_records_are_printed(kraft, cluster):
    fill(cluster)
    polls = []

    def once_it_waits(_, target):
        if "records:consume" in target:
            polls.append(target)
            if len(polls) == 2:
                cluster.add_record("a", 1, "new")

    cluster.rules.append(once_it_waits)
    assert kraft("consume", "a", "-n", "1").out.split() == ["new"]


@pytest.mark.ci
def test_a_timeout_without_records_ends_with_5(kraft, cluster):
    fill(cluster)
    ended = kraft("consume", "a", "--timeout", "2")
    assert (ended.code, ended.err) == (5, "kraft: no record arrived for 2 s\n")


def test_a_template_prints_its_fields(kraft, cluster):
    fill(cluster, records=1)
    ended = kraft("consume", "a", "-o", "start", "-f", r"%t %p %o %k %v %T %K %%\t\x41\n")
    assert ended.out == "a 0 0 k0 v0 0 2 %\tA\n"


def test_values_are_printed_as_bytes():
    record = ConsumedRecords("t", 1, [2], [3], [None], [b"\xff\0"], [(("h", b"\xfe"), ("n", None))])
    assert template(r"%v|%K|%h\n")(record) == b"\xff\0|-1|h=\xfe,n=\n"
    assert template(r"%v\n")(record) == b"\xff\0\n"


@pytest.mark.parametrize("text", ["%x", "%", "\\q", "\\"])
def test_a_wrong_template_is_a_usage_error(kraft, cluster, text):
    fill(cluster)
    ended = kraft("consume", "a", "-f", text)
    assert ended.code == 2
    assert "-f:" in ended.err


def test_json_is_one_array_and_ndjson_one_document_per_line(kraft, cluster):
    fill(cluster, records=3)
    found = json.loads(kraft("consume", "a", "-o", "start", "--format", "json").out)
    assert {record["value"] for record in found} == {"v0", "v1", "v2"}
    lines = kraft("consume", "a", "-o", "start", "--format", "ndjson").out.splitlines()
    assert {json.loads(line)["key"] for line in lines} == {"k0", "k1", "k2"}
    assert json.loads(kraft("consume", "a", "-o", "end:end", "--format", "json").out) == []


def test_several_topics_and_some_partitions(kraft, cluster):
    fill(cluster, "a", 2, 4)
    fill(cluster, "b", 2, 4)
    ended = kraft("consume", "a", "b", "a", "-p", "1", "--from-beginning", "-f", "%t%p%v\n")
    assert ended.out.split() == ["a1v1", "a1v3", "b1v1", "b1v3"]
    assert kraft("consume", "a", "-p", "2", "--from-beginning").code == 3
    assert kraft("consume", "a", "-p", "one").code == 2


def test_records_deleted_by_retention_are_reported_and_skipped(kraft, cluster):
    fill(cluster, partitions=1, records=6)
    real = cluster._consume
    seen = []

    def retention_first(name, document):
        if not seen:
            seen.append(1)
            del cluster.topics["a"][0][:4]
        return real(name, document)

    cluster._consume = retention_first
    ended = kraft("consume", "a", "--from-beginning")
    assert ended.out.split() == ["v4", "v5"]
    assert "offset 0 does not exist, continuing at 4" in ended.err


def test_partitions_without_a_leader_delay_no_other_and_are_reported_at_the_end(kraft, cluster, monkeypatch):
    monkeypatch.setattr("cli.records.consuming.printed_range.UNREADABLE_TIMEOUT_S", 0.3)
    fill(cluster, partitions=2, records=4)
    cluster.leaderless = {1}
    ended = kraft("consume", "a", "--from-beginning")
    assert ended.code == 5
    assert ended.out.split() == ["v0", "v2"]
    assert "partition 1" in ended.err


def test_a_partition_is_read_once_its_leader_returns(kraft, cluster):
    fill(cluster, partitions=2, records=4)
    cluster.leaderless = {1}
    timer = threading.Timer(0.4, cluster.leaderless.clear)
    timer.start()
    ended = kraft("consume", "a", "--from-beginning")
    timer.join()
    assert (ended.code, sorted(ended.out.split())) == (0, ["v0", "v1", "v2", "v3"])


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("@1735689600000", Span(Point("timestamp", 1735689600000))),
        ("@1735689600", Span(Point("timestamp", 1735689600000))),
        ("@2025-01-01T00:00:00Z", Span(Point("timestamp", 1735689600000))),
        ("@2025-01-01T00:00:00Z:end", Span(Point("timestamp", 1735689600000), Point("end"))),
        (
            "@2025-01-01T00:00:00+00:00:2025-01-01T00:00:01Z",
            Span(*[Point("timestamp", 1735689600000 + i) for i in (0, 1000)]),
        ),
        ("@1699000000123456", Span(Point("timestamp", 1699000000123))),
        ("@1699000000123456789", Span(Point("timestamp", 1699000000123))),
        ("@0:99999999999999", Span(Point("timestamp", 0), Point("timestamp", 99999999999999))),
        ("@2000000000", Span(Point("timestamp", 2000000000000))),
        ("@-1h", Span(Point("timestamp", NOW_MS - 3_600_000))),
        ("@-90s:-500ms", Span(Point("timestamp", NOW_MS - 90_000), Point("timestamp", NOW_MS - 500))),
        ("@start:@-1d", Span(Point("start"), Point("timestamp", NOW_MS - 86_400_000))),
        ("earliest:latest", Span(Point("start"), Point("end"))),
    ],
)
def test_all_formats_of_times_are_parsed(text, expected):
    assert parse_span(text, now_ms=NOW_MS) == expected


@pytest.mark.parametrize("text", ["", "x", "1:x", "@", "@x", "@1h:x", "+", "--1", "1.5"])
def test_an_invalid_offset_is_refused_with_the_grammar(kraft, cluster, text):
    fill(cluster)
    ended = kraft("consume", "a", "-o", text)
    assert ended.code == 2
    assert "-o" in ended.err


@pytest.mark.parametrize(
    ("text", "spelling"),
    [
        ("@20231003", "@2023-10-03"),
        ("@2023100316", "@2023-10-03T16:00:00"),
        ("@202310031608", "@2023-10-03T16:08:00"),
        ("@20231003160827", "@2023-10-03T16:08:27"),
        ("@20231003160827123", "@2023-10-03T16:08:27"),
        ("@-90d:20231003", "@2023-10-03"),
    ],
)
def test_a_compact_date_is_refused_with_its_right_spelling(text, spelling):
    with pytest.raises(ValueError, match=f"{spelling}$"):
        parse_span(text, now_ms=NOW_MS)


@pytest.mark.parametrize(
    ("text", "advice"),
    [("@20261203160827", "@2026-12-03T16:08:27"), ("@17356896000", "-o end"), ("@31122026160827:", "-o end")],
)
def test_a_trim_refuses_digits_that_would_delete_everything(kraft, cluster, text, advice):
    ended = kraft("topic", "trim", "a", "-o", text)
    assert ended.code == 2
    assert advice in ended.err
    assert cluster.requests == []


@pytest.mark.parametrize(
    ("status", "code", "trims_count", "message"), [(403, 0, 1, "without READ"), (500, 1, 0, "Trim by offset")]
)
def test_a_trim_by_time_skips_its_check_only_if_reads_are_denied(kraft, cluster, *, status, code, trims_count, message):
    trims = []

    def respond(_, target):
        if "/offset?" in target:
            return 200, {"topic_name": "a", "partition_id": 0, "earliest_offset": 0, "latest_offset": 9, "offset": 5}
        if "/records?" in target:
            return status, {"error_code": status, "message": "no"}
        if "/records:trim" in target:
            trims.append(target)
            return 200, {"topic_name": "a", "partition_id": 0, "log_start_offset": 5, "high_watermark": 9}
        return None

    cluster.rules.append(respond)
    ended = kraft("topic", "trim", "a", "-p", "0", "-o", "@-1h", "-y")
    assert message in ended.err
    assert ended.code == code
    assert len(trims) == trims_count


def test_two_start_options_are_a_usage_error(kraft, cluster):
    fill(cluster)
    assert kraft("consume", "a", "-o", "1", "--from-beginning").code == 2


@pytest.mark.parametrize("partitions", [1, 2])
def test_damaged_records_are_reported_and_skipped_with_exit_code_1(kraft, cluster, partitions):
    fill(cluster, partitions=partitions, records=5 * partitions)
    cluster.damaged = {0: (1, 3)}
    ended = kraft("consume", "a", "--from-beginning", "-p", "0", "-f", "%o\\n")
    assert (ended.code, ended.out.split()) == (1, ["0", "3", "4"])
    assert "offsets 1 to 2 are damaged on its disk, continuing at 3" in ended.err
    assert "2 records of a are lost" in ended.err
    assert kraft("consume", "a", "--from-beginning").code == 1


def test_the_consumer_waits_for_a_new_leader_that_lags_and_prints_no_record_twice(kraft, cluster):
    """The next offset was readable on the old leader, and is not yet on the new one."""
    cluster.add_topic("a", 1)
    for i in range(3):
        cluster.add_record("a", 0, f"v{i}")
    polls = []

    def behind_for_a_while(_, target):
        if "records:consume" not in target and "/offset" not in target:
            return None
        polls.append(target)
        if "/offset" in target:
            return 200, {"earliest_offset": 0, "latest_offset": 1}
        if 2 < len(polls) < 9:
            return 416, {"error_code": 41601, "message": "offset 3 is out of range"}
        if len(polls) == 9:
            cluster.add_record("a", 0, "v3")
        return None

    cluster.rules.append(behind_for_a_while)
    ended = kraft("consume", "a", "--from-beginning", "-n", "4")
    assert (ended.code, ended.out.split()) == (0, ["v0", "v1", "v2", "v3"])
    assert "offset 3 does not exist yet; retrying" in ended.err


@pytest.mark.ci
def test_records_lost_in_an_unclean_election_are_reported_and_skipped(kraft, cluster, monkeypatch):
    monkeypatch.setattr("cli.records.consuming.consumer.AHEAD_TIMEOUT_S", 0.1)
    cluster.add_topic("a", 1)
    for i in range(3):
        cluster.add_record("a", 0, f"v{i}")
    interrupted = []

    def give_up(method, target):
        if "records:consume" in target:
            interrupted.append(target)
            if len(interrupted) == 2:
                del cluster.topics["a"][0][1:]
                cluster.add_record("a", 0, "other")
        return

    cluster.rules.append(give_up)
    ended = kraft("consume", "a", "--from-beginning", "--follow", "--timeout", "3")
    assert ended.code == 5
    assert ended.out.split()[:3] == ["v0", "v1", "v2"]
    assert "offset 3 does not exist, continuing at 2" in ended.err
