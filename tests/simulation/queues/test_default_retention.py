"""Whole nodes with a short default retention, as an operator and the queues' workers see them (S37)."""

import asyncio
from functools import partial
from unittest.mock import patch

import pytest

from broker.shares import letter_writer
from broker.shares.retention import needs
from metadata.group_configs import DEAD_LETTER_TOPIC
from tests.api.http.harness import previews
from tests.simulation.queues.expiring import RETENTION_S, as_client
from tests.simulation.queues.sites import WELL_PAST_S, scenario

TIERED = "-c remote.storage.enable=true -c local.retention.ms=1"


async def hold_and_release(site, options):
    await site.run("topic create jobs -p 1 -c segment.bytes=14 " + options)
    await site.run("group seek slow --to start -t jobs --queue")
    await site.create("plain", 2, options)
    for _ in range(4):
        await site.write("jobs", 1)
        if options:
            await site.must("POST", "/remote-storage/checkpoints")  # an object for each record
    await site.work("fast", *["accept"] * 4)
    await site.work("slow", "accept")
    await site.wait()
    assert [await site.start_of(topic) for topic in ("jobs", "plain")] == [1, 2]
    (notice,) = site.texts("retention_waits")
    assert notice.startswith("queue slow keeps records of topic jobs on node 1 beyond the default retention")
    assert "`kraft group seek slow --to end -t jobs`" in notice
    assert "delete" not in notice, "it has workers"

    await site.wait(35)
    assert "`kraft group delete slow`" in site.texts("retention_waits")[0]
    await site.run("group pause slow")
    await site.wait(3)
    assert "`kraft group resume slow`" in site.texts("retention_waits")[0]
    assert "delete" not in site.texts("retention_waits")[0]

    await site.run("group seek slow --to end -t jobs")
    await site.wait(5)
    assert await site.start_of("jobs") == 4
    assert site.texts("retention_waits") == []


@pytest.mark.ci
@pytest.mark.parametrize("options", ["", TIERED], ids=["on disk", "tiered"])
def test_the_slowest_queue_holds_its_topic_and_a_notice_says_what_ends_that(options):
    scenario()(hold_and_release)(options)


@scenario()
async def test_s37_a_topic_with_jobs_keeps_them_until_a_queue_has_finished_them(site):
    for topic in ("jobs", "abandoned", "plain"):
        await site.create(topic, 2)
    for topic in ("jobs", "abandoned"):
        await site.must("POST", f"/topics/{topic}/jobs:keep")
    await site.wait()
    assert [await site.start_of(topic) for topic in ("jobs", "abandoned", "plain")] == [0, 0, 2]

    await site.work("q", "accept")
    (notice,) = (text for text in site.texts("retention_waits") if "topic abandoned" in text)
    await site.run(notice.partition("`kraft ")[2].removesuffix("`"))
    await site.must("POST", "/topics/abandoned/jobs:keep")  # a producer does not overrule the operator
    await site.wait()
    assert [await site.start_of(topic) for topic in ("jobs", "abandoned")] == [1, 2]


@scenario()
async def test_a_waiting_dead_letter_stays_in_an_operators_topic_and_its_job_does_not(site):
    await site.run("topic create dlq.q -p 1 -c segment.bytes=14 -c errors.deadletterqueue.group.enable=true")
    await site.create("jobs", 3)
    for _ in range(3):
        await site.work("q", "reject")
        await site.wait(0.3)
    await site.run("group retry q 0 --discard")
    await site.wait()
    assert [await site.start_of(topic) for topic in ("jobs", "dlq.q")] == [3, 1]
    (notice,) = site.texts("retention_waits")
    assert "topic dlq.q" in notice
    assert "`kraft group retry q`" in notice

    await site.run("group retry q --resend")
    await site.work("q", "accept", "accept")
    await site.wait()
    assert [await site.start_of(topic) for topic in ("jobs", "dlq.q")] == [5, 3]


