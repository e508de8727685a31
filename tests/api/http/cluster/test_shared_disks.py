"""A topic that fills small disks is refused while others continue, and a refused queue drains (S19)."""

import asyncio
from dataclasses import replace
from unittest.mock import Mock

import pytest

from broker.controller.controller_session import ControllerSession
from broker.replication.replica import ACKS_ALL
from logstore.storage import PosixStorage
from tests.api.http.harness.queues import HttpQueue
from tests.api.http.harness.real_groups import C, group_cluster
from tests.waiting import until
from wire.errors import RefusedError
from wire.record_batch import build_batch

MIB = 2**20
RESERVED_BYTES = 64 * MIB
ROOM_BYTES = 4_000_000
"""What each disk has above its reserve at first. It is less than a tenth of the disk."""


@pytest.fixture
async def api(request, tmp_path, monkeypatch):
    monkeypatch.setattr("broker.disks.log_directories.TICK_S", 0.02)
    monkeypatch.setattr("broker.shares.retention.finished_jobs.POLL_INTERVAL_S", 0.02)
    monkeypatch.setattr("broker.shares.leader.SWEEP_S", 0.02)
    monkeypatch.setattr("api.http.forwarding.leading.HANDOVER_WAIT_S", 600.0)
    settings = ["broker.heartbeat.interval.ms=50", "log.dir.shared.percent=10", "log.redo.bytes=0"]
    size = getattr(request, "param", 1)
    async with group_cluster(tmp_path, size=size, settings=settings) as made:
        logs = {str(node.config.log_directories[0]): node._directories.logs for node in made.cluster.running_nodes}

        def free_bytes(_, path):
            (own,) = (of_node for directory, of_node in logs.items() if path.startswith(directory))
            return RESERVED_BYTES + ROOM_BYTES - sum(log.size_bytes for log in own())

        monkeypatch.setattr(PosixStorage, "free_bytes", free_bytes)
        monkeypatch.setattr(PosixStorage, "total_bytes", lambda *_: 100 * MIB)
        await made.ready("orders", 1, replicas=size)
        await measured(made)
        yield made


async def measured(api):
    """Wait until each node has measured its disk, and all nodes know the result."""
    nodes = api.cluster.running_nodes

    def is_known():
        rooms = [
            (one.free_bytes, node._directories.space._growths.get(one))
            for node in nodes
            for one in node._directories.opened
        ]
        reports = tuple(filter(None, (node._directories.space.short_space() for node in nodes)))
        is_measured = all(growth and growth.room_bytes == free - RESERVED_BYTES for free, growth in rooms)
        return is_measured and all(node.short_disks._reports == reports for node in nodes)

    await until(is_known)


async def write(api, name, **fields):
    answer = await api(
        "POST", f"{C}/topics/{name}/records", json={"value": {"type": "STRING", "data": "x" * 300_000}, **fields}
    )
    await measured(api)
    return answer


async def fill(api, name, **fields):
    """Return how many records the topic has accepted, and the refusal of the next."""
    for count in range(20):
        if (answer := await write(api, name, **fields)).status != 200:
            return count, answer
    raise AssertionError("never refused")


def health(api):
    return "\n".join(f"{one.condition.key}: {one.text}" for one in api.cluster.running_nodes[-1].health().findings)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("api", [1, 3], indirect=True)
async def test_s19_a_runaway_topic_is_refused_and_named_while_others_continue_until_it_is_trimmed(api):
    topic = await api.cluster.create("runaway", 1, len(api.cluster.nodes))
    replica = api.cluster.leader(topic).node.replica(topic.topic_id, 0)
    batches = [build_batch([(None, b"v", (), 1)], producer_id=7, producer_epoch=0, base_sequence=n) for n in (0, 1)]
    await replica.append(bytearray(batches[0]), acks=ACKS_ALL, timeout_ms=60_000)
    count, refused = await fill(api, "runaway")
    assert (count, refused.status) == (7, 507)
    assert "topic runaway has used up its share" in refused.body["message"]
    assert (await write(api, "orders")).status == 200
    await until(lambda: "topic_fills_disk: topic runaway has taken 2.0 MiB" in health(api))
    await until(lambda: "largest topics are runaway (2.0 MiB), orders (0.3 MiB)" in health(api))
    assert (await replica.append(batches[0], acks=ACKS_ALL, timeout_ms=60_000)).is_duplicate
    with pytest.raises(RefusedError, match="its share"):
        await replica.append(batches[1], acks=ACKS_ALL, timeout_ms=60_000)
    # The trim ends within the only segment, which the node then shortens although its disk is not full.
    replica.log.begin_trim(6, lambda _: replica.announce_start())
    await until(lambda: not any(node.short_disks.outgrown_topic_ids for node in api.cluster.running_nodes))
    assert (await write(api, "runaway")).status == 200


