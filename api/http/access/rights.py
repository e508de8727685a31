"""Checks whether the client of a request has the rights that the request's route needs.

Rights are checked by a resource's name before the resource is looked up, so that a refusal does not reveal whether the
resource exists. Logins and rights can end, so work that lasts long checks them again with `recheck`.
"""

from __future__ import annotations

import asyncio
from contextvars import ContextVar
from typing import TYPE_CHECKING, Final

from msgspec import UNSET, UnsetType

from api.http.access.needs import NOTHING, NamedIn
from api.http.protocol.errors import NOT_AUTHORIZED, ApiError, not_authenticated
from broker.access.identity import ANONYMOUS
from metadata.access.access_state import AccessControl
from metadata.access.acl_rules import ALLOWED_BY, ANY_PRINCIPAL
from metadata.access.acls import CLUSTER_NAME, OPERATIONS, ResourceType
from schemas.subjects import DEFAULT_CONTEXT, topic_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from api.http.access.login import Login
    from api.http.access.needs import Need, Needs
    from broker.access.authorizer import Authorizer
    from broker.access.identity import Identity
    from metadata.access.acls import Operation
    from metadata.access.lockout import Requester

PARAMETERS: Final = {
    ResourceType.TOPIC: "topic",
    ResourceType.GROUP: "group",
    ResourceType.TRANSACTIONAL_ID: "transactional_id",
}
"""The path parameter that has the resource's name, for each type of resource."""


