"""After a topic's deletion, a restore with the audit log loses and repeats nothing that the backup has."""

import json

import pytest
from structlog.testing import capture_logs

from archive.group_offsets import GroupOffset, QueueCopy, QueuePosition, UnfinishedJobs
from cli.backups.deleted_positions import _moved
from kraft_log.core.queues.ref_texts import written_ref
from tests.cli.backups.queues import Q, acknowledge, acquire
from tests.cli.backups.sites import records
from tests.waiting import until


async def delete(site, log):
    """Delete the topic `t`, add the node's lines to the log as `kubectl logs --prefix` shows them, and return one."""
    with capture_logs() as events:
        await site.http("DELETE", "/topics/t")
    with log.open("a") as file:
        file.writelines(f"[pod/kraft-0] {json.dumps(event, default=str)}\n" for event in events)
    return next(event for event in events if event.get("change") == "delete topic")


def state_of(site):
    return site.node.shares.coordinator.group("q").partitions()[0][1]


@pytest.mark.ci
async def test_groups_and_queues_resume_where_they_were_at_the_deletion(source, kraft, folder, tmp_path, monkeypatch):
    monkeypatch.setattr("broker.groups.share.group.HTTP_IDLE_MS", 0)
    log = tmp_path / "deleted.log"
    await source.create("t")
    await source.write(records(*[b"job"] * 6))
    await source.http("PUT", Q, json={"topics": ["t"], "configs": {"share.retry.delays.ms": "0"}})
    await acknowledge(source, reject=list((await acquire(source, max_records=1, timeout=30_000)).values()))
    await until(lambda: state_of(source).dead_count == 1)
    await source.commit("billing", 1)
    await kraft(source, "backup", folder)

    await source.write(records(b"lost", b"lost"))
    jobs = await acquire(source)
    await acknowledge(source, release=[jobs[1, 1]], accept=[jobs[2, 1], jobs[4, 1]], reject=[jobs[3, 1]])
    await until(lambda: state_of(source).dead_count == 2)
    await source.commit("billing", 4)
    await source.commit("ahead", 8)
    key = state_of(source).seal_key
    entry = await delete(source, log)
    assert entry["positions"]["billing"] == {"t-0": 4}
    assert str(key) not in json.dumps(entry)

    await source.create("t")
    await source.write(records(*[b"new"] * 5))
    await source.commit("billing", 5)
    await kraft(source, "schedule", "create", "t", "later", "--id", "saved", "--delay", "1h")
    await kraft(source, "backup", tmp_path / "since", "--topics", "t")
    other_log = tmp_path / "other.log"
    await delete(source, other_log)
    assert "has no JSON line" in (await kraft(source, "restore", folder, "--audit-log", other_log, code=1)).err
    log.write_text(log.read_text() + other_log.read_text())

    await kraft(source, "restore", folder, "--topics", "t", "--audit-log", log)
    await kraft(source, "restore", tmp_path / "since", "--only-schedules")
    assert (await kraft(source, "schedule", "list", "t", "-q")).out.split() == ["saved"]
    for group, offset in (("billing", 4), ("ahead", 6)):
        assert (await source.http("GET", f"/consumer-groups/{group}/lags/t/partitions/0"))["current_offset"] == offset
    await kraft(source, "group", "retry", "q")
    assert sorted(await acquire(source, timeout=30_000)) == [(0, 1), (1, 2), (3, 1), (5, 1)]


@pytest.mark.ci
async def test_q2_a_job_that_was_cancelled_after_the_backup_does_not_run(source, kraft, folder, tmp_path, monkeypatch):
    monkeypatch.setattr("broker.groups.share.group.HTTP_IDLE_MS", 0)
    log = tmp_path / "deleted.log"
    await source.create("t")
    await source.write(records(*[b"job"] * 4))
    await source.http("PUT", Q, json={"topics": ["t"]})
    await kraft(source, "backup", folder)
    await acquire(source, max_records=1, timeout=30_000)
    for offset, result in (0, "requested"), (2, "cancelled"):
        body = {"ref": written_ref("t", 0, offset, b"job")}
        assert (await source.http("POST", f"{Q}/jobs:cancel-ref", json=body))["result"] == result
    await delete(source, log)
    await source.node.shares.coordinator.watch()  # it ends the lock in the deleted topic
    await kraft(source, "restore", folder, "--topics", "t", "--audit-log", log)
    assert sorted(await acquire(source, timeout=30_000)) == [(1, 1), (3, 1)]


@pytest.mark.parametrize(("lowest_offset", "start"), [(7, 7), (3, 2)])
def test_a_job_runs_again_if_the_backup_lacks_the_key_for_its_dead_letter(lowest_offset, start):
    unfinished = (UnfinishedJobs(2, 1, 1, "available", 0),)
    queue = QueueCopy(
        next_offset=5, unfinished=unfinished, dead_count=0, dropped_count=0, expired_count=0, has_presets=True
    )
    position = QueuePosition(next_offset=9, dead_count=1, waiting_letters=((100, 1, lowest_offset),))
    moved = _moved(GroupOffset("t", 0, 2, queue=queue), position)
    assert (moved.offset, moved.queue.next_offset, moved.queue.dead_count) == (start, max(start, 5), 0)
