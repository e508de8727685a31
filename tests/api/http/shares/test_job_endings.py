"""A job's state is true or `unknown` (Q11), and no retry or replay runs a job that was cancelled by reference (Q2)."""

import json
from unittest.mock import Mock

import pytest
import pytest_asyncio

from broker.groups.share import cancels, endings
from broker.groups.share.state import SharedPartition
from broker.shares.letter_book import LetterBook
from cli.backups.state_restore import queue_restores
from tests.api.http.harness.job_refs import cancel, declared, found, hand_over, schedule, states
from tests.api.http.harness.queues import retry, run_command, values, write_transaction
from tests.api.http.harness.real_groups import C, group_cluster

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.ci]
HOUR_MS = 3_600_000
WAIT = {"timeout": 60_000}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory):
    settings = ["broker.session.timeout.ms=60000", "replica.fetch.wait.max.ms=20"]
    async with group_cluster(tmp_path_factory.mktemp("endings"), size=3, replicas=1, settings=settings) as api:
        yield api


@pytest.fixture(autouse=True)
def workers_leave_at_once(monkeypatch):
    monkeypatch.setattr("broker.groups.share.group.HTTP_IDLE_MS", 0)


async def work(queue, *verdicts):
    """Give the next jobs these verdicts. A released job waits for an hour."""
    for verdict in verdicts:
        delay = {"delay_ms": HOUR_MS} if verdict == "release" else {}
        await queue.acknowledge(verdict, await queue.acquire(1, **WAIT), **delay)
    await queue.described(dying_count=0)


async def seek(queue, **body):
    answer = await queue.api("POST", f"{queue.path}/offsets:reset", json=body)
    assert answer.status == 200, answer
    return answer.body["data"][0]


async def trim(queue, offset):
    path = f"{C}/topics/{queue.name}/partitions/0/records:trim"
    assert (await queue.api("POST", path, json={"before_offset": offset})).status == 200


def coordinated(queue):
    node = queue.api.cluster.members[queue.api.coordinator(queue.name)].node
    return node.shares.coordinator.group(queue.name)


def stored(queue):
    return coordinated(queue).state_of(SharedPartition(queue.topic.topic_id, 0))


async def test_q11_only_a_success_is_finished_also_at_the_next_leader(nodes, capfd):
    queue, refs = await declared(nodes, *"abcdefg", replicas=2)
    await work(queue, "accept", "reject", "reject", "reject", "release")
    await retry(queue, 0)
    await work(queue, "accept")
    await retry(queue, 1, discard=True)
    await seek(queue, offset=6)
    await hand_over(queue, capfd)

    expected = ["finished", "finished", "discarded", "dead", "discarded", "discarded", "waiting"]
    assert await states(queue, refs) == expected
    assert [(await queue.job(offset))["state"] for offset in range(7)] == expected
    assert await cancel(queue, refs[2]) == "discarded"
    await retry(queue, discard=True)
    assert await states(queue, refs[3:4]) == ["discarded"]

    await seek(queue, offset=3)
    await work(queue, "accept", "accept")
    assert await states(queue, refs[2:6]) == ["discarded", "finished", "finished", "waiting"]


async def test_q11_a_job_that_may_have_succeeded_before_a_replay_or_in_a_deleted_queue_is_not_discarded(nodes):
    queue, refs = await declared(nodes, *"abcd")
    await work(queue, "reject", "accept", "reject")
    await seek(queue, offset=1)
    await seek(queue, to="latest")
    assert await states(queue, refs) == ["dead", "unknown", "dead", "discarded"]
    await retry(queue)
    await work(queue, "accept", "accept")
    assert await states(queue, refs) == ["finished", "unknown", "finished", "discarded"]

    assert (await nodes("DELETE", queue.path)).status < 300
    await queue.configure(share_auto_offset_reset="latest")
    assert await queue.acquire() == []
    assert await states(queue, refs) == ["unknown"] * 4


async def test_q11_a_job_that_is_dropped_without_a_letter_is_discarded(nodes):
    queue, refs = await declared(nodes, "a", errors_deadletterqueue_topic_name="")
    await work(queue, "reject")
    job = await found(queue, refs[0])
    assert (job["state"], "dropped" in job["note"]) == ("discarded", True)


async def test_q11_only_further_failures_make_older_jobs_unknown(nodes, monkeypatch):
    monkeypatch.setattr(endings, "ENDINGS_MAX", 1)
    queue, refs = await declared(nodes, *"abc")
    await work(queue, "accept", "reject", "accept")
    for _ in range(2):
        await write_transaction(queue, 1, commits=True)
        await work(queue, "accept")
    assert await states(queue, refs) == ["finished", "dead", "finished"]

    await queue.produce("fails")
    await work(queue, "reject")
    assert await states(queue, refs) == ["unknown", "dead", "finished"]
    await retry(queue, discard=True)
    assert await states(queue, refs) == ["unknown", "unknown", "finished"]
    assert (await queue.job(0))["state"] == "ended"


