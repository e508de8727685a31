"""`kraft consume --to`: what the files have, where a run continues, and what it says that it lacks."""

import asyncio
import csv
import json
import os
import re
import shutil
import sys

import pytest

from cli.records.exporting.export import _TopicExport
from cli.records.exporting.export_folder import ExportFolder
from tests.cli.backups.sites import records, running_site, truncate
from tests.cli.exports.lakes import PROJECT, FolderLake, committed, interrupt, rows, trim, write
from tests.waiting import until


async def test_each_run_adds_files_for_the_new_records_and_commits(site, kraft, folder):
    await write(site, 3, 0)
    assert (await kraft(site, *folder.export())).err == f"Exported 3 records in 1 file to {folder.path}\n"
    await write(site, 1, 2)
    await kraft(site, *folder.export())
    before = folder.all_files()
    assert (await kraft(site, *folder.export())).err == f"Exported 0 records to {folder.path}\n"
    assert folder.all_files() == before
    assert len({path.stat().st_mode for path in folder.path.parent.rglob("*.*")}) == 1, (
        "the state is as readable as the files"
    )
    topic_id = (await site.http("GET", "/topics/t"))["topic_id"]
    firsts = [(0, 0), (0, 3), (1, 0)]
    assert sorted(folder.files()) == [f"part-{topic_id}-{partition}-{first:020}.ndjson" for partition, first in firsts]
    assert (folder.rows(), await committed(site)) == (rows(4, 2), {0: 4, 1: 2})


@pytest.mark.ci
async def test_each_file_is_complete_in_its_format(site, kraft, tmp_path):
    await site.write(records(b'{"a":1}', b'{"b":2}'))
    await site.write(records(b'{"a":3}'), partition=1)

    async def texts(extension, *options):
        await kraft(site, "consume", "t", "--to", tmp_path / extension, *options)
        return [path.read_text() for path in sorted((tmp_path / extension).glob(f"t/*.{extension}"))]

    assert await texts("txt", "-f", "%o %v\\n") == ['0 {"a":1}\n1 {"b":2}\n', '0 {"a":3}\n']
    assert [len(json.loads(text)) for text in await texts("json", "--format", "json")] == [2, 1]
    tables = [
        list(csv.DictReader(text.splitlines())) for text in await texts("csv", "--format", "csv", "--json-values")
    ]
    assert [[(row["a"], row.get("b")) for row in table] for table in tables] == [[("1", ""), ("", "2")], [("3", None)]]


@pytest.mark.ci
async def test_a_backlog_is_cut_into_files_without_a_gap(site, kraft, folder, monkeypatch):
    monkeypatch.setattr("cli.records.exporting.export.FILE_BYTES", 50_000)
    monkeypatch.setattr("kraft_log.core.consuming.pager.PAGE_BYTES", 3_000)
    for _ in range(3):
        await write(site, 300, 400)
    await kraft(site, *folder.export())
    assert folder.rows() == rows(900, 1200)
    assert 4 <= len(folder.files()) <= 6


@pytest.mark.ci
async def test_x1_a_group_that_is_reset_deleted_or_replaced_repeats_nothing(site, kraft, folder):
    await write(site, 2, 1)
    await kraft(site, *folder.export())
    await kraft(site, "group", "seek", "g", "--to", "start", "-y")
    await write(site, 1, 0)
    assert "group g is behind" in (await kraft(site, *folder.export())).err
    await kraft(site, "group", "delete", "g", "-y")
    for group in ("g", "other", None, "g"):
        await write(site, 1, 0)
        await kraft(site, *folder.export(group))
    assert (folder.rows(), await committed(site)) == (rows(7, 1), {0: 7, 1: 1})


@pytest.mark.long
async def test_a_group_that_is_ahead_of_the_folder_is_refused_until_the_advice_is_followed(
    site, kraft, folder, tmp_path
):
    await write(site, 2, 1)
    await kraft(site, *folder.export())
    await write(site, 2, 0)
    other = FolderLake(tmp_path / "other")
    assert "begins at the offsets of group g" in (await kraft(site, *other.export())).err
    assert other.rows() == rows([2, 3])
    advice = "group seek g --to start -t t"
    assert advice in (await kraft(site, *folder.export(), code=4)).err
    await kraft(site, *advice.split(), "-y")
    await kraft(site, *folder.export())
    assert folder.rows() == rows(4, 1)


