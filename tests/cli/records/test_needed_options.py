"""A file of the console, a stream or kcat is refused before its first write, and printed commands resume a load."""

import base64
import json
import os
import re
import shlex
import sys
import threading
import urllib.request
from pathlib import Path

import pytest

from cli.main import run
from tests.schemas.examples import record, text_of
from tests.waiting import wait_until

pytestmark = pytest.mark.ci
GOOD_COUNT = 25
NDJSON = ("--input", "ndjson")
CSV = ("--input", "csv")
LIKE_AN_ID = {"base64": base64.b64encode((20_000_000).to_bytes(8)).decode()}


class Site:
    def __init__(self, cluster, client, capfd, monkeypatch):
        self.cluster = cluster
        self.client = client
        self._capfd = capfd
        self._monkeypatch = monkeypatch

    def topic(self, **configs):
        name = self.cluster.create_topic(partitions=1)
        for key, value in configs.items():
            self.client.api.update_topic_config(name, key.replace("_", "."), {"value": value})
        return name

    def kraft(self, words, stdin):
        """Return the exit code and stderr of a command that reads this open file."""
        with stdin:
            self._monkeypatch.setattr(sys, "stdin", stdin)
            return run(list(words)), self._capfd.readouterr().err

    def produce(self, topic, options, content, *, is_pipe=False):
        words = ["-b", self.cluster.http_servers, "produce", topic, *options]
        Path("input").write_bytes(content)
        if not is_pipe:
            return self.kraft(words, Path("input").open())
        reading, writing = os.pipe()
        os.write(writing, content)
        os.close(writing)
        return self.kraft(words, os.fdopen(reading))

    def values(self, topic):
        return [stored.value for stored in self.client.read(topic)]


@pytest.fixture
def site(away, kraft_cluster, kraft_client, capfd, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(away))
    monkeypatch.setattr("cli.records.inputs.line_runs.RUN_RECORDS", 10)
    return Site(kraft_cluster, kraft_client, capfd, monkeypatch)


def own_export(last, separators=None, **fields):
    """Return lines as `kraft consume` prints them, of which the last has the fields `last`."""
    usual = [{"topic_name": "t", "partition_id": 0, "offset": n, "value": str(n)} for n in range(GOOD_COUNT + 1)]
    usual[-1] |= last
    return "".join(json.dumps(line | fields, separators=separators) + "\n" for line in usual).encode()


def export(last, separators=(",", ":")):
    """Return lines as the console saves them, of which the last has these fields."""
    return own_export(last, separators, key_schema_id=None)


def test_c5_a_file_of_the_console_with_a_late_refusal_writes_nothing(site):
    topic = site.topic(retention_ms="86400000")
    refused = {
        "--schema-ids keep": export({"key": LIKE_AN_ID}),
        "--allow-expiry": export({"timestamp": 1_000}),
        "--by-key": export({"partition_id": 1}),
        "line 26 is not JSON": export({})[:-5],
        "line 26: the key seems": export({"key": LIKE_AN_ID}).decode().encode("utf-16"),
    }
    for advice, content in refused.items():
        code, said = site.produce(topic, NDJSON, content)
        assert code != 0
        assert advice in said
        assert site.values(topic) == []


TYPED = {"type": "STRING", "data": "v"}
OTHER_EXPORTS = {
    "console": [{"topic_name": "t", "partition_id": 0, "offset": 0, "value": "v", "key_schema_id": None}],
    "kcat": [{"topic": "t", "partition": 0, "offset": 0, "key": None, "payload": "v"}],
    "stream": [{"event": "start", "id": "0"}, {"partition_id": 0, "offset": 0, "value": TYPED}],
    "records of a stream": [{"partition_id": 0, "offset": 0, "timestamp_type": "CreateTime", "value": TYPED}],
}
SPELLINGS = {
    "compact": lambda line: json.dumps(line, separators=(",", ":")),
    "blanks": json.dumps,
    "sorted, with tabs": lambda line: " " + json.dumps(line, separators=(" ,\t", " :\t"), sort_keys=True) + "\r",
}