@scenario()
async def test_s37_a_queue_keeps_its_dead_letter_topic_while_letters_wait_there(site):
    name = "errors.deadletterqueue.topic.name"
    await site.run("topic create dlq.new -p 2 -c errors.deadletterqueue.group.enable=true")
    await site.create("jobs", 3)

    async def fail_and_refuse(topic, changes):
        await site.work("q", "reject")
        await site.wait(0.3)
        for change in changes:
            finished = await site.cluster.kraft("group", "config", "q", "-y", *change.split())
            assert finished.exit_code != 0, change
            assert f"dead letters of queue q wait in {topic}" in str(finished)

    await fail_and_refuse("dlq.q", [f"-c {name}=dlq.new", f"-c {name}="])
    await site.run(f"group config q -y -c {name}=dlq.q")  # the same topic as its preset
    await site.run(f"group config q -y -d {name}")
    await site.run("group retry q --discard -y")
    await site.run(f"group config q -y -c {name}=dlq.new")
    await fail_and_refuse("dlq.new", [f"-d {name}"])
    await site.run("topic trim dlq.new -o end -y")  # a letter that is gone holds nothing up
    await site.run(f"group config q -y -d {name}")


async def change_topic_during_a_write(site, is_written):
    await site.run("topic create dlq.new -p 1 -c errors.deadletterqueue.group.enable=true")
    await site.create("jobs", 1)
    send_letters = letter_writer.send_letters
    may_go_on = asyncio.Event()

    async def send_slowly(*arguments):
        if not is_written:
            await may_go_on.wait()
        await send_letters(*arguments)
        await may_go_on.wait()

    with patch.object(letter_writer, "send_letters", send_slowly):
        await site.work("q", "reject")
        await site.wait(1)
        finished = await site.cluster.kraft("group", "config", "q", "-y", "-c", f"{DEAD_LETTER_TOPIC}=dlq.new")
        assert ("dead letters of queue q wait in dlq.q" in str(finished)) == is_written
        assert (finished.exit_code != 0) == is_written
        may_go_on.set()
        await site.wait(1)
    await site.run("group retry q")
    await site.work("q", "accept")


@pytest.mark.parametrize("is_written", [False, True], ids=["before it is written", "before the state has it"])
def test_s37_a_letter_that_is_under_way_during_a_change_of_its_topic_can_be_retried(is_written):
    scenario()(change_topic_during_a_write)(is_written)


@pytest.mark.ci
@scenario()
async def test_a_job_that_is_retried_during_a_question_stays(site):
    await site.create("jobs", 1)
    await site.work("q", "reject")
    confirm = needs._confirm
    has_retried = False

    async def retry_before_the_response(shard):
        nonlocal has_retried
        await confirm(shard)
        if not has_retried and shard.core.shares.groups["q"].partitions()[0][1].dead_count:
            has_retried = True
            await as_client(site.cluster, site.must("POST", "/share-groups/q/dead-letters:retry", {}))
            await site.wait(RETENTION_S + 1)

    with patch.object(needs, "_confirm", retry_before_the_response):
        await site.wait(2 * WELL_PAST_S)
    assert has_retried
    assert await site.start_of("jobs") == 0
    await site.work("q", "accept")


@pytest.mark.ci
@scenario()
async def test_a_job_whose_deletion_is_decided_is_resent_and_not_retried(site):
    await site.create("jobs", 1)
    await site.work("q", "reject")
    checkpoints = []
    disk = site.cluster.nodes()[1].replicas()[0].log.disk
    with patch.object(disk, "request_checkpoint", checkpoints.append):
        await site.wait()
        assert await site.start_of("jobs") == 0
        retried = await site.must("POST", "/share-groups/q/dead-letters:retry", {})
    assert (retried["cleared_count"], retried["dead_count"]) == (0, 1)
    for on_stored in checkpoints:
        site.cluster.act_as(1, partial(disk.request_checkpoint, on_stored))
    await site.wait(2)
    await site.run("group retry q --resend")
    await site.work("q", "accept")


