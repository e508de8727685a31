"""What scripts for monitoring and rolling restarts read from the shims, also while nodes are down."""

import asyncio
import json
import os
import re

import click
import pytest

from cli.kafka_tools.quorum_reports import replication_lines, status_lines
from cli.kafka_tools.server import kafka_server_start
from cli.kafka_tools.shims import run_shim
from cli.main import root
from cli.terminal.failure import Failure
from tests.api.http.harness.real_groups import group_cluster
from tests.waiting import until

DESCRIBE = "kafka-topics --describe"
UNKNOWN = "Error: the state of the partitions is unknown"


@pytest.fixture
async def api(request, tmp_path, away):
    async with group_cluster(tmp_path, size=getattr(request, "param", 1)) as api:
        yield api


@pytest.fixture
def run(api, monkeypatch):
    """Runs a tool, and returns its lines on stdout. They are also in `run.lines`, for a tool that fails."""

    def echo(text, *, err=False):
        run_tool.lines += [] if err else text.splitlines()

    async def run_tool(line):
        name, *arguments = line.split()
        run_tool.lines = []
        await asyncio.to_thread(run_shim, root, name, [*arguments, "--bootstrap-server", api.cluster.url("")])
        return run_tool.lines

    monkeypatch.setattr(click, "echo", echo)  # the nodes log to this process's stdout
    return run_tool


def topics_in(lines):
    return [re.match(r"\t?Topic: (\S+)\t", line)[1] for line in lines]


def quorum_with_follower(**progress):
    leader = {"node_id": 1, "host": "h", "port": 1, "directory_id": None, "match_index": 10, "last_heard_ms": 0}
    voters = [leader, leader | {"node_id": 2} | progress]
    return {"cluster_id": "c", "leader_id": 1, "term": 1, "commit_index": 7, "voters": voters, "observers": []}


@pytest.mark.parametrize(("match_index", "silent_ms", "expected"), [(7, 60_000, "60000"), (None, None, "-1")])
def test_a_silent_voter_lags_for_as_long_as_it_has_been_silent(match_index, silent_ms, expected):
    lines = status_lines(quorum_with_follower(match_index=match_index, last_heard_ms=silent_ms))
    assert dict(line.split(maxsplit=1) for line in lines)["MaxFollowerLagTimeMs:"] == expected


def test_a_voter_with_a_faster_disk_than_the_leader_is_caught_up():
    quorum = quorum_with_follower(match_index=11, last_heard_ms=5)
    follower = replication_lines(quorum, now_ms=1000, is_human_readable=False)[2]
    assert follower.split()[3:] == ["0", "995", "995", "Follower"]


def test_server_start_leaves_a_piped_configuration_for_the_node(away, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(away))
    reading, writing = os.pipe()
    os.write(writing, b"node.id=7\n")
    os.close(writing)
    with os.fdopen(reading) as pipe:
        kafka_server_start.main([f"/dev/fd/{reading}"], standalone_mode=False)
        assert pipe.read() == "node.id=7\n"


async def test_topics_are_selected_by_id_by_overrides_and_by_their_partitions(api, run):
    await api.topic("plain")
    await api.topic("tuned", retention_ms="5000")
    (headline,) = await run(f"{DESCRIBE} --topics-with-overrides")
    assert headline.endswith("\tConfigs: retention.ms=5000")
    assert topics_in(await run(f"{DESCRIBE} --topic-id={headline.split()[3]}")) == ["tuned", "tuned"]
    assert await run(f"{DESCRIBE} --under-replicated-partitions") == []
    assert topics_in(await run(f"{DESCRIBE} --at-min-isr-partitions --topic p.*")) == ["plain"]
    with pytest.raises(Failure, match="no topic matches the id"):
        await run(f"{DESCRIBE} --under-replicated-partitions --topic-id other")
    assert run.lines == [UNKNOWN]
    for option in ("--unavailable-partitions", "--topics-with-overrides", "--topic-id=other"):
        with pytest.raises(click.UsageError, match="can't be combined"):
            await run(f"kafka-topics --delete --topic .* {option}")


@pytest.mark.regression
@pytest.mark.parametrize("api", [3], indirect=True)
async def test_the_tools_show_a_node_that_is_down_and_fail_without_a_majority(api, run):
    for name, replicas, minimum in [("at", [1, 3], 1), ("gone", [3], 1), ("under", [1, 3], 2), ("well", [1, 2], 1)]:
        await api.replicated(name, [replicas], min_insync_replicas=str(minimum))
        await api.cluster.led(name, 1)
    assert await run(f"{DESCRIBE} --under-replicated-partitions --under-min-isr-partitions") == []

    node = api.cluster.members[1].node
    await api.cluster.members[3].stop()
    await until(lambda: node.image.brokers[3].fenced)
    for options, expected in {
        "--under-replicated-partitions": ["at", "gone", "under"],
        "--under-replicated-partitions --topic at,well": ["at"],
        "--unavailable-partitions": ["gone"],
        "--under-min-isr-partitions": ["gone", "under"],
        "--at-min-isr-partitions": ["at"],
        "--at-min-isr-partitions --unavailable-partitions": ["at", "gone"],
    }.items():
        assert topics_in(await run(f"{DESCRIBE} {options}")) == expected, options

    assert [line.split()[0] for line in await run("kafka-cluster list-endpoints")] == ["ID", "1", "2"]
    endpoints = await run("kafka-cluster list-endpoints --include-fenced-brokers")
    assert [line.split()[4] for line in endpoints] == ["STATE", "unfenced", "unfenced", "fenced"]
    # A node's status of the quorum is a periodic copy, which may be older than its image.
    fenced_index = node.image.applied_index
    await until(lambda: all(each.quorum.status().commit_index >= fenced_index for each in api.cluster.running_nodes))
    status = dict(line.split(maxsplit=1) for line in await run("kafka-metadata-quorum describe --status"))
    assert int(status["MaxFollowerLag:"]) > 0
    assert [voter["id"] for voter in json.loads(status["CurrentVoters:"])] == [1, 2, 3]
    rows = [line.split() for line in await run("kafka-metadata-quorum describe --replication")]
    assert [row[6] for row in rows] == ["Status", "Leader", "Follower", "Follower"]
    assert (rows[3][0], int(rows[3][3]) > 0, rows[3][5]) == ("3", True, "-1")

    await api.cluster.members[2].stop()
    await until(lambda: node.quorum.leader_id is None)
    with pytest.raises(Failure, match="no controller"):
        await run(f"{DESCRIBE} --under-replicated-partitions --topic well")
    assert run.lines == [UNKNOWN]
