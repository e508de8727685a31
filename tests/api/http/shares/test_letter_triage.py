"""An operator counts dead letters by kind, acts on a selection, cancels a key, and resends expired jobs (Q6)."""

import base64
import json
import re
from functools import partial

import pytest
import pytest_asyncio

from api.http.shares import dead_letters as routes
from broker.replication.replica import ACKS_ALL
from broker.shares import dead_letters, letter_book
from broker.shares.admin.letter_review import JobReader
from broker.shares.letter_writer import LetterWriter
from cli.terminal.invocation import Invocation
from logstore.log_answers import DamagedRangeError
from tests.api.http.harness.queues import HttpQueue, run_command, values
from tests.api.http.harness.real_groups import group_cluster
from tests.waiting import until
from wire.record_batch import build_batch

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.ci]
WAIT = {"timeout": 30_000}
FAILURES = {
    "a0": "HTTP 503 at /0",
    "b1": "no file 1",
    "a2": "HTTP 400 at /2",
    "c3": "HTTP 503 at /3",
    "a4": "no file 4",
}
FAILURES["b5"] = "HTTP 503 at /5"


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory):
    settings = ["broker.session.timeout.ms=60000"]
    async with group_cluster(tmp_path_factory.mktemp("triage"), size=3, replicas=1, settings=settings) as api:
        yield api


@pytest.fixture
def group(nodes, capfd):
    return partial(run_command, nodes, capfd, "group")


async def failed_queue(nodes, failures=FAILURES, **settings):
    queue = await HttpQueue(nodes).create(**settings)
    await queue.produce_keyed(*failures)
    clock = nodes.cluster.leader(queue.topic).node.clock
    for job in await queue.acquire(**WAIT):
        await queue.acknowledge("reject", [job], reason=failures[job["value"]["data"]])
        await queue.described(dead_count=job["offset"] + 1)
        await until(lambda then_ms=clock.wall_ms(): clock.wall_ms() > then_ms + 2)  # noqa: B008 - the time of this job
    return queue


async def listed(queue, **query):
    response = await queue.api("GET", f"{queue.path}/dead-letters", params=query, node=2)
    assert response.status == 200, response
    return response.body


async def append(nodes, name, *records):
    topic = nodes.cluster.running_nodes[0].image.topic(name)
    replica = nodes.cluster.leader(topic).node.replica(topic.topic_id, 0)
    await replica.append(build_batch([(*record, 1) for record in records]), acks=ACKS_ALL, timeout_ms=30_000)
    return replica


def expire_all(queue):
    log = queue.at_leader().replica.log
    log.delete_records_before(log.high_watermark)


async def test_a_summary_counts_all_letters_and_lists_the_newest(nodes, group, monkeypatch):
    monkeypatch.setattr(routes, "NEWEST_MAX", 2)
    monkeypatch.setattr(dead_letters, "PAGE_OFFSETS", 2)
    queue = await failed_queue(nodes)
    queue.at_leader().replica.log.delete_records_before(5)
    summary = await listed(queue, summary="true")
    counts = [(one["kind"], one["count"]) for one in summary["kinds"]]
    assert counts == [("HTTP 503 at #", 3), ("no file #", 2), ("HTTP 400 at #", 1)]
    assert [(one["offset"], one["is_gone"]) for one in summary["letters"]] == [(5, False), (4, True)]
    assert values((await listed(queue))["letters"]) == [*FAILURES]
    monkeypatch.setattr(routes, "LETTERS_MAX", 1)  # so that the command must add up three pages
    assert json.loads((await group("retry", queue.name, "--summary", "--format", "json"))[1]) == summary["kinds"]


async def test_a_selection_is_retried_or_discarded_and_the_other_letters_stay(nodes, group):
    queue = await failed_queue(nodes)
    time_ms = (await listed(queue))["letters"][3]["failure_timestamp"]
    retry = partial(group, "retry", queue.name)
    done = await retry("--kind", "HTTP 503 at #", "--since", time_ms)
    assert done == (0, "Retrying: 2 dead letters. Still waiting: 4.")
    assert values(await queue.acquire(**WAIT)) == ["c3", "b5"]
    assert (await retry("--discard", "--key", "a", "--reason", "http", "--until", time_ms, "-y"))[0] == 0
    assert await retry("--discard", "--key", "z", "-y") == (0, "Discarded: 0 dead letters. Still waiting: 2.")
    for mistake in ("--key", ""), ("--since", ""), ("--until", "soon"), ("1", "--key", "b"), ("--summary", "--discard"):
        assert (await retry(*mistake, "-y"))[0] == 2
    assert values((await listed(queue))["letters"]) == ["b1", "a4"]


