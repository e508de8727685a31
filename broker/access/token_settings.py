"""What tokens of a login by OAUTHBEARER, or of HTTP's `Authorization: Bearer`, must be like."""

from dataclasses import dataclass
from typing import Final

KEYS_URL_KEY: Final = "sasl.oauthbearer.jwks.endpoint.url"
AUDIENCE_KEY: Final = "sasl.oauthbearer.expected.audience"
ANY_AUDIENCE: Final = "*"
WITHOUT_AUDIENCE: Final = (
    f"{AUDIENCE_KEY} is not set, so tokens that name an audience (aud) are refused from metadata version 4 on: set it "
    f"to the audience of this cluster's tokens, or to {ANY_AUDIENCE} for any, which older releases take literally"
)


@dataclass(frozen=True, slots=True, kw_only=True)
class TokenSettings:
    keys_url: str = ""
    """Where the public keys are that sign tokens (a JWKS); empty: there are no tokens."""
    audiences: tuple[str, ...] = ()
    """A token must be for one of these; empty: it must name none."""
    issuer: str = ""
    clock_skew_s: int = 30
    user_claim: str = "sub"
    refresh_ms: int = 3_600_000
    retry_backoff_ms: int = 100
    retry_backoff_ms_max: int = 10_000
