"""However an import is stopped, following its message writes each row once, and in order within each key."""

import json
import os
import random
import re
import signal
import subprocess
import sys
import threading

import msgspec
import pytest

from cli.records.inputs import line_runs
from cli.records.inputs.line_runs import numbers_text
from cli.records.producing.resumption import ResumePoint
from tests.waiting import wait_until

SEED = int(os.environ.get("KRAFT_TEST_SEED", "1"))
FULL = (507, {"error_code": 50701, "message": "the disk is full", "outcome": "not_written"})
UNKNOWN = (500, {"error_code": 500, "message": "internal error", "outcome": "unknown"})
TOO_LARGE = (413, {"error_code": 413, "message": "a record is too large", "outcome": "not_written"})


@pytest.fixture(autouse=True)
def no_resume_files(monkeypatch):
    """The command can't save a file for `--resume`, so it prints the options that these tests follow."""
    monkeypatch.setenv("XDG_STATE_HOME", os.devnull)


def file_of(kind, rows):
    """Return the options and the input for rows of an id, a key and a text."""
    if kind == "csv":
        return ("--input", "csv"), "id,key,text\n" + "".join(f'{n},{key},"{text}"\n' for n, key, text in rows)
    documents = [json.dumps({"id": n, "key": key, "text": text}) for n, key, text in rows]
    if kind == "json":
        return ("--input", "json"), f"[{','.join(documents)}]"
    return (), "".join(f"{row[1]}:" * (kind == "pairs") + f"{one}\n" for row, one in zip(rows, documents, strict=True))


def partition_in(target):
    return int(re.search(r"/partitions/(\d+)/", target)[1])


def answer_parts(answer, target, body):
    """Respond to a bundle with what `answer` does for each part's own request."""
    results = []
    for part in msgspec.msgpack.decode(body)["parts"]:
        own_target = target.replace("/records:bundle", f"/partitions/{part['partition_id']}/records")
        status, document = answer("POST", own_target, part["body"])
        results.append({"outcome": "written", "offset": document["base_offset"]} if status == 200 else document)
    return 200, {"results": results}


def follow_advice(report, resume, written_doubts):
    """Return the options for the next attempt, as an operator who has looked into the doubtful partitions would."""
    if advice := re.search(r"\((--resume-at) (\S+)\)", report):
        resume = advice.groups()
    for partition, option, text in re.findall(r"written to partition (\d+),.* (--\S+) (\S+)", report):
        if int(partition) in written_doubts:
            resume = (option, text) if option == "--resume-at" else (*resume, option, text)
    return resume


class Accidents:
    """Refuses each batch with an oversized row, and makes some of the others fail in a way that the seed draws."""

    def __init__(self, cluster, chance):
        self.left_count = 4
        self.has_signalled = False
        self.written_doubts = set()
        """The partitions whose batch with an unknown outcome was written."""
        self._lasting = {}
        """The response for each batch that has had an accident, so that the repetition of a bundle's part fails too."""
        self._mutex = threading.Lock()
        self._answer, self._chance = cluster.answer, chance
        cluster.answer = self.answer

    def answer(self, *request):
        with self._mutex:
            return self._answer_alone(*request)

    def _answer_alone(self, method, target, body):
        if method != "POST" or "/records" not in target:
            return self._answer(method, target, body)
        if "/records:bundle" in target:
            return answer_parts(self._answer_alone, target, body)
        if b"OVERSIZED" in body:
            return TOO_LARGE
        if body in self._lasting:
            return self._lasting[body]
        if not self.left_count or self.has_signalled or self._chance.random() > 0.15:
            return self._answer(method, target, body)
        self.left_count -= 1
        accident = self._chance.choice(["full", "unknown and written", "unknown and lost", "signal"])
        if accident == "signal":
            self.has_signalled = True
            os.kill(os.getpid(), self._chance.choice([signal.SIGINT, signal.SIGTERM]))
            return self._answer(method, target, body)
        if accident == "unknown and written":
            self.written_doubts.add(partition_in(target))
            self._answer(method, target, body)
        return self._lasting.setdefault(body, FULL if accident == "full" else UNKNOWN)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("round_number", range(3))
