"""The routes under `/users`, which manage who may log in with Kafka's SCRAM mechanisms, PLAIN and HTTP's Basic.

No answer contains a password. A new password replaces the credentials of all mechanisms at once, unless the request
names one mechanism.
"""

from collections.abc import AsyncIterator
from typing import Annotated, Final
from urllib.parse import quote

from aiohttp import web
from msgspec import UNSET, Meta, Struct, UnsetType
from msgspec.structs import astuple

from api.http.access.needs import ALTER_CLUSTER, DESCRIBE_CLUSTER
from api.http.access.rights import client_rights
from api.http.protocol.answers import Listing, Resource
from api.http.protocol.errors import lockout_as_conflict
from api.http.protocol.long_lists import ListReply
from api.http.protocol.query import Query
from api.http.protocol.replies import Reply, json_reply
from api.http.routing.consequences import (
    NO_CONSEQUENCES,
    Consequence,
    ProposedRequest,
    clients_stop,
    loss_now,
)
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.path_templates import CLUSTER
from api.http.routing.paths import path_text
from api.http.routing.resources import Links
from api.http.routing.route import SecondCopy
from metadata.access.acls import Permission, ResourceType
from metadata.access.credentials import (
    MAX_ITERATIONS,
    MIN_ITERATIONS,
    Credentials,
    KeyField,
    RuleDeletion,
    ScramCredential,
    ScramMechanism,
)
from metadata.access.user_names import check_password, check_user_name
from metadata.requests import AlterUserRequest

PASSWORD_CHARACTERS_MAX: Final = 1024
PasswordField = Annotated[str, Meta(max_length=PASSWORD_CHARACTERS_MAX)]
_VERIFIER: Final = {"salt": "c2FsdA==", "iterations": 4096, "stored_key": "A" * 43 + "=", "server_key": "A" * 43 + "="}


class NewPassword(Struct, forbid_unknown_fields=True):
    password: PasswordField
    mechanism: ScramMechanism | None = None
    """If given, the password is set for this mechanism only, and the user is created if it does not exist.

    If that replaces a password, the one of the other mechanism ends, unless it was set in this way in the last ten
    minutes.
    """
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
    """If given, only the password for this mechanism is deleted, and ACLs and quotas stay even if it is the last."""
    keep_rules: bool = False
    """Keep the user's ACLs and quotas, for a token or a certificate of that name."""
    force: bool = False
    """Delete the user even if you are logged in as that user."""


class UserData(Resource, tag="KraftUser"):
    user_name: str
    mechanisms: list[str]
    """The SASL mechanisms that the user can log in with."""
    iterations: dict[str, int]
    """For each of the user's mechanisms, how many iterations the password's hash takes."""


class UserDataList(Listing, tag="KraftUserList"):
    data: list[UserData]


@route("GET", CLUSTER + "/users", "listKraftUsers", needs=DESCRIBE_CLUSTER)
async def list_users(request: web.Request, context: Context) -> ListReply[UserDataList]:
    """List the users who can log in."""
    links = Links(request)
    users = context.node.image.access.users
    rows = (_user(links, name, users[name]) for name in sorted(users))
    return await links.reply(UserDataList, "/users", rows)


@route(
    "POST",
    CLUSTER + "/users",
    "createKraftUser",
    needs=ALTER_CLUSTER,
    second_copy=SecondCopy.FINDS_IT_DONE,
    consequences=NO_CONSEQUENCES,
    example={"user_name": "bob", "password": "correct horse battery"},
    status=201,
    answer_headers={"Location": "The address of the user."},
    errors={409: "a user with that name exists already"},
)
async def post_user(request: web.Request, context: Context, body: NewUser) -> Reply[UserData]:
    """Create a user."""
    check_user_name(body.user_name, for_http=True)
    credentials = await _credentials(context, body.password)
    await context.admin(AlterUserRequest(name=body.user_name, credentials=credentials, exists=False))
    user = _user(Links(request), body.user_name, credentials)
    return json_reply(user, status=201, headers={"Location": user.metadata.self})


