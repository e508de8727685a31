"""The decorator `route`, which declares a route at its handler.

    @route("GET", TOPIC, "getKafkaTopic", needs=DESCRIBE_TOPIC)
    async def get_topic(request: web.Request, topic: Topic, query: TopicQuery) -> TopicData:
        "Describe a topic."

The docstring is public: its first paragraph is the route's summary, and the others are its description.

The name of a parameter says what the handler gets:

- `request` and `context`;
- `topic`, `partition` and `broker`, which the path names and which must exist;
- `query` and `body`, parsed into the types of their annotations.

The cluster id in the path is checked first. Then the arguments are made in the order of the parameters, so that order
decides which error a request with several mistakes gets.

The handler's result is sent as JSON, and None as 204. A response with headers is a `Reply[T]`, and one with a long list
a `ListReply[T]`. In `T | msgspec.Raw`, the second type is a `T` that another node has encoded. So mypy checks the types
that the OpenAPI document promises.

The keywords `answers`, `body` and `query` are only for what a signature cannot say:

- `answers`: the response is not one JSON document (bytes, a stream, several media types, or only a status), it is
  encoded by hand for speed, or other nodes get it in another form. The same holds if the handler chooses by itself how
  to forward the request.
- `body`: the handler needs the bytes, to store or forward them, to parse them by media type or in steps, or to treat
  an empty body or unknown fields in its own way.
- `query`: `via` parses it, or the handler must look at the raw parameters or at something else first.

Such a handler parses its input with `query_of` and `parse_json_body`, which assert that the type is the declared one.
"""

import inspect
from collections import defaultdict
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial, wraps
from types import ModuleType
from typing import Any, Final, TypedDict, TypeVar, Unpack, get_args, get_origin

import msgspec
from aiohttp import web

from api.http.access.needs import Needs
from api.http.protocol.bodies import read_body
from api.http.protocol.long_lists import ListReply
from api.http.protocol.query import Query
from api.http.protocol.replies import Reply, json_reply, no_content
from api.http.routing.consequences import Consequences
from api.http.routing.context import Context, context_of
from api.http.routing.declared_input import parse_json_body, query_parser
from api.http.routing.paths import check_cluster, find_broker, find_partition, find_topic
from api.http.routing.route import Content, Handler, Route, SecondCopy
from metadata.access.client_quotas import QuotaKey
from metadata.image import Broker, Topic

Function = TypeVar("Function", bound=Callable[..., Awaitable[object]])
Responder = Callable[..., Awaitable[web.StreamResponse]]
Via = Callable[[web.Request, Responder], Awaitable[web.StreamResponse]]
"""A function such as `at_coordinator`, which either forwards a request or calls the handler on this node.

It passes the handler's first arguments. The first of them has the attribute `body`, with the bytes that it has read.
"""

_SUPPLIED: Final[Mapping[str, type]] = {
    "request": web.Request,
    "context": Context,
    "topic": Topic,
    "partition": int,
    "broker": Broker,
    "query": Query,
    "body": object,
}
_declared: Final = defaultdict[str, list[Route]](list)
"""The routes of each module that has been imported, by the module's name."""


class Details(TypedDict, total=False):
    """The further fields of `Route`, which describes them."""

    about: str
    query: type[Query]
    headers: Mapping[str, str]
    body: Content
    body_is_optional: bool
    example: Any
    path_values: Mapping[str, str | int]
    answers: Mapping[int, Content | None]
    answer_headers: Mapping[str, str]
    errors: Mapping[int, str]
    consequences: Consequences
    quota: QuotaKey
    changes_state: bool
    only_reads: bool
    is_stream: bool
    is_for_shippers: bool


