"""A compacted dead-letter queue is reported, and a letter that can't be written or resent holds up no other (Q2)."""

import asyncio
from functools import partial

import pytest
import pytest_asyncio

from broker.shares import dead_letters, letter_writer
from cli.client.http_client import HttpClient, NoAnswer, RequestFailure
from kraft_log import Refused
from tests.api.http.harness.queues import HttpQueue, run_command, values
from tests.api.http.harness.real_groups import C, group_cluster
from tests.waiting import until

pytestmark = pytest.mark.asyncio(loop_scope="module")
ADVICE = "-c cleanup.policy=delete -c retention.ms=-1 -c retention.bytes=-1"
TAKES_LETTERS = "errors.deadletterqueue.group.enable=true"
WARNING = "is compacted, so dead letters with the same key replace each other"


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory):
    """A node on which topics are compacted by default."""
    settings = ["broker.session.timeout.ms=60000", "log.cleanup.policy=compact"]
    async with group_cluster(tmp_path_factory.mktemp("refused"), size=1, settings=settings) as api:
        yield api


@pytest.fixture
def kraft(nodes, capfd, monkeypatch):
    monkeypatch.setattr(letter_writer, "COPY_PAUSE_S", 0.02)
    return partial(run_command, nodes, capfd)


async def health_about(api, topic):
    health = (await api("GET", f"{C}/health")).body
    return [text for text in health["reasons"] + health["notices"] if f"{topic} " in text]


async def taken_jobs(api, *jobs):
    """Return a queue and its acquired jobs. A job's first letter is its key, and `-` stands for no key."""
    queue = await HttpQueue(api).create(topic={"cleanup_policy": "delete"})
    await queue.produce_keyed(*jobs)
    return queue, await queue.acquire(len(jobs), timeout=30_000, lock_ms=60_000)


async def failed_queue(api, *jobs):
    queue, taken = await taken_jobs(api, *jobs)
    await queue.acknowledge("reject", taken)
    await queue.described(dead_count=len(jobs))
    return queue


async def trim(api, topic, offset):
    answer = await api("POST", f"{C}/topics/{topic}/partitions/0/records:trim", json={"before_offset": offset})
    assert answer.status == 200, answer


async def test_health_has_a_notice_while_the_default_compacts_a_dead_letter_queue(nodes, kraft):
    _, said = await kraft("topic", "create", "dlq.default", "-c", TAKES_LETTERS)
    (notice,) = await health_about(nodes, "dlq.default")
    assert WARNING in notice
    assert f"`kraft topic config dlq.default {ADVICE}`" in notice
    assert "dead letters with the same key will replace each other" in said
    assert f"`kraft topic config dlq.default {ADVICE}`" in said
    assert "Warning" not in (await kraft("topic", "config", "dlq.default", *ADVICE.split()))[1]
    assert await health_about(nodes, "dlq.default") == []


async def test_the_commands_warn_when_a_setting_makes_a_compacted_topic_a_dead_letter_queue_or_the_reverse(
    nodes, kraft
):
    assert "Warning" not in (await kraft("topic", "create", "dlq.first", "dlq.second"))[1]
    assert await health_about(nodes, "dlq.first") == []
    _, said = await kraft("group", "config", "g", "-c", "errors.deadletterqueue.topic.name=dlq.first")
    assert "Topic dlq.first is compacted" in said
    assert len(await health_about(nodes, "dlq.first")) == 1
    assert "replace each other" in (await kraft("topic", "config", "dlq.second", "-c", TAKES_LETTERS))[1]
    for name in ("dlq.first", "dlq.second"):
        await kraft("topic", "config", name, *ADVICE.split())
        _, said = await kraft("topic", "config", name, "-d", "cleanup.policy")
        assert f"In topic {name}, dead letters with the same key will replace each other" in said
        await kraft("topic", "delete", name, "-y")


