"""A range of time gives exactly the records of that time through every interface, in whatever order they lie."""

import datetime as dt
import json
import os
import random
import re
import urllib.request

import pytest

from cli.main import run
from kraft_log import Message

BEGAN = dt.datetime(2026, 1, 1, tzinfo=dt.UTC)
BEGAN_MS = 1_767_225_600_000
COUNT = 600
PADDING = "." * 700
"""With it, stretches of other times are long enough to end a span."""


def times_of(shape: str, chance: random.Random) -> list[int]:
    """Return the seconds after `BEGAN` of the records, in the order of their writes."""
    in_order = list(range(COUNT))
    return {
        "one fast clock": [*in_order[:50], 9_000, *in_order[50:]],
        "backfill behind live records": [*range(5_000, 5_300), *in_order],
        "two backfills": [*in_order[::2], *range(5_000, 5_300), *in_order[1::2]],
        "shuffled": chance.sample(in_order, COUNT),
    }[shape]


def write(kraft, topic, seconds):
    for start in range(0, len(seconds), 40):
        numbered = enumerate(seconds[start : start + 40], start)
        kraft.send_many(topic, [Message(f"{at}{PADDING}", timestamp=BEGAN_MS + 1000 * time) for at, time in numbered])


def numbers(values):
    return sorted(int(value.rstrip(".")) for value in values)


@pytest.fixture
def command(kraft_cluster, monkeypatch, capfd):
    def command(*arguments):
        assert run(["-b", kraft_cluster.http_url, "--yes", *arguments]) == 0
        return capfd.readouterr()

    monkeypatch.setattr("signal.signal", lambda *_: None)
    return command


@pytest.mark.sampled(1)
@pytest.mark.parametrize("shape", ["two backfills", "one fast clock", "backfill behind live records", "shuffled"])
def test_the_client_the_command_and_the_search_select_by_timestamps(kraft_client, kraft_cluster, topic, command, shape):
    chance = random.Random(f"{os.environ.get('KRAFT_TEST_SEED')} {shape}")
    seconds = times_of(shape, chance)
    write(kraft_client, topic, seconds)
    first, end = sorted(chance.sample(range(COUNT + 1), 2))
    expected = [at for at, time in enumerate(seconds) if first <= time < end]
    since, until = (BEGAN + dt.timedelta(seconds=time) for time in (first, end))

    assert numbers(record.text for record in kraft_client.read(topic, start=since, end=until)) == expected
    printed = command("consume", topic, "-o", f"@{since.isoformat()}:@{until.isoformat()}").out
    assert numbers(printed.split()) == expected
    query = f"timeout=0&timestamp={BEGAN_MS + 1000 * first}&until={BEGAN_MS + 1000 * end}"
    url = f"{kraft_cluster.http_url}/v3/clusters/-/topics/{topic}/records:stream?{query}"
    with urllib.request.urlopen(urllib.request.Request(url, headers={"Accept": "application/x-ndjson"})) as response:
        *lines, last = map(json.loads, response)
    assert numbers(line["value"]["data"] for line in lines if "event" not in line) == expected
    assert (last["reason"], last["remaining_records"]) == ("finished", 0)


def test_the_bounds_are_rounded_down_as_the_records_times_are(kraft_client, topic, command):
    moments = [BEGAN + dt.timedelta(microseconds=count) for count in (999, 1_999, 2_999)]
    for number, moment in enumerate(moments):
        record = {"value": {"type": "STRING", "data": str(number)}, "timestamp": moment.isoformat()}
        kraft_client.api.produce_records_batch(topic, {"entries": [{"id": "0", **record}]})
    assert [record.text for record in kraft_client.read(topic, start=moments[1], end=moments[2])] == ["1"]
    assert command("consume", topic, "-o", f"@{moments[1].isoformat()}:@{moments[2].isoformat()}").out == "1\n"
    with pytest.raises(ValueError, match="is before start"):
        kraft_client.read(topic, start=moments[1], end=moments[0])
    with pytest.raises(ValueError, match="exclude each other"):
        kraft_client.read(topic, end=moments[0], follow=True)


def test_a_trim_by_time_says_if_older_records_stay(kraft_client, topic, command):
    def trim(second):
        return command("topic", "trim", topic, "-o", f"@{BEGAN_MS + 1000 * second}").err

    for second in (1, 5, 3):
        kraft_client.send(topic, Message("x", partition=0, timestamp=BEGAN_MS + 1000 * second))
    assert "older records" not in trim(2)
    assert "partition 0 has older records from offset 2 on" in trim(4)


@pytest.mark.parametrize(("seconds", "warned_offsets"), [((1, 5, 6), []), ((1, 5, 6, 2), ["3"])])
def test_a_trim_within_a_batch_warns_only_of_records_that_stay(kraft_client, topic, command, seconds, warned_offsets):
    times = [(BEGAN + dt.timedelta(seconds=second)).isoformat() for second in seconds]
    entries = [
        {"id": time, "partition_id": 0, "value": {"type": "STRING", "data": "x"}, "timestamp": time} for time in times
    ]
    kraft_client.api.produce_records_batch(topic, {"entries": entries})
    said = command("topic", "trim", topic, "-o", f"@{BEGAN_MS + 3000}").err
    assert re.findall(r"older records from offset (\d+) on", said) == warned_offsets
