"""`kraft quota`: how much users, applications and addresses may use of each node."""

from collections.abc import Callable, Iterable, Mapping
from typing import Final, cast

import click

from broker.configuration.units import parse_bytes_per_s
from cli.changes.questions import (
    confirm_changes,
)
from cli.client.cluster_partitions import without_links
from cli.client.http_client import HttpClient
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import command, current
from cli.terminal.lazy_group import LazyGroup
from cli.terminal.rendering import Column, Columns, count, print_rows, size
from kraft_log.api_types import AlteredQuotas, QuotaData, QuotaEntityData
from kraft_log.core.protocol.calls import Call
from kraft_log.core.requests.session import CALLS

COMMANDS: Final = {
    "set": ("cli.access.quota:set_quota", "Limit a user, an application or an address."),
    "list": ("cli.access.quota:list_quotas", "List the quotas."),
    "delete": ("cli.access.quota:delete", "Delete a quota."),
}
EXAMPLES: Final = """\b
Examples:
  kraft quota set alice --write 10MB/s --read 20MB/s
  kraft quota set alice --client billing --write 1MB/s  one client of alice
  kraft quota set --client billing --read 5MB/s         that client, any user
  kraft quota set --default --write 5MB/s               users without a quota
  kraft quota set --default client --write 1MB/s        clients without one
  kraft quota set --address 10.0.0.7 --connections 5
  kraft quota set alice --read none                     remove the read limit"""
DEFAULTS: Final = {"user": "user", "client": "client_id", "address": "ip"}
NO_LIMIT: Final = "none"

Entity = dict[str, str | None]
"""Whom a quota applies to, by the API's fields `user`, `client_id` and `ip`. A value of None means the default."""


@click.group(cls=LazyGroup, lazy=COMMANDS)
def quota() -> None:
    """Set quotas (rate limits) for users, applications and IP addresses.

    A Kafka client above its limit is throttled. An HTTP client gets status 429 with the time to wait. A limit applies
    to each node separately.
    """


# -- whom, and how much ----------------------------------------------------------------------------------------------


def _whom(function: Callable[..., None]) -> Callable[..., None]:
    """Add the argument and the options that say whom a quota applies to."""
    for decorate in (
        click.option(
            "--default",
            "defaults",
            type=click.Choice(list(DEFAULTS)),
            is_flag=False,
            flag_value="user",
            multiple=True,
            help="The default quota for users, client ids or addresses without their own. Without a value, this means "
            "user.",
        ),
        click.option("--address", metavar="IP", help="The quota for this IP address."),
        click.option("--client", metavar="ID", help="The quota for this client.id."),
        click.argument("name", metavar="[USER]", required=False),
    ):
        function = decorate(function)
    return function


def _entity(user: str | None, client: str | None, address: str | None, defaults: tuple[str, ...]) -> Entity:
    entity: Entity = {"user": user, "client_id": client, "ip": address}
    entity = {field: name for field, name in entity.items() if name is not None}
    for kind in defaults:
        if DEFAULTS[kind] in entity:
            raise click.UsageError(f"--default {kind} and a name are both given: leave one out.")
        entity[DEFAULTS[kind]] = None
    if not entity:
        raise click.UsageError("Name whom to limit: a user, --client ID, --address IP, or --default.")
    return entity


def parse_rate(text: str) -> int | None:
    """Parse a rate such as `10MB/s` to bytes per second. Return None for `none`, which removes the limit."""
    try:
        return None if text == NO_LIMIT else parse_bytes_per_s(text)
    except ValueError as error:
        raise click.BadParameter(f"{text!r} must be {error}, or {NO_LIMIT}.") from None


def parse_number(text: str) -> float | None:
    try:
        return None if text == NO_LIMIT else float(text.removesuffix("%").removesuffix("/s"))
    except ValueError:
        raise click.BadParameter(f"{text!r} must be a number, or {NO_LIMIT}.") from None


@command(epilog=EXAMPLES)
@_whom
@click.option(
    *("--literal", "is_literal"),
    is_flag=True,
    help="Take the names exactly as they are, even if they look like a pattern or a list.",
)
@click.option(
    *("--write", "producer_byte_rate"),
    type=parse_rate,
    metavar="RATE",
    help="Limit the bytes written per second, such as 10MB/s.",
)
@click.option(
    "--read",
    "consumer_byte_rate",
    type=parse_rate,
    metavar="RATE",
    help="Limit the bytes read per second, such as 20MB/s.",
)
@click.option(
    *("--request-time", "request_percentage"),
    type=parse_number,
    metavar="PERCENT",
    help="Limit the percentage of a node's time that the requests of Kafka clients may take.",
)
@click.option(
    *("--partitions", "controller_mutation_rate"),
    type=parse_number,
    metavar="N",
    help="Limit how many partitions may be created or deleted per second.",
)
@click.option(
    *("--connections", "connection_creation_rate"),
    type=parse_number,
    metavar="N",
    help="Limit how many connections Kafka clients may open per second from an address.",
)
def set_quota(
    *,
    name: str | None,
    client: str | None,
    address: str | None,
    defaults: tuple[str, ...],
    is_literal: bool,
    **given: float | None,
) -> None:
    """Limit a user, an application or an address. Limits that you do not name stay as they are.

    The most specific quota applies. A quota for a user's application wins over the user's own quota, and both win over
    the defaults.
    """
    entity = _entity(name, client, address, defaults)
    # Both `none` and a missing option give None, so ask click which options were given.
    source = click.get_current_context().get_parameter_source
    limits = {key: value for key, value in given.items() if source(key) is not click.core.ParameterSource.DEFAULT}
    if not limits:
        raise click.UsageError("Give a limit: --write, --read, --request-time, --partitions or --connections.")
    invocation = current()
    _change(HttpClient.of(invocation), entity, limits, is_literal=is_literal)
    if not invocation.is_machine_readable:
        click.echo(f"Changed the quota of {entity_text(entity)}.")


