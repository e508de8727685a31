"""A copy of the directories changes nothing in the store until an operator confirms it (R6)."""

import asyncio
import shutil

import pytest

from broker.configuration.config import load_config
from broker.configuration.meta_properties import format_directory
from broker.location.node_location import LOCATION_PROPERTIES, NodeLocation, Placement
from broker.remote.voter_locations import cluster_placement
from tests.broker.remote.recipes import run_advice
from tests.broker.remote.sites import TIERED, files_in, tiered_site
from tests.cli.backups.sites import records
from tests.waiting import until

NEW, SAME, MOVED = Placement


async def restart(site, *, copied=(), left_down=()):
    """Stop all nodes, and start them with copies at the same paths in place of the directories of `copied`."""
    cluster = site.cluster
    await asyncio.gather(*(member.stop() for member in cluster.nodes))
    for directory in (cluster.directories[node_id] for node_id in copied):
        shutil.copytree(directory.rename(directory.with_suffix(".original")), directory)
    started = await asyncio.gather(*map(cluster.start_node, cluster.members.keys() - {*left_down}))
    await until(lambda: all(member.is_ready for member in started) and not site.node.health().leaderless)


def owners(site):
    return [node.broker_id for node in site.cluster.running_nodes if node.remote.service.ownership.is_owner]


@pytest.mark.ci
async def test_r6_a_copy_serves_but_leaves_the_store_alone_until_it_is_confirmed(site, folder, kraft):
    for name in ("t", "gone"):
        await site.create(name, **TIERED)
        await site.write(records(b"stored"), name)
        await site.free(name)
    await restart(site, copied=[1])
    before = files_in(folder)

    await site.write(records(b"local"))
    await site.http("DELETE", "/topics/gone")
    assert "`kraft cluster confirm`" in (await site.http("POST", "/remote-storage/checkpoints", status=503))["message"]
    await until(lambda: "`kraft cluster confirm`" in site.reasons())
    assert [record.value for batch in await site.fetch_all() for record in batch.records()] == [b"stored", b"local"]
    assert (files_in(folder), site.replica("t").log.log_start_offset) == (before, 1)

    await restart(site)
    assert "Confirmed" in (await run_advice(kraft, site, "cluster confirm")).out
    await site.free()
    await restart(site)
    await site.checkpoint()
    await until(lambda: not site.reasons())
    assert "needed no confirmation" in (await kraft(site, "cluster", "confirm")).out


@pytest.mark.ci
async def test_r6_a_copy_does_not_claim_an_empty_store_either(site, folder):
    await site.create()
    await site.checkpoint()
    await site.cluster.members[1].stop()
    shutil.rmtree(folder)
    folder.mkdir()
    await restart(site, copied=[1])
    await site.http("POST", "/remote-storage/checkpoints", status=503)
    assert files_in(folder) == {}


@pytest.mark.ci
async def test_r6_one_running_voter_in_its_place_vouches_for_the_others(tmp_path, folder):
    async with tiered_site(tmp_path / "site", folder, 3) as site:
        await site.create()
        await until(lambda: owners(site) == [1, 2, 3])
        await restart(site, copied=[1, 2], left_down=[3])
        await until(lambda: "`kraft cluster confirm`" in site.reasons())
        assert owners(site) == []
        await site.cluster.start_node(3)
        await until(lambda: owners(site) == [1, 2, 3])
        assert [NodeLocation(node.config).placement for node in site.cluster.running_nodes] == [SAME] * 3


@pytest.mark.parametrize(
    ("answers", "expected"),
    [([MOVED, MOVED, SAME], SAME), ([NEW, NEW, MOVED], MOVED), ([MOVED], MOVED), ([NEW, NEW], SAME), ([NEW], NEW)],
)
def test_r6_an_empty_voter_does_not_turn_a_copy_into_the_original(answers, expected):
    assert expected is cluster_placement(answers, voters_count=3)


def location_of(directory, host="127.0.0.1"):
    settings = ["node.id=1", f"node.directory={directory}", f"controller.quorum.voters=1@{host}:9093"]
    return NodeLocation(load_config(None, {}, settings)[0])


@pytest.fixture
def directory(tmp_path):
    format_directory(tmp_path / "node", cluster_id="c", node_id=1, voter_directories={})
    return tmp_path / "node"


def test_a_new_address_or_a_link_to_the_directory_is_no_other_location(directory, tmp_path):
    location_of(directory).adopt()
    (tmp_path / "link").symlink_to(directory)
    for location in (location_of(directory, "127.0.0.2"), location_of(tmp_path / "link")):
        assert (location.placement, location.may_be_drill) == (SAME, False)


def test_r6_another_path_is_another_location_at_every_start(directory, tmp_path):
    location_of(directory).adopt()
    moved = directory.rename(tmp_path / "moved")
    assert [location_of(moved).placement for _ in range(2)] == [MOVED, MOVED]
    (moved / LOCATION_PROPERTIES).unlink()
    assert NEW is location_of(moved).placement
    location_of(moved).join_copy()
    assert MOVED is location_of(moved).placement


def test_v14_a_copy_at_another_address_is_a_drill_also_without_a_store(directory, tmp_path):
    location_of(directory)
    restored, drill = (shutil.copytree(directory, tmp_path / name) for name in ("restored", "drill"))
    assert (location_of(restored).placement, location_of(restored).may_be_drill) == (NEW, False)
    assert [location_of(drill, "127.0.0.2").may_be_drill for _ in range(2)] == [True, True]
