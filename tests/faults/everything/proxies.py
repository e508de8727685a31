"""The recipe in which HTTP requests are lost and repeated, in front of the nodes and between them (P1 to P5)."""

import contextlib
from collections.abc import Iterator

from kraft_log import Client
from tests.faults.everything.clients import PYTHON_GROUPS
from tests.faults.everything.world import AHEAD, WRITERS, World
from tests.faults.harness.network.network import put_settings
from tests.faults.proxies.faulty_proxy import BROKEN_LINK, FaultyProxy, Plan, at_random
from tests.faults.proxies.ledger import TIMEOUT_S, Ledger


def faulty_proxy(world: World) -> None:
    """The Python clients have one address, whose proxy mishandles requests, while HTTP links break and nodes die."""
    name = f"ledger-{next(world.shared.numbers)}"
    with _broken_links(world) as ports, FaultyProxy(ports, at_random(world.chance.random(), share=0.5)) as front:
        _move_clients(world, front.servers)
        with (
            Client(front.servers, timeout_s=TIMEOUT_S) as kraft,
            Client(world.cluster.servers, timeout_s=TIMEOUT_S) as direct,
        ):
            violations = Ledger(kraft, direct, name).run(_deaths(world))
        assert not violations, f"behind the proxy: {violations}"
        result = world.backups.attempt(at=front.servers)
        assert result.code == 0, f"a backup through the proxy: {result}"
        _move_clients(world, None)
        world.evidence.counts.update({f"proxy: {fault}": count for fault, count in front.hits.items()})
    world.wait_well()
    # The advisor would note a destructive step, for which the checker excuses lost and doubled records.
    world.cluster.kraft("topic", "delete", name, f"dlq.{name}-queue")


def _deaths(world: World) -> Iterator[None]:
    """Kill each node in turn. Yield for the ledger's waves: before a death, right after it, and during the start."""
    for node in world.chance.sample(world.nodes, len(world.nodes)):
        yield
        world.advisor.down.add(node)
        node.kill()
        yield
        world.start(node)
        yield
        world.wait_well()


def _move_clients(world: World, proxy: str | None) -> None:
    world.pause(WRITERS, *PYTHON_GROUPS)
    world.shared.proxy = proxy
    world.resume(WRITERS, *PYTHON_GROUPS)


@contextlib.contextmanager
def _broken_links(world: World) -> Iterator[list[int]]:
    """Make each node advertise a proxy that breaks the connections of other nodes, and yield the ports of these."""
    # Nodes read their addresses when they start, so the proxies come and go with a restart.
    world.stop(*world.nodes, may_kill=False)
    with contextlib.ExitStack() as stack:
        links = [stack.enter_context(FaultyProxy([node.port], _between_nodes(world))) for node in world.nodes]
        for node, link in zip(world.nodes, links, strict=True):
            stack.callback(node.config_file.write_text, node.config_file.read_text())
            put_settings(node, {"advertised.http.listeners": f"http://{link.servers}"})
        world.start(*world.nodes)
        world.resume(AHEAD)
        world.wait_well()
        yield [link.server_port for link in links]
        world.evidence.counts["HTTP connections broken between nodes"] += sum(link.hits.total() for link in links)
        world.stop(*world.nodes, may_kill=False)
    world.start(*world.nodes)


def _between_nodes(world: World) -> Plan:
    plan = at_random(world.chance.random(), BROKEN_LINK, share=0.2)
    return lambda request: plan(request) if "Kraft-Forwarded" in request.headers else None
