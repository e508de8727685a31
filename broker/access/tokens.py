"""Checks the signed tokens (JWT, RFC 7519) of OAUTHBEARER logins and of HTTP's `Authorization: Bearer`.

A token is refused if it is unsigned, signed with a shared secret, expired, of another issuer or for another audience.
If no audience is configured, every token that names an audience is refused. So is a token for a user who has a
password, because whoever gets that name at the provider would otherwise be that user. A node imports this module only
if `sasl.oauthbearer.jwks.endpoint.url` is set.
"""

import json
from collections.abc import Callable, Collection, Container, Sequence
from concurrent.futures import Executor
from contextlib import suppress
from typing import Any, Final, NamedTuple

from jwt import PyJWK, PyJWS
from jwt.exceptions import PyJWTError

from broker.access.identity import user_principal
from broker.access.token_keys import ALGORITHMS, KeysNotReadError, TokenKeys
from broker.access.token_settings import ANY_AUDIENCE, ANY_ISSUER, AUDIENCE_KEY, TokenSettings
from broker.clock import Clock
from metadata.access.user_names import RESERVED, has_control_character
from runtime.background.tasks import Tasks

TOKEN_CHARACTERS_MAX: Final = 64 * 1024
TIME_MAX_S: Final = 2**40


class TokenError(Exception):
    """The token is refused. The message says why, and never quotes any part of the token."""


class UndecidedTokenError(TokenError):
    """The node can't check the token now; it may be valid."""


class VerifiedToken(NamedTuple):
    principal: str
    lifetime_ms: int
    """How much longer the token is valid, including the allowed clock skew; at least 1."""


class Tokens:
    def __init__(
        self,
        settings: TokenSettings,
        tasks: Tasks,
        *,
        clock: Clock,
        threads: Callable[[int, str], Executor],
        other_issuers: Callable[[], Collection[str]] = tuple,
        password_users: Callable[[], Container[str] | None] = tuple,
        read: Callable[[str], bytes] | None = None,
    ) -> None:
        """`other_issuers` returns the issuers of other nodes, which count if this node accepts any (S35).

        `password_users` returns the names of the users with a password, or None while the node does not know them.
        `read` returns the key set at a URL, and is `read_key_set` by default.
        """
        self._other_issuers = other_issuers
        self._password_users = password_users
        self._settings = settings
        self._clock = clock
        self._executor = threads(1, "token-keys")
        self._keys = TokenKeys(settings, tasks, clock=clock, executor=self._executor, read=read)
        self._signatures = PyJWS(algorithms=list(ALGORITHMS))

    async def verify(self, text: str) -> VerifiedToken:
        """Check a token, and return its principal and its remaining lifetime. Raises TokenError if it is refused."""
        if len(text) > TOKEN_CHARACTERS_MAX:
            raise TokenError("the token is too long")
        claims = _claims(self._payload(text, await self._keys_of(text)))
        self._check_parties(claims)
        lifetime_ms = self._lifetime_ms(claims)
        user = claims.get(self._settings.user_claim)
        if not isinstance(user, str) or not user.strip() or has_control_character(user):
            raise TokenError(f"the token names no user ({self._settings.user_claim})")
        self._check_user(user)
        return VerifiedToken(user_principal(user), lifetime_ms)

    def close(self) -> None:
        self._keys.close()
        self._executor.shutdown(wait=False, cancel_futures=True)

    async def _keys_of(self, text: str) -> Sequence[PyJWK]:
        try:
            header = self._signatures.get_unverified_header(text)
        except (PyJWTError, ValueError, RecursionError):
            raise TokenError("this is no signed token (JWT)") from None
        if header.get("alg") not in ALGORITHMS:
            raise TokenError(f"the token is not signed with a private key: use one of {', '.join(ALGORITHMS)}")
        try:
            keys = await self._keys.find(header)
        except KeysNotReadError:
            reason = "the keys that sign tokens can't be read now: try again, or ask the operator"
            if self._keys.are_current:
                reason = "the token is signed with an unknown key, and the node must wait to look for it: try again"
            raise UndecidedTokenError(reason) from None
        if not keys:
            raise TokenError("the token is signed with an unknown key")
        return keys

    def _payload(self, text: str, keys: Sequence[PyJWK]) -> bytes:
        for key in keys:
            with suppress(PyJWTError, ValueError):
                payload: bytes = self._signatures.decode(text, key, algorithms=[key.algorithm_name])
                return payload
        raise TokenError("the token's signature is wrong")

    def _check_user(self, user: str) -> None:
        password_users = self._password_users()
        if password_users is None:
            raise UndecidedTokenError("this node is starting: try again soon")
        if user in password_users:
            raise TokenError("the token names a user who has a password: log in with that, or delete that user")
        if user in RESERVED:
            raise TokenError(f"the token names no user ({self._settings.user_claim})")

    def _check_parties(self, claims: dict[str, Any]) -> None:
        own = self._settings.issuer
        issuers = list(self._other_issuers()) if own == ANY_ISSUER else [own]
        if issuers and claims.get("iss") not in issuers:
            raise TokenError("the token is of another issuer")
        audience = claims.get("aud")
        expected = self._settings.audiences
        audiences = audience if isinstance(audience, list) else [audience]
        if not expected and audience is not None:
            # RFC 7519, 4.1.3
            raise TokenError(f"the token names an audience (aud), and the cluster expects none: set {AUDIENCE_KEY}")
        if expected and ANY_AUDIENCE not in expected and not any(name in audiences for name in expected):
            raise TokenError(f"the token is for another audience than {AUDIENCE_KEY}")

    def _lifetime_ms(self, claims: dict[str, Any]) -> int:
        now_s = self._clock.wall_ms() / 1000
        skew_s = self._settings.clock_skew_s
        expires_s = _time(claims, "exp")
        issued_s = _time(claims, "iat")
        valid_from_s = max(issued_s, _time(claims, "nbf") if "nbf" in claims else issued_s)
        if valid_from_s - skew_s > now_s:
            raise TokenError("the token is not valid yet")
        lifetime_ms = int((expires_s + skew_s - now_s) * 1000)
        if lifetime_ms <= 0:
            raise TokenError("the token has expired")
        return lifetime_ms


def _claims(payload: bytes) -> dict[str, Any]:
    try:
        claims = json.loads(payload)
    except (ValueError, RecursionError):
        claims = None
    if not isinstance(claims, dict):
        raise TokenError("the token has no claims")
    return claims


def _time(claims: dict[str, Any], name: str) -> float:
    """Return a claim's time in seconds since the epoch. NaN is refused, since such a token would never expire."""
    value = claims.get(name)
    if isinstance(value, bool) or not isinstance(value, int | float) or not abs(value) <= TIME_MAX_S:
        raise TokenError(f"the token has no valid time {name}")
    return value
