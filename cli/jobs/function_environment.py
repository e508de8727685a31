"""Passes the command's choice of a cluster on to the processes that import the application."""

import os
from collections.abc import Callable, Iterable
from pathlib import Path

from cli.terminal.invocation import Invocation
from kraft_log.core.access.addresses import exact_address_text
from kraft_log.core.runtimes.runtime import Address


def function_environment(invocation: Invocation, find_servers: Callable[[], Iterable[Address]]) -> dict[bytes, bytes]:
    """Return an environment in which a `Client()` of the function finds the cluster that the options have chosen."""
    is_typed = "bootstrap_servers" in invocation.typed or invocation.data_directory is not None
    token_file = invocation.token_file and Path(invocation.token_file).absolute()  # the function may change its folder
    chosen = {
        b"KRAFT_BOOTSTRAP_SERVER": ",".join(map(exact_address_text, find_servers())) if is_typed else None,
        b"KRAFT_DATA_DIR": None if "bootstrap_servers" in invocation.typed else invocation.data_directory,
        b"KRAFT_USER": "" if "token_file" in invocation.typed else invocation.user,
        b"KRAFT_TOKEN_FILE": token_file,
        b"KRAFT_PASSWORD_FILE": invocation.password_file,
        b"KRAFT_COMMAND_CONFIG": invocation.command_config,
    }
    return os.environb | {name: os.fsencode(text) for name, text in chosen.items() if text is not None}
