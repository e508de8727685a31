"""The ports of the tests' servers.

`cli.local.ports.free_ports` claims the ports that it chooses, so that neither another test nor its `kraft up` chooses
them while their server is down.
"""

import json
import socket
from pathlib import Path

from cli.local.ports import claim_port


def claim_cluster_ports(data_directory: Path) -> None:
    """Claim the ports of a cluster that `kraft up` has started, because that command's own claims end with it."""
    for node in json.loads((data_directory / "cluster.json").read_text(encoding="utf-8"))["nodes"]:
        for name in ("http_port", "kafka_port", "peer_port"):
            claim_port(node[name])


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
