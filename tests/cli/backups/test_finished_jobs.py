"""Topics with `retention.queue` in backups, and in a cluster that is too old for the setting (Q10)."""

import asyncio

from kraft_log import Client, Reject


def work(site, name, *, count):
    """Finish `count` jobs of the queue, of which the first becomes a dead letter."""

    def handle(job):
        if job.offset == 0:
            raise Reject("no")

    with Client(site.servers) as client:
        client.send_many(name, ["job"] * count)
        client.work(name, handle, group=name, drain=True)


async def trim(site, name):
    await site.http("GET", f"/share-groups/{name}")
    await site.node.shares.leader.finished_jobs.trim_all(is_check=True)
    return site.replica(name).earliest_offset


async def test_q10_a_restored_topic_keeps_its_waiting_jobs_and_deletes_those_that_are_finished(
    kraft, source, target, folder
):
    await source.create("mails", retention_queue="mails")
    await asyncio.to_thread(work, source, "mails", count=3)
    await source.fill(2, "mails")
    await kraft(source, "backup", folder)
    assert await trim(source, "mails") == 3
    await source.fill(1, "mails")
    await kraft(source, "backup", folder)
    await kraft(target, "restore", folder, "-y")
    queue = await target.http("GET", "/share-groups/mails")
    assert (queue["lag"], queue["dead_count"], queue["expired_count"]) == (3, 1, 0)
    await asyncio.to_thread(work, target, "mails", count=1)
    assert await trim(target, "mails") == 7, "the restored dead letter has a copy, so it holds nothing"
    await kraft(target, "group", "retry", "mails", "--resend", "-y")
    assert [bytes(one.value) for one in await asyncio.to_thread(read, target, "mails")] == [b"job"]


def read(site, name):
    with Client(site.servers) as client:
        return list(client.read(name))
