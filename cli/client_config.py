"""`kraft client-config`: what an application needs to reach the cluster, ready to paste."""

import os
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

import click

from cli.client.bootstrap import Server
from cli.client.client_properties import certificates_in, read_authorities
from cli.client.http_client import HttpClient, RequestFailure, checked_servers
from cli.client.login import Login, ServerAccess
from cli.security.client_settings import LANGUAGES, PLACEHOLDER, Connection
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import Invocation, command, current
from cli.terminal.output import print_data
from kraft_log.api_types import ClusterData, ListenerData
from kraft_log.core.requests.session import CALLS
from runtime.system.durable_files import PRIVATE, write_file

MECHANISMS: Final = ("SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN")
"""The SASL mechanisms that log in with a user and a password, the preferred one first."""
CA_FILE: Final = "ca.pem"
"""The file name to print for the authority if this machine has its certificate only as text, in `--command-config`."""
SERVERS_MAX: Final = 3
"""The most bootstrap servers to print. A client finds the other brokers through these."""


@command(only_prints=True)
@click.option(
    *("--for", "language"),
    type=click.Choice(list(LANGUAGES)),
    required=True,
    help="The client library or tool that the application uses.",
)
@click.option("--user", metavar="NAME", help="The user that the application logs in as.  [default: your own user]")
@click.option(
    "--listener",
    metavar="NAME",
    help="The name of the Kafka listener to connect to.  [default: the first listener that is not for replication]",
)
@click.option(
    "--ca-file",
    metavar="FILE",
    help="The path at which the application finds the cluster's CA certificate.",
)
@click.option(
    "--with-password", is_flag=True, help="Include the real password, which is read from --password-file or asked for."
)
@click.option("-o", "--output", metavar="FILE", help="Write the settings to FILE, which only you can read.")
def client_config(
    *,
    language: str,
    user: str | None,
    listener: str | None,
    ca_file: str | None,
    with_password: bool,
    output: str | None,
) -> None:
    """Print the settings that an application needs to connect to the cluster.

    \b
    --for java        client.properties, also for Kafka's tools (--command-config)
    --for librdkafka  properties of librdkafka and the libraries built on it
    --for python      arguments of kafka-python's KafkaProducer and KafkaConsumer
    --for curl        a file for curl -K

    Write the user's password in place of PASSWORD.
    """  # noqa: D301 - click's mark for "keep these lines"
    invocation = current()
    if invocation.is_machine_readable:
        raise click.UsageError("client-config prints key=value lines, no JSON: leave out --format.")
    login = None if user is None else _application_login(invocation, user)
    server, cluster = _describe(checked_servers(invocation), login)
    own = server.access.login if isinstance(server.access.login, Login) else None
    if login is None or (own is not None and own.user == login.user and login.password_file is None):
        login = own
    chosen = _listener(cluster["listeners"], listener)
    mechanism = next((name for name in MECHANISMS if name in chosen["sasl_mechanisms"]), None)
    if mechanism is not None and login is None:
        raise Failure(
            f"clients of {chosen['name']} must log in: name the application's user with --user", ExitCode.USAGE
        )
    is_encrypted = server.scheme == "https" if language == "curl" else chosen["security_protocol"].endswith("SSL")
    authority_file, authority = _authority(server.access) if is_encrypted else (None, None)
    is_missing = authority is not None and authority_file is None and ca_file is None and language != "java"
    connection = Connection(
        bootstrap_servers=",".join(chosen["bootstrap_servers"][:SERVERS_MAX]),
        security_protocol=chosen["security_protocol"],
        mechanism=mechanism,
        user=None if login is None else login.user,
        password=login.read_password() if login is not None and with_password else PLACEHOLDER,
        authority_file=ca_file or (CA_FILE if is_missing else authority_file),
        authority=None if ca_file else authority,
    )
    _write(LANGUAGES[language](connection), output)
    if chosen["needs_certificate"] and language != "curl":
        invocation.notice(
            f"Clients of {chosen['name']} authenticate with mTLS: add the application's certificate and key."
        )
    if with_password and mechanism is None and language != "curl":
        invocation.notice(
            f"The settings have no password: {chosen['name']} has no authentication. Is this the right cluster?"
        )
    if login is not None and not with_password:
        invocation.notice(f"Write the password of {login.user} in place of {PLACEHOLDER}.")
    if is_missing:
        invocation.notice(f"The application needs {CA_FILE} from the folder security in kraft-data (or kraft-hosts).")
    if authority_file is not None and ca_file is None and language != "java":
        invocation.notice(f"Other users and machines need a copy of {authority_file}: say where with --ca-file.")
    if language == "curl":
        invocation.notice(f"Use it: curl -K FILE {cluster['http_servers'][0]}{CALLS.list_topics().target}")


def _application_login(invocation: Invocation, user: str) -> Login:
    """Return the login of the application's `user`, and give `--password-file` to that login.

    The option is removed from the invocation, so that it is not also used for the operator's own login.
    """
    file = invocation.password_file
    invocation.password_file = None
    invocation.typed.discard("password_file")
    return Login(user, None if file is None else Path(file), invocation.may_prompt)


def _write(lines: Sequence[str], output: str | None) -> None:
    if output is None:
        print_data("\n".join(lines), is_one_line=False)
    else:
        write_file(Path(output), "\n".join([*lines, ""]).encode(), mode=PRIVATE)


def _describe(known: Sequence[Server], login: Login | None) -> tuple[Server, ClusterData]:
    """Return the server that answered, with the login that was used, and the cluster's description.

    If access is denied and the operator has no login, try again with the application's `login`.
    """
    client = HttpClient(known)
    try:
        cluster = client.api.get_cluster()
    except RequestFailure as refused:
        if refused.exit_code is not ExitCode.DENIED or login is None or client.server.access.login is not None:
            raise
    else:
        return client.server, cluster
    finally:
        client.close()
    return _describe([server._replace(access=replace(server.access, login=login)) for server in known], None)


def _listener(listeners: Sequence[ListenerData], name: str | None) -> ListenerData:
    """Return the listener with this name. Without a name, prefer the first listener that is not for replication."""
    if not listeners:
        raise Failure("the cluster has no Kafka listener", ExitCode.NOT_FOUND)
    if name is None:
        return min(listeners, key=lambda listener: bool(listener["is_for_replication"]))
    for listener in listeners:
        if listener["name"] == name.upper():
            return listener
    known = ", ".join(listener["name"] for listener in listeners)
    raise Failure(f"--listener {name}: the cluster has {known}", ExitCode.NOT_FOUND)


def _authority(access: ServerAccess) -> tuple[str | None, str | None]:
    """Return the path and the PEM text of the certificate authority that the application must trust.

    The path is None if only the text is known. Both are None if the system's own authorities are used.
    """
    given = os.environ.get("SSL_CERT_FILE")
    file = access.authority_file or (Path(given).absolute() if given and access.authority is None else None)
    if file is None:
        return None, access.authority
    return str(file), certificates_in(read_authorities(file).decode("latin-1"))
