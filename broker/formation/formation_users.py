"""Creates the users that a cluster gets when it is formed.

These users come from `kafka-storage format --add-scram`, from JAAS settings, and from `first.users.directory`. Each
voter that forms the cluster keeps their credentials in a file until the cluster has a controller. A node that joins an
existing cluster drops that file. Invariant: a later start neither revives a deleted user nor resets a password.
"""

import asyncio
import secrets
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final

import msgspec

from broker.access.first_user import Admin, create_user
from broker.configuration.config_file import read_text
from broker.configuration.config_values import ConfigError
from broker.event_log import logger
from metadata.access.credentials import Credentials, UserField, Users
from metadata.access.scram import credentials_of
from metadata.access.user_names import check_password, check_user_name
from metadata.requests import AlterUserRequest
from runtime.background.backoff import poll_until
from runtime.system.durable_files import PRIVATE, make_folder, write_file
from wire.errors import RefusedError

FORMATION_USERS: Final = "formation-users.json"
POLL_S: Final = 0.02


def plan_users(directory: Path, users: Users) -> None:
    """Add these users to the file of first users, in a directory that is not formatted yet.

    Raise OSError or ConfigError if the file can't be read or written.
    """
    planned = _read(directory)
    for name, credentials in users.items():
        planned[name] = {**planned.get(name, {}), **credentials}
    if planned:
        make_folder(directory)
        write_file(directory / FORMATION_USERS, msgspec.json.encode(planned), mode=PRIVATE)


def passwords_in(folder: str) -> dict[str, str]:
    """Return the password of each user in `first.users.directory`, or raise ConfigError.

    The folder has one file for each user, with the password in its first line.
    """
    try:
        # Kubernetes keeps hidden folders beside the files of a Secret.
        files = [path for path in Path(folder).iterdir() if not path.name.startswith(".")] if folder else []
    except OSError as error:
        raise ConfigError(f"first.users.directory={folder}: can't be read: {error.strerror}") from None
    return {path.name: read_text(path).partition("\n")[0] for path in files}


def with_credentials(passwords: Mapping[str, str]) -> Users:
    """Turn the passwords into credentials; raises ConfigError for a name or password that no login could carry."""
    for name, password in passwords.items():
        try:
            check_user_name(name, for_http=False)
            check_password(password)
        except RefusedError as refused:
            raise ConfigError(
                f"user_{name} of the JAAS settings, or {name} in first.users.directory: {refused.message}"
            ) from None
    return {name: credentials_of(password, salt=secrets.token_bytes(16)) for name, password in passwords.items()}


def drop_users(directory: Path) -> None:
    (directory / FORMATION_USERS).unlink(missing_ok=True)


async def create_users(directory: Path, admin: Admin, known: Callable[[], Users | None], *, is_forming: bool) -> None:
    """Create the planned users in the cluster, and then delete their file.

    `known` returns the cluster's users, or None while this node does not know them. If `is_forming` is false, the file
    is left from an interrupted earlier start, and an operator may have deleted users since. The planned users are then
    created only if the cluster has no user at all.
    """
    try:
        planned = _read(directory)
    except (OSError, ConfigError) as error:
        logger().error("first users not created", reason=str(error))
        return
    if not planned:
        return
    await poll_until(lambda: known() is not None, POLL_S)
    if is_forming or not known():
        requests = [
            AlterUserRequest(name=name, credentials=credentials, exists=False) for name, credentials in planned.items()
        ]
        await asyncio.gather(*(create_user(request, admin) for request in requests))
    try:
        drop_users(directory)
    except OSError as error:
        logger().error("file of the first users not deleted", reason=str(error))


def _read(directory: Path) -> dict[str, Credentials]:
    path = directory / FORMATION_USERS
    try:
        return msgspec.json.decode(path.read_bytes(), type=dict[UserField, Credentials])
    except FileNotFoundError:
        return {}
    except msgspec.DecodeError as error:
        raise ConfigError(f"{path} is damaged ({error}): delete it") from None
