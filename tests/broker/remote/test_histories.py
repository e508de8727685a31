"""Directories or metadata that are put back give a partition two histories, or make the cluster forget its store."""

import asyncio
import re
import shutil
from pathlib import Path

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from broker.remote import checkpoints, completeness, forgotten
from metadata import codec
from metadata.remote.remote_state import UNKNOWN_CRC
from tests.broker.remote.recipes import copy_directories, put_back, recover_from, run_advice, write_each
from tests.broker.remote.sites import TIERED, tiered_site
from tests.cli.backups.sites import records
from tests.waiting import until
from wire.errors import ErrorCode


@pytest.fixture(params=["today", "checkpoint without CRCs"])
def age(request, monkeypatch):
    """Release 0.2.0 wrote checkpoints without CRCs."""
    if request.param == "checkpoint without CRCs":
        copy = checkpoints.PartitionCopy
        monkeypatch.setattr(checkpoints, "PartitionCopy", lambda **fields: replace(copy(**fields), last_crc=-1))
    return request.param


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("age", "later_count"),
    [("today", 5), ("today", 8), ("checkpoint without CRCs", 8)],
    indirect=["age"],
)
async def test_r2_the_store_wins_over_another_history_with_the_same_epochs(site, tmp_path, kraft, age, later_count):
    await site.create(segment_bytes="3000")
    await write_each(site, b"first", 2)
    await site.checkpoint()
    copy = await copy_directories(site, tmp_path / "copy")
    await write_each(site, b"stored", 5)
    await site.checkpoint()
    uploaded = await site.read()
    await put_back(site, copy)
    await write_each(site, b"later", later_count)
    await run_advice(kraft, site, "--take-over")
    assert await site.read() == uploaded
    await until(lambda: "set aside" in " ".join(site.node.health().notices))
    await write_each(site, b"next", 2)
    served = await site.read()
    await site.configure(local_retention_bytes="0")
    await site.free()
    assert await site.read() == served


@pytest.mark.long
@pytest.mark.parametrize("difference", ["records", "outcome of a transaction"])
async def test_r2_no_replica_keeps_the_other_history(tmp_path, folder, kraft, monkeypatch, difference):
    async def restart(change):
        for member in site.cluster.members.values():
            await member.stop()
        for node_id in (1, 2, 3):
            change(site.cluster.directories[node_id], tmp_path / f"copy-{node_id}")
        await asyncio.gather(*(site.cluster.start_node(node_id) for node_id in (1, 2, 3)))
        await until(lambda: len(in_sync()) == 3 and any(replica.knows_high_watermark for replica in replicas()))

    def replace_by_copy(directory, copy):
        shutil.rmtree(directory)
        copy.rename(directory)

    def replicas():
        return [replica for node in site.cluster.running_nodes for replica in node.replicas() if replica.topic == "t"]

    def in_sync():
        topic = site.node.image.topic("t")
        return () if topic is None else topic.partitions[0].in_sync_replicas

    async with tiered_site(tmp_path / "site", folder, size=3) as site:
        await site.create(replicas=3)
        await write_each(site, b"first", 2)
        await site.checkpoint()
        if difference == "records":
            await restart(shutil.copytree)
            await write_each(site, b"stored", 5)
        else:
            monkeypatch.setattr(completeness, "WAIT_MAX_S", 0.0)
            await site.write(records(*[b"stored"] * 5), producer_id=7)
            await site.write(records(b"keeps the marker out of the store"), producer_id=8)
            await restart(shutil.copytree)
            await site.end(7, commits=True)
        await site.checkpoint()
        uploaded = await site.read()
        await restart(replace_by_copy)
        await write_each(site, b"later", 8)
        await run_advice(kraft, site, "--take-over")
        await until(
            lambda: [(each.log.log_start_offset, each.log.log_end_offset) for each in replicas()] == [(7, 7)] * 3
        )
        assert [each.log.open_transactions() for each in replicas()] == [[]] * 3
        assert await site.read() == uploaded


@pytest.mark.long
@pytest.mark.usefixtures("age")
async def test_r2_a_log_that_goes_on_from_the_store_keeps_its_later_records(site, tmp_path, kraft):
    await site.create()
    await write_each(site, b"first", 2)
    copy = await copy_directories(site, tmp_path / "copy", "metadata")
    await write_each(site, b"stored", 3)
    await site.checkpoint()
    await write_each(site, b"later", 3)
    served = await site.read()
    await recover_from(site, copy.rename(site.cluster.directories[1] / "backup"))
    await run_advice(kraft, site, "--take-over")
    assert await site.read() == served


@pytest.mark.ci
async def test_r2_the_store_wins_over_a_longer_copy_that_the_metadata_names(site, tmp_path, kraft):
    await site.create(segment_bytes="3000")
    await site.checkpoint()
    older = await copy_directories(site, tmp_path / "older")
    await site.fill(60)
    await until(lambda: site.uploaded().end_offset > 10)
    longer = await copy_directories(site, tmp_path / "longer")
    await put_back(site, older)
    await run_advice(kraft, site, "cluster confirm")
    await write_each(site, b"stored", 3)
    await site.checkpoint()
    uploaded = await site.read()
    await put_back(site, longer)
    await run_advice(kraft, site, "--take-over")
    assert await site.read() == uploaded


