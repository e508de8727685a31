"""UnregisterBroker (version 0) removes a broker. The controller checks that it is stopped and holds no replicas."""

import asyncio

from api.kafka.admin.admin_calls import AdminCall, Failure, attempt
from api.kafka.context import Caller
from metadata import requests
from wire.messages.headers import RequestHeader
from wire.messages.unregister_broker import UnregisterBrokerRequest, UnregisterBrokerResponse


def handle(
    caller: Caller, _: RequestHeader, request: UnregisterBrokerRequest
) -> asyncio.Future[UnregisterBrokerResponse]:
    return asyncio.ensure_future(_unregister(caller, request.broker_id))


async def _unregister(caller: Caller, broker_id: int) -> UnregisterBrokerResponse:
    answer = await attempt(AdminCall(caller).ask(requests.UnregisterBrokerRequest(broker_id=broker_id)))
    if isinstance(answer, Failure):
        return UnregisterBrokerResponse(error_code=answer.code, error_message=answer.message)
    return UnregisterBrokerResponse(error_message=None)
