"""Translates between ACLs and the words that `kraft acl` accepts and prints.

A resource name that ends with `*` is a prefix, and `*` alone stands for all names. Each operation applies to those of
the named resources that support it. So `read,write orders -g billing` means READ and WRITE on the topic, and READ on
the group.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple, cast

import click

from cli.terminal.rendering import count
from kraft_log.api_types import AclData, NewAcl
from metadata.access.acls import Acl, AclEntry, Operation, PatternType, Permission, ResourcePattern, ResourceType

OPERATIONS: Final[Mapping[str, Sequence[str]]] = {
    "TOPIC": ("read", "write", "create", "describe", "delete", "alter", "describe-configs", "alter-configs"),
    "GROUP": ("read", "describe", "delete", "describe-configs", "alter-configs"),
    "CLUSTER": (
        "create",
        "cluster-action",
        "describe-configs",
        "alter-configs",
        "idempotent-write",
        "alter",
        "describe",
    ),
    "TRANSACTIONAL_ID": ("describe", "write", "two-phase-commit"),
}
"""The operations that each type of resource supports, as in Kafka. Every type also supports `all`."""
ALL: Final = "all"
ADMIN: Final = "admin"
"""The word that the operator gives instead of operations, to mean all operations on all resources."""
NOUNS: Final = {
    "TOPIC": "topic",
    "GROUP": "group",
    "CLUSTER": "the cluster",
    "TRANSACTIONAL_ID": "transactional id",
    "DELEGATION_TOKEN": "token",
    "USER": "user",
}
CLUSTER_NAME: Final = "kafka-cluster"


class Resource(NamedTuple):
    type: str
    name: str
    pattern_type: str = "LITERAL"

    @classmethod
    def of(cls, resource_type: str, text: str, *, is_literal: bool = False) -> "Resource":
        """Parse a resource name: `orders` is a literal name, `orders-*` a prefix, and `*` the literal wildcard.

        With `is_literal`, a `*` at the end is part of the name.
        """
        if text.endswith("*") and text != "*" and not is_literal:
            return cls(resource_type, text[:-1], "PREFIXED")
        return cls(resource_type, text)


CLUSTER: Final = Resource("CLUSTER", CLUSTER_NAME)
EVERYTHING: Final = (
    CLUSTER,
    *(Resource(resource_type, "*") for resource_type in ("TOPIC", "GROUP", "TRANSACTIONAL_ID")),
)
UNMATCHED_ADVICE: Final = "grant what was meant, and then remove them with kraft acl revoke NAME --unmatched"


def principal_of(user: str) -> str:
    """Return a user's principal, such as `User:alice` for `alice`. `User:alice` stays as it is.

    Any other colon belongs to the name, as in `system:serviceaccount:shop:app`, because all clients are users.
    """
    return user if is_user(user) else f"User:{user}"


def is_user(principal: str) -> bool:
    """Return whether a client can have this principal. The APIs store ACLs for other types too, as Kafka does."""
    return principal.startswith("User:")


def stored_principals(user: str) -> list[str]:
    """Return the principals under which to look for a user's ACLs: the user's own, and the name without its type."""
    return [principal_of(user), *([user] if ":" in user and not is_user(user) else [])]


def unmatched_problem(acls: Iterable[AclData]) -> str | None:
    """Say how many of the ACLs can never apply, and why the first one can't. Return None if all can."""
    unmatched = [(acl, reason) for acl in acls if (reason := why_unmatched(acl))]
    if not unmatched:
        return None
    acl, reason = unmatched[0]
    return f"{count(len(unmatched), 'ACL')} can never apply, such as `{sentence(plain(acl))}` ({reason})"


def why_unmatched(acl: AclData) -> str | None:
    """Return why a stored ACL can never apply, or None if it can."""
    return acl.get("never_applies")


def stored_acl(acl: AclData | NewAcl) -> Acl:
    pattern = ResourcePattern(
        ResourceType[acl["resource_type"]], PatternType[acl["pattern_type"]], acl["resource_name"]
    )
    entry = AclEntry(acl["principal"], acl["host"], Operation[acl["operation"]], Permission[acl["permission"]])
    return Acl(pattern, entry)