@command()
@_whom
def delete(*, name: str | None, client: str | None, address: str | None, defaults: tuple[str, ...]) -> None:
    """Delete a quota with all its limits. The next less specific quota then applies."""
    entity = _entity(name, client, address, defaults)
    invocation = current()
    http = HttpClient.of(invocation)
    found = next((entry for entry in _read(http) if {**entry["entity"]} == entity), None)
    if found is None:
        raise Failure(f"there is no quota of {entity_text(entity)}: kraft quota list", ExitCode.NOT_FOUND)
    _change(http, entity, dict.fromkeys(found["limits"]))
    if not invocation.is_machine_readable:
        click.echo(f"Deleted the quota of {entity_text(entity)}.")


def _change(http: HttpClient, entity: Entity, limits: Mapping[str, float | None], *, is_literal: bool = False) -> None:
    change = quota_change(entity, limits, is_literal=is_literal)
    confirm_changes(http, f"Change the quota of {entity_text(entity)}", [change])
    http.ask(change)


def quota_change(
    entity: Entity,
    limits: Mapping[str, float | None],
    *,
    is_literal: bool = False,
    validate_only: bool = False,
) -> Call[None]:
    changes: AlteredQuotas = {"data": [{"entity": cast("QuotaEntityData", entity), "limits": limits}]}
    if is_literal:
        changes["literal"] = True
    if validate_only:
        changes["validate_only"] = True
    return CALLS.update_quotas(changes)


def entity_text(entity: Entity) -> str:
    nouns = {"user": "user", "client_id": "client", "ip": "address"}
    return " and ".join(
        f"every other {nouns[field]}" if name is None else f"{nouns[field]} {name}" for field, name in entity.items()
    )


# -- list --------------------------------------------------------------------------------------------------------------


def _name(field: str) -> Callable[[QuotaData], object]:
    return lambda row: None if field not in row["entity"] else row["entity"].get(field) or "(default)"


def _limit(key: str, text: Callable[[float], str]) -> Callable[[QuotaData], object]:
    return lambda row: None if key not in row["limits"] else text(row["limits"][key])


def _bytes_text(rate: float) -> str:
    return f"{size(rate)}/s"


COLUMNS: Final[Columns[QuotaData]] = (
    Column("USER", _name("user")),
    Column("CLIENT", _name("client_id")),
    Column("ADDRESS", _name("ip")),
    Column("WRITE", _limit("producer_byte_rate", _bytes_text)),
    Column("READ", _limit("consumer_byte_rate", _bytes_text)),
    Column("REQUEST-TIME", _limit("request_percentage", lambda value: f"{value:g}%"), spare=1),
    Column("PARTITIONS", _limit("controller_mutation_rate", lambda value: f"{value:g}/s"), spare=1),
    Column("CONNECTIONS", _limit("connection_creation_rate", lambda value: f"{value:g}/s"), spare=1),
)
MARK: Final[Column[QuotaData]] = Column("NOTE", lambda row: "unmatched" if row.get("never_applies") else "")
UNMATCHED_ADVICE: Final = "set what was meant, and then remove them with kraft quota delete"


@command(only_prints=True)
def list_quotas() -> None:
    """List the quotas. "(default)" stands for every user, client or address that has no quota of its own."""
    invocation = current()
    rows = _read(HttpClient.of(invocation))
    if not rows and not invocation.is_machine_readable:
        invocation.notice("There are no quotas, so no client is throttled.")
        return
    problem = unmatched_quotas_problem(rows)
    print_rows(invocation, (*COLUMNS, MARK) if problem else COLUMNS, rows)
    if problem:
        invocation.notice(f"{problem}: {UNMATCHED_ADVICE}")


def unmatched_quotas_problem(quotas: Iterable[QuotaData]) -> str | None:
    """Say how many of the quotas can never apply, and why the first one can't. Return None if all can."""
    reasons = [reason for row in quotas if (reason := row.get("never_applies"))]
    return f"{count(len(reasons), 'quota')} can never apply ({reasons[0]})" if reasons else None


def _read(http: HttpClient) -> list[QuotaData]:
    return [without_links(found) for found in http.api.list_quotas()["data"]]
