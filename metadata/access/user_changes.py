"""What else ends when a user's credential is replaced, or the user is deleted (pure).

Kafka's API sets a password for one mechanism at a time, and the node can't compare the hashes of two mechanisms. So a
replaced credential takes the user's other one with it, which would otherwise keep the old password alive. The exception
is a credential that was set on its own a moment ago: that is the first of two requests that set one new password.
"""

from collections.abc import Iterable
from typing import Final

from msgspec import structs

from metadata.access.access_state import AccessState, LoneCredentials
from metadata.access.acl_set import AclSet
from metadata.access.acls import (
    ANY_NAME,
    Acl,
    AclEntry,
    Operation,
    PatternType,
    Permission,
    ResourcePattern,
    ResourceType,
)
from metadata.access.credentials import CredentialChanges, Credentials

PAIRING_MS: Final = 600_000
"""How long a credential that was set on its own outlasts the replacement of the user's other one."""


def surviving_credentials(state: AccessState, name: str, changes: CredentialChanges, now_ms: int) -> Credentials:
    """Return those of the user's present credentials that do not end as a side effect of these changes."""
    present = state.users.get(name, {})
    is_replacement = any(credential is not None and mechanism in present for mechanism, credential in changes.items())
    if not is_replacement:
        return present
    recent = {mechanism for user, mechanism in _recent(state.lone_credentials, now_ms) if user == name}
    return {mechanism: credential for mechanism, credential in present.items() if mechanism in recent}


def lone_credentials_after(state: AccessState, name: str, changes: CredentialChanges, now_ms: int) -> LoneCredentials:
    """Return `state.lone_credentials` after a request that has changed these of the user's credentials."""
    after = _recent(state.lone_credentials, now_ms)
    for mechanism in changes:
        after.pop((name, mechanism), None)
    set_mechanisms = [mechanism for mechanism, credential in changes.items() if credential is not None]
    if len(set_mechanisms) == 1:
        after[name, set_mechanisms[0]] = now_ms
    return after


def _recent(lone: LoneCredentials, now_ms: int) -> LoneCredentials:
    # A time far in the future is from a wrong clock, and must not keep an old password alive until then.
    return {key: set_ms for key, set_ms in lone.items() if abs(now_ms - set_ms) <= PAIRING_MS}


def without_rules_of(state: AccessState, name: str, *, keeps_last_acls: bool) -> AccessState:
    """Return the state without the quotas and the allowing ACLs of a user, so that a namesake inherits nothing.

    Denying ACLs stay, because they may be meant for a token or a certificate of that name. With `keeps_last_acls`, a
    resource without any ACL is open to all. A resource's last ACL then stays too, beside one that denies all.
    """
    principal = f"User:{name}"
    allowing = [
        acl
        for resource_type in ResourceType
        for acl in state.acls.about(resource_type, principal)
        if acl.entry.permission is Permission.ALLOW
    ]
    acls = state.acls.changed(removed=allowing)
    if keeps_last_acls:
        last = _last_acls(allowing, acls)
        denial = AclEntry(principal, ANY_NAME, Operation.ALL, Permission.DENY)
        acls = acls.changed(added=[*last, *(Acl(acl.pattern, denial) for acl in last)])
    quotas = {entity: limits for entity, limits in state.quotas.items() if entity.user != name}
    return structs.replace(state, acls=acls, quotas=quotas)


def _last_acls(removed: Iterable[Acl], remaining: AclSet) -> list[Acl]:
    """Return one removed ACL for each pattern that matches a resource which no remaining ACL matches."""
    by_pattern = {acl.pattern: acl for acl in sorted(removed)}
    return [acl for pattern, acl in by_pattern.items() if not _is_covered(pattern, remaining)]


def _is_covered(pattern: ResourcePattern, acls: AclSet) -> bool:
    """Whether an ACL matches all resources that the pattern matches."""
    matching = (same[0].pattern for same in acls.matching(pattern.resource_type, pattern.name))
    if pattern.pattern_type is PatternType.PREFIXED:
        return any(other.pattern_type is PatternType.PREFIXED or other.name == ANY_NAME for other in matching)
    if pattern.name == ANY_NAME:
        return any(other.pattern_type is PatternType.LITERAL for other in matching)
    return any(matching)