class Rights:
    """The access checks for one request. A failed check raises 403, or 401 if an anonymous client could log in."""

    __slots__ = ("_authorizer", "_changes", "_granted", "_login", "_needs", "_unchecked_path")

    def __init__(self, authorizer: Authorizer, login: Login, needs: Needs = NOTHING) -> None:
        self._authorizer = authorizer
        self._login = login
        self._needs = needs
        self._granted: set[tuple[Need, str]] = set()
        """The needs and resource names that `require` has allowed so far, which `recheck` checks again."""
        self._changes = authorizer.changes
        self._unchecked_path: Callable[[str], str] | None = None

    @property
    def identity(self) -> Identity:
        return self._login.identity

    @property
    def must_be_named(self) -> bool:
        """Whether the client is anonymous although it has to log in, so that an ACL for `*` allows it nothing (S38)."""
        return self._login.must_be_named

    @property
    def is_unlimited(self) -> bool:
        """Whether access control is off."""
        return self._authorizer.is_off

    @property
    def limits_response(self) -> bool:
        """Whether ACLs decide what the route's response lists for this client, even if they hide nothing now."""
        if self._authorizer.control is not AccessControl.ON or self._authorizer.is_super_user(self.identity):
            return False
        return any(need.named_in is NamedIn.ANSWER for need in self._needs)

    @property
    def login_ends_in_s(self) -> float | None:
        """The seconds until the client's token expires, or None for a login that does not expire."""
        ends_at_s = self._login.ends_at_s
        return None if ends_at_s is None else ends_at_s - asyncio.get_running_loop().time()

    def requester(self, *, force: bool) -> Requester | UnsetType:
        """Return the client as the one whom a change of users or ACLs must not lock out, or UNSET if it forces it."""
        return UNSET if force else self._authorizer.requester(self.identity, uses_password=self._login.uses_password)

    def check_path(self, parameter: Callable[[str], str]) -> None:
        """Refuse the request unless the client has the needed rights on the resources that the path names.

        `parameter` returns the value of a path parameter by its name.
        """
        if self._authorizer.is_off:
            self._unchecked_path = parameter  # access control may be switched on while the request waits
            return
        for need in self._needs:
            if need.named_in is NamedIn.PATH:
                name = PARAMETERS.get(need.resource_type)
                self.require(need, CLUSTER_NAME if name is None else parameter(name))
            elif need.named_in is NamedIn.SUBJECT:
                self.require(need, topic_of(parameter("subject").removeprefix(DEFAULT_CONTEXT)))
            elif need.named_in is NamedIn.ANY:
                self.require(need, "")
        if self.identity.principal == ANONYMOUS and all(need.named_in is NamedIn.ANSWER for need in self._needs):
            self._check_sees_any()

    def check_without_audit(self, need: Need) -> None:
        """Refuse the request unless the client meets a need on the cluster, but leave that out of the audit log."""
        if not self._has(need, CLUSTER_NAME, logs_refusal=False):
            raise self._refusal(need, CLUSTER_NAME)

    def check(self, resource_type: ResourceType, names: Iterable[str], *, are_named: bool = True) -> None:
        """Refuse the request unless the client has the needed rights on `names`, which the body or the query gives.

        Pass `are_named=False` if the client did not give the names itself, so that the refusal does not reveal them.
        """
        elsewhere = (NamedIn.PATH, NamedIn.OFFSETS, NamedIn.CREATED, NamedIn.DEAD_LETTERS)
        needs = [need for need in self._needs if need.named_in not in elsewhere and need.resource_type is resource_type]
        assert needs, f"the route declares no need for a {resource_type.name} that its body names"
        for name in dict.fromkeys(names):
            for need in needs:
                self.require(need, name, is_named=are_named)

    def check_offsets(self, group_id: str, topics: Iterable[str]) -> None:
        """Refuse the request unless the client may commit offsets for this group in these topics."""
        names = {ResourceType.GROUP: [group_id], ResourceType.TOPIC: sorted(topics)}
        needs = [need for need in self._needs if need.named_in is NamedIn.OFFSETS]
        assert needs, "the route declares no need for offsets"
        for need in needs:
            for name in names[need.resource_type]:
                self.require(need, name)

    def check_creation(self, name: str) -> None:
        """Refuse the request unless the client may create the resource `name`, which the request is about to create."""
        (need,) = (need for need in self._needs if need.named_in is NamedIn.CREATED)
        self.require(need, name)

    def may_see(self, resource_type: ResourceType, name: str) -> bool:
        """Return whether the client may see this resource in the route's answer."""
        return self._authorizer.is_off or all(
            self._has(need, name, logs_refusal=False)
            for need in self._needs
            if need.named_in is NamedIn.ANSWER and need.resource_type is resource_type
        )

    def may(self, operation: Operation, resource_type: ResourceType, name: str) -> bool:
        """Return whether the client may do this operation on the resource, regardless of what the route needs."""
        authorizer = self._authorizer
        return authorizer.is_off or authorizer.may(
            self.identity, operation, resource_type, name, logs_refusal=False, must_be_named=self._login.must_be_named
        )

    def operations(self, resource_type: ResourceType, name: str) -> list[Operation]:
        """Return all operations that the client may do on this resource, whatever the route needs (KIP-430)."""
        return [operation for operation in OPERATIONS[resource_type] if self.may(operation, resource_type, name)]

    def may_use(self, owner: str) -> bool:
        """Return whether the client may use something that the principal `owner` has created, such as an instance.

        While access control is on, only the owner may use it.
        """
        return owner == self.identity.principal or self._authorizer.control is not AccessControl.ON

    def recheck(self) -> None:
        """Raise 401 or 403 if the client has lost its login, or a right that this request has used."""
        self._login.check()
        if self._changes != self._authorizer.changes:
            self._changes = self._authorizer.changes
            if (parameter := self._unchecked_path) is not None:
                self._unchecked_path = None
                self.check_path(parameter)
            for need, name in self._granted:
                self.require(need, name)

    def _check_sees_any(self) -> None:
        """Raise 401 if an anonymous client asks for a list of which it may see nothing, and could log in.

        An empty list would mislead the client, which has most likely forgotten to log in.
        """
        for need in self._needs:
            enough = [
                need._replace(operation=operation, named_in=NamedIn.ANY) for operation in ALLOWED_BY[need.operation]
            ]
            if self._login.challenge and not any(self._has(candidate, "", logs_refusal=False) for candidate in enough):
                raise self._refusal(need, "")

    def require(self, need: Need, name: str, *, is_named: bool = True) -> None:
        """Refuse the request unless the client meets `need` for the resource `name`. The route need not declare it."""
        logs_refusal = need.is_reported or self._authorizer.control is AccessControl.ON
        if not self._has(need, name, logs_refusal=logs_refusal):
            raise self._refusal(need, name if is_named else "")
        self._granted.add((need, name))

    def _has(self, need: Need, name: str, *, logs_refusal: bool) -> bool:
        identity = self.identity
        authorizer = self._authorizer
        if need.or_login and identity.principal != ANONYMOUS:
            return True
        if need.or_on_cluster is not None and self.may(need.or_on_cluster, ResourceType.CLUSTER, CLUSTER_NAME):
            return True
        must_be_named = self._login.must_be_named
        if need.named_in is NamedIn.ANY:
            return authorizer.may_on_any(
                identity, need.operation, need.resource_type, logs_refusal=logs_refusal, must_be_named=must_be_named
            )
        return authorizer.may(
            identity, need.operation, need.resource_type, name, logs_refusal=logs_refusal, must_be_named=must_be_named
        )

    def _refusal(self, need: Need, name: str) -> ApiError:
        message = f"{self.identity.principal} needs {_needed(need.operation, need.resource_type, name)}"
        if self._login.must_be_named:
            missing = f"a login, or an ACL that names {ANONYMOUS}: one for {ANY_PRINCIPAL} does not waive the login"
            return not_authenticated(f"{message}, so the request needs {missing}", self._login.challenge)
        if self.identity.principal == ANONYMOUS and self._login.challenge:
            return not_authenticated(f"{message}, so the request needs a login", self._login.challenge)
        return ApiError(403, NOT_AUTHORIZED, message + self._authorizer.refusal_note(self.identity, need.resource_type))


def _needed(operation: Operation, resource_type: ResourceType, name: str) -> str:
    if resource_type is ResourceType.CLUSTER:
        return f"{operation.name} on the cluster"
    kind = resource_type.name.lower()
    return f"{operation.name} on {kind} {name!r}" if name else f"{operation.name} on a {kind}"


_RIGHTS: Final[ContextVar[Rights]] = ContextVar("rights")


def begin_request(rights: Rights) -> None:
    """Store the rights of the request that the current task handles, so that `client_rights` returns them."""
    _RIGHTS.set(rights)


def client_rights() -> Rights:
    """Return the rights of the client whose request the current task handles."""
    return _RIGHTS.get()


def client_must_be_named() -> bool:
    """Return `Rights.must_be_named` of the current task's client, or False if the task handles no HTTP request."""
    rights = _RIGHTS.get(None)
    return rights is not None and rights.must_be_named
