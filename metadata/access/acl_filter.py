"""Filters over ACLs, and ACLs as clients write them, with Kafka's rules (`AclBindingFilter`, `AclControlManager`)."""

from collections.abc import Collection
from enum import IntEnum
from typing import Final, NamedTuple, TypeVar

from metadata.access.acls import (
    ANY_NAME,
    CLUSTER_NAME,
    MAX_NAME_CHARACTERS,
    Acl,
    AclEntry,
    Operation,
    PatternType,
    Permission,
    ResourcePattern,
    ResourceType,
)
from wire.errors import ErrorCode, RefusedError

ANY: Final = 1
"""Kafka's code for "any", which a filter may have as its resource type, pattern type, operation or permission."""
MATCH: Final = 2
"""Kafka's pattern type with which a filter finds all patterns that apply to a name, including prefixes and `*`."""

_Code = TypeVar("_Code", bound=IntEnum)


class AclFilter(NamedTuple):
    """Selects ACLs by their fields. A field that is None matches every ACL.

    With `matches_name`, the filter finds every pattern that applies to a resource called `name`, including prefixes and
    `*`. Without it, a pattern must have exactly that name.
    """

    resource_type: ResourceType | None = None
    pattern_type: PatternType | None = None
    name: str | None = None
    principal: str | None = None
    host: str | None = None
    operation: Operation | None = None
    permission: Permission | None = None
    matches_name: bool = False

    @classmethod
    def of_codes(
        cls,
        resource_type: int,
        pattern_type: int,
        operation: int,
        permission: int,
        *,
        name: str | None,
        principal: str | None,
        host: str | None,
    ) -> "AclFilter":
        """Build a filter from Kafka's numeric codes. Raises RefusedError(INVALID_REQUEST) for an unknown code."""
        return cls(
            _code_or_any(ResourceType, "resource type", resource_type),
            None if pattern_type == MATCH else _code_or_any(PatternType, "pattern type", pattern_type),
            name,
            principal,
            host,
            _code_or_any(Operation, "operation", operation),
            _code_or_any(Permission, "permission", permission),
            matches_name=pattern_type == MATCH,
        )

    def candidates(self, acls: Collection[Acl]) -> Collection[Acl]:
        """Return the ACLs that are worth testing with `matches`: all, unless the filter describes exactly one ACL."""
        if (only := self._only_match()) is not None:
            return [only] if only in acls else []
        return acls

    def matches(self, acl: Acl) -> bool:
        pattern = acl.pattern
        entry = acl.entry
        return (
            self.resource_type in (None, pattern.resource_type)
            and self.pattern_type in (None, pattern.pattern_type)
            and self.principal in (None, entry.principal)
            and self.host in (None, entry.host)
            and self.operation in (None, entry.operation)
            and self.permission in (None, entry.permission)
            and (self.name in (None, pattern.name) or (self.matches_name and _is_match(pattern, self.name or "")))
        )

    def _only_match(self) -> Acl | None:
        """Return the one ACL that the filter describes in all fields, or None if the filter can match several ACLs."""
        resource_type, pattern_type, name, principal, host, operation, permission, matches_name = self
        if resource_type is None or pattern_type is None or name is None or matches_name:
            return None
        if principal is None or host is None or operation is None or permission is None:
            return None
        return Acl(ResourcePattern(resource_type, pattern_type, name), AclEntry(principal, host, operation, permission))


def _is_match(pattern: ResourcePattern, name: str) -> bool:
    if pattern.pattern_type is PatternType.PREFIXED:
        return name.startswith(pattern.name)
    return pattern.name == ANY_NAME


def acl_of_codes(
    resource_type: int,
    pattern_type: int,
    operation: int,
    permission: int,
    *,
    name: str,
    principal: str,
    host: str,
) -> Acl:
    """Build an ACL from Kafka's numeric codes. Raises RefusedError(INVALID_REQUEST) if the ACL is invalid."""
    pattern = ResourcePattern(
        _code(ResourceType, "resource type", resource_type), _code(PatternType, "pattern type", pattern_type), name
    )
    entry = AclEntry(
        principal, host, _code(Operation, "operation", operation), _code(Permission, "permission", permission)
    )
    check_acl(acl := Acl(pattern, entry))
    return acl


def check_acl(acl: Acl) -> None:
    """Raise RefusedError(INVALID_REQUEST) for an ACL that Kafka refuses too, or that is too long."""
    pattern = acl.pattern
    principal = acl.entry.principal
    if not pattern.name:
        raise _invalid("the resource name is empty")
    if pattern.resource_type is ResourceType.CLUSTER and pattern.name != CLUSTER_NAME:
        raise _invalid(f"the only valid name for the CLUSTER resource is {CLUSTER_NAME}, not {pattern.name[:100]!r}")
    if ":" not in principal:
        raise _invalid(f"the principal {principal[:100]!r} has no type: write User:{principal[:100]}")
    if not acl.entry.host:
        raise _invalid(f"the host is empty: give an address, or {ANY_NAME} for all")
    for what, text in (("resource name", pattern.name), ("principal", principal), ("host", acl.entry.host)):
        if len(text) > MAX_NAME_CHARACTERS:
            raise _invalid(f"the {what} has {len(text)} characters, more than {MAX_NAME_CHARACTERS}")


def _code_or_any(kind: type[_Code], what: str, code: int) -> _Code | None:
    return None if code == ANY else _code(kind, what, code)


def _code(kind: type[_Code], what: str, code: int) -> _Code:
    try:
        return kind(code)
    except ValueError:
        names = ", ".join(f"{member.name} ({member.value})" for member in kind)
        raise _invalid(f"{code} is no {what} for this: use one of {names}") from None


def _invalid(message: str) -> RefusedError:
    return RefusedError(ErrorCode.INVALID_REQUEST, message)
