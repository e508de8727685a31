"""After `__transaction_state` has lost records, earlier producers are fenced and new ones lose no commit (T4)."""

import shutil
from pathlib import Path

import pytest

from broker.transactions.host import TRANSACTIONS_TOPIC
from logstore.files.checkpoints import RECOVERY_POINT_FILE
from metadata.image import Topic
from tests.broker.remote.conftest import folder, kraft, quickly, site, small_objects
from tests.broker.remote.recipes import copy_directories, put_back, recover_from, run_advice
from tests.broker.transactions.writer import Writer
from wire.errors import ErrorCode, RefusedError

__all__ = ["folder", "kraft", "quickly", "site", "small_objects"]


async def deploy(site, count):
    """Start `count` producers with one id, and return the last. Each commits a record, and so do two atomic batches."""
    for _ in range(count):
        writer = await Writer(site.cluster, site.node.image.topic("t")).start()
        before = len((await site.read())[2])
        await writer.send(b"kafka")
        await writer.end(commits=True, raises_epoch=False)
        batch = {"atomic": True, "entries": [{"topic_name": "t", "value": {"type": "STRING", "data": "http"}}]}
        await site.http("POST", "/records:batch", json=batch)
        await site.http("POST", "/records:batch", json=batch | {"writer": "w", "sequence": before})
        assert len((await site.read())[2]) == before + 3
    return writer


async def assert_is_fenced(writer):
    with pytest.raises(RefusedError) as refused:
        await writer.add()
    assert ErrorCode.PRODUCER_FENCED is refused.value.code


@pytest.fixture
async def state_folder(site):
    await site.create()
    await deploy(site, 1)
    return Path(site.replica(TRANSACTIONS_TOPIC).log.folder)


async def test_t4_a_log_loss_fences_only_the_producers_of_earlier_leader_epochs(site, monkeypatch):
    """After an unclean election, the new leader writes in the very epoch that the metadata notes for the loss."""
    await site.create()
    writer = await Writer(site.cluster, site.node.image.topic("t")).start()

    async def restart_after_loss(*, epochs_later):
        losses = {TRANSACTIONS_TOPIC: (site.replica(TRANSACTIONS_TOPIC).leader_epoch + epochs_later,)}
        await site.cluster.members[1].stop()
        monkeypatch.setattr(Topic, "loss_epochs_of", lambda topic, _: losses.get(topic.name, ()))
        await site.start_again()

    await restart_after_loss(epochs_later=0)
    await writer.add()
    await restart_after_loss(epochs_later=1)
    await assert_is_fenced(writer)


@pytest.mark.ci
@pytest.mark.parametrize("with_recovery", [False, True])
async def test_t4_new_producers_commit_after_an_older_log_is_put_back(site, state_folder, tmp_path, with_recovery):
    node = site.cluster.directories[1]
    await copy_directories(site, tmp_path / "copy")
    survivor = await deploy(site, 2)
    await site.cluster.members[1].stop()
    shutil.rmtree(state_folder)
    (tmp_path / "copy" / state_folder.relative_to(node)).rename(state_folder)
    (state_folder.parent / RECOVERY_POINT_FILE).unlink()  # as the manual says
    if with_recovery:
        await recover_from(site, (tmp_path / "copy/metadata").rename(node / "old-metadata"))
    else:
        await site.start_again()
    await assert_is_fenced(survivor)
    latest = await deploy(site, 3)
    assert latest.producer.producer_id != survivor.producer.producer_id

    await site.cluster.members[1].stop()
    await site.start_again()
    await latest.add()  # the same loss does not fence a producer that has started after it


@pytest.mark.ci
@pytest.mark.usefixtures("state_folder")
async def test_t4_new_producers_commit_after_a_take_over_has_brought_back_later_epochs(site, tmp_path, kraft):
    await site.checkpoint()
    copy = await copy_directories(site, tmp_path / "copy")
    await deploy(site, 2)
    await site.checkpoint()
    await put_back(site, copy)
    await run_advice(kraft, site, "--take-over")
    await deploy(site, 3)
    assert len((await site.read())[2]) == 18