@pytest.mark.parametrize(
    ("kind", "has_keys"), [("csv", True), ("csv", False), ("json", True), ("pairs", True), ("lines", False)]
)
def test_an_import_that_is_stopped_at_random_rows_resumes_exactly(
    kraft, cluster, monkeypatch, kind, has_keys, round_number
):
    chance = random.Random(f"{SEED} {kind} {has_keys} {round_number}")
    monkeypatch.setattr(line_runs, "RUN_RECORDS", 40)
    # For a far cluster, the runs grow to several batches for each partition.
    monkeypatch.setattr("kraft_log.core.requests.requester._LOOPBACK_PREFIXES", ())
    monkeypatch.setattr("kraft_log.core.requests.requester.FAR_S", 1000 if round_number == 2 else 0)
    monkeypatch.setattr("cli.records.producing.producer.RUN_RECORDS", 40)
    monkeypatch.setattr("kraft_log.core.links.sizes.BATCH_RECORDS_MAX", 12)
    cluster.add_topic("a", chance.randint(2, 5))
    accidents = Accidents(cluster, chance)
    rows = [[n, f"k{chance.randrange(12)}", chance.choice(["tea", "two\nlines"])] for n in range(150)]
    oversized = sorted(chance.sample(range(len(rows)), 2))
    for n in oversized:
        rows[n][2] = "OVERSIZED"
    keys = ("-K", ":") if kind == "pairs" else ("--key-field", "key") if has_keys else ()
    resume, acknowledged = (), 0
    for _ in range(10):
        accidents.has_signalled, accidents.written_doubts = False, set()
        options, text = file_of(kind, rows)
        ended = kraft("produce", "a", *options, *keys, *resume, stdin=text.encode())
        if ended.code == 0:
            break
        acknowledged += int(re.search(r"(\d+) records? acknowledged", ended.err)[1])
        resume = follow_advice(ended.err, resume, accidents.written_doubts)
        if accidents.written_doubts:
            acknowledged = len(cluster.values("a"))
        assert len(cluster.values("a")) == acknowledged, ended.err
        if "too large" in ended.err:
            mended = oversized.pop(0)
            assert set(range(mended)) <= {int(json.loads(value)["id"]) for value in cluster.values("a")}
            rows[mended][1:] = f"mended-{chance.random()}", "tea"  # another key, so perhaps another partition
    assert ended.code == 0, ended.err
    written = [json.loads(value) for value in cluster.values("a")]
    assert sorted(int(row["id"]) for row in written) == list(range(len(rows)))
    for key in {row["key"] for row in written} if has_keys else ():
        ids = [int(row["id"]) for row in written if row["key"] == key]
        assert ids == sorted(ids)


@pytest.mark.parametrize("written_doubts", [{0, 2}, {1, 2, 3}])
def test_an_import_with_several_doubtful_batches_resumes_exactly(kraft, cluster, written_doubts):
    cluster.add_topic("a", 5)
    real = cluster.answer

    def lose_outcomes(method, target, body):
        if "/records" not in target:
            return real(method, target, body)
        if "/records:bundle" in target:
            return answer_parts(lose_outcomes, target, body)
        if partition_in(target) in written_doubts:
            real(method, target, body)
        return real(method, target, body) if partition_in(target) == 4 else UNKNOWN

    cluster.answer = lose_outcomes
    stdin = b"".join(b"k%d:%d\n" % (number, number) for number in range(60))
    ended = kraft("produce", "a", "-K", ":", stdin=stdin)
    assert ended.err.count("add --also-written") == 4
    assert f"{len(cluster.topics['a'][4])} records acknowledged" in ended.err
    cluster.answer = real
    assert kraft("produce", "a", "-K", ":", *follow_advice(ended.err, (), written_doubts), stdin=stdin).code == 0
    assert sorted(map(int, cluster.values("a"))) == list(range(60))
    assert kraft("produce", "a", "--also-written", "7").code == 2


def test_a_resume_point_that_was_copied_in_part_is_refused(kraft):
    point = ResumePoint(7, frozenset(random.Random(SEED).sample(range(8, 10_008), 5_000)), checksum=1)
    text = str(point)
    assert ResumePoint.parse(text) == point
    assert len(text) < 1_800
    for damaged in (text[:-3], text[:900] + text[904:], "7:", "0", "x"):
        assert kraft("produce", "a", "--resume-at", damaged).code == 2


