"""SaslHandshake: choose the mechanism of a login.

After a handshake of version 0, the client sends bare SASL tokens with a length prefix. After a handshake of version 1,
it sends SaslAuthenticate requests.
"""

from typing import ClassVar

from wire.messages.api import Api, ApiKey
from wire.schema import NEVER, Int16, Message, Versions, empty

VERSIONS = Versions(0, 1, flexible_from=NEVER)


class SaslHandshakeRequest(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    mechanism: str = ""


class SaslHandshakeResponse(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    error_code: Int16 = 0
    mechanisms: list[str] = empty()


SASL_HANDSHAKE = Api(ApiKey.SASL_HANDSHAKE, SaslHandshakeRequest, SaslHandshakeResponse)
