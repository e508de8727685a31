"""A checkpoint is whole or says what it lacks, and a restore says what it leaves out (R5)."""

import asyncio
import json
import os
import re
import shlex
import stat
import uuid

import msgspec
import pytest
from msgspec.structs import replace

from archive.checkpoints import (
    Checkpoint,
    CheckpointGap,
    GapCause,
    PartitionCopy,
    TopicCopy,
    checkpoint_key,
    encode_checkpoint,
)
from archive.completeness import hold_groups_back, lack_lines, with_gaps
from archive.frames import decode_frame
from archive.group_offsets import GroupOffset, QueueCopy
from cli.backups.partition_routes import PartitionRoutes
from tests.cli.backups.failures import interrupt_after
from tests.cli.backups.sites import open_transaction, records
from tests.waiting import until

TOPIC_ID = uuid.UUID(int=1)


async def offsets_of(site):
    return {key[:2]: offset for key, (offset, _, _) in (await site.offsets()).items()}


@pytest.mark.ci
async def test_r5_a_backup_waits_for_the_transactions_that_were_open_and_not_for_later_ones(
    kraft, source, target, folder, monkeypatch
):
    await source.create("t")
    await source.write(records(b"slow"), producer_id=7)
    await source.fill(3)
    await source.commit("g", 4)
    reads, read = [], PartitionRoutes.read_object
    monkeypatch.setattr(PartitionRoutes, "read_object", lambda *call: (reads.append(call), read(*call))[1])
    backup = asyncio.create_task(kraft(source, "backup", folder))
    await until(lambda: len(reads) > 2)
    await source.write(records(b"later"), producer_id=8)
    await source.end(7, commits=True)
    await backup
    assert "incomplete" not in (await kraft(target, "restore", folder)).err
    assert (len((await target.read())[2]), await offsets_of(target)) == (4, {("g", "t"): 4})


@pytest.mark.ci
async def test_r5_a_transaction_that_outlasts_the_wait_is_named_and_no_group_passes_its_results(
    kraft, source, target, folder
):
    for name in ("in", "t"):
        await source.create(name)
    await source.fill(10, "in")
    await source.commit("old", 2, "in")
    await kraft(source, "backup", folder)
    async with open_transaction(source, "slow"):
        await source.fill(8)
        for group_id in ("old", "new"):
            await source.commit(group_id, 10, "in")
        await kraft(source, "backup", folder, "--topics", "in")  # its offsets are ahead of the results in t
        ended = await kraft(source, "backup", folder, "--wait", "50ms", "--keep", 1, code=1)
    lack = "t-0 lacks up to 9 records: transaction 'slow' was still open"
    assert f"checkpoint 3 is incomplete, so nothing was deleted\nkraft: {lack}" in ended.err
    assert lack in (await kraft(target, "restore", folder, "--quiet", code=1)).err
    await kraft(target, "restore", folder, "--topics", "in", "--prefix", "whole-")  # it wants nothing that is missing
    assert await offsets_of(target) == {("old", "in"): 2, ("new", "in"): 0}
    rows = json.loads((await kraft(None, "restore", folder, "--list", "--format", "json")).out)
    assert [row["is_complete"] for row in rows] == [True, True, False]


def checkpoint_with(offset, *, start=0, end=0, wanted=None, queue=None, topic_id=TOPIC_ID):
    partitions = (PartitionCopy(start_offset=start, end_offset=end),)
    topic = TopicCopy(
        topic_id=topic_id, name="t", replication_factor=1, configs={}, retention={}, partitions=partitions
    )
    gaps = [] if wanted is None else [CheckpointGap(partition=0, cause=GapCause.TRANSACTION, end_offset=wanted)]
    groups = {"g": (GroupOffset("t", 0, offset, queue=queue),)}
    return Checkpoint(number=1, created_ms=0, cluster_id="c", topics=(with_gaps(topic, gaps),), groups=groups)


@pytest.mark.parametrize(
    ("previous", "expected"),
    [
        (checkpoint_with(5), 5),
        (checkpoint_with(20), 9),  # moved back since
        (checkpoint_with(1), 3),  # retention has passed it
        (checkpoint_with(5, topic_id=uuid.UUID(int=2)), 3),
        (checkpoint_with(5, end=10), 3),  # its last result is no longer in the copy
        (None, 3),
    ],
)
def test_r5_a_group_that_is_held_back_is_neither_ahead_nor_out_of_range(previous, expected):
    held = hold_groups_back(checkpoint_with(9, start=3, end=9, wanted=12), previous)
    assert held.groups["g"][0].offset == expected


def test_r5_a_queue_without_an_earlier_state_runs_its_jobs_again():
    queue = QueueCopy(next_offset=9, unfinished=(), dead_count=0, dropped_count=0, expired_count=0, has_presets=True)
    (held,) = hold_groups_back(checkpoint_with(9, start=3, end=9, wanted=12, queue=queue), None).groups["g"]
    assert (held.offset, held.queue) == (3, replace(queue, next_offset=3))


