"""The client of another schema registry, from its URL."""

from urllib.parse import urlsplit

import click

from cli.client.bootstrap import Server
from cli.client.http_client import HttpClient
from cli.client.login import ServerAccess


def registry_client(url: str, access: ServerAccess, *, option: str, login_option: str) -> tuple[HttpClient, str]:
    """The client, which is closed with the command, and the path before the registry's routes."""
    try:
        parts = urlsplit(url if "://" in url else f"http://{url}")
        port = parts.port or (443 if parts.scheme == "https" else 80)
    except ValueError:
        parts, port = urlsplit(""), 0
    if parts.scheme not in ("http", "https") or not parts.hostname or "@" in parts.netloc:
        raise click.UsageError(f"{option} must be like https://registry:8081; a login goes into {login_option}.")
    client = HttpClient([Server(parts.scheme, parts.hostname, port, access)])
    click.get_current_context().call_on_close(client.close)
    return client, parts.path.rstrip("/")
