"""Creates an HTTP client for a schema registry that is given by its URL, such as the registry of another cluster."""

from urllib.parse import urlsplit

import click

from cli.client.bootstrap import Server
from cli.client.http_client import HttpClient
from cli.client.login import ServerAccess


def registry_client(url: str, access: ServerAccess, *, option: str, login_option: str) -> tuple[HttpClient, str]:
    """Return a client for the registry at `url`, and the URL's path, which goes in front of the registry's routes.

    The client is closed when the command ends. `option` and `login_option` are the option names for the error message.
    """
    try:
        parts = urlsplit(url if "://" in url else f"http://{url}")
        port = parts.port or (443 if parts.scheme == "https" else 80)
    except ValueError:
        parts = urlsplit("")
        port = 0
    if parts.scheme not in ("http", "https") or not parts.hostname or "@" in parts.netloc:
        raise click.UsageError(f"{option} must be like https://registry:8081; a login goes into {login_option}.")
    client = HttpClient(
        [Server(parts.scheme, parts.hostname, port, access, chooses_plaintext=url.lower().startswith("http://"))]
    )
    click.get_current_context().call_on_close(client.close)
    return client, parts.path.rstrip("/")