@pytest.mark.long
async def test_a_new_folder_does_not_begin_beyond_the_end(site, kraft, folder):
    await write(site, 2)
    await site.commit("g", 9)
    assert "beyond the end of t partition 0" in (await kraft(site, *folder.export(), code=4)).err
    await site.commit("g", 1)
    await kraft(site, *folder.export())
    assert folder.rows() == rows([1])


@pytest.mark.long
async def test_a_folder_refuses_another_cluster_format_or_filter(site, target, kraft, folder):
    await target.create("t", 2)
    await write(site, 1)
    await kraft(site, *folder.export(), "--contains", "val")
    await write(site, 1)
    before = folder.all_files()
    assert "has an export of cluster" in (await kraft(target, *folder.export(), code=4)).err
    for arguments, problem in [
        (folder.export(), "with --contains val"),
        ((*folder.export(form="csv"), "--contains", "val"), "with --format ndjson"),
        ((*folder.export(), "--contains", "val", "--decode"), "without --decode"),
        ((*folder.export(None), "--contains", "val", "-o", "@-1h:@-1s"), "without -o"),
    ]:
        assert f"was exported {problem}:" in (await kraft(site, *arguments, code=4)).err
    assert folder.all_files() == before


@pytest.mark.long
async def test_x1_a_state_that_is_damaged_missing_or_old_replaces_no_file(site, kraft, folder):
    await write(site, 1)
    await kraft(site, *folder.export(None))
    [state] = folder.state_path.glob("*.state")
    old = state.read_bytes()
    await write(site, 1)
    await kraft(site, *folder.export(None))
    await write(site, 1)
    before = folder.files()
    shutil.rmtree(state.parent)
    assert "no state in _kraft" in (await kraft(site, *folder.export(None), code=4)).err
    state.write_bytes(old[:-1] + bytes([old[-1] ^ 1]))
    assert "is damaged" in (await kraft(site, *folder.export(None), code=1)).err
    state.write_bytes(old)
    assert "move it away" in (await kraft(site, *folder.export(None), code=4)).err
    assert folder.files() == before
    (folder.path / max(before)).unlink()
    await kraft(site, *folder.export(None))
    assert folder.rows() == rows(3)


@pytest.mark.ci
@pytest.mark.parametrize(("group", "start"), [("g", "end"), (None, "2")])
async def test_added_partitions_and_a_recreated_topic_begin_at_their_start(site, kraft, folder, group, start):
    await write(site, 2, 2)
    arguments = (*folder.export(group), "-o", start)
    await kraft(site, *arguments)
    await kraft(site, "topic", "add-partitions", "t", "-p", "3")
    await site.cluster.led("t", 3)
    await write(site, 1, 0, 2)
    await kraft(site, *arguments)
    assert folder.rows() == rows([2], [], 2)
    await kraft(site, "topic", "delete", "t", "-y")
    await site.create("t", 1)
    await write(site, 4)
    assert "deleted and recreated" in (await kraft(site, *arguments)).err
    assert (folder.rows(), await committed(site)) == (sorted(rows([2], [], 2) + rows(4)), {0: 4} if group else {})


@pytest.mark.long
@pytest.mark.parametrize("options", [("--to", "lake"), ("-g", "g", "--to", "lake"), ("-g", "g", "--drain")])
async def test_x1_records_that_were_deleted_from_an_added_partition_are_reported(
    site, kraft, tmp_path, monkeypatch, options
):
    monkeypatch.chdir(tmp_path)
    await kraft(site, "consume", "t", *options)
    await kraft(site, "topic", "add-partitions", "t", "-p", "3")
    await site.cluster.led("t", 3)
    await write(site, 0, 0, 5)
    await trim(site, 4, partition=2)
    assert "4 records of t were deleted" in (await kraft(site, "consume", "t", *options, code=1)).err
    await kraft(site, "consume", "t", *options)


@pytest.mark.ci
async def test_x1_records_that_were_deleted_from_a_recreated_topic_are_reported(site, kraft, folder):
    await kraft(site, *folder.export())
    await kraft(site, "topic", "delete", "t", "-y")
    await site.create("t", 1)
    await write(site, 5)
    await trim(site, 4)
    assert "4 records of t were deleted" in (await kraft(site, *folder.export(), code=1)).err
    assert folder.rows() == rows([4])