async def test_q11_a_restored_queue_does_not_know_how_its_jobs_have_ended(nodes):
    queue, refs = await declared(nodes, *"abcd")
    await work(queue, "accept", "reject")
    await retry(queue, discard=True)
    (position,) = coordinated(queue).copies()
    assert await cancel(queue, refs[2]) == "cancelled"
    (call,) = queue_restores(queue.name, [(position, 4)])
    assert (await nodes("POST", f"{queue.path}/offsets:restore", json=json.loads(call.body))).status < 300

    await work(queue, "accept")
    assert await states(queue, refs) == ["unknown", "unknown", "finished", "finished"]
    assert [(await found(queue, ref))["is_cancelled"] for ref in refs[2:]] == [True, False]


async def test_q2_a_restored_queue_knows_the_letters_that_have_outlasted_a_replay(nodes):
    queue, refs = await declared(nodes, "dead", "succeeds")
    await work(queue, "reject", "reject")
    await seek(queue, offset=1)
    await work(queue, "accept")
    assert await states(queue, refs) == ["dead", "finished"]
    (position,) = coordinated(queue).copies()
    (call,) = queue_restores(queue.name, [(position, 2)])
    assert (await nodes("POST", f"{queue.path}/offsets:restore", json=json.loads(call.body))).status < 300

    assert await queue.acquire() == []
    assert await states(queue, refs) == ["dead", "unknown"]
    assert (await retry(queue))["dead_count"] == 1
    assert values(await queue.acquire(**WAIT)) == ["dead"]


@pytest.mark.parametrize("is_remembered", [True, False])
async def test_q2_a_letter_that_outlasts_a_replay_does_not_revive_its_cancelled_job(nodes, monkeypatch, is_remembered):
    monkeypatch.setattr(cancels, "REMEMBERED_MAX", int(is_remembered))
    queue, refs = await declared(nodes, "first", "second")
    await work(queue, "reject", "reject")
    await seek(queue, offset=1)
    assert await cancel(queue, refs[1]) == "cancelled"
    assert await states(queue, refs[1:]) == ["finished" if is_remembered else "unknown"]

    assert (await retry(queue))["dead_count"] == (0 if is_remembered else 1)
    assert values(await queue.acquire(**WAIT)) == ["first"]


@pytest.mark.parametrize("is_trimmed", [False, True])
async def test_q2_only_a_discard_clears_the_letter_of_a_replayed_job_whose_end_is_forgotten(
    nodes, capfd, monkeypatch, is_trimmed
):
    monkeypatch.setattr(cancels, "REMEMBERED_MAX", 0)
    queue, refs = await declared(nodes, "first", "skipped", "cancelled")
    await work(queue, "reject", "reject")
    await seek(queue, offset=1)
    await seek(queue, offset=2)
    assert await cancel(queue, refs[2]) == "cancelled"
    if is_trimmed:
        await trim(queue, 3)

    command = "group", "retry", queue.name
    for options in (["--dry-run"], ["--resend", "-y"]):
        code, output = await run_command(nodes, capfd, *command, *options)
        assert (code, "the queue has forgotten how" in output) == (1, True), output
    await queue.described(dead_count=1)
    for options in (["--dry-run", "--reason", "reject"], ["--dry-run", 1], [1]):
        assert (await run_command(nodes, capfd, *command, "--discard", *options))[0] == 0
    await queue.described(dead_count=0)
    assert values(await queue.acquire(**WAIT)) == ["first"]


async def test_q2_a_letter_that_outlasts_a_replay_is_not_resent_after_a_cancel(nodes, capfd):
    queue, refs = await declared(nodes, "first", "second")
    await work(queue, "reject", "reject")
    await seek(queue, offset=1)
    assert await cancel(queue, refs[1]) == "cancelled"
    await trim(queue, 2)

    assert (await run_command(nodes, capfd, "group", "retry", queue.name, "--resend", "-y"))[0] == 0
    assert values(await queue.acquire(**WAIT)) == ["first"]


async def test_q2_a_replay_keeps_the_cancels_and_counts_those_that_it_has_forgotten(nodes, monkeypatch):
    monkeypatch.setattr(cancels, "REMEMBERED_MAX", 2)
    queue, refs = await declared(nodes, *"abcde")
    for ref in refs[0], refs[2], refs[3]:
        assert await cancel(queue, ref) == "cancelled"
    await work(queue, "accept", "accept")
    assert await states(queue, refs) == ["unknown", *["finished"] * 4]

    assert (await seek(queue, to="earliest", dry_run=True))["cancelled_count"] == 1
    row = await seek(queue, offset=1)
    assert (row["replayed_count"], row["cancelled_count"]) == (2, 0)
    assert values(await queue.acquire(**WAIT)) == ["b", "e"]


