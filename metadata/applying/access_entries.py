"""Apply commands about users, ACLs and quotas to an image."""

from msgspec import UNSET, UnsetType, structs

from metadata.access.access_state import AccessState
from metadata.access.lockout import Requester, check_not_locked_out
from metadata.access.user_changes import lone_credentials_after, surviving_credentials, without_rules_of
from metadata.answers import Done
from metadata.applying.apply_result import ApplyResult
from metadata.commands import AlterAcls, AlterClientQuotas, AlterUser, SetAccessControl
from metadata.delta import NOTHING, Delta
from metadata.image import Image
from wire.errors import ErrorCode, RefusedError

CHANGED = Delta(access_changed=True)


def alter_user(image: Image, index: int, command: AlterUser) -> ApplyResult:
    exists = command.name in image.access.users
    if command.exists is not None and command.exists != exists:
        raise RefusedError(
            ErrorCode.RESOURCE_NOT_FOUND if command.exists else ErrorCode.DUPLICATE_RESOURCE,
            f"user {command.name!r} {'already exists' if exists else 'does not exist'}",
        )
    state = image.access
    name = command.name
    kept = {} if command.replaces else state.users.get(name, {})
    for mechanism, credential in command.credentials.items():
        if credential is None and mechanism not in kept:
            raise RefusedError(ErrorCode.RESOURCE_NOT_FOUND, f"user {name!r} has no {mechanism} credential")
    lone = state.lone_credentials
    if command.replaces:
        lone = {key: set_ms for key, set_ms in lone.items() if key[0] != name}
    elif command.time_ms is not UNSET:
        kept = surviving_credentials(state, name, command.credentials, command.time_ms)
        lone = lone_credentials_after(state, name, command.credentials, command.time_ms)
    changed = {**kept, **command.credentials}
    users = {user: credentials for user, credentials in state.users.items() if user != name}
    if left := {mechanism: credential for mechanism, credential in changed.items() if credential is not None}:
        users[name] = left
    state = structs.replace(state, users=users, lone_credentials=lone)
    if command.deletes_rules is not UNSET:
        state = without_rules_of(state, name, keeps_last_acls=command.deletes_rules != "all")
    return _changed(image, index, state, command.requester)


def alter_acls(image: Image, index: int, command: AlterAcls) -> ApplyResult:
    acls = image.access.acls.changed(added=command.added, removed=command.removed)
    return _changed(image, index, structs.replace(image.access, acls=acls), command.requester)


def alter_client_quotas(image: Image, index: int, command: AlterClientQuotas) -> ApplyResult:
    after = dict(image.access.quotas)
    for entity, changes in command.quotas:
        values = {**after.pop(entity, {}), **changes}
        if left := {key: value for key, value in values.items() if value is not None}:
            after[entity] = left
    return _changed(image, index, structs.replace(image.access, quotas=after))


def set_access_control(image: Image, index: int, command: SetAccessControl) -> ApplyResult:
    return _changed(image, index, structs.replace(image.access, control=command.control))


def _changed(image: Image, index: int, access: AccessState, requester: Requester | UnsetType = UNSET) -> ApplyResult:
    """Return the result of replacing the image's `AccessState`. Raises RefusedError if that locks `requester` out.

    If no value differs, the image keeps the same object, so that whatever was computed from it stays valid.
    """
    if requester is not UNSET:
        check_not_locked_out(requester, access)
    if access == image.access:
        return ApplyResult(image, NOTHING, Done(index=index))
    return ApplyResult(structs.replace(image, access=access), CHANGED, Done(index=index))
