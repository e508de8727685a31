"""Finds the folder of the cluster that `kraft status` shows when the working directory has no cluster."""

import contextlib
import shlex
from dataclasses import replace
from pathlib import Path
from typing import Final

from cli.client.bootstrap import servers
from cli.client.http_client import HttpClient
from cli.local.data_directory import LocalCluster, read_cluster
from cli.terminal.failure import Failure
from cli.terminal.invocation import Invocation

TIMEOUT_S: Final = 2.0


def advice_to_stop(invocation: Invocation) -> str:
    """Return how to stop the cluster that other commands would use, or "" if no cluster responds."""
    with (
        contextlib.suppress(Failure),
        contextlib.closing(HttpClient(servers(replace(invocation, quiet=True)), timeout_s=TIMEOUT_S)) as client,
    ):
        quorum = client.api.using(retry=False).get_quorum()
        if (cluster := _cluster_of_node(client, quorum["node_id"])) and cluster.cluster_id == quorum["cluster_id"]:
            folder = shlex.quote(str(cluster.directory))
            return f"To stop the cluster at {client.server}, run:\n  kraft down --data-dir {folder}"
        return f"The cluster at {client.server} has no folder of kraft up here: stop its nodes where they were started."
    return ""


def _cluster_of_node(client: HttpClient, node_id: int) -> LocalCluster | None:
    """Return the cluster in the folder above the node's own, or None if this machine has none there."""
    directory = client.api.using(retry=False).get_broker_config(node_id, "node.directory")["value"]
    return read_cluster(Path(directory).parent) if directory else None
