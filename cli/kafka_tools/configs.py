"""`kafka-configs` as a shim: settings of topics, credentials of users, and quotas of users, clients and addresses."""

import re
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Final, Literal, cast

import click

from cli.changes.configs import alter_configs, alteration, list_configs
from cli.changes.questions import (
    confirm_changes,
)
from cli.client.concurrent_requests import ask_each
from cli.client.http_client import HttpClient
from cli.kafka_tools.options import bootstrap_options, chosen_servers, client_of, force_option, shim
from cli.kafka_tools.scram_option import MECHANISMS, parse_scram
from cli.terminal.invocation import current
from cli.terminal.plain_text import printable
from kraft_log.core.requests.session import CALLS
from metadata.access.credentials import ScramMechanism

if TYPE_CHECKING:
    from kraft_log.api_types import AlteredConfig, NewPassword, QuotaEntityData

QUOTA_FIELDS: Final = {"users": "user", "clients": "client_id", "ips": "ip"}
NOUNS: Final = {"user": "user-principal", "client_id": "client-id", "ip": "ip"}
_NAMING: Final = {"--topic": "topics", "--group": "groups", "--user": "users", "--client": "clients", "--ip": "ips"}
_DEFAULTS: Final = {"--user-defaults": "users", "--client-defaults": "clients", "--ip-defaults": "ips"}
_CHANGE: Final = re.compile(r"\s*([^=,\s]+)\s*=\s*(\[.*?\]|[^,]*?)\s*(?:,|\Z)", re.DOTALL)
EVERY: Final = ""

Kind = Literal["topic", "group"]
_KINDS: Final[Mapping[str, Kind]] = {"topics": "topic", "groups": "group"}
Entities = dict[str, str | None]
"""Maps each entity type to a name. None means the type's default entity, and `EVERY` that no name was given."""


@shim(
    context_settings={"ignore_unknown_options": True},
    takes={"--alter": "--add-config --delete-config", "--describe": "--all"},
)
@bootstrap_options
@click.option("--alter", "action", flag_value="alter", help="Change settings.")
@click.option("--describe", "action", flag_value="describe", help="List settings.")
@click.option("--add-config", "added", metavar="K1=V1,K2=[V2,V3]", multiple=True)
@click.option("--delete-config", "deleted", metavar="K1,K2", multiple=True)
@click.option(
    *("--all", "with_defaults"),
    is_flag=True,
    help="With --describe of topics or groups, also list the settings that they inherit.",
)
@force_option
@click.argument("naming", metavar="ENTITY", nargs=-1, type=click.UNPROCESSED)
def kafka_configs(
    *,
    bootstrap_server: str | None,
    zookeeper: str | None,
    action: str | None,
    added: tuple[str, ...],
    deleted: tuple[str, ...],
    with_defaults: bool,
    force: bool,
    naming: tuple[str, ...],
) -> None:
    """Show and change settings of topics and groups, SCRAM credentials of users, and quotas.

    ENTITY is --entity-type topics|groups|users|clients|ips with --entity-name NAME or --entity-default; or --topic,
    --group, --user, --client or --ip with a name; or --user-defaults, --client-defaults or --ip-defaults.
    """
    current().assume_yes = force
    entities = _entities(naming)
    changes = _changes(added, deleted)
    if action is None or bool(changes) != (action == "alter"):
        raise click.UsageError("Give --describe, or --alter with --add-config or --delete-config.")
    if changes and EVERY in entities.values():
        raise click.UsageError("--alter needs --entity-name or --entity-default for each --entity-type.")
    with client_of(chosen_servers(bootstrap_server, zookeeper)) as client:
        kind = next(iter(entities.keys() & _KINDS), None)
        if kind is None:
            _alter_clients(client, entities, changes) if changes else _describe_clients(client, entities)
        elif changes:
            _alter_own(client, _KINDS[kind], entities[kind] or EVERY, changes)
        else:
            _describe_own(client, _KINDS[kind], entities[kind] or EVERY, with_defaults=with_defaults)
    if changes:
        named = ", ".join(f"{kind[:-1]} {name or '(default)'}" for kind, name in entities.items())
        click.echo(f"Completed updating config for {named}.")


