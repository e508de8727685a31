"""`kafka-acls` as a shim: Kafka's options and output over the HTTP API."""

import re
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import groupby, product
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

import click
from click.core import ParameterSource

from cli.access.acl import notice_control
from cli.access.acl_words import OPERATIONS, principal_of, stored_principals
from cli.changes.questions import (
    confirm_changes,
)
from cli.client.http_client import HttpClient
from cli.kafka_tools.options import bootstrap_options, chosen_servers, client_of, shim
from cli.terminal.invocation import Invocation
from kraft_log.core.requests.session import CALLS

if TYPE_CHECKING:
    from kraft_log.api_types import NewAcl

ALL: Final = "ALL"
ANY_HOST: Final = "*"
_RESOURCE_OPTIONS: Final = (
    ("topics", "TOPIC"),
    ("groups", "GROUP"),
    ("transactional_ids", "TRANSACTIONAL_ID"),
    ("tokens", "DELEGATION_TOKEN"),
    ("users", "USER"),
)
_NAMED_RESOURCES: Final = "--topic --group --transactional-id --delegation-token --user-principal"
_RESOURCES: Final = f"{_NAMED_RESOURCES} --cluster --resource-pattern-type"
_ENTRIES: Final = (
    "--operation --allow-principal --deny-principal --allow-host --deny-host --producer --consumer --idempotent"
)


class Pattern(NamedTuple):
    """A resource pattern, or a filter for such patterns. `str` formats it as Kafka's tool does."""

    resource_type: str
    resource_name: str
    pattern_type: str

    def __str__(self) -> str:
        kind, name, pattern = self
        return f"ResourcePattern(resourceType={kind}, name={name}, patternType={pattern})"


class Entry(NamedTuple):
    principal: str
    host: str
    operation: str
    permission: str

    def __str__(self) -> str:
        principal, host, operation, permission = self
        return f"(principal={principal}, host={host}, operation={operation}, permissionType={permission})"


Wanted = Mapping[Pattern, Sequence[Entry]]


@shim(
    common=["--authorizer", "--authorizer-properties"],
    takes={
        "--add": f"{_RESOURCES} {_ENTRIES}",
        "--remove": f"{_RESOURCES} {_ENTRIES}",
        "--list": f"{_RESOURCES} --principal",
    },
    needs={
        # Kafka's tool ignores these without a principal, and then removes all ACLs of the resource.
        "--operation": "--allow-principal --deny-principal",
        "--allow-host": "--allow-principal",
        "--deny-host": "--deny-principal",
        "--producer": "--allow-principal",
        "--consumer": "--allow-principal",
        "--idempotent": "--producer",
        "--resource-pattern-type": _NAMED_RESOURCES + " --cluster",
    },
)
@bootstrap_options
@click.option("--add", "action", flag_value="add", help="Add ACLs.")
@click.option("--remove", "action", flag_value="remove", help="Remove ACLs. This asks first, unless you give --force.")
@click.option(
    "--list", "action", flag_value="list", help="List the ACLs of the named resources, or all ACLs if you name none."
)
@click.option(
    *("--topic", "topics"),
    metavar="TOPIC",
    multiple=True,
    help="The topic that the ACLs apply to. In this and the following options, '*' means all names.",
)
@click.option("--group", "groups", metavar="GROUP", multiple=True)
@click.option("--transactional-id", "transactional_ids", metavar="ID", multiple=True)
@click.option("--delegation-token", "tokens", metavar="TOKEN", multiple=True)
@click.option("--user-principal", "users", metavar="PRINCIPAL", multiple=True)
@click.option("--cluster", is_flag=True, help="Apply to the cluster itself.")
@click.option(
    "--resource-pattern-type",
    "pattern_type",
    type=click.Choice(["any", "match", "literal", "prefixed"], case_sensitive=False),
    default="literal",
    help="How names are matched: literal or prefixed. --list and --remove also take any, for both kinds, and match, "
    "for every ACL that applies to the name. With --add, an explicit literal also accepts names that look like a "
    "pattern or a list.",
)
@click.option(
    *("--operation", "operations"),
    metavar="NAME",
    multiple=True,
    help="The operation, such as Read or Write. May be repeated.  [default: All]",
)
@click.option("--allow-principal", "allowed", metavar="User:NAME", multiple=True)
@click.option("--deny-principal", "denied", metavar="User:NAME", multiple=True)
@click.option(
    *("--allow-host", "allowed_hosts"),
    metavar="ADDRESS",
    multiple=True,
    help="The address from which --allow-principal is allowed.  [default: any]",
)
@click.option(
    *("--deny-host", "denied_hosts"),
    metavar="ADDRESS",
    multiple=True,
    help="The address from which --deny-principal is denied.  [default: any]",
)
@click.option(
    *("--principal", "principals"),
    metavar="User:NAME",
    multiple=True,
    help="With --list, show only the ACLs of this principal.",
)
@click.option(
    "--producer",
    is_flag=True,
    help="Use the operations that a producer needs: Write, Describe and Create on the topics.",
)
@click.option(
    "--consumer",
    is_flag=True,
    help="Use the operations that a consumer needs: Read and Describe on the topics, and Read on the groups.",
)
@click.option("--idempotent", is_flag=True, help="With --producer, also include IdempotentWrite on the cluster.")
@click.option("--force", is_flag=True, help="Do not ask before removing ACLs.")
@click.option("--authorizer", hidden=True)
@click.option("--authorizer-properties", hidden=True, multiple=True)
def kafka_acls(
    *,
    bootstrap_server: str | None,
    zookeeper: str | None,
    action: str | None,
    principals: tuple[str, ...],
    force: bool,
    authorizer: str | None,  # noqa: ARG001 - of tools before Kafka 4: there is one authorizer
    authorizer_properties: tuple[str, ...],
    **options: Any,
) -> None:
    """List, add and remove ACLs: the options and output of Kafka's tool. See also: kraft acl"""
    if action is None:
        raise click.UsageError("Command must include exactly one action: --list, --add, --remove.")
    if authorizer_properties and zookeeper is None:
        zookeeper = authorizer_properties[0]
    patterns = _patterns(**options)
    wanted = {} if action == "list" else _wanted(patterns, **options)
    with client_of(chosen_servers(bootstrap_server, zookeeper)) as client:
        if action == "add":
            _add(client, wanted)
        elif action == "remove":
            _remove(client, wanted, force=force)
        else:
            _list(client, patterns, principals)


