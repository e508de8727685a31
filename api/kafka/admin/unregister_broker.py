"""UnregisterBroker (version 0) removes a broker. The controller checks that it is stopped and holds no replicas."""

import asyncio

from api.kafka.admin.admin_calls import AdminCall, Failure, attempt
from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.order.request_scope import all_topics
from api.kafka.rights.needs import for_cluster
from metadata import requests
from metadata.access.acls import Operation
from wire.messages.headers import RequestHeader
from wire.messages.unregister_broker import UnregisterBrokerRequest, UnregisterBrokerResponse


@kafka_api(needs=for_cluster(Operation.ALTER), changes=all_topics)
def handle(
    caller: Caller, _: RequestHeader, request: UnregisterBrokerRequest
) -> asyncio.Future[UnregisterBrokerResponse]:
    return asyncio.ensure_future(_unregister(caller, request.broker_id))


async def _unregister(caller: Caller, broker_id: int) -> UnregisterBrokerResponse:
    answer = await attempt(AdminCall(caller).ask(requests.UnregisterBrokerRequest(broker_id=broker_id)))
    if isinstance(answer, Failure):
        return UnregisterBrokerResponse(error_code=answer.code, error_message=answer.message)
    return UnregisterBrokerResponse(error_message=None)
