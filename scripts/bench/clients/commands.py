"""The rows that run the command `kraft`. Their times include the start of each command."""

import json
import re
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Final

from scripts.bench.clients.stage import WRITING, Pair, Sides, Stage, check_count, pairs_of, unique_name

KCAT_READING: Final = {"auto.offset.reset": "earliest", "queued.min.messages": "1000000"}
"""The librdkafka of kcat may be too old for `fetch.queue.backoff.ms`, so its queue is made large instead."""


def _values(pairs: Sequence[Pair]) -> list[bytes]:
    return [value for _, value in pairs]


def _keyed_lines(pairs: Sequence[Pair]) -> list[bytes]:
    return [b"%b|%b" % (key or b"", value) for key, value in pairs]


def _csv_lines(pairs: Sequence[Pair]) -> list[bytes]:
    rows = (",".join(map(str, json.loads(value).values())).encode() for _, value in pairs)
    return [b"id,city,cents,pad", *rows]


def _documents(pairs: Sequence[Pair]) -> list[bytes]:
    return [json.dumps({"key": (key or b"").decode(), "value": value.decode()}).encode() for key, value in pairs]


INPUTS: Final[dict[str, tuple[Sequence[str], Callable[[Sequence[Pair]], list[bytes]]]]] = {
    "lines": ((), _values),
    "keyed": (("-K", "|"), _keyed_lines),
    "json": (("--input", "json", "--key-field", "id"), _values),
    "csv": (("--input", "csv", "--key-field", "id"), _csv_lines),
    "ndjson": (("--input", "ndjson"), _documents),
}
"""For each kind of input, the options of `kraft produce` and the function that makes its lines."""


def produce(stage: Stage, partitions: int, count: int, *, kind: str) -> Sides:
    """kcat parses neither JSON nor CSV, so it always gets lines that are ready."""
    topic = stage.topic(partitions, pairs_of(1000))
    pairs = pairs_of(count)
    options, lines_of = INPUTS[kind]
    peer_options, peer_lines_of = INPUTS["lines" if kind == "lines" else "keyed"]

    def side(command: Sequence[str], stdin: Path) -> None:
        with stage.timed_write(topic, count):
            stage.run(command, stdin)

    kcat = stage.kcat(WRITING, "-P", "-t", topic, *peer_options)
    return Sides(
        partial(side, stage.kraft("produce", topic, *options), stage.file("input", lines_of(pairs))),
        partial(side, kcat, stage.file("ready", peer_lines_of(pairs))),
    )


def _time_printing(stage: Stage, command: Sequence[str], lines_count: int) -> None:
    with stage.timed():
        printed = stage.run(command)
    check_count(printed.read_bytes().count(b"\n"), lines_count)


def consume(stage: Stage, partitions: int, count: int, *, in_group: bool) -> Sides:
    topic = stage.topic(partitions, pairs_of(count))

    def own() -> None:
        group = ["-g", unique_name()] if in_group else []
        _time_printing(stage, stage.kraft("consume", topic, "--from-beginning", "-n", str(count), *group), count)

    def peer() -> None:
        source = ["-G", unique_name(), topic] if in_group else ["-C", "-t", topic]
        _time_printing(stage, stage.kcat(KCAT_READING, "-c", str(count), *source), count)

    return Sides(own, peer)


def consume_with_options(
    stage: Stage, partitions: int, count: int, *, options: Sequence[str], lines_count: int
) -> Sides:
    """kcat has neither CSV nor filters, so it prints all values as they are."""
    topic = stage.topic(partitions, pairs_of(count))
    return Sides(
        partial(_time_printing, stage, stage.kraft("consume", topic, "--from-beginning", *options), lines_count),
        partial(_time_printing, stage, stage.kcat(KCAT_READING, "-c", str(count), "-C", "-t", topic), count),
    )


def work(stage: Stage, count: int) -> Sides:
    """xargs stores nothing, so it shows only what starting the processes costs."""
    topic = stage.topic(1, pairs_of(count))
    jobs = stage.file("jobs", [b"x"] * count)

    def own() -> None:
        command = stage.kraft("work", topic, "-g", unique_name(), "--drain", "-j", "4", "--", "echo")
        _time_printing(stage, command, count)

    return Sides(own, partial(_time_printing, stage, ["xargs", "-a", str(jobs), "-n", "1", "-P", "4", "echo"], count))


def describe(stage: Stage, count: int) -> Sides:
    """kcat shows no settings and starts at once, so the seconds of this row say more than its ratio."""
    names = {stage.topic(1) for _ in range(count)}

    def side(command: Sequence[str]) -> None:
        with stage.timed():
            printed = stage.run(command)
        check_count(len(names.intersection(re.findall(r"\w+", printed.read_text()))), count)

    return Sides(partial(side, stage.kraft("topic", "describe")), partial(side, stage.kcat({}, "-L")))
