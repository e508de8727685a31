"""The sign of death: a closed link and a port that refuses. It is ignored for a while once it has lied (L3)."""

import asyncio

import pytest

from kraft.peers.deaths import DOUBT_S, Deaths
from kraft.peers.transport import PeerTransport
from tests.kraft.peer_authority import Authority
from tests.kraft.quorum_harness import quorum_configs
from tests.waiting import until


def seems_dead(deaths: Deaths, *, now_s: float) -> bool:
    deaths.on_unlinked(2, now_s)
    deaths.on_refused(2)
    return 2 in deaths.dead_ids


def test_a_restart_confirms_the_sign_and_the_return_of_the_same_process_refutes_it():
    deaths = Deaths(lambda: None)
    deaths.on_linked(2, "first", 0)
    assert not seems_dead(deaths, now_s=1)
    deaths.is_watching = True
    for now_s, next_process in ((2, "second"), (3, "third"), (4, "third")):
        assert seems_dead(deaths, now_s=now_s)
        deaths.on_linked(2, next_process, now_s)
        assert (deaths.dead_ids, deaths.unlinked_since_s) == (frozenset(), {})
    for now_s in (DOUBT_S, 2 * DOUBT_S - 1):  # each further lie begins the doubt again
        assert not seems_dead(deaths, now_s=now_s)
        deaths.on_linked(2, "third", now_s)
    assert seems_dead(deaths, now_s=3 * DOUBT_S)


@pytest.mark.sampled(1)
@pytest.mark.parametrize(("dead_id", "has_tls"), [(1, False), (3, True), (4, False)])
async def test_voters_and_observers_see_the_sign_of_a_closed_port_and_none_of_a_closed_link(tmp_path, dead_id, has_tls):
    authority = Authority(tmp_path) if has_tls else None
    configs = quorum_configs(
        tmp_path, voters=3, observers=1, tls=lambda node_id: authority and authority.node(f"node-{node_id}")
    )
    transports = {node_id: PeerTransport(config, wake=lambda: None) for node_id, config in configs.items()}
    try:
        for transport in transports.values():
            transport.deaths.is_watching = True
            transport.set_peer_endpoint(4, *configs[4].address)
            await transport.start()
        await until(lambda: all(len(transport.connected_ids()) == 3 for transport in transports.values()))
        transports[2].connection_of(dead_id).close()
        await until(lambda: dead_id in transports[2].connected_ids())
        await transports.pop(dead_id).stop()
        await until(lambda: all({dead_id} == transport.deaths.dead_ids for transport in transports.values()))
    finally:
        await asyncio.gather(*(transport.stop() for transport in transports.values()))
