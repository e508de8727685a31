"""Removes nodes of this machine from their cluster: drains, stops and unregisters them, then deletes their folders.

Invariant: a folder is deleted only after the node has neither a replica nor a vote, and is unregistered. An interrupted
removal can be repeated.
"""

from collections.abc import Sequence

from cli.broker import ask_before_removal, drain_brokers, unregister
from cli.changes.voters import release_votes, voter_ids
from cli.client.bootstrap import local_servers
from cli.client.cluster_partitions import list_brokers
from cli.client.http_client import DEFAULT_TIMEOUT_S, HttpClient
from cli.client.login import chosen_access
from cli.local import node_process
from cli.local.data_directory import LocalCluster, LocalNode, delete_node, exclusive, require_cluster, write_cluster
from cli.local.formation import with_contacts
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import Invocation


def remove_nodes(
    invocation: Invocation,
    cluster: LocalCluster,
    nodes: Sequence[LocalNode],
    *,
    stop_timeout_s: float,
    throttle: int | str | None,
) -> None:
    """Remove the nodes from the cluster; their replicas and votes move to the other nodes."""
    if len(nodes) == len(cluster.nodes):
        raise Failure(
            "a cluster needs a node: to delete the whole cluster, run kraft down and kraft purge", ExitCode.CONFLICT
        )
    others = [node for node in cluster.nodes if node not in nodes]
    servers = local_servers(cluster, others, chosen=chosen_access(invocation))
    client = HttpClient(servers, timeout_s=invocation.timeout_s or DEFAULT_TIMEOUT_S)
    try:
        ids = [node.node_id for node in nodes]
        quorum = client.api.get_quorum()
        voting = sorted(set(ids).intersection(voter_ids(quorum)))
        if voting == sorted(voter_ids(quorum)) and not quorum["wanted_voters"]:
            reason = "no voter would be left: let the cluster choose another one first, with kraft quorum keep 1"
            raise Failure(reason, ExitCode.CONFLICT)
        registered = {broker["broker_id"] for broker in list_brokers(client)} & set(ids)
        if registered:
            ask_before_removal(client, sorted(registered))
            drain_brokers(invocation, client, sorted(registered), throttle=throttle)
        voters = release_votes(client, ids)
        with exclusive(cluster.directory):
            current = require_cluster(cluster.directory)
            current = with_contacts(current, voters, without=ids)
            write_cluster(current)
            node_process.stop(nodes, timeout_s=stop_timeout_s)
            for broker_id in sorted(registered):
                unregister(client, broker_id, timeout_s=client.timeout_s)
            for node in nodes:
                current = delete_node(current, node)
    finally:
        client.close()
