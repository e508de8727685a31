"""X1: an export has each record once, wherever a run dies or stalls."""

import asyncio
import errno
import itertools
import signal
import sys
from unittest.mock import Mock

import pytest

from archive import folder_store
from archive.folder_store import FolderStore
from archive.frames import encode_frame
from archive.s3_store import S3Store
from cli.main import run
from cli.records.consuming import drained_group
from cli.records.consuming.drained_group import DrainedGroup
from cli.records.exporting import export
from cli.records.exporting.export_folder import ExportFolder
from tests.cli.exports.lakes import PROJECT, committed, interrupt, rows, trim, write
from tests.real_syncs import RealSyncs


class PausedStores:
    """Runs `action` before the stores' request with the number `at`."""

    def __init__(self, monkeypatch):
        self.at = self.action = None
        for store, name in ((FolderStore, "_run"), (S3Store, "_request")):
            monkeypatch.setattr(store, name, self._paused(getattr(store, name)))

    def _paused(self, method):
        async def call(*arguments, **keywords):
            if self.at is not None:
                self.at -= 1
                if not self.at:
                    self.at = None
                    await asyncio.to_thread(self.action)
            return await method(*arguments, **keywords)

        return call


def counts_of_duckdb(lake, folder):
    """How often each partition and offset is in the files that a glob finds in a copy of the whole folder."""
    import duckdb  # noqa: PLC0415 - slow, and only one test needs it

    for name, data in lake.all_files().items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(data)
    return duckdb.sql(
        f"SELECT _partition, _offset, count(*) FROM '{folder}/**/*.parquet' GROUP BY ALL ORDER BY ALL"
    ).fetchall()


@pytest.mark.long
async def test_x1_duckdb_counts_each_offset_once_after_a_kill_at_any_step(site, kraft, new_lake, tmp_path):
    await write(site, 3, 2)
    lakes = {}
    for step in itertools.count(1):
        lake = new_lake(f"lake{step}")
        command = (sys.executable, "-m", "tests.cli.exports.killed_run", str(step), *lake.export(f"g{step}", "parquet"))
        process = await asyncio.create_subprocess_exec(*command, "-q", "-b", site.servers, cwd=PROJECT)
        if await process.wait() == 0:
            break
        assert process.returncode == -signal.SIGKILL
        lakes[f"g{step}"] = lake
    assert len(lakes) >= 12
    await write(site, 2, 2)
    for group, lake in reversed(lakes.items()):  # the last run's lock has not expired yet
        before = lake.files()
        await kraft(site, *lake.export(group, "parquet"))
        assert counts_of_duckdb(lake, tmp_path / group) == [(*row, 1) for row in rows(5, 4)], group
        assert lake.files().items() >= before.items()
        assert await committed(site, group) == {0: 5, 1: 4}
        assert len(lake.all_files()) - len(lake.files()) == 3, "the state, the marker, and a lock or a bucket's test"


@pytest.mark.long
async def test_x1_a_run_that_stalls_at_any_request_adds_nothing_twice(site, kraft, new_lake, monkeypatch):
    """Two later runs overtake it, so the number of its next state is free again. A reader takes their files away."""
    monkeypatch.setattr(folder_store, "fcntl", Mock(LOCK_EX=0, LOCK_NB=0))  # as between two machines
    monkeypatch.setattr(DrainedGroup, "_try_lock", lambda _: True)  # as when the stalled run's lock has expired
    stores = PausedStores(monkeypatch)
    loop = asyncio.get_running_loop()
    await write(site, 1, 1)
    taken = []

    def overtake():
        for _ in range(2):
            asyncio.run_coroutine_threadsafe(write(site, 1, 0), loop).result()
            assert run([*lake.export(f"g{step}"), "-q", "-b", site.servers]) == 0
        taken.extend(lake.rows())
        lake.remove_files()

    stores.action = overtake
    for step in itertools.count(1):
        lake = new_lake(f"lake{step}")
        taken.clear()
        stores.at = step
        code = await asyncio.to_thread(run, [*lake.export(f"g{step}"), "-q", "-b", site.servers])
        if stores.at is not None:
            break
        assert code in (0, 4, 5)  # 5 if the reader has taken a file before the run has checked its copy
        await kraft(site, *lake.export(f"g{step}"))
        assert await committed(site, f"g{step}") == {0: 1 + 2 * step, 1: 1}
        assert sorted(taken + lake.rows()) == rows(1 + 2 * step, 1), step
    assert step > 10


@pytest.mark.ci
async def test_x1_records_that_a_dead_run_has_saved_survive_their_deletion(site, kraft, new_lake, monkeypatch):
    lake = new_lake("lake")
    await write(site, 3, 2)
    with monkeypatch.context() as patch:
        patch.setattr(ExportFolder, "_publish", interrupt)
        await kraft(site, *lake.export(), code=130)
    assert (lake.files(), await committed(site)) == ({}, {0: 0, 1: 0})
    await write(site, 2, 0)
    await trim(site, 3)
    await kraft(site, *lake.export())
    assert (lake.rows(), await committed(site)) == (rows(5, 2), {0: 5, 1: 2})