def test_r5_groups_move_on_although_some_transaction_is_open_at_every_checkpoint():
    previous, offsets = None, []
    for offset, end, wanted in [(1, 10, 15), (2, 20, 25), (3, 20, 35), (4, 40, 45)]:
        previous = hold_groups_back(checkpoint_with(offset, end=end, wanted=wanted), previous)
        offsets.append(previous.groups["g"][0].offset)
    assert offsets == [0, 1, 1, 3]


def test_release_0_2_0_is_warned_of_new_gaps_and_its_own_gaps_are_still_named():
    class OldTopic(msgspec.Struct):
        stale_partitions: list[int]

    class OldCheckpoint(msgspec.Struct):
        topics: list[OldTopic]

    checkpoint = checkpoint_with(0, wanted=5)
    old, _ = decode_frame(b"KRcp", OldCheckpoint, encode_checkpoint(checkpoint), label="")
    assert old.topics[0].stale_partitions == [0]
    of_old_release = replace(checkpoint, topics=(replace(checkpoint.topics[0], gaps=()),))
    assert lack_lines(of_old_release) == ["t-0 may lack records: it did not respond, or could not be copied"]


@pytest.mark.sampled(1)
@pytest.mark.parametrize("prefix", ["", "old-"])
async def test_a_half_restored_topic_is_recorded_and_its_restore_goes_on_after_a_backup(
    kraft, source, target, folder, small_objects, monkeypatch, prefix
):
    await source.create("t")
    await source.fill(40)
    expected = await source.read()
    await kraft(source, "backup", folder)
    if not prefix:
        await source.http("DELETE", "/topics/t")
    restore = "restore", folder, "--topics", "t", *(("--prefix", prefix) if prefix else ())
    with monkeypatch.context() as broken:
        interrupt_after(broken, "/batches", 2)
        await kraft(source, *restore, code=5)
    assert f"{prefix}t was being restored" in (await kraft(source, "backup", folder, code=1)).err
    assert "Resuming the restore from checkpoint 1" in (await kraft(source, *restore)).err
    assert await source.read(f"{prefix}t") == expected
    assert f"the rest of topic {prefix}t" in (await kraft(target, "restore", folder, code=1)).err
    await kraft(target, "restore", folder, "--topics", "t", "--prefix", "x")
    assert await target.read("xt") == expected


@pytest.mark.ci
async def test_a_mirror_is_backed_up_as_far_as_it_is_and_a_restore_says_so(kraft, source, folder):
    await source.create("t", mirror_source="another cluster")
    await kraft(source, "backup", folder)
    assert "were mirrors" in (await kraft(source, "restore", folder, "--prefix", "x")).err


@pytest.mark.ci
async def test_a_restore_names_topics_that_only_earlier_checkpoints_have_and_its_advice_works(kraft, source, folder):
    for name in ("orders.us", "orders.eu", "orders.all", "other"):
        await source.create(name)
        await source.fill(5, name)
    await kraft(source, "backup", folder)
    for name in ("orders.us", "orders.all", "other"):
        await source.http("DELETE", f"/topics/{name}")
    await source.create("orders.all")
    await kraft(source, "backup", folder, "--topics", r"orders\.eu")
    await kraft(source, "backup", folder)
    notices = (await kraft(source, "restore", folder, "--topics", "orders.*", "--prefix", "back-")).err
    for advice in re.findall(r"`kraft (.*?)`", notices):
        await kraft(source, *shlex.split(advice))
    ends = {name: (await source.read(name))[1] for name in source.topic_names if name.startswith("back-")}
    assert ends == {"back-orders.eu": 5, "back-orders.us": 5, "back-orders.all": 0, "back-1-orders.all": 5}
    notes = [
        line.split("yes")[1].strip() for line in (await kraft(None, "restore", folder, "--list")).out.splitlines()[1:]
    ]
    assert notes == ["-", r"only orders\.eu", "gone: orders.all, orders.us, other; new: orders.all"]


@pytest.mark.ci
async def test_an_earlier_checkpoint_that_cannot_be_read_stops_no_restore(kraft, source, folder):
    await source.create("t")
    await source.fill(3)
    for _ in range(2):
        await kraft(source, "backup", folder)
    first = folder / checkpoint_key(1)
    first.unlink()
    os.mknod(first, stat.S_IFSOCK)  # not even root can read that
    assert checkpoint_key(1) in (await kraft(source, "restore", folder, "--prefix", "x")).err
    assert await source.read("xt") == await source.read()


@pytest.mark.ci
async def test_a_backup_continues_its_copies_after_many_backups_of_other_topics(kraft, source, folder):
    for name in ("t", "other"):
        await source.create(name)
    await source.fill(3)
    await kraft(source, "backup", folder)
    for _ in range(10):
        await kraft(source, "backup", folder, "--topics", "other")
    assert json.loads((await kraft(source, "backup", folder, "--format", "json")).out)["new_bytes"] == 0
