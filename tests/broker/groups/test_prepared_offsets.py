"""A large commit is encoded in steps and applied in one, and nothing that happens between the steps can spoil it."""

import asyncio
from uuid import UUID

import pytest

from broker.groups import offset_store
from broker.groups.offsets import CommittedOffset, OffsetsToCommit, TopicPartition
from broker.groups.prepared_offsets import prepare
from tests.api.http.harness.real_groups import group_cluster
from tests.broker.groups.conversation import Conversation

T0, T1 = TopicPartition("t", 0), TopicPartition("t", 1)


def commit_of(offsets, **more):
    return OffsetsToCommit("g", "", None, -1, offsets, **more)


def written(commit, prepared_from):
    """Return the records and the offsets of a new coordinator after this commit."""
    group = Conversation()
    prepared = prepared_from and dict(prepare(prepared_from, group.core.offsets._image(), group.now.wall_ms))
    group.core.offsets.commit(100, commit, group.now, prepared=prepared)
    records = [record for write in group.core.effects.writes for record in write.records]
    group.carry_out()
    return records, dict(group.core.offsets.committed("g"))


@pytest.mark.parametrize(
    "prepared_from",
    [
        commit_of({T0: CommittedOffset(5), T1: CommittedOffset(6, 2, "note")}),
        commit_of({T0: CommittedOffset(4), T1: CommittedOffset(6, 2, "another note")}),
        commit_of({T1: CommittedOffset(6, 2, "note"), TopicPartition("u", 0): CommittedOffset(9)}),
        commit_of({T0: CommittedOffset(5)}, retention_ms=1),
    ],
)
def test_a_commit_writes_the_same_whatever_was_prepared(prepared_from):
    commit = commit_of({T0: CommittedOffset(5), T1: CommittedOffset(6, 2, "note")})
    records, offsets = written(commit, None)
    assert (len(records), len(offsets)) == (2, 2)
    assert written(commit, prepared_from) == (records, offsets)


def test_an_offset_that_was_prepared_for_an_earlier_topic_of_the_name_is_encoded_again():
    """S17."""
    group, commit = Conversation(), commit_of({T0: CommittedOffset(5)})
    ready = dict(prepare(commit, group.core.offsets._image(), group.now.wall_ms))[T0]
    former = {"topic_id": UUID(int=12345)}
    ready = ready._replace(stamp=ready.stamp._replace(**former), stored=ready.stored._replace(**former))
    group.core.offsets.commit(100, commit, group.now, prepared={T0: ready})
    group.carry_out()
    assert dict(group.core.offsets.committed("g")) == written(commit, None)[1]


@pytest.mark.ci
async def test_a_large_commit_is_encoded_before_it_is_applied_and_appears_at_once(tmp_path, monkeypatch):
    monkeypatch.setattr("broker.steps.STEP_S", 0)
    monkeypatch.setattr("broker.groups.host.UNPREPARED_OFFSETS_MAX", 3)
    async with group_cluster(tmp_path, size=1) as api:
        await api.ready("t", 8)
        await api.commit("g", {("t", 0): 0})
        groups, encoded_late = api.cluster.running_nodes[0].groups, []
        encode = offset_store.offset_record
        monkeypatch.setattr(offset_store, "offset_record", lambda *of: encoded_late.append(of) or encode(*of))
        committing, counts = asyncio.create_task(api.commit("g", {("t", one): 0 for one in range(8)})), set()
        while not committing.done():
            counts.add(len(groups.shard("g").offsets.committed("g")))
            await asyncio.sleep(0)
        await committing
        assert (counts, encoded_late) == ({1, 8}, [])
