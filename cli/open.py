"""`kraft open`: the console of the cluster, in the operator's browser."""

import os
import webbrowser
from http import HTTPStatus

import click

from cli.client.bootstrap import default_cluster, names_servers
from cli.client.http_client import HttpClient, RequestFailure
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import command, current
from kraft_log.core.requests.session import CALLS
from runtime.system import IS_MACOS


@command("open", only_prints=True)
@click.option("--print", "only_prints", is_flag=True, help="Only print the console's URL.")
def open_console(*, only_prints: bool) -> None:
    """Open the web console in a browser. Without a browser, as over SSH, print its URL."""
    invocation = current()
    client = HttpClient.of(invocation)
    try:
        client.api.get_console()
    except RequestFailure as failure:
        if failure.status != HTTPStatus.NOT_FOUND:
            raise
        raise Failure(f"the node at {client.server} has no console: upgrade it", ExitCode.NOT_FOUND) from None
    server = client.server
    if not names_servers(invocation) and (cluster := default_cluster()) is not None and cluster.secure is not None:
        server = server._replace(host=cluster.secure.host)  # the browser is often on another machine
    address = server.url + CALLS.get_console().target
    if only_prints or not _has_browser() or not webbrowser.open(address):
        click.echo(address)
    else:
        invocation.notice(f"Opened {address}")


def _has_browser() -> bool:
    """Return whether a browser can be opened. A text browser in the terminal counts only if BROWSER names it."""
    if os.environ.get("BROWSER"):
        return True
    has_display = bool(os.environ.get("DISPLAY") or os.environ.get("WAYLAND_DISPLAY"))
    if not has_display and (not IS_MACOS or "SSH_CONNECTION" in os.environ):
        return False
    try:
        return type(webbrowser.get()) is not webbrowser.GenericBrowser
    except webbrowser.Error:
        return False