def _entities(arguments: Sequence[str]) -> Entities:
    """Parse the options that name entities, such as `--entity-type` and `--entity-name`.

    They are parsed here because their order says which name belongs to which type, and click does not keep that order.
    """
    split_arguments = [argument.split("=", 1) if argument.startswith("--") else [argument] for argument in arguments]
    words = (word for parts in split_arguments for word in parts)
    types: list[str] = []
    names: list[str | None] = []
    named: list[tuple[str, str | None]] = []
    for option in words:
        if option == "--entity-default":
            names.append(None)
        elif option in _DEFAULTS:
            named.append((_DEFAULTS[option], None))
        elif option not in ("--entity-type", "--entity-name", *_NAMING):
            raise click.UsageError(f"No such option: {option}")
        elif not (value := next(words, "")):
            raise click.UsageError(f"{option} needs a value.")
        elif option in _NAMING:
            named.append((_NAMING[option], value))
        elif option == "--entity-type":
            types.append(value)
        else:
            names.append(value)
    entities: Entities = dict(named)
    if len(names) > len(types) or len({*types, *entities}) < len(types) + len(named):
        raise click.UsageError("Give each --entity-type once, with at most one --entity-name or --entity-default.")
    entities |= dict(zip(types, [*names, *[EVERY] * len(types)], strict=False))
    _check_types(entities)
    return entities


def _check_types(entities: Entities) -> None:
    if set(entities) not in ({"topics"}, {"groups"}, {"users"}, {"clients"}, {"users", "clients"}, {"ips"}):
        raise click.UsageError(
            "--entity-type must be topics, groups, users, clients, ips, or users together with clients."
        )
    if entities in ({"topics": None}, {"groups": None}):
        raise click.UsageError("Topics and groups have no --entity-default: name one.")


def _changes(added: Sequence[str], deleted: Sequence[str]) -> dict[str, str | None]:
    """Return the new value of each setting as it was typed, including any brackets. None means delete the setting."""
    changes: dict[str, str | None] = {key.strip(): None for text in deleted for key in text.split(",") if key.strip()}
    for text in added:
        position = 0
        while position < len(text):
            if (found := _CHANGE.match(text, position)) is None:
                raise click.UsageError("--add-config: expected k1=v1,k2=[v2,v3]; put a list in brackets.")
            if found[1] in changes:
                raise click.UsageError(f"{found[1]} is changed twice: name it once.")
            changes[found[1]] = found[2]
            position = found.end()
    return changes


# -- topics and groups -------------------------------------------------------------------------------------------------


def _alter_own(client: HttpClient, kind: Kind, name: str, changes: Mapping[str, str | None]) -> None:
    data: list[AlteredConfig] = [
        {"name": key, "operation": "DELETE"}
        if value is None
        else {"name": key, "operation": "SET", "value": value.removeprefix("[").removesuffix("]")}
        for key, value in changes.items()
    ]
    confirm_changes(client, f"Change {kind} {name}", [alteration(kind, name, data)])
    alter_configs(client, kind, name, data)


def _describe_own(client: HttpClient, kind: Kind, only: str, *, with_defaults: bool) -> None:
    if only:
        names = [only]
    elif kind == "topic":
        names = [topic["topic_name"] for topic in client.api.list_topics()["data"]]
    else:
        names = [group["consumer_group_id"] for group in client.api.list_consumer_groups()["data"]]
    for name, found in ask_each(client, lambda name: (name, list_configs(client, kind, name)), sorted(names)):
        click.echo(f"{'All' if with_defaults else 'Dynamic'} configs for {kind} {printable(name)} are:")
        for config in found:
            if with_defaults or not config["is_default"]:
                synonyms = ", ".join(f"{s['source']}:{s['name']}={s['value']}" for s in config.get("synonyms", ()))
                click.echo(f"  {config['name']}={config['value']} sensitive=false synonyms={{{synonyms}}}")


# -- users, clients and addresses --------------------------------------------------------------------------------------