async def test_x1_files_are_durable_before_their_state_and_their_commit(site, kraft, folder, monkeypatch):
    await write(site, 3, 2)
    folder.path.parent.mkdir()
    syncs = RealSyncs(folder.path.parent, monkeypatch)
    durable_at_commits = []
    monkeypatch.setattr(DrainedGroup, "commit", lambda *_: durable_at_commits.append(syncs.durable()))
    await kraft(site, *folder.export())
    files = {f"t/{name}": data for name, data in folder.files().items()}
    assert len(files) == 2
    assert durable_at_commits[-1].items() >= files.items()
    assert not any(path.endswith(".staged") for path in durable_at_commits[-1])
    for durable in syncs.states:
        if "_kraft/t/000000000001.state" in durable:
            assert set(durable.values()) >= set(files.values())
        else:
            assert files.keys().isdisjoint(durable)


@pytest.mark.long
async def test_a_run_that_fails_on_a_full_disk_leaves_no_staged_file(site, kraft, folder, monkeypatch):
    def write_fully(disk, handle, data, offset):
        if next(writes):
            raise OSError(errno.ENOSPC, "No space left on device")
        write_really(disk, handle, data, offset)

    writes = itertools.count()
    write_really = folder_store.write_fully
    await write(site, 3, 2)
    with monkeypatch.context() as patch:
        patch.setattr(folder_store, "write_fully", write_fully)
        assert "No space left" in (await kraft(site, *folder.export(), code=5)).err
    assert not any(folder.all_files().values())
    await kraft(site, *folder.export())
    assert folder.rows() == rows(3, 2)


@pytest.mark.long
@pytest.mark.parametrize("number", [1, 2])
async def test_the_staged_files_of_a_killed_run_are_deleted_before_new_ones_are_written(
    site, kraft, new_lake, monkeypatch, number
):
    lake = new_lake("lake")
    if number > 1:
        await kraft(site, *lake.export())
    await write(site, 3, 2)
    lake.put(f"_kraft/t/{number:012}-00.staged", b"left")
    lake.put(f"_kraft/t/{number:012}-01.staged.02.tmp", b"left")
    with monkeypatch.context() as patch:
        patch.setattr(ExportFolder, "stage", interrupt)
        await kraft(site, *lake.export(), code=130)
    assert b"left" not in lake.all_files().values()
    await kraft(site, *lake.export())
    assert lake.rows() == rows(3, 2)


@pytest.mark.long
@pytest.mark.parametrize("has_died", [False, True])
async def test_x1_a_state_inside_the_topics_folder_moves_out_with_its_unfinished_step(site, kraft, new_lake, has_died):
    lake, model = new_lake("lake"), new_lake("model")
    await write(site, 3, 2)
    await kraft(site, *model.export(None))
    topic = await site.http("GET", "/topics/t")
    state = {
        "cluster_id": topic["cluster_id"],
        "topic_id": topic["topic_id"],
        "settings": {"the topic": "t", "--format": "ndjson", "--isolation": "read_committed"},
        "positions": {0: [3], 1: [2]},
    }
    staged = {f"000000000007-{number}.staged": name for number, name in enumerate(model.files())}
    lake.put("t/_kraft/000000000007.state", encode_frame(b"KEXP", {"state": state, "files": staged}))
    lake.put("t/_kraft/000000000008-0.staged", b"left")
    for staged_name, name in staged.items():
        lake.put(f"t/_kraft/{staged_name}" if has_died else f"t/{name}", model.files()[name])
    for count in (4, 5):
        await write(site, 1)
        await kraft(site, *lake.export(None))
        assert lake.rows() == rows(count, 2)
    assert [data for name, data in lake.all_files().items() if name.startswith("t/_kraft/")] == [b""]


@pytest.mark.ci
async def test_a_second_run_is_refused_while_the_first_writes(site, kraft, new_lake, monkeypatch):
    monkeypatch.setattr(drained_group, "LOCK_WAIT_S", 0)
    monkeypatch.setattr(drained_group, "LOCK_TIMEOUT_S", 600)
    lake = new_lake("lake")
    await write(site, 3, 2)
    codes = []
    others = [lake.export(), new_lake("other").export(), ("consume", "t", "-g", "g", "--drain")]
    others += [] if lake.url.startswith("s3:") else [lake.export("h"), lake.export(None)]
    stores = PausedStores(monkeypatch)
    stores.action = lambda: codes.extend(run([*other, "-b", site.servers]) for other in others)
    stores.at = 4
    assert "another command is draining topic t as group g" in (await kraft(site, *lake.export())).err
    assert (codes, lake.rows()) == ([4] * len(others), rows(3, 2))


@pytest.mark.long
async def test_a_run_costs_the_same_however_many_files_exist(site, kraft, bucket, monkeypatch):
    monkeypatch.setattr(export, "FILE_BYTES", 1)
    monkeypatch.setattr("kraft_log.core.consuming.pager.PAGE_BYTES", 1)
    arguments = ("consume", "t", "--to", bucket.url)
    costs = []
    for count in (1, 10):
        for new_count in (count, 1):
            await write(site, new_count)
            bucket.requests.clear()
            await kraft(site, *arguments)
        costs.append(len(bucket.requests))
        assert {request.query["prefix"] for request in bucket.requests if "prefix" in request.query} == {
            "all/t/_kraft/",
            "all/_kraft/t/",
        }
    assert costs[0] == costs[1]
    assert len(bucket.files) == 13 + 3
