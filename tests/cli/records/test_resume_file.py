"""The command that a failed `kraft produce` prints writes each record once, or stops if it can't be sure (P7)."""

import json
import os
import random
import shlex
import subprocess
import time
from pathlib import Path

import pytest

from cli.records.inputs.line_runs import InputRun, Line
from cli.records.producing.failure_report import resume_command
from cli.records.producing.resume_file import ResumeFile
from cli.records.producing.resumption import InputDigest, ResumePoint
from cli.terminal.failure import Failure
from kraft_log.core.protocol.calls import Answer
from kraft_log.core.requests.requester import Requester

SEED = int(os.environ.get("KRAFT_TEST_SEED", "1"))
COUNT = 120
LINES = b"".join(b"secret%d:%d\n" % (number % 17, number) for number in range(COUNT))


def error(status, **more):
    return Answer(status, {}, json.dumps({"error_code": status, "message": f"error {status}", **more}).encode())


class Load:
    """Loads LINES into a real cluster. `fates` has the fates of the next batches, and `on_fetch` changes responses."""

    def __init__(self, kraft, cluster, client):
        self.fates, self.on_fetch = [], lambda answer: answer
        self.kraft = lambda *words, **more: kraft("-b", cluster.http_servers, *words, **more)
        self._kraft, self._cluster, self._client = kraft, cluster, client

    def begin(self, *fates, partitions=1, options=("-K", ":")):
        self.topic, self.fates = self._cluster.create_topic(partitions=partitions), [*fates]
        self.words = ["-b", self._cluster.http_servers, "produce", self.topic, *options]
        return self.resume()

    def resume(self, *more, stdin=LINES):
        ended = self._kraft(*self.words, *more, stdin=stdin)
        if command := ended.err.partition("\n  kraft ")[2]:
            self.words = shlex.split(command.partition(" < ")[0])
        return ended

    def stored(self):
        return sorted(record.json() for record in self._client.read(self.topic) if record.key)


@pytest.fixture
def load(kraft, kraft_cluster, kraft_client, monkeypatch):
    load, send = Load(kraft, kraft_cluster, kraft_client), Requester._send

    async def send_with_fate(requester, attempt):
        if attempt.call.accept.endswith("recordbatch"):
            return load.on_fetch(await send(requester, attempt))
        is_write = attempt.call.content_type.endswith("recordbatch") or "/records:bundle" in attempt.call.target
        fate = load.fates.pop(0) if load.fates and is_write else "fine"
        if fate == "refused":
            return error(403)
        answer = None if fate == "lost" else await send(requester, attempt)
        return answer if fate == "fine" else error(500, outcome="unknown")

    monkeypatch.setattr(Requester, "_send", send_with_fate)
    monkeypatch.setattr("cli.records.producing.resume_file.SETTLING_S", 0)
    monkeypatch.setattr("cli.records.inputs.line_runs.RUN_RECORDS", 40)
    return load


@pytest.mark.sampled(1)
@pytest.mark.parametrize("partitions", [1, 2, 5, 8])
def test_the_printed_command_resumes_exactly_after_repeated_failures(load, partitions):
    fates = random.Random(f"{SEED} {partitions}").choices(["fine", "lost", "written"], k=3 * partitions)
    ended = load.begin("written", "lost", *fates, partitions=partitions)
    assert b"secret" not in Path(load.words[-1]).read_bytes()
    for _ in range(len(fates) + 2):
        assert len(ended.err) < 700
        ended = load.resume() if ended.code else ended
    assert ended.code == 0, ended.err
    assert "works once" in load.resume().err
    assert load.stored() == list(range(COUNT))


@pytest.mark.ci
@pytest.mark.parametrize("partitions", [1, 3])
def test_grown_runs_with_several_batches_for_a_partition_resume_exactly(load, monkeypatch, partitions):
    monkeypatch.setattr("cli.records.inputs.line_runs.RunScale.factor", property(lambda _: 3, lambda *_: None))
    monkeypatch.setattr("kraft_log.core.links.sizes.BATCH_RECORDS_MAX", 7)
    monkeypatch.setattr("kraft_log.core.producing.bundles.BUNDLE_RECORDS_MAX", 7)
    ended = load.begin(*["fine", "fine", "written", "fine", "lost"] * 2, partitions=partitions)
    for _ in range(4):
        ended = load.resume() if ended.code else ended
    assert (ended.code, load.fates) == (0, []), ended.err
    assert load.stored() == list(range(COUNT))


@pytest.mark.ci
def test_the_printed_command_keeps_an_option_whose_value_is_two_dashes(load):
    load.begin("written", "lost", options=("-k", "--"))
    assert [load.resume().code, load.resume().code] == [1, 0]
    printed = load.kraft("consume", load.topic, "--from-beginning", "-f", r"%k %v\n").out
    assert printed.splitlines() == [f"-- {line}" for line in LINES.decode().splitlines()]


@pytest.mark.ci
def test_a_resume_that_uses_up_its_file_and_writes_nothing_says_how_to_go_on(load):
    load.begin("lost", "refused")
    assert "(--resume-at 1)" in load.resume().err


@pytest.mark.ci
def test_the_search_does_not_trust_a_leader_that_is_not_confirmed(load, monkeypatch):
    async def send_unconfirmed(requester, attempt):
        answer = await send(requester, attempt)
        return error(503) if answer.status == 416 else answer  # such a leader still serves the offsets that it has

    load.begin("lost")
    send = Requester._send
    monkeypatch.setattr(Requester, "_send", send_unconfirmed)
    assert "Retry the same command" in load.resume("--timeout", "1").err
    assert load.stored() == []