async def test_the_letters_of_one_task_are_counted_and_selected_within_their_kind(nodes, group, monkeypatch):
    calls = ['{"task":"thumb"}', '{"task":"thumbs"}', f'{{"task": "thumb", "body": "{"x" * 600}"}}', "thumb"]
    queue = await failed_queue(nodes, dict.fromkeys(calls, "TimeoutError"))
    retry = partial(group, "retry", queue.name)
    (kind,) = (await listed(queue, summary="true"))["kinds"]
    assert (kind["kind"], kind["count"]) == ("TimeoutError", 4)
    assert (await listed(queue, reason="thumb"))["letters"] == []
    monkeypatch.setattr(dead_letters, "PAGE_OFFSETS", 1)
    monkeypatch.setattr(routes, "LETTERS_MAX", 2)
    assert (await listed(queue, summary="true"))["cursor"]
    rows = re.findall(r"(\d) (\S+) TimeoutError", (await retry("--summary"))[1])
    assert rows == [("2", "thumb"), ("1", "thumbs"), ("1", "-")]
    path = f"{queue.path}/dead-letters:retry"
    cursor = (await nodes("POST", path, json={"dry_run": True, "task": "thumb", "since": 1})).body["cursor"]
    for body in {"cursor": cursor, "since": 1}, {"task": ""}:
        assert (await nodes("POST", path, json=body)).status == 400
    assert await retry("--task", "thumb", "--discard", "-y") == (0, "Discarded: 2 dead letters. Still waiting: 2.")
    assert await retry("--task", "-") == (0, "Retrying: 1 dead letter. Still waiting: 1.")
    assert values((await listed(queue))["letters"]) == [calls[1]]


async def test_p4_the_cursor_of_a_selection_needs_its_filters_and_spares_later_letters(nodes):
    queue = await failed_queue(nodes, {"a0": "x", "b1": "x"})

    async def send(**body):
        return await nodes("POST", f"{queue.path}/dead-letters:retry", json=body)

    cursor = (await send(dry_run=True, key="a")).body["cursor"]
    for body in {"cursor": cursor}, {"cursor": cursor, "key": "b"}, {"key": ""}, {"key": "a", "letters": []}:
        assert (await send(**body)).status == 400
    assert (await nodes("GET", f"{queue.path}/dead-letters?reason=")).status == 400
    assert (await send(cursor=cursor, key="a")).body["cleared_count"] == 1
    await queue.acknowledge("reject", await queue.acquire(**WAIT))
    await queue.described(dead_count=2)
    assert (await send(cursor=cursor, key="a")).body["cleared_count"] == 0


async def test_a_retry_of_everything_says_so_and_asks_only_at_a_terminal(nodes, group, monkeypatch):
    queue = await failed_queue(nodes, {"a0": "x"})
    with monkeypatch.context() as terminal:
        terminal.setattr(Invocation, "may_prompt", True)
        terminal.setattr("click.confirm", lambda *_, **__: False)
        assert "nothing was done" in (await group("retry", queue.name))[1]
        asked = []
        terminal.setattr("click.confirm", lambda question, **_: asked.append(question))
        await group("retry", queue.name, "--discard")
        assert asked[0].startswith("On cluster ")
        assert "\n1 dead letter will be lost.\nDiscard all" in asked[0]
    assert f"retries all dead letters of {queue.name}. Retrying: 1 " in (await group("retry", queue.name))[1]


async def test_q9_a_cancelled_key_spares_other_jobs_and_comes_back_in_order(nodes, group):
    queue = await HttpQueue(nodes).create(partitions=2, share_order="key")
    await queue.produce_keyed("a0", "b1", "a2", "a3", "b4", "a5", "c6")
    running, _ = await queue.acquire(2, **WAIT)
    await queue.described(blocked_count=4)
    assert f"{queue.name} 0 4 b waiting" in (await group("jobs", queue.name))[1]
    _, printed = await group("cancel", queue.name, "--key", "a", "-y")
    assert "Cancelled 3 jobs. Left 1 running job alone. The queue has not reached 1 later job yet" in printed
    await queue.described(dead_count=3, lag=4)
    await queue.produce_keyed("a7")
    assert values(await queue.acquire(**WAIT)) == ["c6"]
    repeated = {"topic_name": queue.name, "partition_id": 0, "key": "a", "end_offset": 7}
    assert (await nodes("POST", f"{queue.path}/jobs:cancel-key", json=repeated)).body["cancelled_count"] == 0
    await group("retry", queue.name, "--reason", "cancelled by")
    for value in "a2", "a3", "a5", "a7":
        await queue.acknowledge("accept", [running])
        (running,) = await queue.acquire(**WAIT)
        assert values([running]) == [value]
    await queue.configure(share_order="none")
    assert "share.order=key" in (await group("cancel", queue.name, "--key", "a", "-y"))[1]


