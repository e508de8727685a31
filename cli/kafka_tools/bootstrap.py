"""Finds the HTTP listeners of a cluster from the address of a Kafka listener, for the shims.

It looks into the local cluster's folder, then asks the broker over Kafka's protocol for its settings, then assumes the
default distance between the two ports.
"""

import re
import socket
from collections.abc import Iterator
from typing import Any, Final

from cli.client.bootstrap import LOOPBACK_HOSTS, Server, local_servers, parse_server, readable_cluster
from cli.local.ports import FIRST_HTTP_PORT, FIRST_KAFKA_PORT, usual_http_port
from cli.terminal.failure import ExitCode, Failure

TIMEOUT_S: Final = 3.0
RESPONSE_BYTES_MAX: Final = 1 << 20
METADATA_VERSION: Final = 1
DESCRIBE_CONFIGS_VERSION: Final = 1
BROKER: Final = 4
"""A broker, as a resource of DescribeConfigs."""
HTTP_LISTENERS: Final = ("advertised.http.listeners", "http.listeners")
_ANY_ADDRESS: Final = frozenset({"", "0.0.0.0", "::"})  # noqa: S104 - read, not bound


def http_servers(bootstrap_servers: str, *, is_encrypted: bool = False, has_login: bool = False) -> list[Server]:
    """The HTTP listeners behind `host[:port],...` of Kafka listeners; an address with a scheme is an HTTP listener.

    An encrypted Kafka listener can't be asked without a login, so its HTTP listener is expected at the usual distance.
    In the container image the settings name it.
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
    """Host and port of a Kafka listener; `:9092` is on this machine, as for Java."""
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
    """The node whose Kafka port this is, then the others of its cluster."""
    cluster = readable_cluster()
    hosts = LOOPBACK_HOSTS if cluster is None or cluster.secure is None else (*LOOPBACK_HOSTS, cluster.secure.host)
    if cluster is None or host not in hosts or port not in {node.kafka_port for node in cluster.nodes}:
        return
    yield from local_servers(cluster, sorted(cluster.nodes, key=lambda node: node.kafka_port != port))


def _advertised_servers(host: str, port: int) -> Iterator[Server]:
    """The HTTP listeners in the broker's settings; none without an answer, or from another software."""
    try:
        listeners = _http_listeners(host, port)
    except (OSError, ValueError):  # a closed port, another protocol, an API that it does not have
        return
    for text in listeners.split(","):
        server = parse_server(text.strip())
        yield server._replace(host=host) if server.host in _ANY_ADDRESS else server


def _http_listeners(host: str, port: int) -> str:
    """The first of HTTP_LISTENERS that the broker has; raises OSError or ValueError."""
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
    """Return the answer; raises OSError, or ValueError for one that is not Kafka's."""
    from wire.connection import ClientConnection  # noqa: PLC0415 - as above

    wire = ClientConnection("kraft-shims", RESPONSE_BYTES_MAX)
    _, buffers = wire.send(api_key, version, request)
    connection.sendall(b"".join(buffers))
    while data := connection.recv(1 << 16):
        for _, answer in wire.receive(data):
            return answer
    raise ConnectionResetError("the broker closed the connection")
