"""The HTTP listeners of all nodes of a cluster, as its brokers advertise them."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from cli.client.bootstrap import Server, readable_cluster, with_access
from cli.client.cluster_partitions import list_brokers
from cli.client.login import chosen_access
from kraft_log.core.access.local_cluster import LOOPBACK_HOSTS

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from cli.client.http_client import HttpClient
    from cli.terminal.invocation import Invocation
    from kraft_log.api_types import BrokerData


def node_servers(invocation: Invocation, client: HttpClient, brokers: Sequence[BrokerData]) -> dict[int, Server]:
    """Return the HTTP listener of each broker by id, with the login of the client that has listed the brokers.

    If the client's server is on this machine, a plain HTTP listener on another machine is left out when there is a
    login. The password would otherwise cross a network unencrypted, although the operator only sent it over loopback.
    """
    reached = client.server
    cluster = readable_cluster()
    access = reached.access
    if cluster is None or cluster.secure is None:  # else one authority has signed all certificates
        access = replace(chosen_access(invocation), login=access.login)
    advertised = {
        broker["broker_id"]: Server(reached.scheme, broker["http"]["host"], broker["http"]["port"])
        for broker in brokers
        if broker["http"] is not None
    }
    found = dict(zip(advertised, with_access(list(advertised.values()), cluster, access), strict=True))
    return learn(client, brokers, {key: server for key, server in found.items() if _may_have_password(server, reached)})


def learn(client: HttpClient, brokers: Sequence[BrokerData], advertised: Mapping[int, Server]) -> dict[int, Server]:
    """Return the servers that `brokers` advertise, for use only while they lead to the client's cluster (N1)."""
    if brokers:
        client.cluster.learn(brokers[0]["cluster_id"], advertised.values())
    return {broker_id: server._replace(learned_by=client.cluster) for broker_id, server in advertised.items()}


def _may_have_password(server: Server, reached: Server) -> bool:
    is_private = server.scheme == "https" or server.host in LOOPBACK_HOSTS
    return server.access.login is None or is_private or reached.host not in LOOPBACK_HOSTS


def add_nodes(invocation: Invocation, client: HttpClient, brokers: Sequence[BrokerData] | None = None) -> None:
    """Add the cluster's other nodes to the client's servers, so that it can go on when its own servers fail."""
    # The request comes first, because only then is `client.server` the server that has answered.
    brokers = list_brokers(client) if brokers is None else brokers
    listed = node_servers(invocation, client, brokers)
    addresses = {(server.host, server.port) for server in client.servers}
    client.servers += [server for server in listed.values() if (server.host, server.port) not in addresses]
