"""Turns requests about users and ACLs into commands.

Below `features.GUARDED_ACCESS`, nodes can't read the fields that end old credentials and rules, so those are left out.
The controller then checks for a lock-out itself, since the command can't.
"""

from msgspec import UNSET, structs

from metadata import features
from metadata.applying import access_entries
from metadata.commands import AlterAcls, AlterUser
from metadata.image import Image
from metadata.requests import AlterAclsRequest, AlterUserRequest


def alter_user(request: AlterUserRequest, image: Image) -> AlterUser:
    if image.cluster_metadata_version >= features.GUARDED_ACCESS:
        return AlterUser(**structs.asdict(request))
    command = AlterUser(
        name=request.name, credentials=request.credentials, exists=request.exists, replaces=request.replaces
    )
    if request.requester is not UNSET:
        access_entries.alter_user(image, image.applied_index, structs.replace(command, requester=request.requester))
    return command


def alter_acls(request: AlterAclsRequest, image: Image) -> AlterAcls:
    command = AlterAcls(added=request.added, removed=request.removed, requester=request.requester)
    if image.cluster_metadata_version >= features.GUARDED_ACCESS or request.requester is UNSET:
        return command
    access_entries.alter_acls(image, image.applied_index, command)
    return structs.replace(command, requester=UNSET)
