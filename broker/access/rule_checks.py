"""Refuses new ACLs and quotas that would be a pretence, for all listeners (`metadata.access.rule_flaws`).

Kafka's API may store an allowing ACL that never applies, because that lets nobody in and tools copy such ACLs from
other clusters. It also takes every legal name as it is, because its clients can't mark a name as literal.
"""

from collections.abc import Mapping
from functools import cached_property

from broker.access.authorizer import Authorizer
from metadata.access.acls import Acl, Permission
from metadata.access.client_quotas import QuotaChanges, QuotaEntity
from metadata.access.credentials import Users
from metadata.access.rule_flaws import SHOWN_MAX, USER_TYPE, Flaw, acl_flaw, case_flaw, quota_flaw, worst
from wire.errors import ErrorCode, RefusedError


class FlawedRuleError(RefusedError):
    def __init__(self, rule: str, flaw: Flaw) -> None:
        start = "" if flaw.is_legal else f"this {rule} could never apply, because "
        end = "; if you mean exactly that name, add --literal (literal=true over HTTP)" if flaw.is_legal else ""
        super().__init__(ErrorCode.INVALID_REQUEST, f"{start}{flaw.text}{end}")
        self.flaw = flaw
        self.reason = f"{start}{flaw.problem or flaw.text}"
        """The message without the advice that differs between interfaces."""


class RuleChecks:
    """The checks for the rules of one request."""

    def __init__(self, authorizer: Authorizer, users: Users, *, is_literal: bool) -> None:
        """With `is_literal`, a name that is legal is accepted, however unlikely it is."""
        self._authorizer = authorizer
        self._users = users
        self._is_literal = is_literal

    def check_acl(self, acl: Acl) -> Acl:
        """Return the ACL, or raise FlawedRuleError."""
        self._refuse("ACL", self.acl_flaw(acl))
        return acl

    def check_quota(self, entity: QuotaEntity, changes: QuotaChanges) -> None:
        """Raise FlawedRuleError if these changes set a limit for a flawed entity. Limits can always be removed."""
        if any(value is not None for value in changes.values()):
            self._refuse("quota", worst(quota_flaw(entity), self._case_flaw(entity.user or "")))

    def acl_flaw(self, acl: Acl) -> Flaw | None:
        """Return what is wrong with an ACL in this cluster, or None."""
        principal = acl.entry.principal
        if acl.entry.permission is Permission.DENY and self._authorizer.is_super_user_everywhere(principal):
            return Flaw(f"no ACL limits {principal[:SHOWN_MAX]}: first remove it from super.users on the nodes")
        return worst(acl_flaw(acl), self._case_flaw(principal.removeprefix(USER_TYPE)))

    def _refuse(self, rule: str, flaw: Flaw | None) -> None:
        if flaw is not None and not (flaw.is_legal and self._is_literal):
            raise FlawedRuleError(rule, flaw)

    def _case_flaw(self, name: str) -> Flaw | None:
        """Return a flaw if only another spelling of the name is a user's. Other names may be those of tokens."""
        if self._is_literal or name in self._users or (meant := self._by_lower_case.get(name.lower())) is None:
            return None
        return case_flaw(name, meant)

    @cached_property
    def _by_lower_case(self) -> Mapping[str, str]:
        return {name.lower(): name for name in self._users}
