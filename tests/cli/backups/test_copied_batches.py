"""`POST P/batches` keeps offsets, and it alone writes to a topic with `mirror.source` (R5)."""

import asyncio

import pytest

from broker.backups.copied_batches import BATCHES_MAX, append_batches, check_copied
from broker.producer import Producer
from broker.replication.replica import ACKS_ALL
from broker.transactions.verification import check_verified
from logstore.log_config import DAY_MS
from tests.cli.backups.raw_batches import at, post
from tests.cli.backups.sites import records, running_site
from wire.errors import ErrorCode, RefusedError
from wire.markers import Marker, build_marker
from wire.record_batch import RecordBatch, build_batch
from wire.record_filter import empty_batch

FAR = 20_000_000_000


async def offsets(site):
    start, end, found = await site.read()
    return start, end, [record["offset"] for record in found]


@pytest.mark.ci
async def test_r5_batches_keep_offsets_and_times_whatever_the_topic_says_and_a_repeat_writes_nothing(source):
    await source.create(
        "t", mirror_source="x", max_message_bytes="10", message_timestamp_type="LogAppendTime", cleanup_policy="compact"
    )
    old = bytes(build_batch([(b"k", b"v", (), 1234)], base_offset=9))
    assert (await post(source, 0, at(3, b"a", b"b") + old))["log_end_offset"] == 10
    assert (await post(source, 0, old, status=412))["log_end_offset"] == 10
    await post(source, 10, at(FAR))
    await post(source, FAR + 1, query=f"&end_offset={2 * FAR}")
    await source.http("POST", "/topics/t/partitions/0/records:trim", json={"before_offset": 4})
    for _ in range(2):
        assert await offsets(source) == (4, 2 * FAR, [4, 9, FAR])
        assert (await source.read())[2][1]["timestamp"] == 1234
        assert [entry.epoch for entry in source.replica().log.leader_epochs._entries] == [0]
        await source.cluster.members[1].stop()
        await source.start_again()


@pytest.mark.ci
async def test_only_the_copy_writes_until_the_setting_is_deleted_and_never_afterwards(source):
    await source.create("t", mirror_source="x")
    record = {"value": {"type": "JSON", "data": 1}}
    refusal = await source.http("POST", "/topics/t/records", json=record, status=409)
    assert refusal["outcome"] == "not_written"
    assert "read-only" in refusal["message"]
    atomic = {"atomic": True, "entries": [{"topic_name": "t", **record}]}
    await source.http("POST", "/records:batch", json=atomic, status=409)
    replica, producer = source.replica(), Producer(1, 0)
    verifications = await source.node.participant.verify("x", producer, [replica], adds=True)
    for write in (
        lambda: replica.append_now(bytearray(at(0)), acks=ACKS_ALL),
        lambda: check_verified(replica, producer, verifications),
    ):
        with pytest.raises(RefusedError) as raised:
            write()
        assert ErrorCode.POLICY_VIOLATION is raised.value.code
    await source.http("PUT", "/topics/t/configs/mirror.source", json={"value": "y"}, status=400)
    await post(source, 0, at(5))
    await source.http("DELETE", "/topics/t/configs/mirror.source")
    await post(source, 6, at(8), status=409)
    await source.http("PUT", "/topics/t/configs/mirror.source", json={"value": "x"}, status=400)
    await source.http("POST", "/topics/t/records", json=record)
    assert await offsets(source) == (0, 7, [5, 6])


async def test_a_wrong_request_writes_nothing(source):
    await source.create("t", mirror_source="x")
    await post(source, 0, at(0, b"a", b"b"))
    await post(source, 2, status=400)
    await post(source, 2, at(2), "&end_offset=9", status=400)
    await post(source, 2, query="&end_offset=1", status=400)
    await post(source, 2, at(2) + at(2), status=400)
    await post(source, 2, at(2), "&topic_id=" + "A" * 22, status=404)
    assert await offsets(source) == (0, 2, [0, 1])


@pytest.mark.parametrize(
    ("body", "message"),
    [
        (at(4), "begins at offset 4"),
        (at(5, b"a", b"b") + at(6), "begins at offset 6"),
        (at(2**63 - 1), "begins at offset"),
        (at(5) + at(5 + 2**31), "in the next request"),
        (at(5, producer_id=3, producer_epoch=0, base_sequence=0), "has a producer"),
        (build_marker(Marker(1, 0, commits=True, coordinator_epoch=0), timestamp_ms=0), "has a producer"),
        (empty_batch(RecordBatch(at(5), 0)), "leave empty batches out"),
        (at(5)[:-1] + b"x", "CRC"),
        (at(5) + at(6)[:-1], "incomplete"),
        (b"".join(at(5 + offset) for offset in range(BATCHES_MAX + 1)), "at most"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_batches_that_would_break_the_log_are_refused(body, message):
    with pytest.raises(RefusedError, match=message):
        check_copied(body, expected_offset=5)


@pytest.mark.long
async def test_any_node_takes_a_batch_above_the_limit_of_bodies_and_followers_take_the_hole_at_once(tmp_path):
    async with running_site(tmp_path, 3) as site:
        topic = await site.create("t", 1, 3, mirror_source="x")
        follower = next(node for node in site.cluster.running_nodes if node is not site.cluster.leader(topic).node)
        await post(site, 0, at(FAR, bytes(20 << 20)), node=follower.broker_id)
        log = follower.replica(topic.topic_id, 0).log
        assert (log.log_end_offset, log.compaction.refused_hole) == (FAR + 1, (-1, -1))
        assert len(await site.http("GET", "/topics/t/partitions/0/batches", node=follower.broker_id)) > 20 << 20


@pytest.mark.ci
async def test_other_work_runs_between_the_appends_of_batches_that_span_months(source):
    await source.create("t", mirror_source="x", flush_messages="1000000", retention_ms="-1")
    replica, ends = source.replica(), set()
    batches = (build_batch(records(b"v", age_ms=(5 - n) * 30 * DAY_MS), base_offset=3 * n) for n in range(5))
    appending = asyncio.create_task(append_batches(replica, b"".join(batches), expected_offset=0))
    while not appending.done():
        await asyncio.sleep(0)
        ends.add(replica.log.log_end_offset)
    assert await appending == 13
    assert {1, 4, 7, 10, 13} <= ends
    assert await offsets(source) == (0, 13, [0, 3, 6, 9, 12])