def route(
    method: str,
    path: str,
    name: str | None,
    *,
    needs: Needs,
    second_copy: SecondCopy | None = None,
    status: int = 200,
    other_status: int | None = None,
    media_types: Sequence[str] = (),
    via: Via | None = None,
    wrapper: Callable[[Handler], Handler] | None = None,
    **details: Unpack[Details],
) -> Callable[[Function], Function]:
    """Declare the decorated function as the handler of a route. The function itself stays as it is.

    `status` is that of the handler's result. A `Reply` sets its status itself, and may also have `other_status`.
    `media_types` are all those under which a JSON response may be sent. `wrapper` is applied around everything, so it
    also sees the errors of the path, the query and the body.
    """

    def declare(function: Function) -> Function:
        types = inspect.get_annotations(function, eval_str=True)
        result = types.pop("return")
        if via is not None:
            types = {key: kind for key, kind in types.items() if key in _SUPPLIED}
        for key, kind in types.items():
            assert issubclass(kind, _SUPPLIED.get(key, ())), f"{method} {path}: no handler gets `{key}: {kind}`"

        summary, *about = (" ".join(part.split()) for part in (function.__doc__ or "").split("\n\n"))
        fields: dict[str, Any] = {"second_copy": second_copy, "about": "\n\n".join(about), **details}
        fields |= {key: types[key] for key in ("query", "body") if key in types}
        answers = details.get("answers") or _answers(result, status, other_status)
        fields["answers"] = {code: _in_media_types(content, media_types) for code, content in answers.items()}

        empty_body = b"{}" if details.get("body_is_optional") else b""
        respond = _responder(function, types, status=status, empty_body=empty_body)
        handler = respond if via is None else _through(via, respond)
        declared = Route(method, path, handler if wrapper is None else wrapper(handler), needs, name, summary, **fields)
        assert declared.second_copy or not declared.is_write, f"{path}: every write declares `second_copy`"
        assert declared.consequences or not declared.is_write, f"{path}: every write declares `consequences`"
        _declared[function.__module__].append(declared)
        return function

    return declare


def routes_in(*modules: ModuleType) -> list[Route]:
    """Return the routes that these modules declare."""
    return [declared for module in modules for declared in _declared[module.__name__]]


def _answers(result: Any, status: int, other_status: int | None) -> Mapping[int, Content | None]:
    """Return the `answers` of a route whose handler has the return type `result`."""
    assert result not in (web.Response, web.StreamResponse), "a handler that builds its response declares `answers`"
    if get_origin(result) in (Reply, ListReply):
        (result,) = get_args(result)
    if msgspec.Raw in get_args(result):
        (result,) = set(get_args(result)) - {msgspec.Raw}
    return {204: None} if result is None else {code: result for code in (status, other_status) if code is not None}


def _in_media_types(content: Content | None, media_types: Sequence[str]) -> Content | None:
    is_json = content is not None and not isinstance(content, Mapping)
    return dict.fromkeys(media_types, content) if media_types and is_json else content


def _responder(
    function: Callable[..., Awaitable[object]], types: Mapping[str, Any], *, status: int, empty_body: bytes
) -> Responder:
    """Return a function that makes the arguments named in `types`, calls `function`, and encodes its result."""
    parse_query = query_parser(types.get("query", Query))

    # Every request runs this, so it is one function: a table of functions would cost a call for each argument.
    @wraps(function)
    async def respond(request: web.Request, *from_via: Any) -> web.StreamResponse:
        context: Context = request.context  # type: ignore[attr-defined]  # as `context_of`, without the call
        check_cluster(context, request)
        arguments: dict[str, Any] = {}
        for name, kind in types.items():
            if name == "request":
                arguments[name] = request
            elif name == "context":
                arguments[name] = context
            elif name == "topic":
                arguments[name] = await find_topic(context, request)
            elif name == "partition":
                arguments[name] = find_partition(request, arguments["topic"])
            elif name == "broker":
                arguments[name] = find_broker(context, request)
            elif name == "query":
                arguments[name] = parse_query(request)
            else:
                body = from_via[0].body if from_via else await read_body(request, context.settings)
                arguments[name] = await parse_json_body(request, kind, body or empty_body)
        result = await function(*from_via, **arguments)
        if type(result) is web.Response or isinstance(result, web.StreamResponse):  # the second test runs in Python
            return result
        return no_content() if result is None else json_reply(result, status=status)

    return respond


def _through(via: Via, respond: Responder) -> Handler:
    @wraps(respond)
    async def handle(request: web.Request) -> web.StreamResponse:
        check_cluster(context_of(request), request)  # before the request is forwarded
        return await via(request, partial(respond, request))

    return handle
