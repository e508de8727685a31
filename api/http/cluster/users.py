"""`C/users`: who may log in, with Kafka's SCRAM mechanisms, PLAIN and HTTP's Basic. No answer has a password.

A new password replaces the credentials of all mechanisms at once.
"""

from typing import Annotated, Final
from urllib.parse import quote

from aiohttp import web
from msgspec import Meta, Struct

from api.http.protocol.answers import Listing, Resource
from api.http.protocol.replies import json_reply, no_content
from api.http.routing.context import Context, context_of
from api.http.routing.declared_input import json_body_of
from api.http.routing.paths import check_cluster, path_text
from api.http.routing.resources import Links
from metadata.access.credentials import Credentials
from metadata.access.user_names import check_password, check_user_name
from metadata.requests import AlterUserRequest

PASSWORD_CHARACTERS_MAX: Final = 1024
PasswordField = Annotated[str, Meta(max_length=PASSWORD_CHARACTERS_MAX)]


class NewPassword(Struct, forbid_unknown_fields=True):
    password: PasswordField

    def __repr__(self) -> str:
        return "NewPassword()"


class NewUser(Struct, forbid_unknown_fields=True):
    user_name: str
    password: PasswordField

    def __repr__(self) -> str:
        return f"NewUser({self.user_name!r})"


class UserData(Resource, tag="KraftUser"):
    user_name: str
    mechanisms: list[str]
    """The SASL mechanisms that the user can log in with."""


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


async def put_password(request: web.Request) -> web.Response:
    context = context_of(request)
    check_cluster(context, request)
    new = await json_body_of(request, NewPassword)
    credentials = await _credentials(context, new.password)
    await context.admin(AlterUserRequest(name=path_text(request, "user"), credentials=credentials, exists=True))
    return no_content()


async def delete_user(request: web.Request) -> web.Response:
    context = context_of(request)
    check_cluster(context, request)
    await context.admin(AlterUserRequest(name=path_text(request, "user"), credentials={}, exists=True))
    return no_content()


async def _credentials(context: Context, password: str) -> Credentials:
    check_password(password)
    return await context.node.passwords.new_credentials(password)


def _user(links: Links, name: str, credentials: Credentials) -> UserData:
    metadata = links.metadata(f"/users/{quote(name, safe='')}")
    return UserData(metadata=metadata, cluster_id=links.cluster_id, user_name=name, mechanisms=sorted(credentials))
