"""Finds out who has sent a request: from a password (`Basic`), a token (`Bearer`) or the connection's certificate.

A client with none of these is anonymous. Wrong credentials are refused on every route, even while access control is
off, because a client that believes it is logged in must learn that it is not. A cluster with neither users nor tokens
ignores the `Authorization` header, because the header may be meant for a proxy.
"""

from __future__ import annotations

import asyncio
import base64
import binascii
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from api.http.access.cluster_pages import SCRIPT_HEADER
from api.http.protocol.errors import RETRIABLE, ApiError, not_authenticated
from api.http.protocol.node_headers import CLIENT_HOST, FORWARDED
from broker.access.audit import FailedLogin
from broker.access.identity import ANONYMOUS, Identity, user_principal
from broker.access.principal_mapping import UnmappedCertificateError
from broker.configuration.config_values import is_loopback

if TYPE_CHECKING:
    from collections.abc import Callable

    from aiohttp import web

    from api.http.settings import HttpSettings
    from broker.node import Node

BASIC: Final = 'Basic realm="kraft", charset="UTF-8"'
BEARER: Final = 'Bearer realm="kraft"'
ADDRESS_LENGTH_MAX: Final = 100
WRONG: Final = "wrong user name or password"


class Login(Struct, frozen=True):
    """The identity of a request's client, and how long that identity stays valid."""

    identity: Identity
    challenge: str = ""
    """The value for `WWW-Authenticate`, which names the ways to log in. Empty if the cluster offers none."""
    has_ended: Callable[[], bool] | None = None
    """A function that returns True once the user has changed or the token has expired.

    None if the login lasts as long as the connection.
    """
    ends_at_s: float | None = None
    """When the token expires, by the loop's clock."""
    uses_password: bool = False
    must_be_named: bool = False
    """Whether the client is anonymous although it has to log in, so that an ACL for `*` allows it nothing (S38)."""

    def check(self) -> None:
        """Raise 401 if the login has ended."""
        if self.has_ended is None or not self.has_ended():
            return
        if self.identity.principal == ANONYMOUS:
            raise not_authenticated("this request needs a login now", self.challenge or BASIC)
        raise not_authenticated(f"the login of {self.identity.principal} has ended: log in again", self.challenge)


def challenge_of(node: Node) -> str:
    """Return the `WWW-Authenticate` value that names the ways to log in at this node, or "" if there are none."""
    basic = [BASIC] if node.image.access.users else []
    return ", ".join(basic if node.tokens is None else [*basic, BEARER])


def quiet_challenge(request: web.Request, error: ApiError) -> None:
    """Rename `Basic` to `xBasic` in the error's `WWW-Authenticate` header if a script of the console sent the request.

    A browser opens its own password dialog when it sees `Basic`, but the console has a login form of its own.
    """
    challenge = error.headers.get("WWW-Authenticate")
    if challenge is not None and SCRIPT_HEADER in request.headers:
        error.headers["WWW-Authenticate"] = challenge.replace("Basic ", "xBasic ")


async def log_in(
    node: Node, request: web.Request, *, principal_of_certificate: Callable[[bytes], str] | None = None
) -> Login:
    """Return who sends the request. Raises 401 for wrong credentials, and 429 if too many clients log in at once."""
    host = _client_host(request)
    given = request.headers.get("Authorization")
    if given is None or (node.tokens is None and not node.image.access.users):
        return _by_certificate(node, request, principal_of_certificate, host)
    scheme, _, credentials = given.partition(" ")
    if scheme.lower() == "basic":
        return await _by_password(node, credentials, host)
    if scheme.lower() == "bearer" and node.tokens is not None:
        return await _by_token(node, credentials, host)
    ways = "a password (Basic)" if node.tokens is None else "a password (Basic) or a token (Bearer)"
    raise not_authenticated(
        f"{scheme[:20]!r} is not a supported authentication scheme: use {ways}", challenge_of(node) or BASIC
    )


def check_login(login: Login, request: web.Request, node: Node, settings: HttpSettings) -> Login:
    """Return the login with which a client continues at a node that needs logins, or raise 401.

    An anonymous client that has to log in continues only if ACLs may waive its login, and is then `must_be_named`.
    """
    if login.identity.principal != ANONYMOUS:
        return login
    # Use the socket's address, because a client can put any address into a header, and so into `identity.host`.
    if not is_loopback(request.remote or ""):
        reason = "clients on other machines must log in"
    elif settings.trusts_own_machine:
        return login
    elif is_login_possible(node, settings):
        reason = "all clients must log in, because every Kafka listener of this node needs a login (http.anonymous)"
    else:
        return Login(login.identity, has_ended=partial(is_login_possible, node, settings))
    if not (settings.acls_may_waive_login and node.authorizer.may_waive_login):
        raise not_authenticated(reason, login.challenge or BASIC)
    return waived_login(login.identity, node)