@pytest.mark.sampled(1)
@pytest.mark.usefixtures("age")
async def test_r2_of_a_compacted_topic_the_store_gets_the_history_of_the_disks(tmp_path, folder, kraft):
    async with tiered_site(tmp_path / "lost", folder) as site:
        await site.create(cleanup_policy="compact")
        await site.checkpoint()
        copy = await copy_directories(site, tmp_path / "copy")
        await write_each(site, b"stored", 3)
        await site.checkpoint()
        await put_back(site, copy)
        await write_each(site, b"later", 5)
        await run_advice(kraft, site, "--take-over")
        served = await site.read()
    async with tiered_site(tmp_path / "new", folder) as site:
        await kraft(site, "restore", folder, "--take-over", "-y")
        assert await site.read() == served


async def test_the_crcs_are_in_snapshots_and_end_with_their_topic(site):
    await site.create()
    await site.fill(1)
    await site.checkpoint()
    image = site.node.image
    assert image.remote.last_crc(image.topic_ids["t"], 0) != UNKNOWN_CRC
    assert codec.decode_snapshot(codec.encode_snapshot(image)).remote == image.remote
    await site.http("DELETE", "/topics/t")
    assert site.node.image.remote.last_crcs is UNSET


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("known", "advice"),
    [("nothing", "--take-over"), ("the setting", "--take-over"), ("the store", "remote.storage.enable=true")],
)
async def test_r4_readers_wait_for_records_that_older_metadata_has_forgotten(site, kraft, monkeypatch, known, advice):
    monkeypatch.setattr(forgotten, "CHECK_S", 0.05)
    await site.create(remote_storage_enable=str(known == "the setting").lower(), segment_bytes="3000")
    if known == "the store":
        await site.create("other")
    if known != "nothing":
        await site.checkpoint()
    backup = await copy_directories(site, site.cluster.directories[1] / "backup", "metadata")
    await site.configure(remote_storage_enable="true", **TIERED)
    await site.fill(60)
    if known != "the store":
        await site.checkpoint()
    await until(lambda: site.replica().log.log_start_offset > 5)
    served = await site.read()
    await recover_from(site, backup)
    assert (await site.fetch(5)).error_code == ErrorCode.KAFKA_STORAGE_ERROR
    assert ((await site.offset(-2)).offset, (await site.offset(1)).error_code) == (0, ErrorCode.KAFKA_STORAGE_ERROR)
    await site.http("GET", "/topics/t/partitions/0/records?offset=earliest", status=503)
    await run_advice(kraft, site, advice)
    await until(lambda: site.uploaded().has_records and not site.reasons())
    assert await site.read() == served


@pytest.mark.ci
async def test_h3_health_advises_no_trim_of_records_that_a_take_over_brings_back(site):
    await site.create(**TIERED)
    await site.fill(2)
    await site.checkpoint()
    backup = await copy_directories(site, site.cluster.directories[1] / "backup", "metadata")
    await site.fill(60)
    await site.checkpoint()
    await until(lambda: site.replica().log.log_start_offset > 5)
    await recover_from(site, backup)
    await site.fetch(5)
    await until(lambda: "readers of t-0 wait" in site.reasons())
    assert "topic trim" not in site.reasons()


@pytest.mark.sampled(1)
@pytest.mark.parametrize("has_tiered_topic", [False, True])
async def test_a_recovered_topic_that_was_only_trimmed_begins_at_its_log(site, has_tiered_topic):
    await site.create(remote_storage_enable="false")
    if has_tiered_topic:
        await site.create("other")
        await site.checkpoint()
    backup = await copy_directories(site, site.cluster.directories[1] / "backup", "metadata")
    await site.fill(10)
    await site.http("POST", "/topics/t/partitions/0/records:trim", json={"before_offset": 7})
    await recover_from(site, backup)
    await until(lambda: site.replica().earliest_offset == 7 and not site.reasons())


@pytest.mark.ci
async def test_health_names_the_take_over_for_a_forgotten_topic(site, kraft):
    await site.create(remote_storage_enable="false")
    backup = await copy_directories(site, site.cluster.directories[1] / "backup", "metadata")
    await site.create("late")
    await site.fill(3, "late")
    await site.checkpoint()
    served = await site.read("late")
    await recover_from(site, backup)
    await run_advice(kraft, site, "--take-over")
    assert await site.read("late") == served


@pytest.mark.sampled(1)
@pytest.mark.parametrize("way_out", ["delete", "trim"])
async def test_a_take_over_names_a_deleted_topic_whose_records_the_store_has_swept(site, tmp_path, kraft, way_out):
    await site.create("kept")
    await site.create()
    await write_each(site, b"freed", 3)
    await site.checkpoint()
    await site.configure(local_retention_bytes="0")
    await site.free()
    topic_id = site.node.image.topic_ids["t"]
    copy = await copy_directories(site, tmp_path / "copy")
    await site.http("DELETE", "/topics/t")
    for _ in range(3):
        await site.checkpoint()
    store = Path(site.node.config.remote.url)
    await until(lambda: not any(topic_id.hex in str(file) for file in store.rglob("*.batches")))
    await put_back(site, copy)

    ended = await kraft(site, "restore", store, "--take-over", "-y", code=1)
    assert "topic t: the last owner of the remote storage has deleted it" in ended.err
    (command,) = re.findall(f"`kraft (topic {way_out} [^`]+)`", ended.err)
    await kraft(site, *command.split(), "-y")
    if way_out == "trim":
        await write_each(site, b"next", 1)
        assert [record["offset"] for record in (await site.read())[2]] == [3]
    await site.checkpoint()
    await until(lambda: not site.reasons())
