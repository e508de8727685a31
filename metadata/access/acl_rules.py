"""Decides from the ACLs whether a principal may do something, by the rules of Kafka's StandardAuthorizer (pure).

An ACL that denies overrides all ACLs that allow. READ, WRITE, DELETE and ALTER also allow DESCRIBE, and ALTER_CONFIGS
also allows DESCRIBE_CONFIGS. A principal needs an ACL that allows the operation. The exception is a resource that has
no ACL at all, which is open to all if `allow_if_no_acl` is set.
"""

import functools
import ipaddress
from collections.abc import Iterator
from typing import Final, NamedTuple

from metadata.access.acl_set import AclSet
from metadata.access.acls import (
    ANY_NAME,
    CLUSTER_NAME,
    Acl,
    Operation,
    PatternType,
    Permission,
    ResourcePattern,
    ResourceType,
)
from metadata.access.rule_flaws import is_client_address

ANY_PRINCIPAL: Final = "User:*"
DECISIONS_KEPT: Final = 10_000
KEPT_NAME_CHARACTERS: Final = 249
"""The longest resource name whose decision is cached. It bounds the cache, because a client may ask for any name."""
_UNNAMED: Final = "hardcode"
"""The arbitrary resource name that `allows_on_any` tries first, as Kafka's `authorizeByResourceType` does."""
_ALSO_ALLOWED_BY: Final = {
    Operation.DESCRIBE: {Operation.READ, Operation.WRITE, Operation.DELETE, Operation.ALTER},
    Operation.DESCRIBE_CONFIGS: {Operation.ALTER_CONFIGS},
}
ALLOWED_BY: Final = {
    operation: {operation, Operation.ALL} | _ALSO_ALLOWED_BY.get(operation, set()) for operation in Operation
}
"""For each operation, the operations in an allowing ACL that permit it."""


class Decision(NamedTuple):
    is_allowed: bool
    acl: Acl | None = None
    """The ACL that allows or denies the operation, or None if no ACL applies."""


