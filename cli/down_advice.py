"""Finds the folder of the cluster that `kraft status` shows when the working directory has no cluster."""

import contextlib
import shlex
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

from cli.client.bootstrap import servers
from cli.client.http_client import HttpClient
from cli.local.data_directory import LocalCluster, read_cluster
from cli.terminal.failure import Failure
from cli.terminal.invocation import Invocation

TIMEOUT_S: Final = 2.0


def advice_to_stop(invocation: Invocation, options: Sequence[str]) -> str:
    """Return how to run `kraft down` with `options` on the cluster that other commands use, or "" if none responds."""
    advice = ""
    with (
        contextlib.suppress(Failure),
        contextlib.closing(HttpClient(servers(replace(invocation, quiet=True)), timeout_s=TIMEOUT_S)) as client,
    ):
        quorum = client.api.using(retry=False).get_quorum()
        # This advice stays if the user may not read the node's settings or its folder.
        advice = f"A cluster runs at {client.server}. Name its folder with --data-dir."
        if (cluster := _cluster_of_node(client, quorum["node_id"])) and cluster.cluster_id == quorum["cluster_id"]:
            command = shlex.join(["kraft", "down", *options, "--data-dir", str(cluster.directory)])
            return f"If you mean the cluster at {client.server}, run:\n  {command}"
        return f"The cluster at {client.server} is not from kraft up on this machine: stop its nodes where they run."
    return advice


def _cluster_of_node(client: HttpClient, node_id: int) -> LocalCluster | None:
    """Return the cluster in the folder above the node's own, or None if this machine has none there."""
    directory = client.api.using(retry=False).get_broker_config(node_id, "node.directory")["value"]
    return read_cluster(Path(directory).parent) if directory else None