@pytest.mark.parametrize("sender_knows", [True, False], ids=["current image", "old image"])
async def test_q2_a_job_without_a_key_stays_dying_until_the_advice_is_followed(nodes, kraft, monkeypatch, sender_knows):
    if not sender_knows:
        monkeypatch.setattr(letter_writer, "compacted_config", lambda *_: None)
    queue, jobs = await taken_jobs(nodes, "-0", "a1")
    topic = f"dlq.{queue.name}"
    await kraft("topic", "config", topic, "-c", "cleanup.policy=compact", "-y")
    await queue.acknowledge("reject", jobs[:1])
    await until(lambda: queue.at_leader().letter_writer.failure)
    assert f"`kraft topic config {topic} {ADVICE}`" in queue.at_leader().letter_writer.failure
    await queue.described(dying_count=1, dead_count=0)
    await kraft("topic", "config", topic, *ADVICE.split())
    await queue.described(dying_count=0, dead_count=1, dropped_count=0)
    assert values(await queue.dead_letters()) == ["-0"]
    await until(lambda: queue.at_leader().letter_writer.failure is None)


async def test_jobs_without_a_key_hold_up_no_other_letter_and_cost_no_work_while_they_wait(nodes, kraft, monkeypatch):
    monkeypatch.setattr(letter_writer, "LETTERS_MAX", 2)
    queue, jobs = await taken_jobs(nodes, "-0", "-1", "-2", "a3", "-4", "b5", "c6", "-7", "d8")
    topic = f"dlq.{queue.name}"
    await kraft("topic", "config", topic, "-c", "cleanup.policy=compact", "-y")
    monkeypatch.setattr(letter_writer, "COPY_PAUSE_S", 3600)  # a new letter must not wait for the next attempt
    built = []
    monkeypatch.setattr(letter_writer, "is_refused", lambda *given: built.append(1) or dead_letters.is_refused(*given))
    for some, dead_count in ((jobs[:6], 2), (jobs[6:8], 3), (jobs[8:], 4)):
        await queue.acknowledge("reject", some)
        await queue.described(dead_count=dead_count)
    assert values(await queue.dead_letters()) == ["a3", "b5", "c6", "d8"]
    await queue.described(dying_count=5)
    assert len(built) == len(jobs)
    assert len(queue.at_leader().letters.waiting) == 1, "Q5: refused letters take no numbers, and so leave no gaps"
    await kraft("topic", "delete", queue.name, topic, "-y")


async def test_q6_a_retry_says_how_many_letters_are_missing_and_keeps_counting_them(nodes, kraft):
    queue = await failed_queue(nodes, "a0", "a1", "a2")
    await trim(nodes, f"dlq.{queue.name}", 2)
    assert "Missing: 2 dead letters." in (await kraft("group", "retry", queue.name, "--dry-run"))[1]
    for retried in ("1 dead letter", "0 dead letters"):
        code, said = await kraft("group", "retry", queue.name, "-y")
        assert (code, f"Retrying: {retried}. Still waiting: 0. Missing: 2 dead letters." in said) == (0, True), said
    await queue.described(dead_count=2)


async def test_a_retry_does_not_call_a_new_letter_missing_nor_any_letter_after_a_failed_read(nodes, kraft, monkeypatch):
    queue, jobs = await taken_jobs(nodes, "a0", "a1")
    await queue.acknowledge("reject", jobs[:1])
    await queue.described(dead_count=1)
    loop = asyncio.get_running_loop()

    async def fail_second_job():
        await queue.acknowledge("reject", jobs[1:])
        await queue.described(dead_count=2)

    def fail_read(*_):
        raise NoAnswer("no response")

    with monkeypatch.context() as patch:
        # The question comes after the command has chosen its letters.
        patch.setattr(
            "cli.jobs.retry._confirm_retry",
            lambda *_, **__: asyncio.run_coroutine_threadsafe(fail_second_job(), loop).result(),
        )
        assert await kraft("group", "retry", queue.name) == (0, "Retrying: 1 dead letter. Still waiting: 1.")
    await trim(nodes, f"dlq.{queue.name}", 2)
    monkeypatch.setattr("cli.jobs.retry._pages", fail_read)
    assert (await kraft("group", "retry", queue.name, "-y"))[1].endswith("Retrying: 0 dead letters. Still waiting: 1.")