@pytest.mark.parametrize("spelling", SPELLINGS)
def test_another_programs_export_is_checked_whole_in_any_spelling_but_not_in_a_pipe(site, spelling):
    for name, lines in OTHER_EXPORTS.items():
        topic = site.topic()
        text = "\n".join(["", *map(SPELLINGS[spelling], lines), '{"value":"cut'])
        for encoding in ("utf-8", "utf-8-sig", "utf-16"):
            code, said = site.produce(topic, NDJSON, text.encode(encoding))
            assert code == 1, name
            assert "is not JSON: Unterminated string starting at character 10" in said, name
            assert site.values(topic) == [], name
        code, said = site.produce(topic, NDJSON, text.encode(), is_pipe=True)
        assert code == 1, name
        assert "--resume" in said, name
        assert site.values(topic) == [b"v"], name


FORMATS = {
    "lines with keys": (("-K", ":"), b"", b"k:%d", b"no separator"),
    "ndjson": (NDJSON, b"", b'{"value":"%d"}', b'{"value":"cut'),
    "kraft consume": (NDJSON, b"", b'{"topic_name":"t","partition_id":0,"offset":0,"value":"%d"}', b"{"),
    "json": (("--input", "json"), b"", b'{"n":%d}', b'{"n":]'),
    "csv": (CSV, b"a,b\n", b"1,%d", b"1,2,3"),
}


@pytest.mark.parametrize("name", FORMATS)
@pytest.mark.parametrize("is_pipe", [False, True])
def test_p7_each_format_writes_the_lines_before_an_invalid_one_and_resumes_there(site, name, is_pipe):
    options, header, form, invalid = FORMATS[name]
    for count in (2, 10, 513):
        topic = site.topic()
        lines = [form % number for number in range(count + 3)]
        broken = header + b"\n".join([*lines[:count], invalid, *lines[count + 1 :], b""])
        code, said = site.produce(topic, options, broken, is_pipe=is_pipe)
        assert code == 1
        assert len(site.values(topic)) == count
        resumed = (*options, "--resume", said.split("--resume ")[1].split()[0])
        code, said = site.produce(topic, resumed, header + b"\n".join(lines), is_pipe=is_pipe)
        assert code == 0, said
        assert [int(re.findall(rb"\d+", value)[-1]) for value in site.values(topic)] == list(range(count + 3))


@pytest.mark.parametrize("key", [LIKE_AN_ID, "\0\0\0\0\1abc"])
def test_c5_a_rewritten_file_with_an_unlabelled_id_writes_nothing(site, key):
    topic = site.topic()
    for separators in (None, (",", ":"), (" , ", " : ")):
        for encoding in ("utf-8", "utf-16"):
            assert site.produce(topic, NDJSON, own_export({"key": key}, separators).decode().encode(encoding))[0] == 4
    assert site.values(topic) == []


@pytest.mark.parametrize("accept", ["application/x-ndjson", "text/event-stream"])
def test_c5_a_streams_file_with_numbers_as_keys_is_imported_whole_or_not_at_all(site, accept):
    source, copy = site.topic(), site.topic()
    assert site.produce(source, (*NDJSON, "--schema-ids", "keep"), export({"key": LIKE_AN_ID}))[0] == 0
    url = f"http://{site.cluster.http_servers}/v3/clusters/-/topics/{source}/records:stream?offset=earliest&timeout=0"
    with urllib.request.urlopen(urllib.request.Request(url, headers={"Accept": accept})) as response:
        lines = response.read()
    assert site.produce(copy, NDJSON, lines)[0] == 4
    assert site.values(copy) == []
    assert site.produce(copy, (*NDJSON, "--schema-ids", "keep"), lines)[0] == 0
    assert site.values(copy) == [b"%d" % number for number in range(GOOD_COUNT + 1)]


def test_a_pipe_that_stays_open_in_the_middle_of_a_line_is_written_as_it_comes(site):
    topic, content = site.topic(), export({})
    reading, writing = os.pipe()
    os.write(writing, content[:-5])

    def finish():
        with os.fdopen(writing, "wb") as pipe:
            wait_until(lambda: len(site.values(topic)) == GOOD_COUNT, "the complete lines are written")
            pipe.write(content[-5:])

    writer = threading.Thread(target=finish)
    writer.start()
    code, said = site.kraft(["-b", site.cluster.http_servers, "produce", topic, *NDJSON], os.fdopen(reading))
    writer.join()
    assert code == 0, said
    assert site.values(topic) == [b"%d" % number for number in range(GOOD_COUNT + 1)]


