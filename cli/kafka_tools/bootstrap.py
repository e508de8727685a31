"""Finds a cluster's HTTP listeners from the address of one of its Kafka listeners, for the shims.

It first looks in the local cluster's folder. Then it asks the broker for its settings over Kafka's protocol. As a last
resort it assumes the default ports, so that 9092 leads to 8082.
"""

import re
import socket
from collections.abc import Iterator
from typing import Any, Final

from cli.client.bootstrap import Server, local_servers, parse_server, readable_cluster
from cli.terminal.failure import ExitCode, Failure
from kraft_log.core.access.addresses import FIRST_HTTP_PORT
from kraft_log.core.access.local_cluster import LOOPBACK_HOSTS
from kraft_log.core.access.search import FIRST_KAFKA_PORT, usual_http_port

TIMEOUT_S: Final = 3.0
RESPONSE_BYTES_MAX: Final = 1 << 20
METADATA_VERSION: Final = 1
DESCRIBE_CONFIGS_VERSION: Final = 1
BROKER: Final = 4
"""The resource type of a broker in a DescribeConfigs request."""
HTTP_LISTENERS: Final = ("advertised.http.listeners", "http.listeners")
_ANY_ADDRESS: Final = frozenset({"", "0.0.0.0", "::"})  # noqa: S104 - read, not bound


def http_servers(bootstrap_servers: str, *, is_encrypted: bool = False, has_login: bool = False) -> list[Server]:
    """Return the HTTP listeners of the cluster whose Kafka listeners are `host[:port],...`.

    An address with a scheme is taken as an HTTP listener itself. An encrypted Kafka listener can't be asked for its
    settings without a login, so its HTTP port is guessed from the default ports. Inside the container image, the HTTP
    listener is read from the node's settings instead.
    """
    given = [text.strip() for text in bootstrap_servers.split(",") if text.strip()]
    if not given:
        raise Failure("--bootstrap-server is empty: name a broker, such as localhost:9092", ExitCode.USAGE)
    found: dict[Server, None] = {}
    for text in given:
        if "://" in text:
            found[parse_server(text)] = None
            continue
        host, port = kafka_address(text)
        own = _container_server(host, port) if is_encrypted or has_login else None
        found.update(dict.fromkeys([own] if own else _find_servers(host, port, is_encrypted=is_encrypted)))
    if not found:
        raise Failure(
            f"no HTTP listener of kraft found behind {bootstrap_servers}: is the cluster up? Name one, such as "
            f"--bootstrap-server http://127.0.0.1:{FIRST_HTTP_PORT}",
            ExitCode.UNAVAILABLE,
        )
    return list(found)


def kafka_address(text: str) -> tuple[str, int]:
    """Parse the host and port of a Kafka listener. As in Java clients, `:9092` without a host means this machine."""
    try:
        server = parse_server(f"localhost{text}" if re.fullmatch(":[0-9]+", text) else text)
    except Failure:
        raise Failure(f"{text}: expected host:port of a broker, such as localhost:9092", ExitCode.USAGE) from None
    return server.host, server.port if text.rpartition(":")[2].isdecimal() else FIRST_KAFKA_PORT


def _container_server(host: str, port: int) -> Server | None:
    from cli.kafka_tools.image import own_server  # noqa: PLC0415 - slow to import, and rarely needed

    return own_server(host, port)


def _find_servers(host: str, port: int, *, is_encrypted: bool) -> Iterator[Server]:
    known = list(_local_servers(host, port)) or ([] if is_encrypted else list(_advertised_servers(host, port)))
    yield from known
    if not known and (usual := usual_http_port(port)) is not None:
        yield Server("https" if is_encrypted else "http", host, usual)


def _local_servers(host: str, port: int) -> Iterator[Server]:
    """Yield the HTTP listeners of the local cluster if one of its nodes has this Kafka address, that node first."""
    cluster = readable_cluster()
    hosts = LOOPBACK_HOSTS if cluster is None or cluster.secure is None else (*LOOPBACK_HOSTS, cluster.secure.host)
    if cluster is None or host not in hosts or port not in {node.kafka_port for node in cluster.nodes}:
        return
    yield from local_servers(cluster, sorted(cluster.nodes, key=lambda node: node.kafka_port != port))


def _advertised_servers(host: str, port: int) -> Iterator[Server]:
    """Ask the broker for its HTTP listeners and yield them. Yield nothing if it does not answer or is not Kraft."""
    try:
        listeners = _http_listeners(host, port)
    except (OSError, ValueError):  # a closed port, another protocol, an API that it does not have
        return
    for text in listeners.split(","):
        server = parse_server(text.strip())._replace(chooses_plaintext=False)  # the broker wrote it, not the user
        yield server._replace(host=host) if server.host in _ANY_ADDRESS else server


def _http_listeners(host: str, port: int) -> str:
    """Ask the broker over Kafka's protocol for the first setting in HTTP_LISTENERS that it has, and return the value.

    Raise OSError if the connection fails, and ValueError if the answer is invalid or has neither setting.
    """
    from wire.messages import ApiKey  # noqa: PLC0415 - slow to import, and rarely needed
    from wire.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource  # noqa: PLC0415 - as above
    from wire.messages.metadata import MetadataRequest  # noqa: PLC0415 - as above

    with socket.create_connection((host, port), timeout=TIMEOUT_S) as connection:
        brokers = send_request(connection, ApiKey.METADATA, METADATA_VERSION, MetadataRequest(topics=[])).brokers
        broker_id = min(brokers, key=lambda broker: broker.port != port).node_id if brokers else 0
        resource = DescribeConfigsResource(
            resource_type=BROKER, resource_name=str(broker_id), configuration_keys=list(HTTP_LISTENERS)
        )
        request = DescribeConfigsRequest(resources=[resource])
        answer = send_request(connection, ApiKey.DESCRIBE_CONFIGS, DESCRIBE_CONFIGS_VERSION, request)
    values = {entry.name: entry.value for result in answer.results for entry in result.configs}
    for name in HTTP_LISTENERS:
        if value := values.get(name):
            return str(value)
    raise ValueError(f"the broker at {host}:{port} has no {HTTP_LISTENERS[-1]}")


def send_request(connection: socket.socket, api_key: int, version: int, request: Any) -> Any:
    """Send one Kafka request and return the response.

    Raise OSError, or ValueError if the answer is not a Kafka response.
    """
    from wire.connection import ClientConnection  # noqa: PLC0415 - as above

    wire = ClientConnection("kraft-shims", RESPONSE_BYTES_MAX)
    _, buffers = wire.send(api_key, version, request)
    connection.sendall(b"".join(buffers))
    while data := connection.recv(1 << 16):
        for _, answer in wire.receive(data):
            return answer
    raise ConnectionResetError("the broker closed the connection")
