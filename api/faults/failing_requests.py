"""Make requests fail because a test asks for it. The client gets the error, and the request has no other effect.

A fault comes with a pipe that holds one byte for each request that must fail. All nodes of the cluster read from the
same pipe, so together they refuse the right number of requests, whichever node a client asks. Followers' fetches never
fail.
"""

import os
from collections import deque
from collections.abc import Awaitable, Callable
from typing import Any, Final, NamedTuple

from aiohttp import web
from msgspec import structs

from api.http.protocol.errors import Outcome, from_refusal
from api.http.routing.paths import is_forwarded
from api.http.routing.route import route_of
from api.kafka.context import Caller
from api.kafka.order.served_api import Answer, Handler, ServedApi
from api.kafka.records import produce
from api.kafka.registry import HANDLERS, ServedApis, load_api
from api.kafka.rights.guard import refusal
from api.kafka.rights.needs import LongCheck, Remainder
from api.kafka.rights.rights import Rights
from broker.now_or_later import then
from metadata.access.acls import CLUSTER_NAME, Operation, ResourceType
from metadata.access.client_quotas import QuotaKey
from wire.codec import decode, decode_from
from wire.connection import EncodedAnswer
from wire.errors import ErrorCode, RefusedError
from wire.messages import API, ApiKey
from wire.messages.fetch import FetchRequest, FetchResponse
from wire.messages.headers import RequestHeader, ResponseHeader
from wire.schema import NO_UUID

LENGTH_BYTES: Final = 4
"""The size of the length with which a frame begins."""
HTTP_APIS: Final = {QuotaKey.PRODUCER_BYTE_RATE: ApiKey.PRODUCE, QuotaKey.CONSUMER_BYTE_RATE: ApiKey.FETCH}
"""Maps the quota that an HTTP route uses to the Kafka API whose faults also apply to that route."""
ERROR_OF_WHOLE: Final = frozenset(
    {ApiKey.API_VERSIONS, ApiKey.DESCRIBE_CLUSTER, ApiKey.LIST_GROUPS, ApiKey.LIST_TRANSACTIONS}
)
"""The APIs that fail as a whole, because their requests name no topic or group that could carry the error."""


class Fault(NamedTuple):
    error: RefusedError
    pipe: int
    """The reading end of the fault's pipe. Each byte that this node reads from it makes one request fail."""


class FailingRequests:
    """The pending faults of one node, and the wrappers that make Kafka and HTTP requests fail with them.

    The faults of one API take effect in the order in which they were added.
    """

    def __init__(self) -> None:
        self._faults: dict[int, deque[Fault]] = {}

    def add(self, api: str, error: str, pipe: int) -> None:
        """Make requests of an API fail with one of Kafka's errors, as long as `pipe` has bytes.

        `api` is a name such as `produce` or `OffsetCommit`. Raise ValueError for an unknown API or error.
        """
        key = _api_key(api)
        code = _error_code(error)
        fault = Fault(RefusedError(code, f"{code.name}: a test asked for this error"), pipe)
        self._faults.setdefault(key, deque()).append(fault)

    def served(self) -> ServedApis:
        """Return the Kafka APIs with their handlers wrapped, so that a request fails while its API has a fault."""

        def load(key: ApiKey) -> ServedApi:
            served = load_api(key)
            return served._replace(handle=self._failing(key, served.handle))

        return ServedApis(HANDLERS, load)

    def middleware(self) -> Callable[..., Awaitable[web.StreamResponse]]:
        """Return the aiohttp middleware that applies produce and fetch faults to clients' HTTP requests."""

        @web.middleware
        async def fail(
            request: web.Request, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
        ) -> web.StreamResponse:
            route = route_of(request) if self._faults else None
            key = None if route is None or route.quota is None else HTTP_APIS.get(route.quota)
            if key is None or is_forwarded(request) or (error := self._take(key)) is None:
                return await handler(request)
            raise from_refusal(error, outcome=Outcome.NOT_WRITTEN if key is ApiKey.PRODUCE else None)

        return fail

    def _take(self, key: int) -> RefusedError | None:
        """Use up one failure of the API `key` and return its error, or return None if no failure is left."""
        faults = self._faults.get(key)
        while faults:
            if os.read(faults[0].pipe, 1):  # never blocks, because the writing end is closed
                return faults[0].error
            os.close(faults.popleft().pipe)
        self._faults.pop(key, None)
        return None

    def _failing(self, key: ApiKey, handle: Handler) -> Handler:
        def answer(caller: Caller, header: RequestHeader, request: Any) -> Answer:
            if key not in self._faults:
                return handle(caller, header, request)
            if key is ApiKey.FETCH:
                return self._fetched(handle(caller, header, request), request, header.api_version)
            if key is ApiKey.METADATA and not request.topics:
                # The request names no topic, so its answer has no field for an error.
                return handle(caller, header, request)
            if (error := self._take(key)) is None:
                return handle(caller, header, request)
            return _refused(key, handle, (caller, header, request), error)

        return answer

    def _fetched(self, answer: Answer, request: FetchRequest, version: int) -> Answer:
        """Return the answer to a fetch, with its records replaced by an error if a fetch fault is pending.

        The fetch has run as usual, and the records stay in the log for the consumer's next fetch. An answer without
        partitions and an answer to a follower are unchanged, and use up no failure.
        """

        def complete(response: FetchResponse | EncodedAnswer) -> FetchResponse:
            if isinstance(response, EncodedAnswer):
                response = _decoded(response, version)
            if not any(topic.partitions for topic in response.responses):
                return response
            if (error := self._take(ApiKey.FETCH)) is None:
                return response
            topics = [
                structs.replace(
                    topic,
                    partitions=[
                        structs.replace(partition, error_code=error.code, high_watermark=-1, records=b"")
                        for partition in topic.partitions
                    ],
                )
                for topic in response.responses
            ]
            return structs.replace(response, responses=topics)

        is_follower = max(request.replica_id, request.replica_state.replica_id) >= 0
        return answer if is_follower else then(answer, complete)


