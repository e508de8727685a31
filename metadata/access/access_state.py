"""The part of the image that says who may do what. A cluster has it from metadata version 2 on."""

from enum import StrEnum
from typing import Annotated, TypeAlias

from msgspec import UNSET, Meta, Struct, UnsetType

from metadata.access.acl_set import NO_ACLS, AclSet
from metadata.access.acls import Acl
from metadata.access.client_quotas import ClientQuotas, QuotaEntity, QuotaValues
from metadata.access.credentials import Credentials, ScramMechanism, UserField, Users

SecretField = Annotated[bytes, Meta(min_length=16, max_length=64)]
LoneCredentials: TypeAlias = dict[tuple[str, ScramMechanism], int]


class AccessControl(StrEnum):
    """Whether nodes apply the ACLs."""

    OFF = "off"
    REPORT = "report"
    """Every client may do everything, and nodes log what the ACLs would refuse."""
    ON = "on"


class AccessState(Struct, frozen=True, kw_only=True):
    """Users, ACLs and quotas of the cluster, as immutable values that a change replaces."""

    control: AccessControl | None = None
    """Whether nodes apply the ACLs. Until this is set, the nodes' files decide (`file_access.py`)."""
    secret: bytes = b""
    """Random bytes that only nodes of the cluster know; empty before metadata version 2."""
    users: Users = {}
    acls: AclSet = NO_ACLS
    quotas: ClientQuotas = {}
    lone_credentials: LoneCredentials = {}
    """When a request has lately set a user's credential on its own, in ms since the epoch (`user_changes.py`)."""

    def __repr__(self) -> str:
        """Describe the state without its secrets."""
        return f"AccessState({self.control}, {len(self.users)} users, {len(self.acls)} ACLs)"


NO_ACCESS_STATE = AccessState()


class StoredAccess(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The form in which a snapshot stores an `AccessState`."""

    control: AccessControl | None
    secret: SecretField
    users: dict[UserField, Credentials]
    acls: tuple[Acl, ...]
    quotas: tuple[tuple[QuotaEntity, QuotaValues], ...]
    lone_credentials: tuple[tuple[UserField, ScramMechanism, int], ...] | UnsetType = UNSET
    """The field is left out while it is empty, as always before metadata version 15."""

    def __repr__(self) -> str:
        """Describe the state without its secrets."""
        return f"StoredAccess({self.control}, {len(self.users)} users, {len(self.acls)} ACLs)"

    @classmethod
    def of(cls, state: AccessState) -> "StoredAccess":
        return cls(
            control=state.control,
            secret=state.secret,
            users=dict(state.users),
            acls=tuple(sorted(state.acls)),
            quotas=tuple(state.quotas.items()),
            lone_credentials=tuple((*key, set_ms) for key, set_ms in state.lone_credentials.items()) or UNSET,
        )

    def state(self) -> AccessState:
        return AccessState(
            control=self.control,
            secret=self.secret,
            users=self.users,
            acls=AclSet(self.acls),
            quotas=dict(self.quotas),
            lone_credentials={(user, mechanism): set_ms for user, mechanism, set_ms in self.lone_credentials or ()},
        )
