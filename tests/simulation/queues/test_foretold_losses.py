"""The judge counts the jobs and dead letters that a change deletes or endangers, and scripts are stopped (Q12)."""

import pytest

from tests.simulation.queues.sites import scenario

C = "/v3/clusters/-"


async def make_queue(site, name, *, has_copies):
    """Make a queue with two dead letters and three unfinished jobs, which all have the same key."""
    await site.run(f"topic create {name} -p 1 -c segment.bytes=14")
    configs = {"errors.deadletterqueue.copy.record.enable": str(has_copies).lower()}
    await site.must("PUT", f"/share-groups/{name}", {"topics": [name], "configs": configs})
    await site.must("PUT", f"/topics/dlq.{name}/configs/segment.bytes", {"value": "14"})
    text = {"type": "STRING", "data": "job"}
    for _ in range(5):
        await site.must("POST", f"/topics/{name}/partitions/0/records", {"key": text, "value": text})
    for _ in range(2):
        wanted = {"topics": [name], "max_records": 1, "timeout": 3_000}
        (job,) = (await site.must("POST", f"/share-groups/{name}/records:acquire", wanted))["records"]
        await site.must("POST", f"/share-groups/{name}/records:acknowledge", {"reject": [job["receipt"]]})
        await site.wait(0.5)


async def offsets_of(site, topic):
    offsets = set()
    for start in ("earliest", *range(5)):
        _, page = await site.world.ask("GET", f"/topics/{topic}/partitions/0/records?offset={start}&timeout=0", None)
        offsets.update(record["offset"] for record in page.get("records", ()))
    return offsets


async def has_all_work(site, name, *, has_copies):
    needed = set(range(2 if has_copies else 0, 5))
    return needed <= await offsets_of(site, name) and await offsets_of(site, f"dlq.{name}") == {0, 1}


@scenario()
async def test_a_script_needs_yes_only_to_destroy_work_as_a_side_effect(site):
    await make_queue(site, "mails", has_copies=True)
    await site.create("plain", 4, "-c retention.ms=-1")
    await site.run("group seek billing --to 1 -t plain")
    await site.create("idle", 0)
    await site.run("group seek idle --to start -t idle --queue")
    await site.wait(60)  # until the queue has no workers
    for command, words in (
        ("topic delete mails", "will lose 3 unfinished jobs"),
        ("topic trim mails -o end -q", "will lose 3 unfinished jobs"),
        ("topic config mails -c retention.ms=1", "will lose 3 unfinished jobs"),
        ("topic config mails -c retention.ms=30d", "Queue mails can lose 3 unfinished jobs"),
        ("topic config dlq.mails -c retention.bytes=1GB", "Queue mails can lose up to 2 waiting dead letters"),
        ("group config mails -c errors.deadletterqueue.topic.name=", "drops its failed jobs"),
        ("group seek mails --to end", "can then delete up to 3 unfinished jobs"),
        ("group delete mails", "retention can delete the unfinished jobs at once"),
        ("topic delete dlq.mails", "up to 2 waiting dead letters"),
    ):
        refused = await site.cluster.kraft(*command.split(), says_yes=False)
        assert (refused.exit_code, words in refused.stderr, "confirm with -y" in refused.stderr) == (1, True, True), (
            refused
        )
    assert await has_all_work(site, "mails", has_copies=True)
    for command, words in (
        ("topic config idle -c retention.ms=30d", "can lose the unfinished jobs of queue idle"),
        ("group seek mails --to start", ""),
        ("topic trim plain -o 2", "Group billing will lose up to 1 unread record."),
        ("topic delete plain", "Topic plain has up to 2 records"),
    ):
        warned = await site.cluster.kraft(*command.split(), says_yes=False)
        assert (warned.exit_code, words in warned.stderr) == (0, True), warned
    assert (await site.run("topic delete mails")).stderr == ""


@pytest.mark.ci
@scenario(nodes_count=3, settings=("offsets.topic.replication.factor=1", "offsets.topic.num.partitions=3"))
async def test_a_script_needs_yes_while_an_outage_hides_the_queues(site):
    await site.run("topic create jobs -p 1 -r 3")
    await site.write("jobs", 2)
    await site.run("group seek mails --to start -t jobs --queue")
    coordinator_id = min(site.cluster.nodes().items())[1].groups.coordinator_of("mails").broker_id
    site.cluster.kept_down.add(coordinator_id)
    site.cluster.kill(coordinator_id)
    await site.wait(15)
    refused = await site.cluster.kraft("topic", "delete", "jobs", says_yes=False)
    assert (refused.exit_code, "Could not count the unfinished jobs" in refused.stderr) == (1, True), refused


@scenario()
async def test_jobs_in_a_partition_where_the_queue_has_not_started_count_as_unknown(site):
    await site.run("topic create jobs -p 1")
    await site.run("group seek mails --to start -t jobs --queue")
    await site.run("topic add-partitions jobs -p 2")
    deletion = {"changes": [{"method": "DELETE", "path": f"{C}/topics/jobs"}]}
    found = (await site.must("POST", "/changes:preview", deletion))["consequences"]
    assert [each["counts"] for each in found] == [{"records": 0}]
    await site.must("POST", "/topics/jobs/partitions/1/records", {"value": {"type": "STRING", "data": "job"}})
    for command in ("topic trim jobs -o end", "topic delete jobs"):
        refused = await site.cluster.kraft(*command.split(), says_yes=False)
        assert (refused.exit_code, "mails will lose an unknown number" in refused.stderr) == (1, True), refused


@scenario()
async def test_jobs_of_transactions_are_counted_as_an_upper_bound(site):
    await site.run("topic create jobs -p 1")
    await site.run("group seek mails --to start -t jobs --queue")
    entry = {"topic_name": "jobs", "value": {"type": "STRING", "data": "job"}}
    await site.must("POST", "/records:batch", {"atomic": True, "entries": [entry]})
    await site.wait(1)  # for the marker, which takes a second offset
    for command in ("topic delete jobs", "topic trim jobs -o end", "topic config jobs -c retention.ms=1"):
        refused = await site.cluster.kraft(*command.split(), says_yes=False)
        assert "mails will lose up to 2 unfinished jobs" in refused.stderr, refused
    deleted = await site.cluster.kraft("group", "delete", "mails", says_yes=False)
    assert "mails has up to 2 unfinished jobs" in deleted.stderr, deleted
