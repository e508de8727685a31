"""Voters that start with empty directories form one cluster, and never in place of one that has data (S16)."""

import asyncio
import contextlib
import uuid

import pytest
import structlog

from broker.configuration.config import load_config
from broker.configuration.meta_properties import (
    Formation,
    MetaProperties,
    read_formation,
    read_meta_properties,
    write_formation,
    write_meta_properties,
)
from broker.formation import voter_formation
from broker.formation.voter_formation import VoterFormation
from broker.quorum_membership import quorum_config_of
from cli.local.ports import free_ports
from kraft.peers.transport import PeerTransport
from tests.waiting import until

CLUSTER_ID = "cluster-of-the-test"
IN_TIME_S = 20


@pytest.fixture
def configs(tmp_path):
    voters = {node_id: f"127.0.0.1:{port}" for node_id, port in enumerate(free_ports(3), start=1)}
    listed = ",".join(f"{node_id}@{address}" for node_id, address in voters.items())
    return {
        node_id: load_config(
            None,
            {},
            [f"node.id={node_id}", f"controller.quorum.voters={listed}", f"log.dirs={tmp_path / str(node_id)}"],
        )[0]
        for node_id in voters
    }


@contextlib.asynccontextmanager
async def running(config, directory_id):
    """The peer listener of a voter that has data."""
    identity = MetaProperties(CLUSTER_ID, config.node_id, directory_id)
    links = PeerTransport(quorum_config_of(config, identity, None), wake=lambda: None)
    await links.start()
    try:
        yield
    finally:
        await links.stop()


async def form(*configs):
    """Start these voters, each of which then shows the others its new directory, until all are formatted."""
    formatted = set()

    async def start(config):
        await VoterFormation(config, CLUSTER_ID).run()
        formatted.add(config.node_id)
        async with running(config, read_meta_properties(config.node_directory).directory_id):
            await until(lambda: len(configs) == len(formatted))

    async with asyncio.timeout(IN_TIME_S):
        await asyncio.gather(*map(start, configs))


def directory_ids(config):
    """The list that the voter stored, which has its own id."""
    stored, identity = read_formation(config.node_directory), read_meta_properties(config.node_directory)
    assert identity.directory_id == stored.voter_directories[config.node_id]
    return stored.voter_directories


async def test_the_voters_of_a_new_cluster_store_one_list(configs):
    await form(*configs.values())
    first, *others = (directory_ids(config) for config in configs.values())
    assert others == [first, first]
    assert set(first) == {1, 2, 3}


@pytest.mark.parametrize("lost", [1, 3])
async def test_a_voter_that_lost_its_data_joins_the_others(configs, lost):
    async with contextlib.AsyncExitStack() as stack:
        for node_id in configs.keys() - {lost}:
            await stack.enter_async_context(running(configs[node_id], uuid.uuid4()))
        await form(configs[lost])
    directory = configs[lost].node_directory
    assert read_meta_properties(directory).cluster_id == CLUSTER_ID
    assert read_formation(directory) is None, "it must not vote before the others let it in"


async def test_an_interrupted_start_goes_on_with_the_stored_list(configs):
    listed = {node_id: uuid.uuid4() for node_id in configs}
    for node_id, known in ((1, listed), (3, {3: listed[3]})):
        configs[node_id].node_directory.mkdir(parents=True)
        write_formation(configs[node_id].node_directory, Formation(CLUSTER_ID, known))
    async with running(configs[2], listed[2]):
        await form(configs[1], configs[3])
    assert [directory_ids(configs[node_id]) for node_id in (1, 3)] == [listed, listed]


async def test_a_voter_that_lost_its_disk_does_not_vote_under_its_old_id(configs):
    """Voters 2 and 3 have run the cluster. Voter 1 never did, and still has the list with the lost directory."""
    listed = {node_id: uuid.uuid4() for node_id in configs}
    configs[1].node_directory.mkdir(parents=True)
    write_formation(configs[1].node_directory, Formation(CLUSTER_ID, listed))
    async with running(configs[3], listed[3]):
        await form(configs[1], configs[2])
    assert directory_ids(configs[1]) == listed
    assert read_meta_properties(configs[2].node_directory).directory_id != listed[2]
    assert read_formation(configs[2].node_directory) is None


async def test_voters_with_records_do_not_form_a_cluster_that_would_delete_them(configs, monkeypatch):
    monkeypatch.setattr(voter_formation, "WAITING_LOG_S", 0.0)
    for config in configs.values():
        (logs,) = config.log_directories
        logs.mkdir(parents=True)
        write_meta_properties(logs, MetaProperties(CLUSTER_ID, config.node_id, uuid.uuid4()))
    with structlog.testing.capture_logs() as events:
        starts = [asyncio.ensure_future(VoterFormation(config, CLUSTER_ID).run()) for config in configs.values()]
        await until(lambda: sum("voter 3 has records, but no metadata" in str(event) for event in events) >= 10)
        for start in starts:
            start.cancel()
        await asyncio.gather(*starts, return_exceptions=True)
    assert [read_meta_properties(config.node_directory) for config in configs.values()] == [None] * 3


async def test_two_empty_voters_do_not_replace_the_cluster_of_the_third(configs, monkeypatch):
    monkeypatch.setattr(voter_formation, "WAITING_LOG_S", 0.0)
    empty = [configs[1], configs[3]]
    with structlog.testing.capture_logs() as events:
        async with running(configs[2], uuid.uuid4()), asyncio.timeout(IN_TIME_S):
            starts = [asyncio.ensure_future(VoterFormation(config, CLUSTER_ID).run()) for config in empty]
            waiting = {"event": "waiting for the other voters", "reasons": ["voter 2 has data of a cluster"]}
            await until(lambda: sum(event.items() >= waiting.items() for event in events) >= 10)
            for start in starts:
                start.cancel()
            await asyncio.gather(*starts, return_exceptions=True)
    assert [read_meta_properties(config.node_directory) for config in empty] == [None, None]
