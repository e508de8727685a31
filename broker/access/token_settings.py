"""The settings for checking the tokens of OAUTHBEARER logins and of HTTP's `Authorization: Bearer`."""

from dataclasses import dataclass
from typing import Final

AUDIENCE_KEY: Final = "sasl.oauthbearer.expected.audience"
ANY_AUDIENCE: Final = "*"
ANY_ISSUER: Final = "*"
WITHOUT_AUDIENCE: Final = (
    f"{AUDIENCE_KEY} is not set, so tokens that name an audience (aud) are refused: set it to the audience of this "
    f"cluster's tokens, or to {ANY_AUDIENCE} for any"
)
UNPROTECTED_KEYS: Final = (
    "others could replace the keys on their way; use https://, or accept the risk with insecure.listeners=true"
)


@dataclass(frozen=True, slots=True, kw_only=True)
class TokenSettings:
    keys_url: str = ""
    """The URL of the public keys that check tokens (a JSON Web Key Set). If it is empty, no token is accepted."""
    audiences: tuple[str, ...] = ()
    """The accepted audiences, of which a token must name one. If there are none, a token must not name an audience."""
    issuer: str = ""
    """The accepted issuer, or `ANY_ISSUER`. A node with `keys_url` does not start without it."""
    clock_skew_s: int = 30
    user_claim: str = "sub"
    refresh_ms: int = 3_600_000
    retry_backoff_ms: int = 100
    retry_backoff_ms_max: int = 10_000