# -- what the options mean --------------------------------------------------------------------------------------------


def _patterns(*, pattern_type: str, cluster: bool, idempotent: bool, **options: Any) -> list[Pattern]:
    kind = pattern_type.upper()
    found = [
        Pattern(resource, name.strip(), kind) for option, resource in _RESOURCE_OPTIONS for name in options[option]
    ]
    if not all(pattern.resource_name for pattern in found):
        raise click.UsageError("The name of a resource is empty.")
    if cluster and kind != "LITERAL":
        raise click.UsageError("--cluster needs the --resource-pattern-type literal.")
    if cluster or idempotent:
        found.append(Pattern("CLUSTER", "kafka-cluster", "LITERAL"))
    return list(dict.fromkeys(found))


def _wanted(
    patterns: Sequence[Pattern], *, producer: bool, consumer: bool, **options: Any
) -> dict[Pattern, list[Entry]]:
    """Return the ACL entries that the options name for each resource pattern.

    For --remove, an empty list means all entries of that pattern.
    """
    if not patterns:
        raise click.UsageError("You must provide at least one resource: --topic, --group, --cluster...")
    if not producer and not consumer:
        operations = [_operation(word) for word in options["operations"] or (ALL,)]
        found = {pattern: _entries(operations, **options) for pattern in patterns}
    else:
        if options["operations"] or options["denied"] or options["denied_hosts"]:
            raise click.UsageError(
                "--producer and --consumer can't be combined with --operation, --deny-principal or --deny-host."
            )
        if not options["topics"] or (consumer and not options["groups"]):
            raise click.UsageError("--producer needs --topic, and --consumer needs --topic and --group.")
        found = {}
        for pattern in patterns:
            operations = _of_role(pattern.resource_type, producer=producer, consumer=consumer)
            if not operations or (pattern.resource_type == "CLUSTER" and not options["idempotent"]):
                raise click.UsageError(f"This role has no operation on a {pattern.resource_type}: use --operation.")
            found[pattern] = _entries(operations, **options)
    for pattern, entries in found.items():
        known = {operation.upper().replace("-", "_") for operation in OPERATIONS.get(pattern.resource_type, ())} | {ALL}
        if pattern.resource_type in OPERATIONS and not {entry.operation for entry in entries} <= known:
            names = ", ".join(sorted(known))
            raise click.UsageError(f"ResourceType {pattern.resource_type} only supports operations {names}")
    return found


def _of_role(resource_type: str, *, producer: bool, consumer: bool) -> list[str]:
    found: list[str] = []
    if producer:
        roles = {"TOPIC": ["WRITE", "DESCRIBE", "CREATE"], "TRANSACTIONAL_ID": ["WRITE", "DESCRIBE"]}
        found += {**roles, "CLUSTER": ["IDEMPOTENT_WRITE"]}.get(resource_type, [])
    if consumer:
        found += {"TOPIC": ["READ", "DESCRIBE"], "GROUP": ["READ"]}.get(resource_type, [])
    return list(dict.fromkeys(found))


