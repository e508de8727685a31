"""Whole nodes recover from the loss of two voters of three, and delete no record when the two return (V9, V11)."""

import uuid
from pathlib import Path

import pytest

from broker.disks.log_directories import LogDirectories
from broker.groups.offsets import CommittedOffset, OffsetsToCommit, TopicPartition, first_error
from broker.node import Node
from broker.now_or_later import result_of
from kraft.errors import OtherHistoryError
from kraft.formation import set_journal_aside
from metadata.requests import CreateTopicRequest
from tests.broker.nodes import Three, set_aside, three_nodes, values
from tests.waiting import until
from wire.errors import RefusedError


async def create(node: Node, name: str, *replicas: int) -> uuid.UUID:
    return (await node.admin(CreateTopicRequest(name=name, replicas_assignments=(replicas,)), timeout_s=30)).topic_id


async def start_again(three: Three, node_id: int) -> None:
    """Do what the node's process does when the quorum has a new generation."""
    node = three.cluster.members[node_id].node
    await until(node.failed.is_set)
    assert isinstance(node.failure, OtherHistoryError)
    await three.cluster.members[node_id].stop()
    if node.failure.gives_up_journal:
        set_journal_aside(node.config.metadata_directory, "before-recovery-1")
    await three.start(node_id)


@pytest.mark.parametrize("has_bug", [False, pytest.param(True, marks=pytest.mark.long)])
async def test_v11_what_only_the_lost_nodes_had_is_set_aside(tmp_path: Path, monkeypatch, has_bug) -> None:
    if has_bug:
        monkeypatch.setattr(LogDirectories, "set_unknown_aside", LogDirectories.delete)
    async with three_nodes(tmp_path) as three:
        pay = await create(three.nodes[1], "pay", 2, 3, 1)
        await three.send(pay, b"on all")
        with pytest.raises(RefusedError, match="nothing to recover"):
            await three.nodes[1].recovery.recover(lost=[2, 3], dry_run=False, timeout_s=30)
        await until(lambda: three.nodes[1].quorum.status().origin)
        origin = three.nodes[1].quorum.status().origin
        await three.stop(1)
        await three.send(pay, b"without the first")
        await three.send(await create(three.nodes[2], "late", 2), b"late")
        await three.close()

        survivor = (await three.cluster.start_node(1)).node
        for lost, reason in (([2], "--lost 2,3"), ([1, 2, 3], "node 1 is not lost")):
            with pytest.raises(RefusedError, match=reason):
                await survivor.recovery.recover(lost=lost, dry_run=False, timeout_s=30)
        assert (await survivor.recovery.recover(lost=[3, 2], dry_run=False, timeout_s=30)).generation == 1
        await start_again(three, 1)
        assert (await three.nodes[1].recovery.recover(lost=[2, 3], dry_run=False, timeout_s=30)).was_done
        assert three.nodes[1].quorum.status().origin == origin, "V14: a recovery keeps the origin"
        await three.send(pay, b"after")

        for node_id in (2, 3):
            await three.cluster.start_node(node_id)
        for node_id in (2, 3):
            await start_again(three, node_id)
        await three.all_in_sync(pay)
        await until(lambda: three.nodes[2].quorum.status().voter_ids == [1, 2, 3])
        await until(lambda: not three.nodes[1].quorum.status().refused_links, timeout_s=5)
        assert await values(await three.leading(pay)) == [b"on all", b"after"]
        kept = set(set_aside(three.cluster.directories[2] / "data"))
        assert (kept == {b"without the first", b"late"}) != has_bug


@pytest.mark.long
@pytest.mark.parametrize("had_groups", [True, False])
async def test_groups_commit_right_after_a_recovery_and_get_their_minimum_back(tmp_path: Path, had_groups) -> None:
    settings = ("min.insync.replicas=2", "offsets.topic.replication.factor=3", "offsets.topic.num.partitions=1")
    t0 = TopicPartition("t", 0)

    async def commit(offset: int) -> None:
        await until(lambda: any(node.groups.loaded_shards() for node in three.nodes.values()))
        groups = next(node.groups for node in three.nodes.values() if node.groups.loaded_shards())
        asked = OffsetsToCommit("g", "", None, -1, {t0: CommittedOffset(offset)})
        assert not first_error(await result_of(groups.commit(asked)))

    async with three_nodes(tmp_path, *settings) as three:
        await three.send(await create(three.nodes[1], "t", 1, 2, 3), b"on all")
        if had_groups:
            await three.nodes[1].groups.make_topic()
            await commit(60)
        await three.close()
        survivor = (await three.cluster.start_node(1)).node
        await survivor.recovery.recover(lost=[2, 3], dry_run=False, timeout_s=30)
        await start_again(three, 1)
        groups = three.nodes[1].groups
        if had_groups:
            await until(lambda: groups.loaded_shards() and groups.stable_offsets("g", [t0]))
            assert groups.stable_offsets("g", [t0])[t0].offset == 1, "G4"
        else:
            await groups.make_topic()
        await commit(0)
        await until(lambda: any("commit with one replica" in note for note in three.nodes[1].health().keeping))

        await three.cluster.start_node(2)
        await start_again(three, 2)
        await until(lambda: "min.insync.replicas" not in three.nodes[1].image.topic("__consumer_offsets").configs)
        await until(lambda: not any("commit with one replica" in note for note in three.nodes[1].health().keeping))
        await commit(1)