class AclRules:
    """Checks rights against one `AclSet`, and caches the decisions. Create a new instance when the ACLs change."""

    def __init__(self, acls: AclSet, *, allow_if_no_acl: bool = False, must_be_named: bool = False) -> None:
        """With `must_be_named`, only an ACL that names the principal allows, but a deny for `*` still holds (S38)."""
        self.acls = acls
        self._allow_if_no_acl = allow_if_no_acl and not must_be_named
        self._must_be_named = must_be_named
        self._decisions: dict[tuple[str, str, Operation, ResourceType, str | None], bool] = {}

    def allows(self, principal: str, host: str, operation: Operation, resource_type: ResourceType, name: str) -> bool:
        """Whether `principal` may do `operation` on the resource called `name`."""
        key = (principal, host, operation, resource_type, name)
        is_allowed = self._decisions.get(key)
        if is_allowed is None:
            allowing, denying = self._applying(principal, host, operation, resource_type, name)
            is_allowed = not denying and (bool(allowing) or self._is_open(resource_type, name))
            self._keep(key, is_allowed=is_allowed)
        return is_allowed

    def allows_on_any(self, principal: str, host: str, operation: Operation, resource_type: ResourceType) -> bool:
        """Whether `principal` may do `operation` on at least one resource of the type, existing or not (KIP-679)."""
        key = (principal, host, operation, resource_type, None)
        is_allowed = self._decisions.get(key)
        if is_allowed is None:
            is_allowed = self._decide_on_any(principal, host, operation, resource_type)
            self._keep(key, is_allowed=is_allowed)
        return is_allowed

    def decide_any_way(
        self, principal: str, host: str, operation: Operation, resource_type: ResourceType, name: str
    ) -> Decision:
        """Decide as `decide` does, but allow the operation if the principal has any way to do it.

        The host `*` stands for any address. As in requests, CREATE on the cluster is enough to create a topic, and
        WRITE on any topic is enough to write idempotently.
        """
        asked = [(operation, resource_type, name)]
        if (operation, resource_type) == (Operation.CREATE, ResourceType.TOPIC):
            asked.append((operation, ResourceType.CLUSTER, CLUSTER_NAME))
        elif operation is Operation.IDEMPOTENT_WRITE:
            topics = sorted({acl.pattern.name for acl in self._acls_of(principal, ResourceType.TOPIC)})
            asked += [(Operation.WRITE, ResourceType.TOPIC, topic) for topic in (*topics, _UNNAMED)]
        for right in asked:
            for address in self._named_hosts(principal, *right[1:]) if host == ANY_NAME else [host]:
                if (decision := self.decide(principal, address, *right)).is_allowed:
                    return decision
        return self.decide(principal, host, operation, resource_type, name)

    def _acls_of(self, principal: str, resource_type: ResourceType) -> list[Acl]:
        return [acl for who in (principal, ANY_PRINCIPAL) for acl in self.acls.about(resource_type, who)]

    def _named_hosts(self, principal: str, resource_type: ResourceType, name: str) -> list[str]:
        """Return `*`, and then the addresses that the principal's ACLs for this resource name."""
        hosts = {
            acl.entry.host
            for who in (principal, ANY_PRINCIPAL)
            for acls in self.acls.matching(resource_type, name, who)
            for acl in acls
        }
        return [ANY_NAME, *sorted(host for host in hosts if is_client_address(host))]

    def decide(
        self, principal: str, host: str, operation: Operation, resource_type: ResourceType, name: str
    ) -> Decision:
        """Decide as `allows` does, without the cache, and also return the ACL that is the reason."""
        allowing, denying = self._applying(principal, host, operation, resource_type, name)
        if denying:
            return Decision(is_allowed=False, acl=min(denying))
        if allowing:
            return Decision(is_allowed=True, acl=min(allowing))
        return Decision(is_allowed=self._is_open(resource_type, name))

    def _is_open(self, resource_type: ResourceType, name: str) -> bool:
        return self._allow_if_no_acl and not self.acls.matching(resource_type, name)

    def _applying(
        self, principal: str, host: str, operation: Operation, resource_type: ResourceType, name: str
    ) -> tuple[list[Acl], list[Acl]]:
        """Return the ACLs that allow this operation to the principal, and the ACLs that deny it."""
        host = canonical_host(host)
        allowed_by = ALLOWED_BY[operation]
        allowing: list[Acl] = []
        denying: list[Acl] = []
        for acls in self.acls.matching(resource_type, name, principal) + self.acls.matching(
            resource_type, name, ANY_PRINCIPAL
        ):
            for acl in acls:
                entry = acl.entry
                if entry.permission is Permission.ALLOW:
                    if entry.operation in allowed_by and _is_from(entry.host, host) and self._may_allow(acl):
                        allowing.append(acl)
                elif entry.operation in (operation, Operation.ALL) and _is_from(entry.host, host):
                    denying.append(acl)
        return allowing, denying

    def _decide_on_any(self, principal: str, host: str, operation: Operation, resource_type: ResourceType) -> bool:
        """Decide `allows_on_any` without the cache, by looking for an allowed pattern that no denying ACL covers."""
        if self.allows(principal, host, operation, resource_type, _UNNAMED):
            return True
        host = canonical_host(host)
        acls = [
            acl
            for acl in self._acls_of(principal, resource_type)
            if acl.entry.operation in (operation, Operation.ALL) and _is_from(acl.entry.host, host)
        ]
        denied = {acl.pattern for acl in acls if acl.entry.permission is Permission.DENY}
        any_resource = ResourcePattern(resource_type, PatternType.LITERAL, ANY_NAME)
        if any_resource in denied:
            return False
        prefixes = {pattern.name for pattern in denied if pattern.pattern_type is PatternType.PREFIXED}
        lengths = {len(prefix) for prefix in prefixes}
        return any(
            acl.pattern == any_resource
            or (acl.pattern not in denied and not any(acl.pattern.name[:length] in prefixes for length in lengths))
            for acl in acls
            if acl.entry.permission is Permission.ALLOW and self._may_allow(acl)
        )

    def _may_allow(self, acl: Acl) -> bool:
        return not (self._must_be_named and acl.entry.principal == ANY_PRINCIPAL)

    def _keep(self, key: tuple[str, str, Operation, ResourceType, str | None], *, is_allowed: bool) -> None:
        if len(key[4] or "") <= KEPT_NAME_CHARACTERS:
            if len(self._decisions) >= DECISIONS_KEPT:
                self._decisions.clear()
            self._decisions[key] = is_allowed


def _is_from(acl_host: str, host: str) -> bool:
    return acl_host in (ANY_NAME, host) or (":" in acl_host and canonical_host(acl_host) == host)


@functools.lru_cache(maxsize=10_000)
def canonical_host(host: str) -> str:
    """Return an IP address in a canonical spelling, so that equal addresses compare equal.

    Java writes `::1` as `0:0:0:0:0:0:0:1`, and writes the address of an IPv4 client on an IPv6 socket as IPv4.
    """
    if ":" not in host:
        return host
    try:
        address = ipaddress.IPv6Address(host)
    except ValueError:
        return host
    return str(address.ipv4_mapped or address)


def covering_patterns(pattern: ResourcePattern) -> Iterator[ResourcePattern]:
    """Yield the patterns that match every resource which this pattern matches."""
    yield pattern
    yield ResourcePattern(pattern.resource_type, PatternType.LITERAL, ANY_NAME)
    if (pattern.pattern_type, pattern.name) != (PatternType.LITERAL, ANY_NAME):
        for length in range(1, len(pattern.name) + 1):
            yield ResourcePattern(pattern.resource_type, PatternType.PREFIXED, pattern.name[:length])