class _NoRights(Rights):
    """Rights that refuse every operation with the injected error.

    The code for denied access then builds the answer, so that each API reports the error in its own format.
    """

    __slots__ = ("_error",)

    def __init__(self, caller: Caller, error: RefusedError) -> None:
        super().__init__(caller)
        self._error = error

    def refusal(self, *_: object, **__: object) -> RefusedError:
        return self._error

    def topic_refusal(self, _: Operation, name: str | None, topic_id: object = NO_UUID) -> RefusedError:  # noqa: ARG002 - as in Rights
        return self._error

    def may_see(self, _: Operation, __: ResourceType, name: str = CLUSTER_NAME) -> bool:  # noqa: ARG002 - as in Rights
        return False

    def may_on_any(self, _: Operation, __: ResourceType) -> bool:
        return False


def _decoded(answer: EncodedAnswer, version: int) -> FetchResponse:
    frame = b"".join(answer.buffers)
    _, start = decode_from(ResponseHeader, frame, LENGTH_BYTES, int(version >= API[ApiKey.FETCH].flexible_from))
    return decode(FetchResponse, frame[start:], version)


def _refused(key: ApiKey, handle: Handler, asked: tuple[Caller, RequestHeader, Any], error: RefusedError) -> Answer:
    caller, header, request = asked
    if key is ApiKey.PRODUCE:
        return produce.refuse(caller, header, request, error)
    if key in ERROR_OF_WHOLE:
        return refusal(key, error)
    try:
        verdict = load_api(key).needs(_NoRights(caller, error), header.api_version, request)
    except RefusedError as refused:
        return refusal(key, refused)
    if isinstance(verdict, Remainder):
        return then(handle(caller, header, verdict.request), verdict.complete)
    return refusal(key, error) if verdict is None or isinstance(verdict, LongCheck) else verdict


def _api_key(name: str) -> ApiKey:
    found = {_plain(key.name): key for key in HANDLERS}
    if (key := found.get(_plain(name))) is None:
        raise ValueError(f"no API is called {name!r}; there are {', '.join(key.name.lower() for key in HANDLERS)}")
    return key


def _error_code(name: str) -> ErrorCode:
    found = {_plain(code.name): code for code in ErrorCode if code is not ErrorCode.NONE}
    if (code := found.get(_plain(name))) is None:
        raise ValueError(f"no error is called {name!r}: take a name of Kafka's, such as NOT_LEADER_OR_FOLLOWER")
    return code


def _plain(name: str) -> str:
    """Normalise a name, so that `OffsetCommit`, `offset_commit` and `OFFSET_COMMIT` are equal."""
    return name.replace("_", "").replace("-", "").lower()
