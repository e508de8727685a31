"""The first user of a new cluster, who can create the others.

A cluster that serves only users with rights would otherwise have no way in. So a file with the user's credentials lies
in the directory of one node before its first start (in Kafka: `kafka-storage format --add-scram`), and this node
creates the user as soon as the cluster has a controller.
"""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Final

import msgspec

from broker.errors import OutcomeUnknownError
from broker.event_log import logger
from metadata.access.credentials import Credentials
from metadata.requests import AlterUserRequest
from runtime.system.durable_files import PRIVATE, write_file
from wire.errors import ErrorCode, RefusedError

FIRST_USER: Final = "first-user.json"
RETRY_S: Final = 0.1
Admin = Callable[[AlterUserRequest], Awaitable[object]]
"""A function that sends a request to the controller and waits for the answer."""


def write_first_user(directory: Path, name: str, credentials: Credentials, *, may_exist: bool = False) -> None:
    """Write the file from which this node creates the user at its next start.

    With `may_exist`, an existing user of that name gets the new credentials. Otherwise that user stays unchanged.
    """
    request = AlterUserRequest(name=name, credentials=credentials, exists=None if may_exist else False)
    write_file(directory / FIRST_USER, msgspec.json.encode(request), mode=PRIVATE)


async def create_first_user(directory: Path, admin: Admin, *, after: Awaitable[object] | None = None) -> None:
    """Create the user that `write_first_user` has left in the directory, if any, and then delete that file.

    The request is repeated until the user exists. It waits for `after`, which creates the users of the formation,
    because those may be created only in a cluster that has no user yet.
    """
    path = directory / FIRST_USER
    try:
        request = msgspec.json.decode(path.read_bytes(), type=AlterUserRequest)
    except FileNotFoundError:
        return
    except (OSError, msgspec.DecodeError) as error:
        logger().error("first user not created", file=str(path), reason=str(error))
        return
    if after is not None:
        await after
    await create_user(request, admin)
    try:
        path.unlink(missing_ok=True)
    except OSError as error:
        logger().error("file of the first user not deleted", file=str(path), reason=str(error))


async def create_user(request: AlterUserRequest, admin: Admin) -> None:
    """Repeat the request until the user exists."""
    while not await _is_created(request, admin):  # noqa: ASYNC110 - the pause between two requests
        await asyncio.sleep(RETRY_S)


async def _is_created(request: AlterUserRequest, admin: Admin) -> bool:
    """Send the request once, and return whether the user exists afterwards.

    A user that exists already counts as created, because an earlier start may have ended before it deleted the file.
    """
    try:
        await admin(request)
    except RefusedError as refused:  # no controller yet, or the metadata version is about to be raised
        return refused.code is ErrorCode.DUPLICATE_RESOURCE
    except OutcomeUnknownError:
        return False
    logger().info("first user created", user=request.name)
    return True
