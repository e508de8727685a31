"""A take-over may put the store's records in the place of others; groups and queues go back to read them (G4)."""

import pytest

from broker.groups.offsets import TopicPartition
from broker.remote import completeness
from tests.broker.remote.recipes import copy_directories, put_back, recover_from, run_advice, write_each
from tests.cli.backups.queues import acknowledge, acquire
from tests.cli.backups.sites import records
from tests.waiting import until


async def starting_offset(site, group):
    await until(lambda: site.node.groups.stable_offsets(group, [TopicPartition("t", 0)]))
    return (await site.offsets())[group, "t", 0][0]


@pytest.mark.sampled(1)
@pytest.mark.parametrize(("shared_count", "later_count"), [(0, 8), (5, 8), (5, 2)])
async def test_g4_readers_go_on_where_the_two_histories_part(site, tmp_path, kraft, shared_count, later_count):
    await site.create()
    await site.checkpoint()
    await write_each(site, b"shared", shared_count)
    copy = await copy_directories(site, tmp_path / "copy")
    await write_each(site, b"stored", 3)
    await site.checkpoint()
    await put_back(site, copy)
    await write_each(site, b"set aside", later_count)
    await site.commit("fast", shared_count + later_count)
    await site.commit("slow", shared_count // 2)
    jobs = await acquire(site, timeout=60_000, max_records=100)
    assert len(jobs) == shared_count + later_count
    await acknowledge(site, accept=list(jobs.values()))
    await run_advice(kraft, site, "--take-over")
    await write_each(site, b"next", 9)
    assert [await starting_offset(site, group) for group in ("fast", "slow")] == [shared_count, shared_count // 2]
    again = []
    while shared_count + 11 not in again:
        again += [offset for offset, _ in await acquire(site, timeout=60_000, max_records=100)]
    assert again == [*range(shared_count, shared_count + 12)]


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("in_store", "on_disks", "expected"),
    [("commit", "abort", 2), ("commit", "open", 2), ("commit", "commit", 4), ("abort", "abort", 4)],
)
async def test_g4_readers_go_back_to_a_transaction_that_only_the_store_has_committed(
    site, tmp_path, kraft, in_store, on_disks, expected
):
    """The transaction begins at offset 2, and the histories part at offset 4, before its marker."""
    await site.create()
    await site.checkpoint()
    await site.write(records(b"aborted long ago"), producer_id=6)
    await site.end(6, commits=False)
    await site.write(records(b"undecided"), producer_id=7)
    await write_each(site, b"shared", 1)
    copy = await copy_directories(site, tmp_path / "copy")
    await write_each(site, b"stored", 1)
    await site.end(7, commits=in_store == "commit")
    await site.checkpoint()
    await put_back(site, copy)
    await write_each(site, b"set aside", 3)
    if on_disks != "open":
        await site.end(7, commits=on_disks == "commit")
        await acknowledge(site, accept=list((await acquire(site, timeout=60_000, max_records=100)).values()))
    await site.commit("g", 7)
    await run_advice(kraft, site, "--take-over")
    assert await starting_offset(site, "g") == expected
    assert min(await acquire(site, timeout=60_000)) == (expected, 1)
    assert [record["offset"] for record in (await site.read())[2]] == ([2, 3, 4] if in_store == "commit" else [3, 4])


@pytest.mark.ci
@pytest.mark.parametrize(
    ("in_store", "on_disks"),
    [(in_store, on_disks) for in_store in ("commit", "abort") for on_disks in ("commit", "abort", "open")],
)
async def test_r2_a_transaction_at_the_end_of_the_store_has_one_outcome(
    site, tmp_path, kraft, monkeypatch, in_store, on_disks
):
    """The disks have every uploaded batch. The marker is not uploaded, as a second transaction is open before it."""
    monkeypatch.setattr(completeness, "WAIT_MAX_S", 0.0)
    await site.create()
    await site.checkpoint()
    await site.write(records(b"undecided"), producer_id=7)
    await site.write(records(b"aborted in both histories"), producer_id=6)
    await site.end(6, commits=False)
    await write_each(site, b"shared", 1)
    await site.write(records(b"never stored"), producer_id=8)
    copy = await copy_directories(site, tmp_path / "copy")
    await site.end(7, commits=in_store == "commit")
    await site.checkpoint()
    await put_back(site, copy)
    await site.end(8, commits=True)
    if (in_store, on_disks) == ("abort", "open"):  # it may still commit, and then does
        refusal = await kraft(site, "restore", site.node.config.remote.url, "--take-over", "-y", code=4)
        assert "producer 7 is still open in t-0, but remote storage has it as aborted" in refusal.err
        on_disks = "commit"
    if on_disks != "open":
        await site.end(7, commits=on_disks == "commit")
    await site.commit("g", 5)
    await run_advice(kraft, site, "--take-over")
    uploaded = [0, 3] if in_store == "commit" else [3]
    is_log_kept = in_store == on_disks
    assert [record["offset"] for record in (await site.read())[2]] == ([*uploaded, 4] if is_log_kept else uploaded)
    assert await starting_offset(site, "g") == (5 if is_log_kept else 0 if in_store == "commit" else 4)
    await write_each(site, b"next", 1)
    before = await site.read()
    await site.configure(local_retention_bytes="0")
    await site.free()
    assert await site.read() == before


async def test_g4_no_group_goes_back_if_the_disks_have_the_history_of_the_store(site, kraft):
    await site.create()
    await site.checkpoint()
    await site.commit("g", 0)
    backup = await copy_directories(site, site.cluster.directories[1] / "backup", "metadata")
    await write_each(site, b"stored", 5)
    await site.checkpoint()
    await site.commit("g", 4)
    await recover_from(site, backup)
    await run_advice(kraft, site, "--take-over")
    assert await starting_offset(site, "g") == 4