@pytest.mark.ci
async def test_s21_a_runaway_topic_is_not_shortened_by_a_limit_that_may_be_stale(api, monkeypatch):
    topic = await api.cluster.create("runaway", 1, 1)
    await fill(api, "runaway")
    (node,) = api.cluster.running_nodes
    log, space = node.replica(topic.topic_id, 0).log, node._directories.space
    with monkeypatch.context() as patch:
        patch.setattr(ControllerSession, "is_up_to_date", lambda *_: False)
        log.config = replace(log.config, retention_bytes=1)
        rounds = Mock(wraps=space._run_retention)
        patch.setattr(space, "_run_retention", rounds)
        await until(lambda: rounds.call_count > 2 or log.log_start_offset)
        assert log.log_start_offset == 0
    await until(lambda: log.log_start_offset)


@pytest.mark.ci
async def test_an_operator_lifts_the_refusal_without_a_restart(api):
    await api.ready("runaway", 1)
    await fill(api, "runaway")
    assert (await api("PUT", f"{C}/broker-configs/log.dir.shared.percent", json={"value": "0"})).status == 204
    await until(lambda: not api.cluster.running_nodes[0].short_disks.outgrown_topic_ids)
    assert (await write(api, "runaway")).status == 200
    assert "disk_filling" in health(api)


async def test_a_refused_queue_accepts_its_workers_sends_names_its_oldest_job_and_drains(api):
    queue = HttpQueue(api)
    await queue.create(topic={"retention_queue": queue.name, "segment_bytes": "400000"})
    assert (await fill(api, queue.name))[0] == 7
    count, refused = await fill(api, queue.name, headers=[{"name": "__worker.send", "value": None}])
    assert (count, refused.status) == (3, 507)
    assert (await write(api, "orders")).status == 200
    first = await queue.acquire(1, timeout=30_000)
    await until(lambda: f"keeps 2.9 MiB of {queue.name}-0 for its oldest unfinished job, at offset 0" in health(api))
    await queue.acknowledge("accept", first)
    for _ in range(6):
        await queue.acknowledge("accept", await queue.acquire(1, timeout=30_000))
    await until(lambda: not api.cluster.running_nodes[0].short_disks.outgrown_topic_ids)
    assert (await write(api, queue.name)).status == 200
    await queue.described(lag=4, expired_count=0)


async def test_s15_a_workers_write_and_a_refused_write_do_not_get_each_others_response(api):
    topic = await api.cluster.create("jobs", 1, 1)
    await fill(api, "jobs")
    plain = {"value": {"type": "STRING", "data": "a text that mentions __worker.send"}}
    marked = plain | {"headers": [{"name": "__worker.send", "value": None}]}
    responses = await asyncio.gather(
        *(api("POST", f"{C}/topics/jobs/records", json=body) for body in [plain, marked] * 4)
    )
    assert [response.status for response in responses] == [507, 200] * 4
    # The threads of one worker share a batch, in which a first attempt may come before a marked retry.
    batch = build_batch([(None, b"first", (), 1), (None, b"retry", [("__worker.send", b"")], 1)])
    replica = api.cluster.leader(topic).node.replica(topic.topic_id, 0)
    end_offset = replica.high_watermark
    await replica.append(batch, acks=ACKS_ALL, timeout_ms=60_000)
    assert replica.high_watermark == end_offset + 2


@pytest.mark.ci
async def test_s34_a_follower_applies_retention_only_to_the_topic_that_has_outgrown_its_disk(api, monkeypatch):
    monkeypatch.setattr("logstore.files.disk.SPACE_CHECK_BYTES", 1)  # or this small disk would be nearly full
    await api.ready("runaway", 1)
    for _ in range(2):
        await write(api, "orders")
    await fill(api, "runaway")
    logs = {log.topic_name: log for log in api.cluster.running_nodes[0]._directories.logs()}
    for name in ("orders", "runaway"):
        logs[name].is_follower = True
        logs[name].config = replace(logs[name].config, retention_bytes=0)
    await until(lambda: logs["runaway"].log_start_offset)
    assert logs["orders"].log_start_offset == 0