async def test_a_new_leader_without_a_job_to_deliver_can_cancel_a_key(nodes, group):
    queue = await HttpQueue(nodes).create(share_order="key", errors_deadletterqueue_copy_record_enable="false")
    await queue.produce_keyed("a0", "b1")
    await queue.acknowledge("release", await queue.acquire(**WAIT), delay_ms=3_600_000)
    queue.at_leader().close_as_follower()
    assert await group("cancel", queue.name, "--key", "a", "-y") == (0, "Cancelled 1 job.")
    assert "have no keys" in (await group("retry", queue.name, "--key", "a", "--discard"))[1]


async def test_a_new_leader_gives_the_letters_of_a_cancelled_key_a_time_and_blames_no_worker(nodes, group, monkeypatch):
    queue = await HttpQueue(nodes).create(share_order="key")
    await queue.produce_keyed("a0", "a1")
    await queue.acquire(**WAIT)
    with monkeypatch.context() as former:
        former.setattr(LetterWriter, "start", lambda *_: None)
        former.setattr(letter_book, "STORED_REASONS_BYTES_MAX", 0)
        await group("cancel", queue.name, "--key", "a", "-y")
        queue.at_leader().close_as_follower()
    await queue.described(dead_count=1)
    assert [one["reason"] for one in (await listed(queue, since=1))["letters"]] == ["an operator has cancelled the job"]


async def test_q6_a_resend_writes_each_expired_record_once_and_as_it_was(nodes, group):
    queue = await HttpQueue(nodes).create()
    headers = [("trace", b"\xff"), ("trace", None), ("__dlq.errors.seal", b"own")]
    await append(nodes, queue.name, (b"\x00\xff", b"v" * 2_000, headers), (b"", None, []))
    await queue.acknowledge("reject", originals := await queue.acquire(**WAIT))
    await queue.described(dead_count=2)
    expire_all(queue)
    assert "needs --resend" in (await group("retry", queue.name))[1]
    assert "trimmed on purpose come back" in (await group("retry", queue.name, "--resend"))[1]
    for count in 2, 0:
        expected = f"Retrying: 0 dead letters. Resent: {count}. Still waiting: 0."
        assert await group("retry", queue.name, "--resend", "-y") == (0, expected)
    copies = await queue.acquire(**WAIT)
    for part in "key", "value", "headers":
        assert [job[part] for job in copies] == [job[part] for job in originals]


async def test_q6_a_forged_copy_with_a_genuine_seal_is_not_resent_and_neither_is_a_duplicate(nodes, group):
    queue = await failed_queue(nodes, {"a0": "x"})
    (letter,) = await queue.dead_letters()
    added = [(header["name"], base64.b64decode(header["value"])) for header in letter["headers"]]
    forged = (b"a", b"other", added), (b"b", b"a0", added), (b"a", b"a0", [("task", b"other"), *added])
    await append(nodes, f"dlq.{queue.name}", *forged, (b"a", b"a0", added))
    expire_all(queue)
    code, printed = await group("retry", queue.name, 1, 2, 3, "--resend", "-y")
    assert code == 1
    assert printed.count("does not match its seal") == 3
    assert "Resent: 1." in (await group("retry", queue.name, 0, 4, "--resend", "-y"))[1]
    assert values(await queue.acquire(**WAIT)) == ["a0"]


@pytest.mark.parametrize(
    ("settings", "problem"),
    [
        ({"topic": {"cleanup_policy": "compact,delete"}}, "is compacted"),
        ({"errors_deadletterqueue_copy_record_enable": "false"}, "is missing"),
        ({}, "damaged"),
    ],
)
async def test_q6_only_the_whole_copy_of_an_expired_record_is_resent(nodes, group, monkeypatch, settings, problem):
    async def damaged(*_):
        raise DamagedRangeError("the log", offset=0, next_offset=1)

    queue = await failed_queue(nodes, {"a0": "x"}, **settings)
    if settings:
        expire_all(queue)
    else:
        monkeypatch.setattr(JobReader, "_fetch", damaged)
    assert problem in (await group("retry", queue.name, "--resend", "-y"))[1]
    await queue.described(dead_count=1, lag=0)
