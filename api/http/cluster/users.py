"""The routes under `/users`, which manage who may log in with Kafka's SCRAM mechanisms, PLAIN and HTTP's Basic.

No answer contains a password. A new password replaces the credentials of all mechanisms at once, unless the request
names one mechanism.
"""

from typing import Annotated, Final
from urllib.parse import quote

from aiohttp import web
from msgspec import Meta, Struct
from msgspec.structs import astuple

from api.http.protocol.answers import Listing, Resource
from api.http.protocol.query import Query
from api.http.protocol.replies import json_reply, no_content
from api.http.routing.context import Context, context_of
from api.http.routing.declared_input import json_body_of, query_of
from api.http.routing.paths import check_cluster, path_text
from api.http.routing.resources import Links
from metadata.access.credentials import (
    MAX_ITERATIONS,
    MIN_ITERATIONS,
    Credentials,
    KeyField,
    ScramCredential,
    ScramMechanism,
)
from metadata.access.user_names import check_password, check_user_name
from metadata.requests import AlterUserRequest

PASSWORD_CHARACTERS_MAX: Final = 1024
PasswordField = Annotated[str, Meta(max_length=PASSWORD_CHARACTERS_MAX)]


class NewPassword(Struct, forbid_unknown_fields=True):
    password: PasswordField
    mechanism: ScramMechanism | None = None
    """If given, the password is set for this mechanism only, and the user is created if it does not exist."""
    iterations: Annotated[int, Meta(ge=MIN_ITERATIONS, le=MAX_ITERATIONS)] = MIN_ITERATIONS
    """How many iterations the password's hash takes."""

    def __repr__(self) -> str:
        return "NewPassword()"


class NewUser(Struct, forbid_unknown_fields=True):
    user_name: str
    password: PasswordField

    def __repr__(self) -> str:
        return f"NewUser({self.user_name!r})"


class Verifier(Struct, forbid_unknown_fields=True):
    """The salted hashes that a node stores instead of a password (RFC 5802). Bytes are given in base64."""

    salt: Annotated[bytes, Meta(min_length=1, max_length=256)]
    iterations: Annotated[int, Meta(ge=MIN_ITERATIONS, le=MAX_ITERATIONS)]
    stored_key: KeyField
    server_key: KeyField

    def __repr__(self) -> str:
        return "Verifier()"


class RestoredUser(Struct, forbid_unknown_fields=True):
    user_name: str
    verifiers: Annotated[dict[ScramMechanism, Verifier], Meta(min_length=1, max_length=len(ScramMechanism))]


class DeletionQuery(Query):
    mechanism: ScramMechanism | None = None
    """If given, only the password for this mechanism is deleted. Deleting a user's last password deletes the user."""


class UserData(Resource, tag="KraftUser"):
    user_name: str
    mechanisms: list[str]
    """The SASL mechanisms that the user can log in with."""
    iterations: dict[str, int]
    """For each of the user's mechanisms, how many iterations the password's hash takes."""


class UserDataList(Listing, tag="KraftUserList"):
    data: list[UserData]


async def list_users(request: web.Request) -> web.StreamResponse:
    context = context_of(request)
    check_cluster(context, request)
    links, users = Links(request), context.node.image.access.users
    rows = (_user(links, name, users[name]) for name in sorted(users))
    return await links.reply(UserDataList, "/users", rows)


async def post_user(request: web.Request) -> web.Response:
    context = context_of(request)
    check_cluster(context, request)
    new = await json_body_of(request, NewUser)
    check_user_name(new.user_name, for_http=True)
    credentials = await _credentials(context, new.password)
    await context.admin(AlterUserRequest(name=new.user_name, credentials=credentials, exists=False))
    user = _user(Links(request), new.user_name, credentials)
    return json_reply(user, status=201, headers={"Location": user.metadata.self})


async def post_restored_user(request: web.Request) -> web.Response:
    """Create a user from the password hashes in a backup, without knowing the password."""
    context = context_of(request)
    check_cluster(context, request)
    restored = await json_body_of(request, RestoredUser)
    check_user_name(restored.user_name, for_http=False)
    credentials = {mechanism: ScramCredential(*astuple(one)) for mechanism, one in restored.verifiers.items()}
    await context.admin(AlterUserRequest(name=restored.user_name, credentials=credentials, exists=False))
    return json_reply(_user(Links(request), restored.user_name, credentials), status=201)


async def put_password(request: web.Request) -> web.Response:
    context = context_of(request)
    check_cluster(context, request)
    new = await json_body_of(request, NewPassword)
    name, credentials = path_text(request, "user"), await _credentials(context, new.password, new.iterations)
    if new.mechanism is None:
        await context.admin(AlterUserRequest(name=name, credentials=credentials, exists=True))
    else:
        check_user_name(name, for_http=False)
        changed = {new.mechanism: credentials[new.mechanism]}
        await context.admin(AlterUserRequest(name=name, credentials=changed, replaces=False))
    return no_content()


async def delete_user(request: web.Request) -> web.Response:
    context = context_of(request)
    check_cluster(context, request)
    mechanism = query_of(request, DeletionQuery).mechanism
    deleted = {} if mechanism is None else {mechanism: None}
    name = path_text(request, "user")
    await context.admin(AlterUserRequest(name=name, credentials=deleted, exists=True, replaces=not deleted))
    return no_content()


async def _credentials(context: Context, password: str, iterations: int = MIN_ITERATIONS) -> Credentials:
    check_password(password)
    return await context.node.passwords.new_credentials(password, iterations=iterations)


def _user(links: Links, name: str, credentials: Credentials) -> UserData:
    metadata = links.metadata(f"/users/{quote(name, safe='')}")
    iterations = {mechanism.value: credentials[mechanism].iterations for mechanism in sorted(credentials)}
    return UserData(
        metadata=metadata,
        cluster_id=links.cluster_id,
        user_name=name,
        mechanisms=list(iterations),
        iterations=iterations,
    )
