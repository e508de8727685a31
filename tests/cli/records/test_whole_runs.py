"""`kraft produce` and `consume` handle many records at once, with the results of handling each by itself."""

import json
import random

import pytest

from cli.records.inputs.line_source import LineFormat, runs
from cli.records.outputs.record_format import ConsumedRecord, ConsumedRecords, json_document, json_documents, template
from cli.terminal.failure import Failure
from cli.terminal.plain_text import printable_lines

CONTENTS = [b"text", b"a%sb", b'"\\\n\t\x1b', b"\x7f", "é\x85\u2028😀".encode(), b"", b"\xff\0", b"\xed\xa0\x80", None]


def runs_line_by_line(texts, parser, records_max, bytes_max):
    run = []
    for number, text in enumerate(texts, 1):
        try:
            run += filter(None, [parser.parse(number, text)])
        except Failure:
            yield from filter(None, [run])
            raise
        if len(run) == records_max or sum(len(line.key or b"") + len(line.value or b"") for line in run) >= bytes_max:
            yield run
            run = []
    yield from filter(None, [run])


def until_failure(found):
    taken = []
    try:
        for run in found:
            taken.append(list(run))  # noqa: PERF401 - those before a failure count
    except Failure as failure:
        taken.append(failure.message)
    return taken


@pytest.mark.ci
def test_runs_and_failures_are_those_of_reading_line_by_line(tmp_path, monkeypatch):
    chance = random.Random(1)
    for _ in range(300):
        records_max, bytes_max = chance.choice([1, 3, 10, 100]), chance.choice([1, 20, 100, 10_000])
        monkeypatch.setattr("cli.records.inputs.line_source.READ_BYTES", chance.choice([7, 50, 10_000]))
        monkeypatch.setattr("cli.records.inputs.line_source._BLOCK_LINES", records_max)
        monkeypatch.setattr("cli.records.inputs.line_runs.RUN_RECORDS", records_max)
        monkeypatch.setattr("cli.records.inputs.line_runs.RUN_BYTES", bytes_max)
        key, separator = chance.choice([(None, None), (b"", None), (b"k", None), (None, b":"), (None, b"::")])
        parser = LineFormat(key, separator, chance.choice([None, None, b"-", b"k"]))
        usual, rare = [b"a::b", b"::", b"key::" + b"v" * 30, b"a:::b::"], [b"", b" ", b"-", b"-::v", b"a::-", b"bad"]
        texts = chance.choices(usual + rare, [20] * len(usual) + [1] * len(rare), k=chance.randrange(40))
        (tmp_path / "lines").write_bytes(b"".join(text + b"\n" for text in texts))
        with (tmp_path / "lines").open("rb") as file:
            found = until_failure(runs(file.fileno(), parser))
        assert found == until_failure(runs_line_by_line(texts, parser, records_max, bytes_max))


def some_records(chance):
    keys, values = (chance.sample(CONTENTS, chance.randrange(1, 4)) for _ in range(2))
    headers = chance.choice([[()], [(), (("n", None), ("é\x7f", b"\xff"))]])
    fields = [
        (offset, chance.randrange(-5, 1 << 42), chance.choice(keys), chance.choice(values), chance.choice(headers))
        for offset in range(7, chance.randrange(8, 14))
    ]
    return [ConsumedRecord("t", 3, *one) for one in fields], ConsumedRecords("t", 3, *zip(*fields, strict=True))


@pytest.mark.ci
def test_documents_are_those_of_single_records():
    chance = random.Random(2)
    for _ in range(300):
        singles, records = some_records(chance)
        assert json_documents(records, ",\n") == b",\n".join(map(json_document, singles))


@pytest.mark.parametrize("show", [bytes, printable_lines])
def test_a_template_prints_the_fields_of_each_record(show):
    chance = random.Random(3)
    formatter = template(r"%t %p %o %T %k%v %K %V %h%%\n", is_for_terminal=show is printable_lines)
    for _ in range(200):
        singles, records = some_records(chance)
        expected = b""
        for _topic, _partition, offset, timestamp_ms, key, value, headers in singles:
            lengths = [-1 if content is None else len(content) for content in (key, value)]
            pairs = show(b",".join(name.encode() + b"=" + (content or b"") for name, content in headers))
            contents = show(key or b"") + show(value or b"")
            expected += b"t 3 %d %d %b %d %d %b%%\n" % (offset, timestamp_ms, contents, *lengths, pairs)
        assert formatter(records) == expected


