"""The SASL mechanism OAUTHBEARER (RFC 7628), in which the client sends one message with a signed token.

A refused token is first answered with an error in JSON. The client acknowledges that, and only then does the login
fail.
"""

import json
import re
from typing import TYPE_CHECKING, Final

from api.kafka.login.proof import LoginError, Proof
from broker.access.identity import user_principal

if TYPE_CHECKING:
    from broker.access.tokens import Tokens

_FIRST: Final = re.compile(rb"n,(?:a=(?P<authorization_id>[^,]*))?,\x01(?P<pairs>(?:[A-Za-z]+=[^\x01]*\x01)+)\x01")
_BEARER: Final = re.compile(rb"bearer +(?P<token>[\x21-\x7e]+) *", re.IGNORECASE)


class OAuthBearerExchange:
    def __init__(self, tokens: "Tokens | None") -> None:
        self._tokens = tokens
        self._refusal = ""

    async def respond(self, message: bytes) -> tuple[bytes, Proof | None]:
        if self._tokens is None:
            raise LoginError("this node has no keys for tokens: set sasl.oauthbearer.jwks.endpoint.url")
        from broker.access.tokens import TokenError  # noqa: PLC0415 - imported only by nodes that accept tokens

        if self._refusal:
            raise LoginError(self._refusal)
        authorization_id, token = _parse(message)
        try:
            verified = await self._tokens.verify(token)
        except TokenError as error:
            self._refusal = str(error)
            return json.dumps({"status": "invalid_token"}).encode(), None
        if authorization_id and user_principal(authorization_id) != verified.principal:
            raise LoginError("the token is not that of the authorization id")
        return b"", Proof(verified.principal, lifetime_ms=verified.lifetime_ms)


def _parse(message: bytes) -> tuple[str, str]:
    """Return the authorization id, which may be empty, and the token of a client's message. Raises LoginError."""
    first = _FIRST.fullmatch(message)
    pairs = {} if first is None else dict(pair.split(b"=", 1) for pair in first["pairs"].split(b"\x01")[:-1])
    bearer = _BEARER.fullmatch(pairs.get(b"auth", b""))
    if first is None or bearer is None:
        raise LoginError("expected an OAUTHBEARER message with a token")
    try:
        authorization_id = (first["authorization_id"] or b"").decode()
    except UnicodeDecodeError:
        raise LoginError("the authorization id is not UTF-8") from None
    return authorization_id.replace("=2C", ",").replace("=3D", "="), bearer["token"].decode()
