"""SaslAuthenticate: exchange one message of a SASL login.

From version 1 on, the last answer of a login says how long the login stays valid (KIP-368).
"""

from typing import Annotated, ClassVar

from wire.messages.api import Api, ApiKey
from wire.schema import Int16, Int64, Message, Versions, since

VERSIONS = Versions(0, 2, flexible_from=2)


class SaslAuthenticateRequest(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    auth_bytes: bytes = b""


class SaslAuthenticateResponse(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    error_code: Int16 = 0
    error_message: str | None = ""
    auth_bytes: bytes = b""
    session_lifetime_ms: Annotated[Int64, since(1)] = 0
    """The time after which the client must log in again, or 0 if the login never expires."""


SASL_AUTHENTICATE = Api(ApiKey.SASL_AUTHENTICATE, SaslAuthenticateRequest, SaslAuthenticateResponse)
