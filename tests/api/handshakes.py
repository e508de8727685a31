"""The TLS contexts of a node, and handshakes between two contexts in memory."""

import ssl
from pathlib import Path

from api.process.node_tls import NodeTls, read_node_tls
from broker.configuration.config import load_config


def node_tls(files: dict[str, Path], *more: str) -> tuple[NodeTls, list[str]]:
    """A node with these files on every link, where all clients show certificates."""
    settings = [f"{link}.ssl.{name}={path}" for link in ("http", "kafka", "peer") for name, path in files.items()]
    settings += ["http.listeners=https://127.0.0.1:0", "http.ssl.client.auth=required", "listeners=SSL://127.0.0.1:0"]
    config, warnings = load_config(None, {}, [*settings, *more])
    return read_node_tls(config, warnings), warnings


def refusal(server: ssl.SSLContext, client: ssl.SSLContext) -> str | None:
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    sides = [
        client.wrap_bio(to_client, to_server, server_hostname="127.0.0.1"),
        server.wrap_bio(to_server, to_client, server_side=True),
    ]
    for side in sides * 4:
        try:
            side.do_handshake()
        except ssl.SSLWantReadError:
            continue
        except ssl.SSLError as error:
            return str(error)
    assert all(side.version() for side in sides)
    return None
