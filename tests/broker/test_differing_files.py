"""Real nodes whose files differ: what they delete, and what the commands say about it (S32)."""

import asyncio
import errno
import time
from contextlib import closing
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from broker.disks.log_cleaning import LogCleaning
from broker.disks.log_directories import LogDirectories
from broker.health import uncompacted_logs
from broker.replication.replica import ACKS_ALL
from cli.client.bootstrap import Server
from cli.client.http_client import HttpClient
from cli.node_settings.file_defaults import with_defaults_in_force
from logstore.segments.gaps import LogGap
from metadata.deciding import controller
from metadata.requests import AlterBrokerConfigsRequest, ConfigChange
from tests.api.http.harness.queues import run_command
from tests.broker.nodes import leader_on, ready
from tests.broker.other_files import nodes_with, state_also
from tests.clusters import RealCluster, create
from tests.waiting import until
from wire.record_batch import build_batch

TABLE = {"segment_bytes": "1000", "retention_bytes": "3000", "min_cleanable_dirty_ratio": "0.01"}
NO_CLEANER = "log.cleaner.enable=false"
FOREVER = "log.retention.hours=-1"


async def written(node, name: str, *, time_ms: int | None = None, **configs: str):
    """Return the log of a new topic that has a key at its start, and then one other key a hundred times."""
    replica = await leader_on(node, await create(node, name, **configs))
    for key in (b"first", *[b"hot"] * 100):
        batch = build_batch([(key, b"v", (), time_ms or time.time_ns() // 1_000_000)])
        await replica.append(batch, acks=ACKS_ALL, timeout_ms=30_000)
    return replica.log


async def test_only_deletions_by_a_files_default_wait_for_the_statements(tmp_path, monkeypatch):
    unstored_defaults = controller.Controller._unstored_defaults
    monkeypatch.setattr(controller.Controller, "_unstored_defaults", lambda *_: {})
    async with RealCluster(tmp_path).running(1, "log.retention.ms=1") as node:
        await ready(node)
        logs = [await written(node, "plain", time_ms=1), await written(node, "own", time_ms=1, retention_ms="5")]
        assert logs[0].config.retention_ms == -1
        node.apply_retention()
        assert [log.log_start_offset for log in logs] == [0, 101]
        for value, retention_ms in (("7", 7), (None, -1)):
            change = ConfigChange(name="log.retention.ms", value=value)
            await node.admin(AlterBrokerConfigsRequest(broker_id=-1, changes=(change,)), timeout_s=10)
            assert logs[0].config.retention_ms == retention_ms
        monkeypatch.setattr(controller.Controller, "_unstored_defaults", unstored_defaults)
        await until(lambda: logs[0].config.retention_ms == 1)
        await node.shares.needed_records.update_all()  # the node's own next question may be five minutes away
        node.apply_retention()
        assert logs[0].log_start_offset == 101


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("own", "other", "policy", "cause"),
    [
        (NO_CLEANER, {}, "compact,delete", "log.cleaner.enable=false"),
        ("log.cleanup.policy=delete", {"cleanup_policy": "compact,delete"}, None, "only some nodes' files"),
        ("log.cleaner.backoff.ms=20", {}, "compact,delete", "an error has stopped"),
    ],
)
async def test_a_log_that_lacks_compaction_has_a_size_limit_only_on_a_full_disk(
    tmp_path, monkeypatch, own, other, policy, cause
):
    state_also(monkeypatch, **other)
    monkeypatch.setattr(uncompacted_logs, "SEARCH_INTERVAL_MS", 0)
    if "error" in cause:
        monkeypatch.setattr("broker.disks.log_cleaning.plan_cleaning", Mock(side_effect=OSError(errno.EBADMSG, "bad")))
    async with RealCluster(tmp_path).running(1, own) as node:
        await ready(node)
        await until(lambda: node.image.file_defaults)
        log = await written(node, "table", **TABLE, **({"cleanup_policy": policy} if policy else {}))
        if "error" in cause:
            await until(lambda: log.compaction.stopped_by and not log.compaction.is_awaited)
        node.apply_retention()
        assert log.log_start_offset == 0
        (notice,) = (text for text in node.health().notices if "beyond retention.bytes" in text)
        assert ("table-0" in notice, cause in notice, True) == (True, True, node.health().healthy)
        log.disk.reserved_bytes = 2**62
        await until(lambda: log.log_start_offset)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("obstacle", ["gap", "deletion"])
async def test_a_log_that_the_cleaner_must_skip_keeps_its_size_limit_waiting(tmp_path, monkeypatch, obstacle):
    cleaners = set()
    monkeypatch.setattr(uncompacted_logs, "SEARCH_INTERVAL_MS", 0)
    monkeypatch.setattr(LogCleaning, "on_image_change", lambda self, *_: cleaners.add(self))
    # The node's first retention check, a second after its start, could fall between the gap and the cleaner's round.
    monkeypatch.setattr(LogDirectories, "_expire_in_steps", AsyncMock())
    async with RealCluster(tmp_path).running(1, "log.cleaner.backoff.ms=86400000") as node:
        log = await written(await ready(node), "table", cleanup_policy="compact,delete", **TABLE)
        (cleaner,) = cleaners
        with monkeypatch.context() as skipped:
            if obstacle == "gap":
                log.compaction.is_awaited = False  # as after earlier rounds
                skipped.setattr(log, "gaps", (LogGap(0, 100, 200, 1, 2),))
            else:
                skipped.setattr(type(log.disk.deletions), "is_running", lambda *_: True)
            await cleaner._clean_all()
            notices = uncompacted_logs.UncompactedLogs(node, lambda: [log]).findings()
        node.apply_retention()
        assert (log.log_start_offset, "damaged batch" in str(notices)) == (0, obstacle == "gap")
        async with asyncio.timeout(60):
            while log.lacks_compaction:  # a round skips the log if its checkpoint or a heartbeat is late
                await cleaner._clean_all()
                await asyncio.sleep(0)
        assert (log.retention_in_force.size_bytes, log.size_bytes < 3000) == (3000, True)


async def test_the_size_limit_applies_if_all_nodes_have_the_cleaner_off(tmp_path):
    async with RealCluster(tmp_path).running(1, NO_CLEANER) as node:
        log = await written(await ready(node), "table", cleanup_policy="compact,delete", **TABLE)
        node.apply_retention()
        assert log.log_start_offset


@pytest.mark.ci
async def test_a_cleaner_that_is_turned_on_compacts_before_the_size_limit_applies(tmp_path, monkeypatch):
    cluster = RealCluster(tmp_path)
    async with cluster.running(1, NO_CLEANER) as node:
        topic_id = (await written(await ready(node), "table", cleanup_policy="compact,delete", **TABLE)).topic_id
    async with cluster.running(1, "log.cleaner.backoff.ms=86400000") as node:
        replica = await leader_on(await ready(node), topic_id)
        node.apply_retention()
        assert replica.log.log_start_offset == 0
        change = ConfigChange(name="log.cleaner.backoff.ms", value="20")
        with monkeypatch.context() as without_controller:
            without_controller.setattr(node._directories, "may_delete", asked := Mock(return_value=False))
            await node.admin(AlterBrokerConfigsRequest(broker_id=-1, changes=(change,)), timeout_s=10)
            await until(lambda: asked.call_count > 5)
            assert replica.log.lacks_compaction, "a round that may clean nothing does not count"
        await until(lambda: replica.log.retention_in_force.size_bytes == 3000)
        node.apply_retention()
        assert (replica.log.log_start_offset, replica.log.size_bytes < 3000) == (0, True)


@pytest.mark.parametrize(
    ("copied", "in_force", "expected"),
    [
        ("log.retention.ms=1h", {}, "log.retention.ms=604800000"),
        ("log.retention.bytes=1GB", {}, "log.retention.bytes=-1"),
        ("log.retention.ms=30d", {"retention.ms": "2592000000"}, "log.retention.ms=30d"),
    ],
)
def test_a_copied_default_with_a_unit_is_compared_by_its_value(monkeypatch, copied, in_force, expected):
    monkeypatch.setattr("cli.node_settings.file_defaults.stated_files", lambda _: {1: in_force})
    assert with_defaults_in_force(Mock(), [copied]) == [expected]


@pytest.mark.ci
async def test_the_commands_name_a_difference_and_each_change_of_the_value_in_force(tmp_path, monkeypatch, capfd):
    async def kraft(*arguments):
        return await run_command(SimpleNamespace(cluster=cluster), capfd, *arguments)

    monkeypatch.chdir(tmp_path)
    async with nodes_with(tmp_path, ("log.retention.hours=1",), ("log.retention.ms=3600000",), (FOREVER,)) as cluster:
        await cluster.create("t")
        await until(lambda: all(len(node.image.file_defaults) == 3 for node in cluster.running_nodes))
        assert "retention.ms -1" in (await kraft("topic", "config", "t"))[1]
        difference = "log.retention.ms (3600000 on nodes 1 and 2; -1 on node 3), and log.retention.ms=-1"
        assert difference in (await kraft("doctor"))[1]
        assert any(difference in notice for notice in cluster.running_nodes[1].health().notices)

        def new_files():
            with closing(HttpClient([Server("http", "127.0.0.1", cluster.nodes[0].http.port)], timeout_s=10)) as client:
                copied = ["log.retention.hours=1", "num.partitions=3"]
                givens = (), ("log.retention.minutes=5",)
                return [with_defaults_in_force(client, copied, given) for given in givens]

        expected = [["num.partitions=3", line] for line in ("log.retention.ms=-1", "log.retention.minutes=5")]
        assert await asyncio.to_thread(new_files) == expected

        await kraft("topic", "delete", "t", "-y")
        assert (await kraft("broker", "drain", 3))[0] == 0
        await cluster.members[3].leave()
        await cluster.members.pop(3).stop()
        code, output = await kraft("broker", "remove", 3, "--timeout", 20)
        warning = "Without node 3, log.retention.ms=3600000 replaces log.retention.ms=-1 (no limit) at once"
        assert (code, warning in output) == (0, True), output
        assert cluster.running_nodes[0].topic_defaults["retention.ms"] == "3600000"
