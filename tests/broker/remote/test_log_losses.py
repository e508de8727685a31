"""Queues and groups go back to a log loss, even if the records after the loss have left the disk meanwhile (G4, Q2)."""

import shutil

from broker.groups.log_loss_watch import FindCuts
from broker.groups.log_losses import LogLoss
from tests.broker.remote.sites import TIERED
from tests.cli.backups.queues import acknowledge, acquire
from tests.waiting import until


async def test_q2_g4_a_log_loss_is_found_in_the_store(site):
    topic = await site.create(**TIERED)
    await site.fill(5)
    await site.free()
    await site.cluster.members[1].stop()
    data = site.cluster.directories[1] / "data"
    (folder,) = data.glob("t-0.*")
    backup = shutil.copytree(folder, data.with_name("backup"))
    await site.start_again()
    await site.fill(4)
    done = 0
    while done < 9:
        jobs = await acquire(site, timeout=60_000, max_records=9)
        await acknowledge(site, accept=list(jobs.values()))
        done += len(jobs)
    assert site.uploaded().end_offset == 5
    await site.cluster.members[1].stop()
    shutil.rmtree(folder)
    shutil.move(backup, folder)
    (data / "recovery-point-offset-checkpoint").unlink()  # as the manual says
    await site.start_again()
    await until(lambda: site.node.image.topic("t").loss_epochs_of(0))
    await site.fill(7)
    await site.free()

    (cut_epoch,) = site.node.image.topic("t").loss_epochs_of(0)
    assert await site.node.calls.call(1, FindCuts([LogLoss(topic.topic_id, 0, cut_epoch)])) == [5]
    assert [offset for offset, _ in await acquire(site, timeout=60_000, max_records=1)] == [5]