@pytest.mark.ci
@scenario(3, ("offsets.topic.replication.factor=1",))
async def test_nothing_expires_while_a_coordinator_is_down_and_health_says_so(site):
    await site.create("jobs", 1, "-r 3")
    await site.work("q", "accept")
    await site.create("plain", 1, "-r 3")
    coordinator_id = site.cluster.watch.image.topic("__consumer_offsets").partitions[0].leader
    site.cluster.kept_down.add(coordinator_id)
    site.cluster.kill(coordinator_id)
    with patch("broker.shares.retention.needed_records.UNANSWERED_S", 5):
        await site.wait(12)
        assert await site.start_of("plain") == 0
        assert "can't ask all coordinators" in site.texts("retention_waits")[0]
        site.cluster.kept_down.clear()
        site.cluster.start(coordinator_id)
        await site.wait(12)
        assert await site.start_of("plain") == 1
        assert site.texts("retention_waits") == []


@pytest.mark.ci
@scenario(3)
async def test_records_expire_although_their_only_replica_moves_more_often_than_the_retention(site):
    await site.create("plain", 1, "-r 1 -c retention.ms=20s -c retention.waits=true")
    written_s = site.cluster.loop.time()
    for node_id in (1, 2, 3):
        await site.wait(4)
        await site.run(f"partition move plain:0 -r 1 --to {node_id}")
    await site.wait(written_s + 19 - site.cluster.loop.time())
    assert await site.start_of("plain") == 0
    await site.wait(5)
    assert await site.start_of("plain") == 1


@pytest.mark.ci
@scenario()
async def test_the_preview_counts_the_held_jobs_only_for_a_limit_that_does_not_wait(site):
    await site.create("jobs", 3)
    await site.work("q", "accept")
    await site.wait()

    async def warning(topic="jobs", **values):
        return previews.sentences(await site.must("POST", "/changes:preview", previews.new_settings(topic, **values)))

    assert "Queue q will lose 2 unfinished jobs." in await warning(retention_ms=86400000)
    for harmless in (await warning(retention_ms=1000, retention_waits="true"), await warning(None, log_retention_ms=1)):
        assert "will lose" not in harmless
        assert "will delete" not in harmless

    await site.run("topic config jobs -c retention.ms=1s -c retention.waits=true")
    assert "Queue q will lose 2 unfinished jobs." in await warning(retention_waits=None)
    await site.run("topic config jobs -c retention.ms=-1 -d retention.waits")
    await site.work("q", "accept")
    back_to_default = await warning(retention_ms=None)
    assert "will delete about 1 record." in back_to_default
    assert "Queue" not in back_to_default


@pytest.mark.ci
@scenario()
async def test_a_full_disk_names_the_queue_that_holds_it_and_no_lower_retention(site):
    await site.run("topic create jobs -p 1")
    await site.run("group seek forgotten --to start -t jobs --queue")
    await site.write("jobs", 3)
    await site.wait()
    site.cluster.machines[1].disk.free = 20 << 20
    await site.wait(4)
    status = " ".join((await site.cluster.kraft("status")).stdout.split())
    assert "is full" in status
    assert "`kraft group delete forgotten`" in " ".join(site.texts("disk_full"))
    assert "lower" not in status


@pytest.mark.ci
@scenario()
async def test_a_restore_keeps_old_jobs_whatever_the_two_clusters_defaults_are(site):
    await site.create("jobs", 3)
    await site.work("q", "accept")
    await site.wait()
    await site.run("backup /simulated/backup")
    await site.wait(31)
    await site.run("group delete q")
    await site.run("topic delete jobs")
    await site.must("PUT", "/broker-configs/log.retention.ms", {"value": "1000"})
    await site.run("restore /simulated/backup --topics jobs")
    configs = (await site.must("GET", "/topics/jobs/configs"))["data"]
    own = {row["name"]: row["value"] for row in configs if row["source"] == "DYNAMIC_TOPIC_CONFIG"}
    assert own == {"segment.bytes": "14", "retention.ms": "3000", "retention.waits": "true"}
    await site.wait()
    await site.work("q", "accept", "accept")
    await site.wait()
    assert await site.start_of("jobs") == 3
