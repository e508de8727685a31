"""An application that opens Kafka connections to every node and never closes them (L8)."""

import contextlib
import random
import socket
from collections.abc import Iterator
from typing import Final

from tests.faults.harness.battlefield import Battlefield
from tests.faults.harness.clients.client import DoubtfulError, NotSentError
from tests.faults.harness.clients.client_threads import ClientThreads
from tests.faults.harness.cluster import HEALED_S, Deadline, Node
from tests.faults.harness.disks.slow_disks import health_text
from tests.faults.operator import backups

LIMIT: Final = 100
SETTING: Final = "/v3/clusters/-/broker-configs/max.connections"
API_VERSIONS: Final = bytes.fromhex("0000000a 0012 0000 00000001 ffff")
PAUSE_S: Final = 0.02


class _Leak(ClientThreads):
    """Takes each connection slot that becomes free at a node."""

    def __init__(self, nodes: list[Node]) -> None:
        super().__init__(random.Random(0))
        self._nodes = list(nodes)
        self._begin(self._leak, len(nodes))

    def _leak(self, *_: object) -> None:
        node = self._nodes.pop()
        with contextlib.ExitStack() as leaked:
            while not self._stopping.wait(PAUSE_S):
                with contextlib.suppress(OSError), socket.create_connection((node.host, node.kafka_port), 2) as opened:
                    opened.sendall(API_VERSIONS)
                    if opened.recv(4096):
                        leaked.enter_context(opened.dup())


@contextlib.contextmanager
def restart_among_full_nodes(field: Battlefield, victim: Node) -> Iterator[None]:
    """Fill all nodes and restart the victim. It must catch up, and all probes and scrapes must be answered."""
    _insist(victim, "PUT", SETTING, b'{"value": "%d"}' % LIMIT)
    leak = _Leak(field.nodes)
    try:
        _wait_until_full(field, victim)
        backups.stop(victim)
        field.start(victim)
        _insist(victim, "GET", "/caughtupz")
        _wait_until_full(field, victim)
        for node in field.nodes:
            for path in "/healthz", "/metrics":
                with node.client() as client:
                    assert client.get(path).status == 200, f"L8: node {node.node_id} does not answer {path}"
        yield
    finally:
        leak.stop()
        _insist(victim, "DELETE", SETTING)


def _wait_until_full(field: Battlefield, asked: Node) -> None:
    def names_all() -> bool:
        return len(field.nodes) == health_text(asked).count(f"max.connections={LIMIT} (")

    Deadline(HEALED_S).wait_until(names_all, "health names the limit of every node (L8)")


def _insist(node: Node, method: str, path: str, body: bytes | None = None) -> None:
    def succeeds() -> bool:
        with contextlib.suppress(NotSentError, DoubtfulError), node.client() as client:
            return client.request(method, path, body).status < 300
        return False

    Deadline(HEALED_S).wait_until(succeeds, f"{method} {path} succeeds at node {node.node_id} (L8)")