@pytest.fixture
def backlog(cluster, monkeypatch):
    """Topic `a` with two partitions of 1,000 records, which count as a backlog."""
    monkeypatch.setattr("kraft_log.core.consuming.pager.PAGE_RECORDS", 300)
    cluster.add_topic("a", 2)
    for number in range(2000):
        cluster.add_record("a", number % 2, f"v{number}", key=f"k{number}")
    return cluster


def offsets_by_partition(ended):
    documents = [json.loads(line) for line in ended.out.splitlines()]
    assert all(one["value"] == f"v{2 * one['offset'] + one['partition_id']}" for one in documents)
    return [[one["offset"] for one in documents if one["partition_id"] == partition] for partition in (0, 1)]


def fetches_of_backlogs(cluster):
    return sum(method == "GET" and "/records?" in target for method, target in cluster.requests)


@pytest.mark.sampled(1)
@pytest.mark.parametrize(("span", "expected"), [("start", range(1000)), ("150:777", range(150, 777))])
def test_a_backlog_is_fetched_by_itself(kraft, backlog, span, expected):
    ended = kraft("consume", "a", "-o", span, "--format", "ndjson")
    assert (ended.code, offsets_by_partition(ended), ended.err) == (0, [list(expected)] * 2, "")
    assert fetches_of_backlogs(backlog) >= 4


@pytest.mark.parametrize(("limit", "fetches"), [(299, 0), (450, 1)])
def test_a_limit_ends_a_backlog_and_a_low_one_needs_only_polls(kraft, backlog, limit, fetches):
    ended = kraft("consume", "a", "-o", "start", "-n", str(limit), "--format", "json")
    assert (len(json.loads(ended.out)), fetches_of_backlogs(backlog)) == (limit, fetches)


def test_a_backlog_is_read_although_no_thread_can_be_started(kraft, backlog, monkeypatch):
    refused = []

    def refuse(_runtime, work):
        work.close()
        refused.append(work)
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr("kraft_log.core.runtimes.blocking_runtime.BlockingRuntime.spawn", refuse)
    ended = kraft("consume", "a", "--from-beginning", "--format", "ndjson")
    assert (ended.code, offsets_by_partition(ended)) == (0, [list(range(1000))] * 2)
    assert refused


def test_damage_in_a_backlog_is_reported_and_skipped(kraft, backlog):
    backlog.damaged = {0: (400, 500)}
    ended = kraft("consume", "a", "--from-beginning", "--format", "ndjson")
    assert (ended.code, offsets_by_partition(ended)) == (1, [[*range(400), *range(500, 1000)], list(range(1000))])
    assert ended.err.count("offsets 400 to 499 are damaged on its disk, continuing at 500") == 1


@pytest.mark.ci
def test_a_lost_leader_does_not_delay_the_backlog_of_another(kraft, backlog, monkeypatch):
    monkeypatch.setattr("cli.records.consuming.printed_range.UNREADABLE_PAUSE_S", 0)

    def lose_the_leader_meanwhile(_, target):
        if "/0/records?offset=0&" in target:
            backlog.leaderless = {1}
        elif "/0/records?offset=600&" in target:
            backlog.leaderless = set()

    backlog.rules.append(lose_the_leader_meanwhile)
    ended = kraft("consume", "a", "--from-beginning", "--format", "ndjson")
    assert (ended.code, offsets_by_partition(ended)) == (0, [list(range(1000))] * 2)
    assert ended.err == "kraft: a partition 1: no leader at the moment; retrying\n"


@pytest.mark.ci
def test_a_read_of_a_backlog_outlasts_the_failures_of_a_proxy(kraft, backlog):
    left = [(502, None)] * 6
    backlog.rules.append(lambda _, target: left.pop() if left and ("/records?" in target or len(left) < 6) else None)
    ended = kraft("consume", "a", "--from-beginning", "--format", "ndjson")
    assert (ended.code, offsets_by_partition(ended), left) == (0, [list(range(1000))] * 2, [])
