"""Refuses a change of users or ACLs after which its sender could no longer alter the cluster (pure).

The check is a precondition of the command, so two changes that are each harmless can't lock their senders out together.
"""

from msgspec import Struct

from metadata.access.access_state import AccessState
from metadata.access.acl_rules import AclRules
from metadata.access.acls import CLUSTER_NAME, Operation, ResourceType
from wire.errors import ErrorCode, RefusedError


class Requester(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The client who asks for a change, and what it needs to keep. That follows from the files of the client's node."""

    principal: str
    host: str
    needs_password: bool
    """Whether the client has logged in with a password."""
    needs_acl: bool
    """Whether ACLs are enforced, and the client is no super user."""
    allows_everyone: bool = False
    """Whether a resource without an ACL is open to all."""


def check_not_locked_out(requester: Requester, after: AccessState, *, must_be_named: bool = False) -> None:
    """Raise RefusedError(POLICY_VIOLATION) unless the requester can log in and alter the cluster in this state."""
    principal = requester.principal
    if requester.needs_password and principal.removeprefix("User:") not in after.users:
        raise _locked_out(principal, "it would have no password")
    if not requester.needs_acl:
        return
    rules = AclRules(after.acls, allow_if_no_acl=requester.allows_everyone, must_be_named=must_be_named)
    if not rules.allows(principal, requester.host, Operation.ALTER, ResourceType.CLUSTER, CLUSTER_NAME):
        raise _locked_out(principal, "the ACLs would not let it ALTER the cluster")


def _locked_out(principal: str, reason: str) -> RefusedError:
    advice = "let another administrator make this change, or use kraft with --force (force=true over HTTP)"
    return RefusedError(ErrorCode.POLICY_VIOLATION, f"{principal[:300]} would be locked out, as {reason}: {advice}")