@pytest.mark.sampled(1)
@pytest.mark.parametrize("kind", ["csv", "json", "pairs"])
def test_a_resume_point_does_not_count_for_rows_that_have_moved(kraft, cluster, kind):
    cluster.add_topic("a", 4)
    Accidents(cluster, random.Random(SEED)).left_count = 0
    rows = [(n, f"k{n % 12}", "OVERSIZED" if n == 15 else "tea") for n in range(40)]

    def produce(rows, *resume):
        options, text = file_of(kind, rows)
        keys = ("-K", ":") if kind == "pairs" else ("--key-field", "key")
        return kraft("produce", "a", *options, *keys, *resume, stdin=text.encode())

    resume = re.search(r"\((--resume-at) (\d+:\S+)\)", produce(rows).err).groups()
    written = cluster.values("a")
    for moved in (rows[:15] + rows[16:], [*rows[:15], (15, "k3", "te"), (15, "k3", "a"), *rows[16:]], rows[:15]):
        ended = produce(moved, *resume)
        assert ended.code == 1
        assert "without adding or removing" in ended.err
        assert cluster.values("a") == written
        assert " ".join(resume) in ended.err
    assert produce([*rows[:15], (15, "k3", "tea"), *rows[16:]], *resume).code == 0
    assert sorted(int(json.loads(value)["id"]) for value in cluster.values("a")) == list(range(40))


@pytest.mark.sampled(1)
@pytest.mark.parametrize("kind", ["csv", "json", "pairs"])
def test_a_resume_file_allows_repairs_but_no_change_of_any_written_row(kraft, cluster, monkeypatch, tmp_path, kind):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    cluster.add_topic("a", 4)
    Accidents(cluster, random.Random(SEED)).left_count = 0
    rows = [(n, "bad", "OVERSIZED") if n in (5, 7) else (n, f"k{n}", "two\nlines") for n in range(20)]

    def produce(rows):
        options, text = file_of(kind, rows)
        keys = ("-K", ":") if kind == "pairs" else ("--key-field", "key")
        resume = [f"--resume={path}" for path in tmp_path.glob("kraft/resume/*")]
        return kraft("produce", "a", *options, *keys, *resume, stdin=text.encode())

    for refused in (5, 7):
        assert "too large" in produce(rows).err
        rows[refused] = refused, "repaired", "tea"
        monkeypatch.setattr(line_runs, "RUN_RECORDS", 3)  # the written rows are now in several runs
        for n in (int(json.loads(value)["id"]) for value in cluster.values("a")[::2]):
            assert "the input has changed" in produce([*rows[:n], (99, *rows[n][1:]), *rows[n + 1 :]]).err
    assert produce(rows).code == 0
    assert sorted(int(json.loads(value)["id"]) for value in cluster.values("a")) == list(range(20))


def test_many_scattered_lines_are_named_in_a_bounded_text():
    assert numbers_text([2, 3, 4, 9], "line") == "lines 2 to 4, 9"
    assert numbers_text(range(2, 10_001, 2), "line").endswith("58, 60 and 4,970 more up to 10000")


@pytest.mark.sampled(1)
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
def test_a_signal_ends_a_waiting_import_with_its_report(cluster, away, number):
    cluster.add_topic("a", 1)
    command = [sys.executable, "-P", "-m", "kraft_bundle", "produce", "a", "-b", cluster.address]
    with subprocess.Popen(
        command,
        stdin=subprocess.PIPE,
        stderr=subprocess.PIPE,
        preexec_fn=lambda: signal.signal(number, signal.SIG_DFL),  # noqa: PLW1509 - it takes no lock
    ) as process:
        process.stdin.write(b"one\ntwo\n")
        process.stdin.flush()
        wait_until(lambda: len(cluster.values("a")) == 2, "both lines are written")
        process.send_signal(number)
        assert b"2 records acknowledged; resume at line 3 (--resume-at 3)" in process.stderr.read()
    assert process.returncode == 130


def test_p7_a_resume_skips_no_row_that_has_moved_into_the_place_of_blank_lines(kraft, cluster, monkeypatch, tmp_path):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    cluster.add_topic("a", 1)
    Accidents(cluster, random.Random(SEED)).left_count = 0
    assert "too large" in kraft("produce", "a", "--input", "csv", stdin=b"id,item\n\n\n1,OVERSIZED\n2,tea\n").err
    (path,) = tmp_path.glob("kraft/resume/*")
    resume = ("produce", "a", "--input", "csv", f"--resume={path}")
    assert "the input has changed" in kraft(*resume, stdin=b"id,item\n1,soup\n2,tea\n").err
    assert kraft(*resume, stdin=b"id,item\n\n\n1,soup\n2,tea\n").code == 0
    assert len(cluster.values("a")) == 2
