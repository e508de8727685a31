"""Where a librdkafka consumer continues if it keeps running while its topic is deleted and restored (S17)."""

import asyncio
import contextlib

import confluent_kafka
import pytest

pytestmark = pytest.mark.long


@contextlib.asynccontextmanager
async def consumer_after_backup(kraft, site, folder, settings):
    """The backup has the offsets 0 to 4 and the group's commit of 3. The topic has two more records."""
    await site.create("t")
    await site.fill(5)
    await site.commit("g", 3)
    await kraft(site, "backup", folder)
    await site.fill(2)
    common = {"bootstrap.servers": site.cluster.bootstrap, "group.id": "g", "enable.auto.commit": False, "log_level": 0}
    consumer = confluent_kafka.Consumer(common | {"fetch.wait.max.ms": 10} | settings)
    try:
        yield consumer
    finally:
        await asyncio.to_thread(consumer.close)


async def offsets_up_to(consumer, last):
    offsets = []
    while last not in offsets:
        record = await asyncio.to_thread(consumer.poll, 60)
        assert record is not None, offsets
        if record.error() is None:
            offsets.append(record.offset())
    return offsets


async def poll_until(consumer, is_done):
    """Poll until `is_done` accepts the name of the poll's error, which may be None. No record may arrive meanwhile."""
    async with asyncio.timeout(60):
        while True:
            event = await asyncio.to_thread(consumer.poll, 0.1)
            assert event is None or event.error(), f"the consumer has read offset {event.offset()}"
            if is_done(None if event is None else event.error().name()):
                return


async def test_s17_a_consumer_that_keeps_its_partition_reads_the_restored_topic_from_its_start(kraft, source, folder):
    """The restored log grows past the consumer's position, so only the leader epoch shows that it is another log."""
    partition = [confluent_kafka.TopicPartition("t", 0)]
    async with consumer_after_backup(kraft, source, folder, {}) as consumer:
        consumer.assign(partition)
        assert await offsets_up_to(consumer, 6) == [3, 4, 5, 6]
        consumer.pause(partition)
        await source.http("DELETE", "/topics/t")
        await kraft(source, "restore", folder)
        await source.fill(4)
        consumer.resume(partition)
        assert await offsets_up_to(consumer, 8) == list(range(9))


async def test_a_member_that_has_rebalanced_starts_by_its_offset_reset_as_the_restore_warns(kraft, source, folder):
    settings = {"auto.offset.reset": "error", "topic.metadata.refresh.interval.ms": 1000}
    async with consumer_after_backup(kraft, source, folder, settings) as consumer:
        consumer.subscribe(["t"])
        assert await offsets_up_to(consumer, 6) == [3, 4, 5, 6]
        await source.http("DELETE", "/topics/t")
        await poll_until(consumer, lambda _: not consumer.assignment())
        assert "auto.offset.reset" in (await kraft(source, "restore", folder, code=1)).err
        await kraft(source, "restore", folder, "-y", code=1)
        await poll_until(consumer, lambda error_name: error_name == "_AUTO_OFFSET_RESET")
