"""Whole nodes whose redo log has records that fit no log: a loss is reported, and a deletion is not (S27)."""

import shutil
from pathlib import Path

import pytest

from logstore.files.checkpoints import LOG_START_FILE, read_offsets
from metadata.requests import DeleteTopicRequest
from tests.broker.nodes import leader_on, ready, send, set_aside, values
from tests.clusters import RealCluster, create
from tests.waiting import until


class Crashed:
    """A node with two log directories, which has crashed while its redo log had the second record of `pay`."""

    def __init__(self, folder: Path) -> None:
        self.first, self.second = folder / "first", folder / "second"
        self.cluster = RealCluster(folder, 1, (f"log.dirs={self.first},{self.second}", "log.redo.bytes=65536"))

    async def crash(self, *, loses_power: bool = True, deletes_topic: bool = False, trims_to: int = 0) -> None:
        async with self.cluster.running() as node:
            self.topic_id = await create(await ready(node), "pay")
            replica = await leader_on(node, self.topic_id)
            await send(replica, b"synced")
            node._directories._homes[replica.key].redo.tick()
            await until(lambda: replica.log.disk.redo is not None)
            self.folder = Path(replica.log.folder)
            lost = [*self.first.glob("*-checkpoint"), *(self.folder.glob("*.log") if loses_power else ())]
            files = {path: path.read_bytes() for path in lost}
            await send(replica, b"in the ring")
            if trims_to:
                await send(replica, b"kept")
            files[self.first / "redo-log"] = (self.first / "redo-log").read_bytes()
            replica.log.delete_records_before(trims_to)
            del files[self.first / LOG_START_FILE]
            if deletes_topic:
                await node.admin(DeleteTopicRequest(name="pay"), timeout_s=30)
        (self.first / ".kraft_cleanshutdown").unlink()
        for path, content in files.items():
            if path.exists():
                path.write_bytes(content)


@pytest.mark.sampled(1)
@pytest.mark.parametrize(("is_moved", "reason"), [(True, "pay-0 on broker 1 is damaged"), (False, "(pay-0) lost the")])
async def test_a_folder_that_is_taken_away_after_a_power_failure_is_not_complete(tmp_path, is_moved, reason):
    site = Crashed(tmp_path)
    await site.crash()
    shutil.move(site.folder, site.second if is_moved else tmp_path)
    for _ in range(2):
        async with site.cluster.running() as node:
            await until(lambda: reason in " ".join(node.health().reasons))
            await until(lambda: "has set aside 1 record" in " ".join(node.health().notices))
    assert set_aside(site.first) == [b"in the ring"]
    assert [path.name for path in site.first.glob("set-aside/*-redo/*")] == [site.folder.name]


@pytest.mark.ci
async def test_a_moved_folder_that_has_all_records_is_no_loss(tmp_path):
    site = Crashed(tmp_path)
    await site.crash(loses_power=False)
    shutil.move(site.folder, site.second)
    async with site.cluster.running() as node:
        replica = await leader_on(await ready(node), site.topic_id)
        await send(replica, b"later")
        assert (await values(replica), set_aside(site.first)) == ([b"synced", b"in the ring", b"later"], [])


async def test_the_records_of_a_deleted_topic_go_away_without_a_notice(tmp_path):
    site = Crashed(tmp_path)
    await site.crash(deletes_topic=True)
    async with site.cluster.running() as node:
        await ready(node)
        assert node._directories._opened[0].redo.replayed.size_bytes
        assert {"unplaced", "set-aside"}.isdisjoint(path.name for path in site.first.iterdir())


@pytest.mark.sampled(1)
@pytest.mark.parametrize("loses_power", [True, False])
async def test_a_moved_folder_brings_no_trimmed_record_back(tmp_path, loses_power):
    site = Crashed(tmp_path)
    await site.crash(loses_power=loses_power, trims_to=2)
    for target in (site.second, site.first):
        site.folder = shutil.move(site.folder, target)
        async with site.cluster.running() as node:
            (log,) = (await ready(node))._directories.logs()
            assert (log.log_start_offset, log.log_end_offset) == (2, 2 if loses_power else 3)
            assert read_offsets(log.disk.storage, str(target / LOG_START_FILE)) == {log.key: (2,)}
