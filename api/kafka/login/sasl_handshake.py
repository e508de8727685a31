"""SaslHandshake (versions 0-1) on an established connection, for a client's next login (KIP-368) or a broker's."""

from typing import Final

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.rights.needs import nothing
from wire.errors import ErrorCode
from wire.messages.headers import RequestHeader
from wire.messages.sasl_handshake import SaslHandshakeRequest, SaslHandshakeResponse

REQUESTS_SINCE: Final = 1


@kafka_api(needs=nothing)
def handle(caller: Caller, header: RequestHeader, request: SaslHandshakeRequest) -> SaslHandshakeResponse:
    if header.api_version < REQUESTS_SINCE:  # bare tokens would follow, which only `LoginConnection` can read
        return SaslHandshakeResponse(error_code=ErrorCode.ILLEGAL_SASL_STATE)
    return caller.begin_login(request.mechanism)