async def test_a_resend_names_and_keeps_the_letters_that_it_cannot_send_and_sends_the_others(nodes, kraft):
    too_large_for_http = "a" + "0" * (13 << 20)
    queue = await HttpQueue(nodes).create(topic={"cleanup_policy": "delete", "max_message_bytes": str(16 << 20)})
    for job in (too_large_for_http, "b" * 3000, "c2"):
        await queue.produce_keyed(job)
        await queue.acknowledge("reject", await queue.acquire(timeout=30_000, lock_ms=60_000))
    await queue.described(dead_count=3)
    await trim(nodes, queue.name, 3)
    await kraft("topic", "config", queue.name, "-c", "max.message.bytes=2000")
    code, said = await kraft("group", "retry", queue.name, "--resend", "-y")
    assert (code, "Resent: 1. Still waiting: 2." in said) == (1, True), said
    _, first, second = said.split(f" {queue.name} 0 ")
    assert ("http.body.max.bytes" in first, "max.message.bytes" in second) == (True, True)
    assert values(await queue.acquire(timeout=30_000)) == ["c2"]


@pytest.mark.parametrize(
    ("failure", "exit_code", "text", "waiting_count"),
    [
        (NoAnswer("no response"), 5, "Resent: 1. Stopped at dead letter 1.", 2),
        (RequestFailure(Refused("not allowed", 403)), 6, "its copy can't be sent: not allowed", 1),
    ],
    ids=["no cluster", "no permission"],
)
async def test_a_resend_names_the_letter_whose_request_fails_and_stops_only_without_a_cluster(
    nodes, kraft, monkeypatch, failure, exit_code, text, waiting_count
):
    queue = await failed_queue(nodes, "a0", "a1", "a2")
    await trim(nodes, queue.name, 3)
    ask = HttpClient.ask

    def fail_second_read(client, call, **options):
        if "offset=1" in call.target:
            raise failure
        return ask(client, call, **options)

    monkeypatch.setattr(HttpClient, "ask", fail_second_read)
    code, said = await kraft("group", "retry", queue.name, "--resend", "-y")
    assert (code, text in said) == (exit_code, True), said
    await queue.described(dead_count=waiting_count)


async def test_a_letter_that_a_client_has_written_does_not_hide_a_missing_one(nodes, kraft):
    queue = await failed_queue(nodes, "a0")
    topic = f"dlq.{queue.name}"
    (letter,) = await queue.dead_letters()
    headers = [header for header in letter["headers"] if header["name"] != "__dlq.errors.seal"]
    assert (await nodes("POST", f"{C}/topics/{topic}/records", json={"headers": headers})).status == 200
    await trim(nodes, topic, 1)
    assert "Still waiting: 0. Missing: 1 dead letter." in (await kraft("group", "retry", queue.name, "-y"))[1]


async def test_q2_a_queue_with_a_refused_letter_counts_as_writing_while_it_has_other_letters(nodes, kraft, monkeypatch):
    """Otherwise a trim would not wait for those letters, and a draining worker would leave before their keys' jobs."""
    queue, jobs = await taken_jobs(nodes, "-0", "a1")
    await kraft("topic", "config", f"dlq.{queue.name}", "-c", "cleanup.policy=compact")
    await queue.acknowledge("reject", jobs[:1])
    writer = queue.at_leader().letter_writer
    await until(lambda: writer.failure)
    seen = []

    async def send_letters(*given):
        seen.append((writer.failure, writer.obstacle is not None))
        await dead_letters.send_letters(*given)

    monkeypatch.setattr(letter_writer, "send_letters", send_letters)
    await queue.acknowledge("reject", jobs[1:])
    await queue.described(dead_count=1, dying_count=1)
    assert seen == [(None, True)]
    assert writer.failure is not None
