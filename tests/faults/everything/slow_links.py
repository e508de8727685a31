"""Delay, loss and a limited rate between nodes that all listen on 127.0.0.1, as the recipes need them to.

Node N opens its connections from 127.0.1.(N + 1), and routing rules send the packets from and to that address through
the relay. Clients connect from 127.0.0.1, so they are not delayed. The rules are set only in a network namespace that
has nothing but a loopback, as `scripts/faults` makes one.
"""

import contextlib
import os
import shutil
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from unittest.mock import patch

from tests.faults.everything.clients import Queue
from tests.faults.everything.world import AHEAD, NODES, World
from tests.faults.harness.network.namespaces import NoNamespacesError, refuse_a_shared_network, run_tool, tool
from tests.slow_network.relay import TUN, Link, Relay, open_device

LISTENERS = 1
"""The relay's number for 127.0.0.1."""
BIND_BEFORE_CONNECT = """
import re, socket, sys

def bind(event, arguments):
    if event == "socket.connect" and arguments[0].family == socket.AF_INET and not arguments[0].getsockname()[1]:
        arguments[0].bind((f"127.0.1.{int(node[1]) + 1}", 0))

if node := re.search(r"kraft_bundle.server .*/node-([1-3])/", " ".join(sys.orig_argv)):
    sys.addaudithook(bind)
"""


@dataclass
class FarNodes:
    relay: Relay
    usual: Link

    def shape(self, node_id: int, link: Link) -> None:
        """Set the link of the connections that this node opens, which include its fetches."""
        self.relay.shape(node_id + 1, LISTENERS, link)
        self.relay.shape(LISTENERS, node_id + 1, link)

    def received_bytes(self, node_id: int) -> int:
        return self.relay.traffic()[LISTENERS, node_id + 1].bytes


_active: list[FarNodes] = []


def why_not() -> str:
    """Why this process can't have slow links; empty if it can."""
    if _active:
        return ""
    try:
        tool("ip")
        refuse_a_shared_network()
        os.close(open_device("far"))
    except (NoNamespacesError, OSError) as error:
        return f"needs a network namespace of its own, and {TUN}: {error}"
    return "" if shutil.which("cc") else "needs a C compiler"


@contextlib.contextmanager
def far_nodes(round_trip_ms: float) -> Iterator[FarNodes]:
    """Delay the links of the nodes that start within the block."""
    refuse_a_shared_network()
    with contextlib.ExitStack() as stack:
        # The table of local addresses is asked first, so it must move behind the new rules.
        _change_rule(stack, "add", "priority 100 lookup local")
        _change_rule(stack, "del", "priority 0 lookup local")
        devices = [_add_device(stack, number) for number in range(1, NODES + 2)]
        far = FarNodes(stack.enter_context(contextlib.closing(Relay(devices))), Link(round_trip_ms=round_trip_ms))
        for node_id in range(1, NODES + 1):
            far.shape(node_id, far.usual)
        folder = stack.enter_context(tempfile.TemporaryDirectory())
        Path(folder, "sitecustomize.py").write_text(BIND_BEFORE_CONNECT, encoding="utf-8")
        stack.enter_context(patch.dict(os.environ, PYTHONPATH=folder))
        # A round of the ordered queue's worker takes about ten round trips, and it must still keep up with the writers.
        stack.enter_context(patch.object(Queue, "pause_s", max(0.02, Queue.pause_s - round_trip_ms / 100)))
        _active.append(far)
        stack.callback(_active.pop)
        yield far


def _add_device(stack: contextlib.ExitStack, number: int) -> int:
    """Create the device that takes the packets of the relay's host with this number."""
    device = open_device(name := f"far{number}")
    stack.callback(os.close, device)
    for key in ("route_localnet", "accept_local"):
        Path(f"/proc/sys/net/ipv4/conf/{name}/{key}").write_text("1", encoding="ascii")
    for scope in ("all", name):
        Path(f"/proc/sys/net/ipv4/conf/{scope}/rp_filter").write_text("0", encoding="ascii")
    # With only an IPv6 address beside the loopback, librdkafka could not resolve 127.0.0.1 (AI_ADDRCONFIG).
    _ip(f"link set {name} addrgenmode none")
    _ip(f"link set {name} txqueuelen 10000 up")
    _ip(f"route add 127.0.0.0/8 dev {name} table {number}")
    packets = "to 127.0.1.0/24" if number == LISTENERS else f"from 127.0.1.{number}"
    _change_rule(stack, "add", f"priority {number} iif lo {packets} lookup {number}")
    return device


def _change_rule(stack: contextlib.ExitStack, verb: str, rule: str) -> None:
    _ip(f"rule {verb} {rule}")
    stack.callback(_ip, f"rule {'del' if verb == 'add' else 'add'} {rule}")


def _ip(command: str) -> None:
    run_tool(tool("ip"), *command.split())


def slow_link(world: World) -> None:
    """A node returns on a long, thin and lossy link, and must get in sync there while the applications go on."""
    if why_not():
        world.evidence.counts["slow links left out for lack of namespaces or a C compiler"] += 1
        return
    node = world.chance.choice(world.nodes)
    link = Link(round_trip_ms=world.chance.choice((150, 300)), loss=0.01, mbit=world.chance.choice((1, 20)))
    with contextlib.nullcontext(_active[0]) if _active else far_nodes(0) as far:
        world.stop(node)
        world.go_on()
        far.shape(node.node_id, link)
        before_bytes = far.received_bytes(node.node_id)
        try:
            world.start(node)
            world.resume(AHEAD)
            world.wait_ready()
            world.wait_well()
            world.go_on()
        finally:
            far.shape(node.node_id, far.usual)
        size_bytes = far.received_bytes(node.node_id) - before_bytes
        assert size_bytes, "the node has not used the slow link"
        world.evidence.counts["bytes that crossed a slow link"] += size_bytes
