"""The consequences of adding and of removing ACLs."""

from collections import defaultdict
from collections.abc import AsyncIterator, Iterator, Sequence
from itertools import product

from api.http.access.rights import client_rights
from api.http.cluster.ways_without_login import WaysWithoutLogin, ways_without_login
from api.http.routing.consequences import Consequence, clients_stop, protection_ends
from api.http.routing.context import Context
from broker.access.identity import ANONYMOUS
from broker.node import Node
from broker.steps import Pace, sort
from metadata.access.access_state import AccessControl
from metadata.access.acl_rules import ALLOWED_BY, ANY_PRINCIPAL, AclRules, canonical_host, covering_patterns
from metadata.access.acls import (
    ANY_NAME,
    CLUSTER_NAME,
    Acl,
    AclEntry,
    Operation,
    PatternType,
    Permission,
    ResourcePattern,
    ResourceType,
)


async def of_added_acls(context: Context, acls: Sequence[Acl]) -> AsyncIterator[Consequence]:
    """Yield what new ACLs allow to everyone or without a login, what they close, and each allow that they restrict."""
    node = context.node
    present = node.image.access.acls
    ways = ways_without_login(context)
    new = set(acls)
    pace = Pace()
    for acl in acls:
        is_public = acl.entry.principal in (ANY_PRINCIPAL, ANONYMOUS) and acl.entry.permission is Permission.ALLOW
        if is_public and acl not in present:
            is_denied = any(deny in present or deny in new for deny in _denies_of_anonymous(acl))
            sentence = f"With the new ACL, {_allow_text(acl)}. {_login_text(acl, ways, is_denied=is_denied)}"
            yield protection_ends(sentence, is_destructive=False)
        await pace.pause_if_due()
    if node.authorizer.control is not AccessControl.ON:
        return
    patterns = set()
    allows = defaultdict[str, list[Acl]](list)
    for acl in await sort(present):
        patterns.add(acl.pattern)
        if acl.entry.permission is Permission.ALLOW:
            allows[acl.entry.principal].append(acl)
        await pace.pause_if_due()
    added = [acl for acl in acls if acl not in present]
    for acl in added:
        if node.authorizer.may_allow_everyone and patterns.isdisjoint(covering_patterns(acl.pattern)):
            resource = _resource_text(acl.pattern)
            yield clients_stop(f"So far, {resource} is open to everyone. Its first ACL shuts the others out.")
        if acl.entry.permission is Permission.DENY:
            principals = list(allows) if acl.entry.principal == ANY_PRINCIPAL else (acl.entry.principal, ANY_PRINCIPAL)
            for allow in (allow for principal in principals for allow in allows.get(principal, ())):
                if _restricts(acl, allow):
                    yield clients_stop(f"A new deny restricts the ACL by which {_allow_text(allow)}.")
                await pace.pause_if_due()
        await pace.pause_if_due()
    for consequence in _hidden_acls(node, added=added):
        yield consequence


def of_removed_acls(node: Node, acls: Sequence[Acl]) -> Iterator[Consequence]:
    for principal, permission in dict.fromkeys((acl.entry.principal, acl.entry.permission) for acl in acls):
        if permission is Permission.ALLOW:
            yield clients_stop(f"A permission of {_who(principal)} ends at once, unless another ACL gives it too.")
        else:
            yield protection_ends(f"Other ACLs may then allow {_who(principal)} what a removed ACL has denied.")
    if node.authorizer.may_allow_everyone and acls:
        yield protection_ends("A resource that loses its last ACL is open to everyone.")
    yield from _hidden_acls(node, removed=acls)


def _hidden_acls(node: Node, *, added: Sequence[Acl] = (), removed: Sequence[Acl] = ()) -> Iterator[Consequence]:
    """Yield a consequence if the client could no longer list the ACLs after its own change."""
    identity = client_rights().identity
    authorizer = node.authorizer
    is_about_cluster = any(acl.pattern.resource_type is ResourceType.CLUSTER for acl in (*added, *removed))
    if not is_about_cluster or authorizer.control is not AccessControl.ON or authorizer.is_super_user(identity):
        return
    after = node.image.access.acls.changed(added=added, removed=removed)
    rules = AclRules(after, allow_if_no_acl=authorizer.allows_everyone, must_be_named=client_rights().must_be_named)
    right = Operation.DESCRIBE, ResourceType.CLUSTER, CLUSTER_NAME
    if client_rights().may(*right) and not rules.allows(identity.principal, identity.host, *right):
        yield clients_stop(
            f"You, {_who(identity.principal)}, may then no longer describe the cluster. So you can't list the ACLs, "
            "not even to undo this."
        )


def _denies_of_anonymous(allow: Acl) -> Iterator[Acl]:
    """Yield the ACLs of which each would deny to anonymous clients all that `allow` names."""
    entry = allow.entry
    for pattern, host, operation in product(
        covering_patterns(allow.pattern), {entry.host, ANY_NAME}, {entry.operation, Operation.ALL}
    ):
        yield Acl(pattern, AclEntry(ANONYMOUS, host, operation, Permission.DENY))


def _login_text(allow: Acl, ways: WaysWithoutLogin, *, is_denied: bool) -> str:
    """Return a sentence that says whether and where an ACL for `*` or `ANONYMOUS` lets in clients without a login."""
    if is_denied:
        return "A deny keeps that from clients without a login."
    host = allow.entry.host
    places = ways.of_anonymous(host) if allow.entry.principal == ANONYMOUS else ways.of_every_user(host)
    if not places:
        return "With the nodes' present settings, that lets in no client without a login."
    return f"That lets in clients without a login: {', and '.join(places)}."


def _restricts(deny: Acl, allow: Acl) -> bool:
    """Whether a deny and an allow of the same user have an operation, a host and a resource in common."""
    hosts = {canonical_host(deny.entry.host), canonical_host(allow.entry.host)}
    return (
        (deny.entry.operation is Operation.ALL or allow.entry.operation in ALLOWED_BY[deny.entry.operation])
        and len(hosts - {ANY_NAME}) <= 1
        and (deny.pattern in covering_patterns(allow.pattern) or allow.pattern in covering_patterns(deny.pattern))
    )


def _who(principal: str) -> str:
    name = principal.removeprefix("User:")
    return {"*": "every user", "ANONYMOUS": "anonymous clients"}.get(name, name)


def _resource_text(pattern: ResourcePattern) -> str:
    noun = pattern.resource_type.name.lower().replace("_", " ")
    if pattern.resource_type is ResourceType.CLUSTER:
        return "the cluster"
    if pattern.pattern_type is PatternType.PREFIXED:
        return f"{noun} {pattern.name}*"
    return f"every {noun}" if pattern.name == ANY_NAME else f"{noun} {pattern.name}"


def _allow_text(acl: Acl) -> str:
    entry = acl.entry
    verb = "do everything with" if entry.operation is Operation.ALL else entry.operation.name.lower().replace("_", "-")
    origin = "" if entry.host == ANY_NAME else f" from {entry.host}"
    return f"{_who(entry.principal)} may {verb} {_resource_text(acl.pattern)}{origin}"