@pytest.mark.long
async def test_a_partition_that_the_first_run_has_not_read_says_where_it_begins(site, kraft, folder):
    await write(site, 1, 5)
    await trim(site, 4, partition=1)
    await kraft(site, *folder.export(None), "-p", "0")
    assert "partition 1, which now begins at offset 4" in (await kraft(site, *folder.export(None))).err


@pytest.mark.long
async def test_a_deleted_folder_is_refused_until_the_user_says_where_to_continue(site, kraft, new_lake):
    lake = new_lake("lake")
    await write(site, 2)
    await kraft(site, *lake.export(None))
    await write(site, 1)
    lake.delete("t")
    refusal = (await kraft(site, *lake.export(None), code=4)).err
    lake.put(re.search(r"create the empty file (\S+)", refusal)[1], b"")
    await kraft(site, *lake.export(None))
    assert lake.rows() == rows([2])
    lake.delete("t")
    lake.delete(re.search(r"also delete (\S+)/ ", refusal)[1])
    await kraft(site, *lake.export(None))
    assert lake.rows() == rows(3)


@pytest.mark.ci
async def test_an_open_transaction_waits_and_an_aborted_one_is_left_out(site, kraft, folder):
    await site.write(records(b"aborted"), producer_id=7)
    await site.end(7, commits=False)
    await write(site, 1)
    await site.write(records(b"open"), producer_id=8)
    await write(site, 1)
    assert "an open transaction holds back 2 offsets" in (await kraft(site, *folder.export())).err
    assert (folder.rows(), await committed(site)) == (rows([2]), {0: 3, 1: 0})
    await site.end(8, commits=True)
    await kraft(site, *folder.export())
    assert (folder.rows(), await committed(site)) == (rows([2, 3, 4]), {0: 6, 1: 0})


@pytest.mark.ci
async def test_records_that_were_deleted_before_their_export_are_reported_once(site, kraft, folder):
    await write(site, 2, 1)
    await trim(site, 1)
    await kraft(site, *folder.export())  # a new export lacks nothing
    await write(site, 4, 2)
    await trim(site, 5)
    await trim(site, 3, partition=1)
    assert (
        "5 records of t were deleted before they were read" in (await kraft(site, *folder.export(), "-q", code=1)).err
    )
    await kraft(site, *folder.export())
    assert (folder.rows(), await committed(site)) == (rows([1, 5], 1), {0: 6, 1: 3})


@pytest.mark.ci
async def test_x1_a_loss_that_a_dead_run_has_passed_is_reported_by_the_next(site, kraft, folder, monkeypatch):
    await kraft(site, *folder.export())
    await write(site, 3)
    await trim(site, 2)
    with monkeypatch.context() as patch:
        patch.setattr(ExportFolder, "_publish", interrupt)
        await kraft(site, *folder.export(), code=130)
    assert "2 records of t were deleted" in (await kraft(site, *folder.export(), code=1)).err
    await kraft(site, *folder.export())


@pytest.mark.long
async def test_an_export_finishes_although_nobody_reads_its_stdout(site, folder):
    await write(site, 1, 1)
    reader, writer = os.pipe()
    os.close(reader)
    command = (sys.executable, "-m", "tests.cli.exports.killed_run", "0", *folder.export(), "-b", site.servers)
    process = await asyncio.create_subprocess_exec(*command, cwd=PROJECT, stdout=writer)
    os.close(writer)
    assert (await process.wait(), folder.rows()) == (0, rows(1, 1))


@pytest.mark.long
async def test_a_range_of_time_and_chosen_partitions_are_exported_without_a_group(site, kraft, folder):
    now_ms = records(b"")[0][3]
    for partition in (0, 1):
        await site.write([(None, b"v", [], now_ms - age_ms) for age_ms in (9000, 500, 10, 600)], partition=partition)
    arguments = (*folder.export(None), "-o", f"@{now_ms - 1000}:@{now_ms - 100}")
    await kraft(site, *arguments, "-p", "1")
    assert folder.rows() == rows([], [1, 3])
    await kraft(site, *arguments)
    assert folder.rows() == rows([1, 3], [1, 3])


