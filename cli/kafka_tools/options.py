"""Options that several of Kafka's tools share."""

import os
import re
from collections.abc import Callable, Sequence
from contextlib import closing
from typing import Any, Final

import click

from cli.client.bootstrap import Server, readable_cluster, with_access
from cli.client.http_client import HttpClient, checked_servers
from cli.client.login import chosen_access
from cli.kafka_tools.bootstrap import http_servers
from cli.terminal.invocation import CONTEXT_SETTINGS, Invocation
from cli.terminal.strict_parsing import StrictCommand, any_text
from kraft_log.api_types import TopicData
from kraft_log.core.access.addresses import exact_address_text

_INVOCATION: Final = "kraft.tool_invocation"
_COMMON: Final = ("--bootstrap-server", "--command-config", "--zookeeper", "--force")
_JAVA_SET: Final = re.compile(r"\[[^\]]*(\[|&&)")
"""Matches a union or an intersection of character classes, which Python would read as other characters."""


def shim(*, common: Sequence[str] = (), **keywords: Any) -> Callable[[Callable[..., Any]], StrictCommand]:
    """Return the decorator that makes a shim. The keywords are those of `StrictCommand`."""
    keywords["context_settings"] = CONTEXT_SETTINGS | keywords.get("context_settings", {})
    return click.command(cls=StrictCommand, common=(*_COMMON, *common), **keywords)


def bootstrap_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add `--bootstrap-server`, `--command-config`, and `--zookeeper`, which is ignored.

    `chosen_servers` and `bootstrap_arguments` apply the `--command-config` of the running tool.
    """
    by_broker = click.option(
        "--bootstrap-server",
        "--broker-list",
        "bootstrap_server",
        metavar="HOST:PORT[,...]",
        help="The cluster's Kafka listeners, or an HTTP listener as http://host:port.",
    )
    by_zookeeper = click.option(
        "--zookeeper", type=any_text, metavar="ANYTHING", help="Ignored: no ZooKeeper is needed."
    )
    by_config = click.option(
        "--command-config",
        "--producer.config",
        "--consumer.config",
        "command_config",
        metavar="FILE",
        envvar="KRAFT_COMMAND_CONFIG",
        help="Read the login and the TLS settings from this client properties file: security.protocol, "
        "sasl.jaas.config and ssl.truststore.location (PEM).",
        expose_value=False,
        callback=remember_config,
    )
    return by_broker(by_config(by_zookeeper(function)))


force_option = click.option("--force", is_flag=True, help="Do not warn of what a change destroys.")


def remember_config(context: click.Context, parameter: click.Parameter, value: str | None) -> None:
    """Save the path of the client properties. This is the callback of all options for it."""
    if value is not None:
        invocation = tool_invocation()
        invocation.command_config = value
        if context.get_parameter_source(str(parameter.name)) is click.core.ParameterSource.COMMANDLINE:
            invocation.typed.add("command_config")


def tool_invocation() -> Invocation:
    """Return the running tool's client properties and default servers, as the shared options of `kraft`."""
    usual = Invocation(bootstrap_servers=os.environ.get("KRAFT_BOOTSTRAP_SERVER") or None)
    invocation: Invocation = click.get_current_context().meta.setdefault(_INVOCATION, usual)
    return invocation


def typed_config() -> str | None:
    """Return the path of the client properties file that the tool's command line names, or None."""
    invocation = tool_invocation()
    return invocation.command_config if "command_config" in invocation.typed else None


def chosen_servers(bootstrap_server: str | None, zookeeper: str | None) -> list[Server] | None:
    """Return the HTTP listeners that belong to the Kafka listeners in `--bootstrap-server`.

    Return None if that option is missing, which means the servers that `kraft` finds by default.
    """
    if zookeeper is not None:
        instead = "the cluster of --bootstrap-server" if bootstrap_server is not None else "the default cluster"
        click.echo(f"kraft: there is no ZooKeeper here: --zookeeper {zookeeper} means {instead}.", err=True)
    if bootstrap_server is None:
        return None
    chosen = chosen_access(tool_invocation())
    found = http_servers(bootstrap_server, is_encrypted=chosen.is_encrypted, has_login=chosen.login is not None)
    return with_access(found, readable_cluster(), chosen)


def bootstrap_arguments(chosen: Sequence[Server] | None) -> list[str]:
    """Return the `kraft` options `-b` and `--command-config` that select these servers and the tool's login."""
    config = typed_config()  # `kraft` reads the variable itself
    arguments = [] if config is None else ["--command-config", config]
    if chosen is not None:
        arguments += ["-b", ",".join(map(exact_address_text, chosen))]
    return arguments


def client_of(chosen: Sequence[Server] | None) -> closing[HttpClient]:
    """Return a context manager with a client for these servers, or for the default servers if `chosen` is None."""
    return closing(HttpClient(chosen or checked_servers(tool_invocation())))


def matching_topics(
    chosen: Sequence[Server] | None, pattern_text: str, *, exclude_internal: bool = False
) -> dict[str, TopicData]:
    """Return the topics that match the regular expression as a whole, by name and sorted.

    As in Kafka's tools, a comma in the expression means "or", and spaces do not count.
    """
    if _JAVA_SET.search(pattern_text):
        raise click.UsageError(f"{pattern_text}: nested character classes are not supported.")
    try:
        pattern = re.compile(pattern_text.replace(" ", "").strip("'\"").replace(",", "|"))
    except re.error as error:
        raise click.UsageError(f"{pattern_text}: not a regular expression: {error}") from None
    with client_of(chosen) as client:
        found = client.api.list_topics()["data"]
    topics = {entry["topic_name"]: entry for entry in found if not (exclude_internal and entry.get("is_internal"))}
    return {name: topics[name] for name in sorted(topics) if pattern.fullmatch(name)}


def properties(option: str, texts: Sequence[str]) -> dict[str, str]:
    """Parse the values of a repeated `--property key=value`."""
    found: dict[str, str] = {}
    for text in texts:
        key, equals, value = text.partition("=")
        if not equals or not key:
            raise click.UsageError(f"{option} {text}: expected key=value.")
        found[key.strip()] = value
    return found


def refuse_unknown(option: str, given: dict[str, str], known: Sequence[str]) -> None:
    """Raise UsageError for a property that is not in `known`. Ignoring it would mislead a user who relies on it."""
    for key in given:
        if key not in known:
            raise click.UsageError(f"{option} {key}: not supported. Use one of {', '.join(sorted(known))}.")
