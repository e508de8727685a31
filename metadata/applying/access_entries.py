"""Apply commands about users, ACLs and quotas to an image."""

from typing import Any

from msgspec import structs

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
    before = {} if command.replaces else image.access.users.get(command.name, {})
    for mechanism, credential in command.credentials.items():
        if credential is None and mechanism not in before:
            raise RefusedError(ErrorCode.RESOURCE_NOT_FOUND, f"user {command.name!r} has no {mechanism} credential")
    changed = {**before, **command.credentials}
    users = {name: credentials for name, credentials in image.access.users.items() if name != command.name}
    if kept := {mechanism: credential for mechanism, credential in changed.items() if credential is not None}:
        users[command.name] = kept
    return _changed(image, index, users=users)


def alter_acls(image: Image, index: int, command: AlterAcls) -> ApplyResult:
    return _changed(image, index, acls=image.access.acls.changed(added=command.added, removed=command.removed))


def alter_client_quotas(image: Image, index: int, command: AlterClientQuotas) -> ApplyResult:
    after = dict(image.access.quotas)
    for entity, changes in command.quotas:
        values = {**after.pop(entity, {}), **changes}
        if left := {key: value for key, value in values.items() if value is not None}:
            after[entity] = left
    return _changed(image, index, quotas=after)


def set_access_control(image: Image, index: int, command: SetAccessControl) -> ApplyResult:
    return _changed(image, index, control=command.control)


def _changed(image: Image, index: int, **fields: Any) -> ApplyResult:
    """Return the result of replacing these fields of the image's `AccessState`.

    If no value differs, the image keeps the same object, so that whatever was computed from it stays valid.
    """
    access = structs.replace(image.access, **fields)
    if access == image.access:
        return ApplyResult(image, NOTHING, Done(index=index))
    return ApplyResult(structs.replace(image, access=access), CHANGED, Done(index=index))
