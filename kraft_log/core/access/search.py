"""The search for servers and a login, which the Python clients and the `kraft` command share.

The caller first merges its arguments or options with the environment. What they name goes before the client's file,
and the file goes before the cluster on this machine. Bad settings raise ValueError, which never shows a secret.

Invariant: a file that asks for a login never leads to anonymous requests without a warning.
"""

from __future__ import annotations

import codecs
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Final

from kraft_log.core.access.addresses import FIRST_HTTP_PORT, Server, parse_server
from kraft_log.core.access.local_cluster import readable_listeners
from kraft_log.core.access.saved_text import BYTE_ORDER_MARK, NotTextError, decode_text
from kraft_log.core.access.secret import Secret

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from kraft_log.core.access.client_properties import ClientProperties
    from kraft_log.core.access.local_cluster import LocalListener

FIRST_KAFKA_PORT: Final = 9092
FIRST_PEER_PORT: Final = 9093
PORTS_A_NODE: Final = 10
PASSWORD_VARIABLE: Final = "KRAFT_PASSWORD"  # noqa: S105 - a name, no password


# ---- servers


def named_servers(http_servers: str | None, kafka_servers: str | None, *, is_encrypted: bool) -> list[Server] | None:
    """Return the HTTP listeners that are named, or else those of the file's Kafka listeners, or else None."""
    text = kafka_servers if http_servers is None else http_servers
    if text is None:
        return None
    # Refuse a login in an address before the text is split. A password may have a comma, and the error about a piece of
    # the text would show a part of that password.
    if "@" in text:
        parse_server(text)
    found = [parse_server(address, "https" if is_encrypted else "http") for address in text.replace(",", " ").split()]
    if http_servers is None:
        local = readable_listeners()
        found = [_beside(server, local) for server in found]
    return list(dict.fromkeys(found))


def _beside(kafka: Server, local: Iterable[LocalListener]) -> Server:
    """Return the HTTP listener of the node that has this Kafka listener.

    For a node of the local cluster the HTTP port is known. For any other node it is guessed from the default ports, so
    9092 becomes 8082. A port that is not a default port stays unchanged.
    """
    ports = (
        listener.http_port for listener in local if listener.kafka_port == kafka.port and listener.has_host(kafka.host)
    )
    return kafka._replace(port=next(ports, None) or usual_http_port(kafka.port) or kafka.port)


def usual_http_port(port: int) -> int | None:
    """Return the default HTTP port that goes with a default Kafka or peer port, such as 8082 for 9092, or else None."""
    for first in (FIRST_KAFKA_PORT, FIRST_PEER_PORT):
        if 0 <= port - first < 1000 and (port - first) % PORTS_A_NODE == 0:
            return FIRST_HTTP_PORT + port - first
    return None


def encrypted_listener(host: str, port: int, local: Iterable[LocalListener]) -> LocalListener | None:
    """Return the local HTTPS listener at this address. Only such an address may get the local cluster's login."""
    for listener in local:
        if listener.trusted_file and listener.http_port == port and listener.has_host(host):
            return listener
    return None


# ---- the login


@dataclass(frozen=True, slots=True, kw_only=True)
class LoginSource:
    """Where a login comes from: a user with a password or its file, or a file with a token."""

    user: str | None = None
    password: Secret | None = None
    password_file: str | None = None
    token_file: str | None = None


def choose_login(
    given: LoginSource, file: ClientProperties | None, environment: Mapping[str, str]
) -> LoginSource | None:
    """Return the given user, or else the given token file, or else the login of the client's file, or else None."""
    if given.user:
        in_file = file.password_file if file is not None and file.user == given.user else None
        return LoginSource(user=given.user, password=given.password, password_file=given.password_file or in_file)
    if given.token_file and given.password is None:
        return LoginSource(token_file=given.token_file)
    if file is None:
        return None
    password = file.password if given.password is None else given.password
    password_file = (given.password_file or file.password_file) if password is None else None
    if file.user and (password is not None or password_file or PASSWORD_VARIABLE in environment):
        return LoginSource(user=file.user, password=password, password_file=password_file)
    if file.login_problem is not None:
        raise ValueError(file.login_problem)
    return None


def read_password(file: str | Path | None, environment: Mapping[str, str]) -> Secret | None:
    """Return the first line of the file, or without a file the password in the environment, or else None.

    The byte-order mark of a file in UTF-8 stays in front, because older releases have made it a part of passwords.
    """
    if not file:
        return Secret(environment[PASSWORD_VARIABLE]) if PASSWORD_VARIABLE in environment else None
    try:
        content = Path(file).read_bytes()
        lines = decode_text(content).splitlines()
    except OSError as error:
        raise ValueError(f"the password file {file}: {error.strerror}") from error
    except NotTextError:
        raise ValueError(f"the password file {file}: not a text file in UTF-8") from None
    if not lines or not lines[0]:
        raise ValueError(f"the password file {file}: its first line is empty")
    return Secret(BYTE_ORDER_MARK + lines[0] if content.startswith(codecs.BOM_UTF8) else lines[0])