def plain(acl: AclData) -> NewAcl:
    """Return a listed ACL with only the fields that describe it."""
    return cast("NewAcl", {name: value for name, value in acl.items() if name in NewAcl.__annotations__})


def rights(operations: str, resources: Sequence[Resource]) -> list[tuple[str, Resource]]:
    """Return the (operation, resource) pairs that a comma-separated list of operations means for these resources.

    Raise UsageError if an operation is unknown or fits no resource, or if a resource gets no operation.
    """
    if operations == ADMIN:
        if resources:
            raise click.UsageError("admin covers everything, so it takes no topic or group.")
        return [(ALL, resource) for resource in EVERYTHING]
    if not resources:
        raise click.UsageError("Name a resource: a topic, -g GROUP, --transactional-id ID or --cluster.")
    wanted = [word.strip().lower().replace("_", "-") for word in operations.split(",")]
    known = {name for names in OPERATIONS.values() for name in names} | {ALL}
    if unknown := [operation for operation in wanted if operation not in known]:
        raise click.UsageError(f"{unknown[0]} is not an operation: use {', '.join(sorted(known))}; or admin.")
    found = [
        (operation, resource)
        for resource in resources
        for operation in wanted
        if operation in (*OPERATIONS[resource.type], ALL)
    ]
    for resource in resources:
        if resource not in {matched for _, matched in found}:
            raise _no_such_right(operations, resource)
    for wanted_operation in wanted:
        if wanted_operation not in {operation for operation, _ in found}:
            raise _no_such_right(wanted_operation, resources[0])
    return found


def new_acl(principal: str, operation: str, resource: Resource, *, host: str, denies: bool) -> NewAcl:
    return {
        "resource_type": resource.type,
        "resource_name": resource.name,
        "pattern_type": resource.pattern_type,
        "principal": principal,
        "host": host,
        "operation": operation.upper().replace("-", "_"),
        "permission": "DENY" if denies else "ALLOW",
    }


def user_text(principal: str) -> str:
    """Return the name of a principal's user, or the whole principal with a mark if it is not a user."""
    return principal.removeprefix("User:") if is_user(principal) else f"{principal} (no user)"


def who(principal: str) -> str:
    """Return a principal in words, such as `alice`, `every user` or `anonymous clients`."""
    name = user_text(principal)
    return {"*": "every user", "ANONYMOUS": "anonymous clients"}.get(name, name)


def sentence(binding: NewAcl) -> str:
    """Return an ACL as a sentence, such as `alice may write topic orders`."""
    verb = "may" if binding["permission"] == "ALLOW" else "may not"
    origin = "" if binding["host"] == "*" else f" from {binding['host']}"
    return f"{who(binding['principal'])} {verb} {right_text(binding)}{origin}"


def right_text(binding: NewAcl) -> str:
    """Return an ACL's operation and resource in words, such as `write topic orders-*`."""
    return wanted_text(
        binding["operation"], Resource(binding["resource_type"], binding["resource_name"], binding["pattern_type"])
    )


def wanted_text(operation: str, resource: Resource) -> str:
    """Return an operation, named as in the HTTP API, and its resource in words, such as `write topic orders`."""
    operation = operation.lower().replace("_", "-")
    return f"{'do everything with' if operation == ALL else operation} {resource_text(resource)}"


def name_text(name: str, pattern_type: str) -> str:
    """Return an ACL's resource name as the operator types it, with a `*` at the end if it is a prefix."""
    if pattern_type == "PREFIXED":
        return f"{name}*"
    return f"{name} (literal)" if name.endswith("*") and name != "*" else name


def resource_text(resource: Resource) -> str:
    noun = NOUNS[resource.type]
    if resource.type == "CLUSTER":
        return noun
    if resource.name == "*" and resource.pattern_type == "LITERAL":
        return f"every {noun}"
    return f"{noun} {name_text(resource.name, resource.pattern_type)}"


def _no_such_right(operation: str, resource: Resource) -> click.UsageError:
    known = ", ".join((*OPERATIONS[resource.type], ALL))
    return click.UsageError(f"There is no {operation} for {resource_text(resource)}, only {known}.")
