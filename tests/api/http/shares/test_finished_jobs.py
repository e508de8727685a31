"""`retention.queue` deletes the jobs that a queue has finished, and no job that may still run (Q10)."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace

import pytest
import pytest_asyncio

from broker.controller.controller_session import ControllerSession
from broker.replication.replica import ACKS_ALL
from broker.shares.admin.letter_review import JobReader
from broker.shares.letter_book import LetterBook
from broker.shares.retention import finished_jobs
from broker.shares.retention.missing_queues import MissingQueues
from broker.shares.state_writer import StateWriter
from tests.api.http.harness import previews
from tests.api.http.harness.queues import HttpQueue, outcome, retry, run_command, values
from tests.api.http.harness.real_groups import C, group_cluster
from tests.waiting import until
from wire import records
from wire.compression import Compression
from wire.errors import ErrorCode, RefusedError
from wire.markers import Marker
from wire.record_batch import build_batch
from wire.records import encode_headers

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory):
    settings = ["broker.session.timeout.ms=60000", "replica.fetch.wait.max.ms=20"]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(finished_jobs, "POLL_INTERVAL_S", 3600)  # the tests decide when a leader trims
        patch.setattr("broker.groups.share.group.HTTP_IDLE_MS", 0)
        async with group_cluster(tmp_path_factory.mktemp("finished"), size=3, replicas=1, settings=settings) as api:
            yield api


async def trimmed_queue(api, *jobs, topic=None, **settings):
    queue = HttpQueue(api)
    return await queue.create(*jobs, topic={"retention_queue": queue.name, **(topic or {})}, **settings)


def leader_of(queue):
    return queue.api.cluster.leader(queue.topic).node


def replica_of(queue):
    return leader_of(queue).replica(queue.topic.topic_id, 0)


async def check(queue, *, is_check=True):
    """Run a retention check, and return where the partition begins."""
    await queue.described()
    await leader_of(queue).shares.leader.finished_jobs.trim_all(is_check=is_check)
    return replica_of(queue).earliest_offset


async def finish(queue, *verdicts):
    for verdict in verdicts:
        await queue.acknowledge(verdict, await queue.acquire(1, timeout=30_000))
    await queue.described(dying_count=0)


async def seek(queue, **target):
    return await queue.api("POST", f"{queue.path}/offsets:reset", json={"topics": [queue.name], **target})


async def hand_over(queue, capfd):
    former = leader_of(queue)
    successor_id = next(one for one in queue.topic.partitions[0].replicas if one != former.broker_id)
    words = "partition", "transfer-leader", f"{queue.name}-0", "--to", successor_id
    assert (await run_command(queue.api, capfd, *words))[0] == 0
    await until(lambda: leader_of(queue) is not former and replica_of(queue).knows_high_watermark)


async def test_q10_all_replicas_lose_the_jobs_before_the_first_unfinished_one_at_a_retention_check(nodes):
    queue = await trimmed_queue(nodes, *"abcde", replicas=3, share_retry_delays_ms=3_600_000)
    await finish(queue, "accept", "accept", "release", "accept")
    assert await check(queue, is_check=False) == 0
    assert await check(queue) == 2
    logs = [node.replica(queue.topic.topic_id, 0).log for node in nodes.cluster.running_nodes]
    await until(lambda: all(log.log_start_offset == 2 for log in logs))
    assert values(await queue.acquire()) == ["e"]
    await queue.described(expired_count=0, delayed_count=1)


async def test_another_queue_of_the_topic_deletes_nothing_and_counts_the_jobs_that_it_loses(nodes):
    queue = await trimmed_queue(nodes, *"abc")
    other = HttpQueue(nodes)
    await other.acknowledge("accept", await other.acquire(1, topics=[queue.name], timeout=30_000))
    await leader_of(queue).shares.leader.finished_jobs.trim_all(is_check=True)
    assert replica_of(queue).earliest_offset == 0
    await finish(queue, "accept", "accept", "accept")
    assert await check(queue) == 3
    await other.described(expired_count=2, expired_count_min=2)


async def test_q10_a_job_that_waits_for_its_key_stays(nodes):
    queue = await trimmed_queue(nodes, share_order="key")
    await queue.produce_keyed("a1", "a2", "b1")
    await queue.acknowledge("accept", await queue.acquire(timeout=30_000))
    assert await check(queue) == 1
    assert values(await queue.acquire(timeout=30_000)) == ["a2"]


async def test_the_records_of_an_open_transaction_stay_even_if_the_queue_has_finished_them(nodes):
    queue = await trimmed_queue(nodes, "a", share_isolation_level="read_uncommitted")
    stamp = {"producer_id": 7, "producer_epoch": 0, "base_sequence": 0, "is_transactional": True}
    replica = replica_of(queue)
    replica.append_now(build_batch([(None, b"t", (), 1)], **stamp), acks=ACKS_ALL, in_transaction=True)
    await finish(queue, "accept", "accept")
    assert await check(queue) == 1
    replica.append_marker(Marker(7, 0, commits=True, coordinator_epoch=0))
    await queue.described(lag=0)
    await until(lambda: replica.log.last_stable_offset == 3)
    assert await check(queue) == 3


async def test_a_new_or_deleted_queue_begins_at_the_oldest_record_whatever_its_settings_say(nodes):
    queue = await trimmed_queue(nodes, *"abc", share_auto_offset_reset="latest")
    await finish(queue, "accept")
    assert await check(queue) == 1
    await finish(queue, "accept")
    assert (await nodes("DELETE", queue.path)).status == 204
    assert values(await queue.acquire(timeout=30_000)) == ["b", "c"]


@pytest.mark.parametrize("topic", [{"cleanup_policy": "compact"}, {"cleanup_policy": ""}, {"retention_queue": "other"}])
async def test_a_topic_that_does_not_delete_or_names_another_queue_keeps_its_jobs(nodes, topic):
    queue = await trimmed_queue(nodes, topic=topic)
    await queue.produce_keyed("a")
    await finish(queue, "accept")
    assert await check(queue) == 0
    assert (await seek(queue, to="earliest")).status == 200


async def test_q6_a_dead_letter_with_a_copy_frees_its_job_and_is_resent(nodes, capfd):
    queue = await trimmed_queue(nodes, *"ab")
    await finish(queue, "reject", "accept")
    assert await check(queue) == 2
    code, output = await run_command(nodes, capfd, "group", "retry", queue.name, "-y")
    assert (code, "needs --resend" in output) == (1, True), output
    assert (await run_command(nodes, capfd, "group", "retry", queue.name, "--resend", "-y"))[0] == 0
    assert values(await queue.acquire(timeout=30_000)) == ["a"]


@pytest.mark.parametrize("cause", ["no copy", "compacted", "no seal"])
async def test_q10_a_dead_letter_that_could_not_be_resent_keeps_its_job_until_it_is_cleared(nodes, monkeypatch, cause):
    queue = await trimmed_queue(nodes, topic={"cleanup_policy": "compact,delete"} if cause == "compacted" else None)
    await queue.produce_keyed(*"abcd")
    await queue.configure(errors_deadletterqueue_copy_record_enable=cause != "no copy")
    with monkeypatch.context() as patch:
        if cause == "no seal":
            patch.setattr(LetterBook, "begin_sealing", lambda *_: False)
        await finish(queue, "accept", "reject")
    await queue.configure(errors_deadletterqueue_copy_record_enable=True)
    await finish(queue, "reject", "accept")
    assert await check(queue) == (0 if cause == "no seal" else 1)
    assert (await retry(queue, 0))["cleared_count"] == 1
    await finish(queue, "accept")
    assert await check(queue) in ((1, 2) if cause == "compacted" else (4,))  # the letter of offset 2 still waits


async def test_q10_nothing_is_deleted_while_the_state_cannot_be_stored(nodes, monkeypatch):
    queue = await trimmed_queue(nodes, *"ab")
    await finish(queue, "accept")

    async def refuse(_):
        raise RefusedError(ErrorCode.COORDINATOR_NOT_AVAILABLE, "down")

    with monkeypatch.context() as patch:
        patch.setattr("broker.shares.state_writer.SAVE_WAIT_S", 0)
        patch.setattr(queue.at_leader().writer, "_save", refuse)
        assert await check(queue) == 0
    assert await check(queue, is_check=False) == 1


async def test_q10_a_seek_or_retry_is_refused_once_a_trim_is_stored_and_the_next_leader_completes_it(
    nodes, monkeypatch, capfd
):
    queue = await trimmed_queue(nodes, *"abc", replicas=2)
    await finish(queue, "reject", "accept")

    async def fail(*_, **__):
        raise RefusedError(ErrorCode.NOT_LEADER_OR_FOLLOWER, "too late")

    with monkeypatch.context() as patch:
        patch.setattr(finished_jobs, "trim", fail)
        assert await check(queue) == 0
    await hand_over(queue, capfd)
    for _ in range(2):  # a seek that is allowed must not forget the trim
        refused = await seek(queue, to="earliest")
        assert (refused.status, "before offset 2" in refused.body["message"]) == (400, True)
        assert outcome(await retry(queue)) == (0, {0: "its record is gone"}, 1)
        assert (await seek(queue, offset=2)).status == 200
    assert await check(queue, is_check=False) == 2
    assert (await seek(queue, to="earliest")).status == 200
    assert values(await queue.acquire(timeout=30_000)) == ["c"]


async def test_q10_a_retry_that_has_read_its_job_before_a_trim_is_refused(nodes, monkeypatch):
    queue, read = await trimmed_queue(nodes, "a"), JobReader.read
    await finish(queue, "reject")

    async def read_and_trim(reader, offset):
        fields = await read(reader, offset)
        assert await check(queue) == 1
        return fields

    monkeypatch.setattr(JobReader, "read", read_and_trim)
    assert outcome(await retry(queue)) == (0, {0: "its record is gone"}, 1)


async def test_q10_a_seek_that_is_stored_before_a_trim_keeps_its_jobs(nodes, monkeypatch):
    queue, write = await trimmed_queue(nodes, *"ab"), StateWriter._write
    await finish(queue, "accept", "accept")
    is_writing, has_moved = asyncio.Event(), asyncio.Event()

    async def write_late(writer, changed):
        is_writing.set()
        await has_moved.wait()
        return await write(writer, changed)

    monkeypatch.setattr(StateWriter, "_write", write_late)
    checking = asyncio.create_task(check(queue))
    await is_writing.wait()
    assert (await seek(queue, to="earliest")).status == 200
    has_moved.set()
    assert await checking == 0
    assert values(await queue.acquire(timeout=30_000)) == ["a", "b"]


async def test_the_commands_warn_before_the_setting_or_a_seek_deletes_records_and_name_the_other_groups(nodes, capfd):
    queue = await HttpQueue(nodes).create(*"abcde")
    configure = "topic", "config", queue.name, "-c", f"retention.queue={queue.name}"
    await finish(queue, "accept", "accept")
    assert "will go" not in (await run_command(nodes, capfd, "group", "seek", queue.name, "--by", 1))[1]
    await run_command(nodes, capfd, "group", "seek", queue.name, "--by", 1, "-y")
    await nodes.commit(f"{queue.name}-audit", {(queue.name, 0): 1})
    code, output = await run_command(nodes, capfd, *configure)
    assert (code, "About 3 records will go" in output, f"them: {queue.name}-audit." in output) == (0, True, True)
    assert "Warning" not in (await run_command(nodes, capfd, *configure))[1]
    assert "will go" not in (await run_command(nodes, capfd, "group", "seek", queue.name, "--by", -1))[1]
    code, output = await run_command(nodes, capfd, "group", "seek", queue.name, "--to", "end")
    assert (code, "About 5 records will go" in output, f"them: {queue.name}-audit." in output) == (1, True, True)


async def test_q10_jobs_that_wait_behind_an_urgent_topic_stay(nodes):
    queue = await trimmed_queue(nodes, "usual")
    urgent = await HttpQueue(nodes).create("urgent", topic={"retention_queue": queue.name})
    await queue.configure(share_urgent_topics=urgent.name)
    await nodes("PUT", queue.path, json={"topics": [queue.name, urgent.name]})
    await queue.described(lag=2)
    await queue.acknowledge("accept", await queue.acquire(1, topics=[queue.name, urgent.name], timeout=30_000))
    await leader_of(urgent).shares.leader.finished_jobs.trim_all(is_check=True)
    assert (replica_of(urgent).earliest_offset, await check(queue)) == (1, 0)


ODD_JOBS = {
    "larger than its topic allows without compression": (b"x" * 5_000, ()),
    "too large for an HTTP body": (b"x" * 2_000, ()),
    "a header name that is not UTF-8": (b"x", [("name?", b"")]),
    "a header that looks renamed": (b"x", [("__dlq.original.topic", b"")]),
}


@pytest.mark.parametrize("oddity", ODD_JOBS)
async def test_q10_a_dead_letter_whose_copy_would_be_refused_keeps_its_job(nodes, monkeypatch, oddity):
    queue, (value, headers) = await trimmed_queue(nodes, topic={"max_message_bytes": "4000"}), ODD_JOBS[oddity]
    with monkeypatch.context() as patch:
        patch.setattr(records, "encode_headers", lambda given: encode_headers(given).replace(b"?", b"\xff"))
        batch = build_batch([(None, value, headers, 1)], compression=Compression.GZIP)
    await replica_of(queue).append(batch, acks=ACKS_ALL, timeout_ms=60_000)
    if "HTTP" in oddity:
        node = leader_of(queue)
        monkeypatch.setattr(node, "config", replace(node.config, http_body_max_bytes=2_500))
    await queue.acknowledge("reject", await queue.acquire(1, timeout=30_000))
    await queue.described(dead_count=1)
    assert await check(queue) == 0
    assert (await retry(queue, 0))["cleared_count"] == 1


async def test_q10_the_largest_job_that_a_dead_letter_frees_is_resent(nodes, capfd):
    queue = await trimmed_queue(nodes, topic={"max_message_bytes": "4000"})
    jobs = [(None, b"x" * size, [("é", None)], 1) for size in range(3_920, 3_930)]
    await replica_of(queue).append(build_batch(jobs, compression=Compression.GZIP), acks=ACKS_ALL, timeout_ms=60_000)
    await queue.acknowledge("reject", await queue.acquire(timeout=30_000))
    await queue.described(dead_count=10)
    assert 0 < await check(queue) < 10
    assert (await run_command(nodes, capfd, "group", "retry", queue.name, "--resend", "-y"))[0] == 0
    assert len(await queue.acquire(timeout=30_000)) == 10


async def test_s21_a_leader_whose_metadata_may_be_stale_decides_no_trim(nodes, monkeypatch):
    queue = await trimmed_queue(nodes, *"ab")
    await finish(queue, "accept")
    with monkeypatch.context() as patch:
        patch.setattr(ControllerSession, "is_up_to_date", lambda *_: False)
        await leader_of(queue).shares.leader.finished_jobs.trim_all(is_check=True)
    assert await check(queue, is_check=False) == 0
    assert await check(queue) == 1


async def notices_of(queue):
    await leader_of(queue).shares.leader.sweep()
    return [notice for notice in leader_of(queue).health().notices if f"of queue {queue.name} " in notice]


@pytest.mark.sampled(1)
@pytest.mark.parametrize("has_seal", [True, False])
async def test_health_names_dead_letters_that_hold_back_finished_jobs_and_its_remedy_works(
    nodes, monkeypatch, capfd, has_seal
):
    monkeypatch.setattr(finished_jobs, "NOTICES_MAX", 100)  # the other tests leave such queues
    queue = await trimmed_queue(nodes, *"abc", errors_deadletterqueue_copy_record_enable=False)
    with monkeypatch.context() as patch:
        if not has_seal:
            patch.setattr(LetterBook, "begin_sealing", lambda *_: False)
        await finish(queue, "reject")
    await nodes("POST", f"{C}/topics/{queue.name}/partitions/0/records:trim", json={"before_offset": 1})
    assert await notices_of(queue) == []
    await finish(queue, "accept", "accept")
    (notice,) = await notices_of(queue)
    assert f"2 finished jobs of topic {queue.name}" in notice
    for command in notice.split("`")[1::2]:
        await run_command(nodes, capfd, *command.split()[1:], "-y")
    assert await notices_of(queue) == []
    assert await check(queue) == 3


async def test_a_dead_letter_with_a_copy_is_no_notice_and_is_counted_before_its_queue_is_deleted(nodes, capfd):
    queue = await trimmed_queue(nodes, *"ab")
    await finish(queue, "reject", "accept")
    assert await notices_of(queue) == []
    assert await check(queue) == 2
    _, output = await run_command(nodes, capfd, "group", "delete", queue.name)
    assert "has 1 dead letter, which can't be retried or resent" in output


async def test_health_names_a_topic_with_records_whose_queue_is_missing_for_an_hour(nodes, monkeypatch):
    queue = await trimmed_queue(nodes)
    node = leader_of(queue)
    clock = SimpleNamespace()
    with_own_clock = SimpleNamespace(clock=clock, image=node.image, replicas=lambda: [replica_of(queue)])
    monkeypatch.setattr(node.shares, "_missing_queues", MissingQueues(with_own_clock, node.shares._is_open))

    def is_named(*, minute):
        clock.monotonic_ms = lambda: minute * 60_000
        return any(f"topic {queue.name} keeps its records" in notice for notice in node.health().notices)

    assert [is_named(minute=0), is_named(minute=99)] == [False, False]
    await queue.produce("a")
    assert [is_named(minute=100), is_named(minute=159), is_named(minute=160)] == [False, False, True]
    await queue.acquire(timeout=30_000)
    assert not is_named(minute=161)


@pytest.mark.ci
async def test_the_setting_warns_of_a_queue_that_is_missing_or_has_no_dead_letters(nodes, capfd):
    queue = await HttpQueue(nodes).create("a", errors_deadletterqueue_topic_name="")
    await queue.acquire(timeout=30_000)

    async def name_queue(action, topic, group):
        return (await run_command(nodes, capfd, "topic", action, topic, "-c", f"retention.queue={group}"))[1]

    advice = "has no dead-letter queue, so its failed jobs will be deleted too. To keep them, set the group's errors."
    assert advice in await name_queue("config", queue.name, queue.name)
    assert advice in await name_queue("create", f"{queue.name}-new", queue.name)
    assert "There is no queue sendrs" in await name_queue("config", queue.name, "sendrs")
    await queue.configure(errors_deadletterqueue_topic_name="dlq.any")
    assert "failed jobs" not in await name_queue("config", queue.name, queue.name)


async def test_the_setting_warns_that_it_deletes_nothing_from_a_topic_that_is_only_compacted(nodes, capfd):
    async def warns(action, *options):
        errors = (await run_command(nodes, capfd, "topic", action, "compacted-jobs", "-y", *options))[1]
        return "deletes no finished jobs of topic compacted-jobs while its cleanup.policy lacks delete" in errors

    assert await warns("create", "-c", "cleanup.policy=compact", "-c", "retention.queue=workers")
    assert not await warns("config", "-d", "retention.queue")
    assert await warns("config", "-c", "retention.queue=workers")
    assert not await warns("config", "-c", "cleanup.policy=compact,delete")
    assert await warns("config", "-c", "cleanup.policy=compact")
    assert not await warns("config", "-d", "cleanup.policy")


async def test_every_node_counts_the_jobs_that_a_trim_would_delete_or_says_that_it_could_not(nodes, monkeypatch):
    monkeypatch.setattr("api.http.previews.usage.COUNTING_S", 60)
    queue = await HttpQueue(nodes).create(*"abcde", share_retry_delays_ms=3_600_000)
    await finish(queue, "accept", "release", "accept")

    async def preview(before_offset, *, partition=0, node=1):
        path = f"/topics/{queue.name}/partitions/{partition}/records:trim"
        trim = previews.proposing("POST", path, {"before_offset": before_offset})
        return (await nodes("POST", f"{C}/changes:preview", json=trim, node=node)).body

    assert previews.sentences(await preview(1)) == f"Topic {queue.name} loses up to 1 record."
    assert f"Queue {queue.name} will lose up to 2 unfinished jobs." in previews.sentences(await preview(3))
    for node in (1, 2, 3):
        assert f"Queue {queue.name} will lose 3 unfinished jobs." in previews.sentences(await preview(5, node=node))
    (invalid,) = (await preview(5, partition=1))["invalid"]
    assert "partition 1" in invalid["message"]

    async def no_progress(_):
        return None

    monkeypatch.setattr(queue.at_leader(), "loaded_progress", no_progress)
    assert "an unknown number of unfinished jobs" in previews.sentences(await preview(5))
    monkeypatch.setattr("api.http.previews.usage.COUNTING_S", 0)
    (uncounted,) = [each for each in (await preview(5))["consequences"] if "unfinished_jobs" in each["counts"]]
    assert uncounted["counts"]["unfinished_jobs"] is None
    assert uncounted["sentence"].startswith("Could not count")