def _alter_clients(client: HttpClient, entities: Entities, changes: Mapping[str, str | None]) -> None:
    if changes.keys().isdisjoint(MECHANISMS):
        entity = {QUOTA_FIELDS[kind]: name for kind, name in entities.items()}
        limits = {key: None if value is None else _number(key, value) for key, value in changes.items()}
        change = CALLS.update_quotas({"data": [{"entity": cast("QuotaEntityData", entity), "limits": limits}]})
        confirm_changes(client, "Change the quota", [change])
        client.ask(change)
    elif len(entities) == 1 and (user := entities.get("users")) and changes.keys() <= set(MECHANISMS):
        _alter_credentials(client, user, changes)
    else:
        raise click.UsageError("SCRAM credentials belong to one named user, and are changed without other settings.")


def _number(key: str, text: str) -> float:
    if not re.fullmatch(r"[0-9]+(\.[0-9]*)?([eE][0-9]{1,2})?", text):
        raise click.UsageError(f"--add-config {key}: a quota is a number, and a credential {' or '.join(MECHANISMS)}.")
    return int(text) if text.isdecimal() else float(text)


def _alter_credentials(client: HttpClient, user: str, changes: Mapping[str, str | None]) -> None:
    """Set and delete a user's SCRAM credentials.

    New credentials are added first, so that a user who changes from one mechanism to another exists all the time.
    Replacing a credential may delete the other one already.
    """
    added = [
        parse_scram("--add-config", f"{key}={value}", known=("password", "iterations"))
        for key, value in changes.items()
        if value is not None
    ]
    if not all("password" in credential.parts for credential in added):
        raise click.UsageError("--add-config: a credential needs a password: 'SCRAM-SHA-512=[password=secret]'.")
    deleted = [key for key, value in changes.items() if value is None]
    had = _mechanisms_of(client, user) if added and len(changes) > 1 else []
    documents: list[NewPassword] = [
        {"password": credential.parts["password"], "iterations": credential.iterations} for credential in added
    ]
    replacements = [
        CALLS.update_user_password(user, {"password": "", "mechanism": new.mechanism.value}) for new in added
    ]
    deletions = {key: CALLS.delete_user(user, mechanism=ScramMechanism(key).value) for key in deleted}
    confirm_changes(client, f"Change the credentials of {user}", [*replacements, *deletions.values()])
    if had and len(documents) == len(ScramMechanism) and documents[0] == documents[1]:
        # One request sets both, because a second one would fail if this is the password that the command uses.
        client.api.update_user_password(user, documents[0])
    else:
        for credential, document in zip(added, documents, strict=True):
            client.api.update_user_password(user, {**document, "mechanism": credential.mechanism.value})
    for mechanism in deleted:
        if mechanism not in had or mechanism in _mechanisms_of(client, user):
            client.ask(deletions[mechanism])


def _mechanisms_of(client: HttpClient, user: str) -> list[str]:
    return next((row["mechanisms"] for row in client.api.list_users()["data"] if row["user_name"] == user), [])


def _describe_clients(client: HttpClient, entities: Entities) -> None:
    wanted = {QUOTA_FIELDS[kind]: name for kind, name in entities.items()}
    for quota in client.api.list_quotas()["data"]:
        entity = {**quota["entity"]}
        if entity.keys() == wanted.keys() and all(wanted[key] in (EVERY, entity[key]) for key in entity):
            whom = ", ".join(
                f"the default {NOUNS[key]}" if name is None else f"{NOUNS[key]} '{name}'"
                for key, name in entity.items()
            )
            limits = ", ".join(f"{key}={float(value)}" for key, value in quota["limits"].items())
            click.echo(f"Quota configs for {whom} are {limits}")
    if wanted.keys() == {"user"}:
        for user in client.api.list_users()["data"]:
            if wanted["user"] in (EVERY, user["user_name"]):
                listed = ", ".join(f"{key}=iterations={user['iterations'][key]}" for key in user["mechanisms"])
                click.echo(f"SCRAM credential configs for user-principal '{user['user_name']}' are {listed}")