def is_login_possible(node: Node, settings: HttpSettings) -> bool:
    """Return whether the node accepts a password, a token or a certificate from anyone."""
    return bool(challenge_of(node)) or settings.principal_of_certificate is not None


def waived_login(identity: Identity, node: Node) -> Login:
    """Return the login of an anonymous client that has to log in. It ends when the ACLs can no longer waive that."""
    authorizer = node.authorizer
    return Login(identity, challenge_of(node) or BASIC, lambda: not authorizer.may_waive_login, must_be_named=True)


async def _by_password(node: Node, credentials: str, host: str) -> Login:
    challenge = challenge_of(node) or BASIC
    try:
        user, colon, password = base64.b64decode(credentials.strip(), validate=True).decode().partition(":")
    except (binascii.Error, UnicodeDecodeError):
        colon = ""
    if not colon:
        raise not_authenticated("the credentials are not user:password as Base64 of UTF-8", challenge)
    # Remember the user's stored credentials, because the login ends when they are changed or deleted.
    checked = node.image.access.users.get(user)
    if not await node.passwords.check(user, password, address=host):
        node.audit.login_failed(FailedLogin(host, "HTTP", "Basic", None if checked is None else user, WRONG))
        raise not_authenticated(WRONG, challenge)
    identity = Identity(user_principal(user), host)
    return Login(identity, challenge, lambda: node.image.access.users.get(user) != checked, uses_password=True)


async def _by_token(node: Node, token: str, host: str) -> Login:
    from broker.access.tokens import TokenError, UndecidedTokenError  # noqa: PLC0415 - it imports PyJWT

    assert node.tokens is not None
    challenge = f'{BEARER}, error="invalid_token"'
    try:
        verified = await node.tokens.verify(token.strip())
    except UndecidedTokenError as error:
        raise ApiError(503, RETRIABLE, str(error)) from None
    except TokenError as error:
        node.audit.login_failed(FailedLogin(host, "HTTP", "Bearer", None, str(error)))
        raise not_authenticated(str(error), challenge) from None
    clock = asyncio.get_running_loop().time
    ends_at_s = clock() + verified.lifetime_ms / 1000
    user = verified.principal.removeprefix("User:")

    def has_ended() -> bool:
        return clock() >= ends_at_s or user in node.image.access.users

    return Login(Identity(verified.principal, host), challenge, has_ended, ends_at_s)


def _by_certificate(node: Node, request: web.Request, principal_of: Callable[[bytes], str] | None, host: str) -> Login:
    """Return the login for the connection's client certificate, or an anonymous login if there is no certificate."""
    challenge = challenge_of(node)
    if principal_of is None:
        return _anonymous(host, challenge)
    tls = None if request.transport is None else request.transport.get_extra_info("ssl_object")
    certificate = None if tls is None else tls.getpeercert(binary_form=True)
    if certificate is None:
        return _anonymous(host, challenge)
    try:
        return Login(Identity(_mapped(principal_of, certificate), host), challenge)
    except UnmappedCertificateError as error:
        node.audit.login_failed(FailedLogin(host, "HTTP", "certificate", None, str(error)))
        raise not_authenticated(str(error), challenge or BASIC) from None


@lru_cache(maxsize=1024)
def _anonymous(host: str, challenge: str) -> Login:
    return Login(Identity(ANONYMOUS, host), challenge)


@lru_cache(maxsize=1024)
def _mapped(principal_of: Callable[[bytes], str], certificate: bytes) -> str:
    """Return the certificate's principal. It is cached, since each request of a connection has the same certificate."""
    return principal_of(certificate)


def _client_host(request: web.Request) -> str:
    """Return the client's address.

    If a node has forwarded the request without a signature, a header has the address.
    """
    named = request.headers.get(CLIENT_HOST, "").removeprefix("/") if FORWARDED in request.headers else ""
    return named if named and named.isascii() and len(named) <= ADDRESS_LENGTH_MAX else request.remote or "unknown"