def _entries(named: Sequence[str], /, **options: Any) -> list[Entry]:
    found = [
        Entry(_principal(principal), host.strip(), operation, permission)
        for permission, principals, hosts in (
            ("ALLOW", options["allowed"], options["allowed_hosts"]),
            ("DENY", options["denied"], options["denied_hosts"]),
        )
        for principal, host, operation in product(principals, hosts or (ANY_HOST,), named)
    ]
    if not all(entry.host for entry in found):
        raise click.UsageError("A host is empty.")
    return list(dict.fromkeys(found))


def _principal(text: str) -> str:
    kind, colon, name = text.strip().partition(":")
    if not colon or not kind or not name:
        raise click.UsageError(f"expected a string in format principalType:principalName but got {text}")
    return text.strip()


def _operation(text: str) -> str:
    """Convert an operation's name to the API's spelling, such as `DescribeConfigs` to `DESCRIBE_CONFIGS`."""
    return re.sub(r"(?<=[a-z])(?=[A-Z])", "_", text.strip()).upper().replace("-", "_")


# -- the actions ------------------------------------------------------------------------------------------------------


def _add(client: HttpClient, wanted: Wanted) -> None:
    for pattern, entries in wanted.items():
        if pattern.pattern_type not in ("LITERAL", "PREFIXED"):
            raise click.UsageError(
                f"A '--resource-pattern-type' value of '{pattern.pattern_type}' is not valid when adding acls."
            )
        if not entries:
            raise click.UsageError(
                "You must specify one of: --allow-principal, --deny-principal when trying to add ACLs."
            )
    # Kafka's tool has no option --literal. The default pattern type marks the names if it is spelled out.
    is_typed = click.get_current_context().get_parameter_source("pattern_type") is ParameterSource.COMMANDLINE
    for pattern, typed in wanted.items():
        entries = [entry._replace(principal=principal_of(entry.principal)) for entry in typed]
        existing = {entry for _, entry in _find(client, pattern)}
        for entry in entries:
            if entry in existing:
                click.echo(f"Acl (pattern={pattern}, entry={entry}) already exists.")
        if new := [entry for entry in entries if entry not in existing]:
            click.echo(f"Adding ACLs for resource `{pattern}`: \n {_lines(new)}\n")
            creation = CALLS.batch_create_acls(
                {"data": [cast("NewAcl", pattern._asdict() | entry._asdict()) for entry in new]},
                literal=(is_typed and pattern.pattern_type == "LITERAL") or None,
            )
            confirm_changes(client, "Add these ACLs", [creation])
            client.ask(creation)
    notice_control(Invocation(), client)


def _remove(client: HttpClient, wanted: Wanted, *, force: bool) -> None:
    for pattern, typed in wanted.items():
        entries = [
            entry._replace(principal=principal) for entry in typed for principal in stored_principals(entry.principal)
        ]
        if entries:
            question = f"remove ACLs: \n {_lines(entries)}\n from resource filter"
        else:
            question = "delete all ACLs for resource filter"
        if not force:
            click.echo(f"Are you sure you want to {question} `{pattern}`? (y/n)")
            if sys.stdin.readline().strip().lower() != "y":
                continue
        filters = [entry._asdict() for entry in entries] or [{"operation": "ANY", "permission": "ANY"}]
        deletions = [CALLS.delete_acls(**pattern._asdict(), **fields) for fields in filters]
        confirm_changes(client, "Remove these ACLs", deletions)
        for deletion in deletions:
            client.ask(deletion)


def _list(client: HttpClient, patterns: Sequence[Pattern], principals: Sequence[str]) -> None:
    found = sorted({binding for pattern in patterns or (None,) for binding in _find(client, pattern)})
    if not principals:
        _print(found)
    for principal in map(_principal, principals):
        click.echo(f"ACLs for principal `{principal}`")
        _print([binding for binding in found if binding[1].principal in stored_principals(principal)])


def _find(client: HttpClient, pattern: Pattern | None) -> Iterator[tuple[Pattern, Entry]]:
    for acl in client.api.list_acls(**({} if pattern is None else pattern._asdict()))["data"]:
        entry = Entry(acl["principal"], acl["host"], acl["operation"], acl["permission"])
        yield Pattern(acl["resource_type"], acl["resource_name"], acl["pattern_type"]), entry


def _print(found: Iterable[tuple[Pattern, Entry]]) -> None:
    for pattern, some in groupby(found, key=lambda binding: binding[0]):
        click.echo(f"Current ACLs for resource `{pattern}`:\n{_lines(entry for _, entry in some)}\n")


def _lines(entries: Iterable[Entry]) -> str:
    return "\n".join(f"\t{entry}" for entry in entries)
