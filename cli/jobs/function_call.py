"""`kraft work --call`: replaces this process by a new interpreter that calls the application's function for each job.

The new interpreter has the application on its import path, and not Kraft's server packages.
"""

import json
import os
import sys
import tempfile
from typing import TYPE_CHECKING, NoReturn

from cli.client.bootstrap import Server
from cli.client.client_properties import certificates_in
from cli.client.http_client import EXIT_CODES, HttpClient
from cli.terminal.invocation import Invocation

if TYPE_CHECKING:
    from kraft_log.core.call_orders import Orders


def become_worker(
    invocation: Invocation,
    client: HttpClient,
    function: str,
    topics: list[str],
    group_id: str,
    *,
    slots: int,
    drains: bool,
) -> NoReturn:
    """Replace this process by the interpreter that runs `function` for each job, and pass it the servers and login.

    The new interpreter keeps the pid, so it gets the signals that are sent to the command.
    """
    # The new client has one login for all its servers, so it gets only those servers that this login is for.
    servers = [server for server in client.servers if _login_of(server) == _login_of(client.server)]
    login, accesses = client.server.access.login, [server.access for server in servers]
    files = {access.authority_file for access in accesses if access.authority_file is not None}
    texts = [file.read_text("latin-1") for file in files] + [access.authority or "" for access in accesses]
    orders: Orders = {
        "function": function,
        "topics": topics,
        "group": group_id,
        "concurrency": slots,
        "drain": drains,
        "quiet": invocation.quiet,
        "servers": [server.url for server in servers],
        "user": None if login is None else login.user,
        "password": None if login is None else login.read_password(),
        "authorities": certificates_in("".join(texts)),
        "timeout_s": invocation.timeout_s,
        "exit_codes": {str(status): int(code) for status, code in EXIT_CODES.items()},
    }
    # A `Client()` in the function finds the cluster that the options have chosen.
    is_typed = "bootstrap_servers" in invocation.typed or invocation.data_directory is not None
    chosen = {
        "KRAFT_BOOTSTRAP_SERVER": ",".join(orders["servers"]) if is_typed else None,
        "KRAFT_DATA_DIR": None if "bootstrap_servers" in invocation.typed else invocation.data_directory,
        "KRAFT_USER": invocation.user,
        "KRAFT_PASSWORD_FILE": invocation.password_file,
        "KRAFT_COMMAND_CONFIG": invocation.command_config,
    }
    environment = os.environ | {name: value for name, value in chosen.items() if value is not None}
    with tempfile.TemporaryFile("w+") as file:  # it has no name, and only this user can read it
        json.dump(orders, file)
        file.seek(0)
        os.set_inheritable(file.fileno(), True)  # noqa: FBT003 - the function takes no keyword
        arguments = [sys.executable, "-P", "-m", "kraft_log._call_worker", str(file.fileno())]
        os.execve(sys.executable, arguments, environment)  # noqa: S606 - this interpreter


def _login_of(server: Server) -> object:
    login = server.access.login
    return login and (login.user, login.password_file)