async def test_q2_a_script_needs_y_for_a_replay_of_a_forgotten_cancel(nodes, capfd, monkeypatch):
    monkeypatch.setattr(cancels, "REMEMBERED_MAX", 1)
    queue, refs = await declared(nodes, *"abc")
    replay = "group", "seek", queue.name, "--to", "start"
    await cancel(queue, refs[0])
    assert (await run_command(nodes, capfd, *replay))[0] == 0

    await cancel(queue, refs[1])
    code, output = await run_command(nodes, capfd, *replay)
    assert (code != 0, "This runs up to 1 cancelled job" in output) == (True, True)
    await queue.described(lag=1)
    assert (await run_command(nodes, capfd, *replay, "-y"))[0] == 0
    assert values(await queue.acquire(**WAIT)) == ["a", "c"]


async def confirmations(queue, **body):
    change = {"method": "POST", "path": f"{queue.path}/offsets:reset", "body": body}
    preview = (await queue.api("POST", f"{C}/changes:preview", json={"changes": [change]}, node=2)).body
    assert preview["invalid"] == []
    return [each["counts"] for each in preview["consequences"] if each["needs_confirmation"]]


async def test_q2_the_judge_finds_the_forgotten_cancels_of_a_replay_in_any_form(nodes, monkeypatch):
    monkeypatch.setattr("api.http.previews.usage.COUNTING_S", 60)  # for a busy machine
    monkeypatch.setattr(cancels, "REMEMBERED_MAX", 1)
    queue, refs = await declared(nodes, *"abc")
    await work(queue, "accept")
    await cancel(queue, refs[1])
    assert await confirmations(queue, to="earliest") == []

    await cancel(queue, refs[2])
    row = {"topic_name": queue.name, "partition_id": 0, "offset": 0, "skipped_count": 0, "replayed_count": 2}
    for body in ({"to": "earliest"}, {"offset": 1}, {"shift": -2}, {"timestamp": 0}, {"offsets": [row]}):
        assert await confirmations(queue, **body) == [{"cancelled_jobs": 1}], body
    for body in ({"offset": 2}, {"offset": 0, "is_replay": False}, {"to": "latest"}):
        assert await confirmations(queue, **body) == [], body
    await trim(queue, 2)
    assert await confirmations(queue, to="earliest") == []


async def test_q11_a_resent_job_is_unknown_from_before_its_copy_is_written(nodes, capfd, monkeypatch):
    queue, refs = await declared(nodes, "interrupted", "resent")
    await work(queue, "reject", "reject")
    await trim(queue, 2)
    resend = "group", "retry", queue.name, "--resend", "-y"
    assert (await run_command(nodes, capfd, *resend, "--dry-run"))[0] == 0
    assert await states(queue, refs) == ["dead", "dead"]

    assert (await run_command(nodes, capfd, *resend, 1))[0] == 0
    with monkeypatch.context() as interrupted:
        interrupted.setattr(LetterBook, "can_remove", Mock(side_effect=[True, False]))  # the discard fails
        assert (await run_command(nodes, capfd, *resend, 0))[0] != 0
    await queue.described(lag=2, dead_count=1)
    assert await states(queue, refs) == [await cancel(queue, ref) for ref in refs] == ["unknown", "unknown"]


async def test_the_reference_of_a_scheduled_job_follows_its_resent_copy(nodes, capfd):
    queue, _ = await declared(nodes)
    ref = await schedule(queue, "dies", delay_s=0)
    await work(queue, "reject")
    await trim(queue, 1)
    assert (await run_command(nodes, capfd, "group", "retry", queue.name, "--resend", "-y"))[0] == 0
    assert (await states(queue, [ref]), await cancel(queue, ref)) == (["waiting"], "cancelled")


async def test_q2_a_cancel_is_unknown_while_the_job_can_be_resent_and_then_ends_all_copies(nodes, capfd, monkeypatch):
    queue, _ = await declared(nodes)
    ref = await schedule(queue, "dies", delay_s=0)
    await work(queue, "reject")
    await trim(queue, 1)
    resend = "group", "retry", queue.name, "--resend", "-y"
    with monkeypatch.context() as interrupted:
        interrupted.setattr(LetterBook, "can_remove", Mock(side_effect=[True, False]))  # the discard fails
        assert (await run_command(nodes, capfd, *resend))[0] != 0
    assert await states(queue, [ref]) == ["waiting"]
    assert (await cancel(queue, ref), await states(queue, [ref])) == ("unknown", ["unknown"])
    await queue.described(lag=0, dead_count=1)

    assert (await run_command(nodes, capfd, *resend))[0] == 0
    assert (await states(queue, [ref]), await cancel(queue, ref)) == (["waiting"], "cancelled")
    await queue.described(lag=0, cancelled_count=2)