@route(
    "POST",
    CLUSTER + "/users:restore",
    "restoreKraftUser",
    needs=ALTER_CLUSTER,
    second_copy=SecondCopy.FINDS_IT_DONE,
    consequences=NO_CONSEQUENCES,
    example={"user_name": "carol", "verifiers": {"SCRAM-SHA-256": _VERIFIER}},
    status=201,
    errors={409: "a user with that name exists already"},
)
async def post_restored_user(request: web.Request, context: Context, body: RestoredUser) -> UserData:
    """Create a user from the password verifiers in a backup."""
    check_user_name(body.user_name, for_http=False)
    credentials = {mechanism: ScramCredential(*astuple(verifier)) for mechanism, verifier in body.verifiers.items()}
    await context.admin(AlterUserRequest(name=body.user_name, credentials=credentials, exists=False))
    return _user(Links(request), body.user_name, credentials)


async def _password_consequences(proposed: ProposedRequest) -> AsyncIterator[Consequence]:
    name = proposed.parameters["user"]
    mechanism = (await proposed.body(NewPassword)).mechanism
    present = proposed.node.image.access.users.get(name, {})
    if present and mechanism in (None, *present):
        yield clients_stop(f"The old password of {name} stops working at once, so clients that use it can't log in.")
        if client_rights().identity.principal == f"User:{name}":
            yield clients_stop("You are logged in as this user. Update each file that has its password.")


@route(
    "PUT",
    CLUSTER + "/users/{user}/password",
    "updateKraftUserPassword",
    needs=ALTER_CLUSTER,
    second_copy=SecondCopy.HARMLESS,
    consequences=_password_consequences,
    example={"password": "correct horse battery"},
)
async def put_password(request: web.Request, context: Context, body: NewPassword) -> None:
    """Change a user's password."""
    name = path_text(request, "user")
    credentials = await _credentials(context, body.password, body.iterations)
    if body.mechanism is None:
        await context.admin(AlterUserRequest(name=name, credentials=credentials, exists=True))
    else:
        check_user_name(name, for_http=False)
        changed = {body.mechanism: credentials[body.mechanism]}
        time_ms = context.node.clock_check.wall_ms()
        await context.admin(AlterUserRequest(name=name, credentials=changed, replaces=False, time_ms=time_ms))


async def _deletion_consequences(proposed: ProposedRequest) -> AsyncIterator[Consequence]:
    name = proposed.parameters["user"]
    query = proposed.query_as(DeletionQuery)
    access = proposed.node.image.access
    if name not in access.users:
        return
    if query.mechanism is not None:
        yield clients_stop(f"Clients can no longer log in as {name} with {query.mechanism}.")
        return
    yield clients_stop(f"Clients can no longer log in as {name}.")
    acls = (acl for kind in ResourceType for acl in access.acls.about(kind, f"User:{name}"))
    if not query.keep_rules and (acls_count := sum(acl.entry.permission is Permission.ALLOW for acl in acls)):
        yield loss_now(f"{name} loses {acls_count:,} ACL{'s' * (acls_count > 1)}.", acls=acls_count)


@route(
    "DELETE",
    CLUSTER + "/users/{user}",
    "deleteKraftUser",
    needs=ALTER_CLUSTER,
    second_copy=SecondCopy.FINDS_IT_DONE,
    consequences=_deletion_consequences,
    errors={409: "you could no longer alter the cluster afterwards"},
)
async def delete_user(request: web.Request, context: Context, query: DeletionQuery) -> None:
    """Delete a user, with its quotas and the ACLs that allow it something."""
    deleted = {} if query.mechanism is None else {query.mechanism: None}
    deletes_rules: RuleDeletion | UnsetType = UNSET
    if not (deleted or query.keep_rules):
        deletes_rules = "but last ACLs" if context.node.authorizer.may_allow_everyone else "all"
    deletion = AlterUserRequest(
        name=path_text(request, "user"),
        credentials=deleted,
        exists=True,
        replaces=not deleted,
        deletes_rules=deletes_rules,
        requester=client_rights().requester(force=query.force),
    )
    with lockout_as_conflict():
        await context.admin(deletion)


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
