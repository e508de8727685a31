"""Queues, coordinators and comparisons leave the wait for a slow disk to threads."""

import pytest
import pytest_asyncio

from broker.comparing.digests import OffsetRange
from broker.comparing.replica_comparison import DigestLog
from broker.groups.host import OFFSETS_TOPIC
from broker.replication.replica import ACKS_ALL
from broker.shares import job_log, leader
from logstore.files.checked_slices import CheckedSlices
from tests.api.http.harness.queues import HttpQueue, deliveries
from tests.api.http.harness.real_groups import C, group_cluster
from tests.logstore.harness.cold_files import ColdFiles
from tests.waiting import until
from wire.markers import Marker
from wire.record_batch import build_batch

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def api(tmp_path_factory):
    async with group_cluster(tmp_path_factory.mktemp("cold"), size=1, replicas=1) as api:
        yield api


@pytest.fixture(autouse=True)
def _no_other_caches(monkeypatch):
    monkeypatch.setattr(leader, "DISK_WAIT_S", 30)
    monkeypatch.setattr(job_log, "KEPT_READS", 0)
    monkeypatch.setattr(CheckedSlices, "find", lambda *_: None)


async def test_a_worker_that_does_not_wait_gets_a_cold_job_and_can_reject_it(api, monkeypatch):
    queue = await HttpQueue(api).create()
    await queue.acquire()
    await queue.produce("old")
    files = ColdFiles(monkeypatch, queue.name)
    jobs = await queue.acquire()
    assert deliveries(jobs) == [("old", 1)]
    files.check_and_drop()
    await queue.acknowledge("reject", jobs)
    await queue.described(lag=0, dead_count=1)
    files.check_and_drop()


async def test_q2_cold_jobs_are_counted_before_a_trim(api, monkeypatch):
    queue = await HttpQueue(api).create()
    await queue.acquire()
    files, replica = ColdFiles(monkeypatch, queue.name), api.cluster.nodes[0].node.replica(queue.topic.topic_id, 0)
    stamp = {"producer_id": 7, "producer_epoch": 0, "base_sequence": 0, "is_transactional": True}
    replica.append_now(build_batch([(None, b"job", (), 1)] * 2, **stamp), acks=ACKS_ALL, in_transaction=True)
    replica.append_marker(Marker(7, 0, commits=True, coordinator_epoch=0))
    await until(lambda: replica.log.last_stable_offset == 3)
    await api("POST", f"{C}/topics/{queue.name}/partitions/0/records:trim", json={"before_offset": 3})
    await queue.described(lag=0, expired_count=2, expired_count_min=2)
    files.check_and_drop()


async def test_a_cold_log_is_digested(api, monkeypatch):
    queue = await HttpQueue(api).create("a", "b")
    files, call = ColdFiles(monkeypatch, queue.name), DigestLog(queue.topic.topic_id, 0, OffsetRange(0, 0, 2))
    while (digest := await api.cluster.nodes[0].node.calls.call(1, call)) is None:
        pass  # each call waits for some time
    assert digest.records_count == 2
    files.check_and_drop()


async def test_a_coordinator_loads_a_cold_log(api, monkeypatch):
    queue = await HttpQueue(api).create("done", "open")
    await queue.acknowledge("accept", await queue.acquire(1, timeout=30_000))
    files, groups = ColdFiles(monkeypatch, OFFSETS_TOPIC), api.cluster.nodes[0].node.groups
    for shard in groups.loaded_shards():
        shard.resign()
    await until(lambda: files.loaded or files.loop_reads)
    await queue.described(lag=1)
    files.check_and_drop()
