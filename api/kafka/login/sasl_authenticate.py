"""SaslAuthenticate (versions 0-2) on an established connection. The connection closes if the login fails.

The first login on a SASL listener does not come here, because `login_connection.py` handles it.
"""

import asyncio

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.rights.needs import nothing
from wire.messages.headers import RequestHeader
from wire.messages.sasl_authenticate import SaslAuthenticateRequest, SaslAuthenticateResponse


@kafka_api(needs=nothing)
def handle(
    caller: Caller, _: RequestHeader, request: SaslAuthenticateRequest
) -> asyncio.Future[SaslAuthenticateResponse]:
    return asyncio.ensure_future(caller.log_in(request.auth_bytes))