@pytest.mark.sampled(1)
def test_the_search_waits_until_the_batch_is_committed(load):
    load.begin("fine", "written")
    load.on_fetch = lambda answer: answer._replace(body=b"", headers={**answer.headers, "stream-next-offset": "40"})
    assert "not committed yet. Retry the same command" in load.resume("--timeout", "1").err
    load.on_fetch = lambda answer: answer
    assert load.resume().code == 0
    assert load.stored() == list(range(COUNT))


@pytest.mark.ci
def test_the_search_passes_over_other_producers_and_their_transactions(load, kraft_client):
    load.begin("lost")
    kraft_client.send_many(load.topic, range(40))  # the same epoch, sequence and size
    with kraft_client.atomic() as batch:
        batch.send(load.topic, "other")
    assert load.resume().code == 0
    assert load.stored() == list(range(COUNT))


@pytest.mark.sampled(1)
@pytest.mark.parametrize("change", ["trim", "compaction", "acl", "topic"])
def test_a_resume_that_can_not_be_sure_lists_the_batches_and_writes_nothing(load, change):
    load.begin("fine", "written")
    load.on_fetch = {"compaction": lambda answer: answer._replace(body=b""), "acl": lambda _: error(403)}.get(
        change, load.on_fetch
    )
    if change == "trim":
        assert load.kraft("topic", "trim", load.topic, "-o", "end", "-y").code == 0
    if change == "topic":
        assert [load.kraft("topic", verb, load.topic, "-y").code for verb in ("delete", "create")] == [0, 0]
    before, ended = load.stored(), load.resume()
    assert "lines 41 to 80 may or may not have been written to partition 0" in ended.err
    assert "continue with --resume-at 81" in ended.err
    assert ("write the whole input" in ended.err) == (change == "topic")
    assert "--resume-at does not check the lines that it skips" in ended.err
    assert ended.code
    assert load.stored() == before
    assert Path(load.words[-1]).exists()


@pytest.mark.sampled(1)
@pytest.mark.parametrize("fates", [("fine", "written"), ("fine", "fine", "refused")])
def test_a_changed_input_is_refused_without_advice_to_skip_it_unchecked(load, fates):
    load.begin(*fates)
    reordered = b"".join(LINES.splitlines(keepends=True)[::-1])
    for stdin in (LINES.replace(b":3\n", b":4\n"), LINES.replace(b":50\n", b":51\n"), reordered, b""):
        ended = load.resume(stdin=stdin)
        assert (ended.code, "the input has changed" in ended.err, "--resume-at" in ended.err) == (1, True, False)
    assert load.stored() == list(range(80))
    assert load.resume(stdin=LINES + b"appended:%d\n" % COUNT).code == 0
    assert load.stored() == list(range(COUNT + 1))


def test_a_digest_tells_records_with_the_same_key_and_value_apart():
    changes = [{}, {"value": None}, {"partition": 0}, {"partition": 1}, {"timestamp_ms": 0}, {"headers": (("a", b""),)}]
    assert len({InputDigest().after(InputRun.of([Line(1, b"k", b"")._replace(**one)])) for one in changes}) == len(
        changes
    )


def test_saving_a_file_deletes_those_older_than_30_days():
    saved = ResumeFile(("c", "t"), "7", {}, InputDigest(), [])
    paths = {days: Path(saved.save()) for days in (29, 31)}
    for days, path in paths.items():
        os.utime(path, (time.time() - days * 86_400,) * 2)
    saved.save()
    assert [days for days, path in paths.items() if path.exists()] == [29]


def test_an_oversized_line_gets_the_command_that_raises_the_limit(load, kraft_topic):
    ended = load.kraft("produce", kraft_topic, stdin=b"x" * 1_100_000)
    assert f"kraft topic config {kraft_topic} -c max.message.bytes=2097152" in ended.err


def test_a_digest_does_not_depend_on_the_runs():
    chance = random.Random(SEED)
    run = InputRun(range(1, 31), *([chance.randbytes(chance.randrange(3)) for _ in range(30)] for _ in range(2)))
    point = ResumePoint(20, frozenset({22, 25}))
    assert len({InputDigest().after(run[:at], point).after(InputRun.of([*run[at:]]), point) for at in range(31)}) == 1


def test_a_damaged_file_is_refused():
    path = Path(ResumeFile(("c", "t"), "7", {}, InputDigest(), []).save())
    whole = path.read_bytes()
    for content in (whole.replace(b'"7"', b'"7:x"'), b"\xff", b"[]", *(whole[:at] for at in range(len(whole)))):
        path.write_bytes(content)
        with pytest.raises(Failure, match="is not a file that kraft produce has written"):
            ResumeFile.read(path)


def test_the_printed_command_gives_the_shell_the_same_arguments():
    words = ["produce", "-K", "\t", "--resume-at=3", "-H", "a='$HOME'", "--also-written", "x", "--", "t"]
    line = resume_command(words, "a b", None)
    assert line.isprintable()
    printed = subprocess.check_output(["bash", "-c", f"printf '%s|' {line}"], text=True)
    assert printed == "kraft|produce|--resume|a b|-K|\t|-H|a='$HOME'|--|t|"


@pytest.mark.parametrize("other", [["--resume-at", "3"], ["--also-written", str(ResumePoint(1, frozenset({2}), 0))]])
def test_resume_is_refused_beside_an_option_that_it_would_ignore(load, other):
    load.begin("lost")
    before = load.stored()
    ended = load.resume(*other)
    assert (ended.code, load.stored()) == (2, before)
    assert "use one way to resume" in ended.err