@pytest.mark.long
@pytest.mark.parametrize(
    ("new_count", "problem"), [(1, "ends at offset 3"), (5, "has lost records before that offset")]
)
async def test_x1_a_partition_that_reuses_offsets_continues_only_in_a_new_folder(
    site, kraft, folder, tmp_path, new_count, problem
):
    for _ in range(5):
        await site.write(records(b"lost or not", age_ms=60_000))
    await kraft(site, *folder.export())
    await truncate(site, 2)
    await site.commit("g", 2)  # as the cluster does after a loss that it knows of (G4)
    await write(site, new_count, 1)
    assert problem in (await kraft(site, *folder.export(), code=1)).err
    assert folder.rows() == rows(5, 1)
    other = FolderLake(tmp_path / "other")
    await kraft(site, *other.export())
    assert other.rows() == rows(range(2, 2 + new_count))
    await write(site, 5)
    await trim(site, 5)  # no record shows the loss any more
    assert "has lost records before" in (await kraft(site, *folder.export(None), code=1)).err


@pytest.mark.long
async def test_x1_compaction_behind_a_dead_run_repeats_and_hides_nothing(source, kraft, folder, monkeypatch):
    await source.create("t", cleanup_policy="compact", min_cleanable_dirty_ratio="0.01")
    for key in (b"a", b"b"):
        await source.write(records(b"first", key=key))
    with monkeypatch.context() as patch:
        patch.setattr(ExportFolder, "_publish", interrupt)
        await kraft(source, *folder.export(), code=130)
    await source.http("PUT", "/broker-configs/log.cleaner.backoff.ms", json={"value": "15"})
    for key in (b"a", b"b", b"a"):
        await source.write(records(b"later", key=key))
    source.replica().log.roll()
    await source.write(records(b"last", key=b"c"))
    await until(lambda: source.replica().log.compaction.clean_end_offset >= 5)
    await kraft(source, *folder.export())
    assert folder.rows() == rows([0, 1, 3, 4, 5])


@pytest.mark.long
@pytest.mark.parametrize("is_mid_run", [False, True])
async def test_an_offline_partition_is_named_and_left_for_the_next_run(
    kraft, folder, tmp_path, monkeypatch, is_mid_run
):
    async with running_site(tmp_path / "three", 3) as site:
        topic = await site.create("t", 3)
        await write(site, 2, 2, 2)
        await kraft(site, *folder.export(None))
        await write(site, 1, 1, 1)
        node = site.cluster.leader(topic, 1)
        loop = asyncio.get_running_loop()
        run_export = _TopicExport.run

        def stop_and_run(self):
            asyncio.run_coroutine_threadsafe(node.stop(), loop).result()
            run_export(self)

        with monkeypatch.context() as patch:
            if is_mid_run:
                patch.setattr(_TopicExport, "run", stop_and_run)
            else:
                await node.stop()
            ended = await kraft(site, *folder.export(None), "--timeout", "4", code=5)
        assert "the next run must read t partition 1 from offset 2 (" in ended.err
        assert folder.rows() == rows(3, 2, 3)
        started = await site.cluster.start_node(node.node.broker_id)
        await until(lambda: started.is_ready)
        await kraft(site, *folder.export(None))
        assert folder.rows() == rows(3, 3, 3)


@pytest.mark.long
async def test_a_first_run_with_a_start_stores_nothing_while_a_partition_is_offline(kraft, folder, tmp_path):
    async with running_site(tmp_path / "three", 3) as site:
        topic = await site.create("t", 3)
        await write(site, 2, 2, 2)
        node = site.cluster.leader(topic, 1)
        await node.stop()
        from_last = *folder.export(None), "-o", "-1"
        assert "t partition 1" in (await kraft(site, *from_last, "--timeout", "4", code=5)).err
        started = await site.cluster.start_node(node.node.broker_id)
        await until(lambda: started.is_ready)
        await kraft(site, *from_last)
        assert folder.rows() == rows([1], [1], [1])


@pytest.mark.long
async def test_a_bucket_without_conditional_writes_and_a_missing_parent_are_refused(site, kraft, bucket, tmp_path):
    await write(site, 1)
    bucket.ignores_conditions = True
    assert "ignores conditional writes" in (await kraft(site, "consume", "t", "--to", bucket.url, code=1)).err
    assert "cannot create" in (await kraft(site, "consume", "t", "--to", tmp_path / "unmounted/lake", code=1)).err
    await kraft(site, "consume", "missing", "--to", tmp_path / "lake", code=3)
    assert not (tmp_path / "lake").exists()


async def test_options_that_would_be_ignored_are_refused(source, kraft):
    for options in ("--drain", "-g g --drain -F", "--to x -n 1", "--to x -g g --rebalance-timeout 5", "--ignore-case"):
        await kraft(source, "consume", "t", *options.split(), code=2)
