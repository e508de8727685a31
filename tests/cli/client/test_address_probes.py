"""A command behind a load balancer returns to it, however many advertised addresses swallow its requests."""

import contextlib
import socket

from cli.client.bootstrap import Server
from cli.client.cluster_partitions import list_brokers
from cli.client.http_client import HttpClient
from cli.client.node_servers import learn


def test_silent_advertised_addresses_do_not_use_up_the_timeout(cluster, monkeypatch):
    monkeypatch.setattr("cli.client.http_client.PROBES_WAIT_S", 0.1)
    with contextlib.ExitStack() as stack:
        client = HttpClient([Server("http", "127.0.0.1", int(cluster.address.rpartition(":")[2]))], timeout_s=10)
        stack.callback(client.close)
        silent = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(12)]
        advertised = {index: Server("http", *one.getsockname()) for index, one in enumerate(silent)}
        brokers = list_brokers(client)
        client.servers += learn(client, brokers, advertised).values()
        client.next_server()
        assert list_brokers(client) == brokers