def table(last, separator=b","):
    return (b"a,b\n" + b"1,2\n" * GOOD_COUNT).replace(b",", separator) + last + b"\n"


ISO_TIMES = b'{"at":"2025-01-31T08:00:00Z"}\n' * GOOD_COUNT
KEYED = {"key": "k", "partitions_count": 2}
REFUSALS = {
    "id": (NDJSON, own_export({"key": LIKE_AN_ID}), ["--schema-ids keep"]),
    "typed check": ((*NDJSON, "--schema-ids", "check"), own_export({"key": LIKE_AN_ID}), ["--schema-ids keep"]),
    "unchecked id": (NDJSON, own_export({"key": LIKE_AN_ID, "key_schema": {"id": 1}}), ["--schema-ids keep"]),
    "split key": (NDJSON, own_export(KEYED), ["--by-key"]),
    "partition": ((*NDJSON, "--keep-partitions"), own_export({"partition_id": 1}), ["--by-key"]),
    "expiry": (NDJSON, own_export({"timestamp": 1_000}), ["--allow-expiry"]),
    "encoding": (NDJSON, own_export({"value": "?"}).replace(b"?", b"\xe9"), ["--encoding cp1252"]),
    "quote": (CSV, table(b'1,"2'), ["--no-quotes"]),
    "joined rows": (CSV, table(b'1|"2\n3|4"', b"|"), ["--no-quotes", "--quotes"]),
    "second header": (CSV, table(b"\xef\xbb\xbfb,c\n1,2"), ["--header-at 27", "--one-header"]),
    "decimal": ((*CSV, "--schema"), table(b'1,"2,500"'), ["--decimal ,", "--decimal ."]),
    "time": (
        ("--input", "json", "--time-field", "at", "--allow-expiry"),
        ISO_TIMES + b'{"at":20250131}',
        [f"--time-numbers {kind}" for kind in ("seconds", "millis", "yyyymmdd")],
    ),
}


@pytest.mark.parametrize("name", REFUSALS)
def test_p7_each_command_that_a_refusal_offers_writes_the_rest_once(site, name):
    options, content, choices = REFUSALS[name]
    for choice in choices:
        # Retention would delete the old records of the case "time" while they are counted.
        topic = site.topic(retention_ms="86400000" if name == "expiry" else "-1")
        if "--schema" in options:
            schema = record(("a", "long"), ("b", "double"))
            site.client.api.register_schema(f"{topic}-value", {"schema": text_of(schema)})
        code, said = site.produce(topic, options, content, is_pipe=True)
        assert code != 0
        assert 0 < len(site.values(topic)) <= GOOD_COUNT
        lines = said.splitlines()
        assert [line[len("If you choose ") : -1] for line in lines if line.startswith("If you choose")] == choices
        _, *words = shlex.split(lines[lines.index(f"If you choose {choice}:") + 1])
        code, said = site.kraft(words, Path("input").open())  # noqa: SIM115 - the command's run closes it
        assert code == 0, said
        adds_row = (name, choice) in (("joined rows", "--no-quotes"), ("second header", "--one-header"))
        assert len(site.values(topic)) == GOOD_COUNT + 1 + adds_row


def test_p7_a_resume_without_the_needed_option_keeps_its_file(site):
    topic, content = site.topic(), own_export({"key": LIKE_AN_ID})
    _, said = site.produce(topic, NDJSON, content, is_pipe=True)
    resumed = (*NDJSON, "--resume", said.split("--resume ")[1].split()[0])
    assert "add --schema-ids keep" in site.produce(topic, resumed, content)[1]
    assert site.produce(topic, (*resumed, "--schema-ids", "keep"), content)[0] == 0
    assert site.values(topic) == [b"%d" % number for number in range(GOOD_COUNT + 1)]
