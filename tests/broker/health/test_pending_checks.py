"""Health is "not known yet", and never "All well", until each of its checks has run (H4)."""

import asyncio

import pytest
from msgspec.structs import replace

from archive.store import StoreError
from broker.health.pending_checks import Check, pending_reasons
from broker.remote.ownership import Ownership
from metadata.broker_reports import NO_REPORT, troubles_of, with_unreported
from tests.broker.remote.recipes import copy_directories, put_back, recover_from, write_each
from tests.broker.remote.sites import tiered_site
from tests.cli.backups.conftest import kraft
from tests.cli.backups.sites import records, running_site
from tests.clusters import RealCluster
from tests.waiting import until

__all__ = ["kraft"]


@pytest.fixture(autouse=True)
def short_waits(monkeypatch):
    monkeypatch.setattr("api.http.cluster.cluster_health.CHECKS_WAIT_S", 0.05)


async def test_h4_every_broker_in_service_must_be_in_the_summary(tmp_path):
    async with RealCluster(tmp_path, 3) as cluster:
        await until(lambda: not any(node.reporter.pending_reasons() for node in cluster.running_nodes))
        image = cluster.running_nodes[0].image
    epochs = {broker.broker_id: broker.epoch for broker in image.brokers.values()}

    def reasons(reports, known=epochs, own=()):
        troubles = with_unreported(troubles_of(reports, controller_id=1, silent=(), without_disk=()), known, reports)
        return " | ".join(pending_reasons(image, troubles, node_id=9, own=own))

    everyone = dict.fromkeys(epochs, NO_REPORT)
    assert reasons(everyone) == ""
    assert "the state of nodes 2, 3, of which" in reasons({1: NO_REPORT}), "as after a change of the controller"
    newest_id = max(epochs, key=epochs.get)
    assert f"the state of node {newest_id}," in reasons(everyone, epochs | {newest_id: 0}), "it has restarted since"
    waiting = everyone | {2: replace(NO_REPORT, pending_checks=("store",))}
    assert (
        reasons(waiting, own=[Check.STORE])
        == "not known yet: whether the remote storage belongs to this cluster, on nodes 2, 9"
    )
    assert [*pending_reasons(image, None, node_id=1, own=())] == [
        "not known yet: what the controller reports to node 1"
    ]


@pytest.mark.ci
async def test_h4_a_restored_cluster_is_not_well_before_it_has_looked_into_its_store(tmp_path, kraft, monkeypatch):
    async with tiered_site(tmp_path / "site", tmp_path / "store") as site:
        await site.create()
        await site.checkpoint()
        copy = await copy_directories(site, tmp_path / "copy")
        await write_each(site, b"later", 1)
        await site.checkpoint()
        store_answers, read_newest = asyncio.Event(), Ownership._read_newest

        async def read_late(ownership):
            await store_answers.wait()
            await read_newest(ownership)

        monkeypatch.setattr(Ownership, "_read_newest", read_late)
        await put_back(site, copy)
        await until(lambda: not site.reasons() and len(site.node.reporter.pending_reasons()) == 1)
        status = await kraft(site, "status", "--timeout", "2", code=5)
        assert status.out.startswith("NOT KNOWN YET: 1 of 1 node ready")
        assert "not known yet: whether the remote storage belongs to this cluster, on node 1" in status.out
        store_answers.set()
        while "--take-over" not in " ".join((health := await site.http("GET", "/health"))["reasons"]):
            assert not health["healthy"]


@pytest.mark.ci
async def test_h4_a_store_that_fails_after_a_recovery_is_named_and_not_awaited_for_ever(tmp_path, monkeypatch):
    async def refuse(_):
        raise StoreError("the bucket does not answer")

    monkeypatch.setattr("broker.remote.forgotten.CHECK_S", 0.05)
    (tmp_path / "store").mkdir()
    async with tiered_site(tmp_path / "site", tmp_path / "store") as site:
        await site.create(remote_storage_enable="false")
        backup = await copy_directories(site, site.cluster.directories[1] / "backup", "metadata")
        await site.create("later", remote_storage_enable="false")
        with monkeypatch.context() as broken:
            broken.setattr(Ownership, "_read_newest", refuse)
            await recover_from(site, backup)
            await until(lambda: "the bucket does not answer" in site.reasons())
        await until(lambda: not site.reasons() and not site.node.reporter.pending_reasons())


@pytest.mark.ci
async def test_h4_an_orphaned_transaction_is_not_forgotten_by_a_restart(tmp_path, monkeypatch):
    async with running_site(tmp_path / "site", settings=["transaction.state.log.num.partitions=1"]) as site:
        await site.create("t")
        await site.node.transactions.make_topic()
        await site.write(records(b"open"), producer_id=7)
        await site.cluster.members[1].stop()
        await site.start_again()
        pending = ["not known yet: whether a transaction of an earlier leader hangs, on node 1"]
        await until(
            lambda: site.node.coordinators.hanging_watch._since_ms and site.node.reporter.pending_reasons() == pending
        )
        assert not (await site.http("GET", "/health"))["healthy"]
        monkeypatch.setattr("broker.transactions.hanging.LASTING_MS", 0)
        await until(lambda: not site.node.reporter.pending_reasons())
        assert "a transaction hangs" in " ".join(site.node.health().reasons)
