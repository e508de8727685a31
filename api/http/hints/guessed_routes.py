"""Finds the route that a client has meant by an unknown path or a wrong method.

Invariants: a DELETE is suggested only for a DELETE. A command never has a route's example as its body, because pasting
it would apply made-up values to the user's own topic.
"""

import re
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple
from urllib.parse import unquote

import msgspec
from aiohttp import web

from api.http.hints.curl import FROM_FILE, curl, data_option, with_query
from api.http.hints.guessed_bodies import fields_in, new_topic_body, settings_body, small_body, write_hint
from api.http.protocol.valid_fields import valid_fields
from api.http.routing.path_templates import CLUSTER, PARTITION, SHARE_GROUP, TOPIC
from api.http.routing.route import READING_METHODS, Route, by_media_type, routes_of

URL_LENGTH_MAX: Final = 500
"""A longer path and query get no hint."""

_SYNONYMS: Final = {
    "records": ("message", "event", "produce", "publish", "send", "consume", "read"),
    "records:stream": ("tail", "subscribe", "sse"),
    "consumer-groups": ("group", "consumer"),
    "share-groups": ("queue",),
    "dead-letters": ("dlq",),
    "consumer-lags": ("lag",),
    "brokers": ("node",),
    "configs": ("setting",),
    "health": ("status", "healthcheck"),
    "healthz": ("ping", "live", "livez"),
    "readyz": ("ready",),
    "console": ("ui", "dashboard", "admin"),
    "docs": ("swagger", "swagger-ui", "redoc", "help"),
    "openapi.json": ("openapi", "swagger.json"),
}
"""Other words for the segments of paths. A segment also matches its singular, and its part after a colon."""

_PREFIX: Final = re.compile(r"(/api|/kafka)?(/v\d)?(/clusters/(?!topics/)(?P<cluster_id>[^/]+)|/clusters?)?(?=/|$)")
_ONE_RECORD: Final = re.compile(
    r"(?P<cluster>/v3/clusters/[^/]+)?(?P<topic>/topics/[^/]+)(/partitions/(?P<partition>\d+))?"
    r"/(records|messages|offsets)/(?P<offset>\d+)"
)
_TOPICS: Final = CLUSTER + "/topics"
_RECORDS: Final = TOPIC + "/records"
_STREAM: Final = TOPIC + "/records:stream"
_SETTINGS: Final = TOPIC + "/configs:alter"
_OTHER_ROUTES: Final = {
    ("GET", _RECORDS): ("GET", _STREAM),
    ("PUT", TOPIC): ("POST", _TOPICS),
    ("POST", TOPIC): ("POST", _RECORDS),
    ("POST", SHARE_GROUP + "/jobs"): ("POST", _RECORDS),
    ("POST", TOPIC + "/partitions"): ("PATCH", TOPIC),
    ("POST", TOPIC + "/configs"): ("POST", _SETTINGS),
    ("PUT", TOPIC + "/configs"): ("POST", _SETTINGS),
    ("PATCH", TOPIC + "/configs"): ("POST", _SETTINGS),
    ("DELETE", _RECORDS): ("POST", PARTITION + "/records:trim"),
    ("DELETE", PARTITION + "/records"): ("POST", PARTITION + "/records:trim"),
}
"""The route that does what a method which a path lacks usually means."""


class _Match(NamedTuple):
    template: str
    names: dict[str, str]
    """The values of the path's parameters, encoded as in the request."""


async def route_hint(request: web.Request) -> str:
    """Return a sentence that ends with the command for the request that the client has probably meant, or ""."""
    if len(request.raw_path) > URL_LENGTH_MAX:
        return ""
    if request.method == "GET" and (found := _ONE_RECORD.fullmatch(request.rel_url.raw_path)):
        partition = f"{found['cluster'] or '/v3/clusters/-'}{found['topic']}/partitions/{found['partition'] or 0}"
        command = curl(request, f"{partition}/records?offset={found['offset']}&max_records=1")
        return f"To read one record of a partition, run: {command}"
    routes = {(route.method, route.path): route for route in routes_of(request.app)}
    method = "GET" if request.method in READING_METHODS else request.method
    match = _match_path(request.rel_url.raw_path, [template for _, template in routes])
    if match is None:
        return ""
    for key in _candidates(method, match.template):
        route = routes.get(key)
        if route is not None and _may_suggest(route, request):
            return await _describe(request, route, match)
    return ""


def _may_suggest(route: Route, request: web.Request) -> bool:
    """Whether the client can paste the route's command without a change that it has not asked for."""
    if route.method == "GET":
        return True
    is_of_other_api = request.path.startswith("/v3/clusters/") and not route.path.startswith("/v3/")
    if is_of_other_api:
        return False  # the cluster's `configs` are not the schema registry's `/config`
    needs_body = route.body is not None and not route.body_is_optional
    return needs_body or request.method not in READING_METHODS


def _candidates(method: str, template: str) -> list[tuple[str, str]]:
    """Return the methods and paths that a request may have meant, the most likely first."""
    if (method, template) in _OTHER_ROUTES:
        return [_OTHER_ROUTES[method, template]]
    others = ("GET",) if method == "DELETE" else ("POST", "PUT", "PATCH", "GET")
    return [(candidate, template) for candidate in (method, *others)]


def _match_path(path: str, templates: Iterable[str]) -> _Match | None:
    """Return the template that fits the path, apart from prefixes and synonyms. The v3 API goes first."""
    prefix = _PREFIX.match(path)
    if prefix is None:
        return None
    words = path[prefix.end() :].split("/")[1:]
    if {"", ".", ".."}.intersection(map(unquote, words)):  # curl would shorten the path to that of another resource
        return None
    if len(words) in (1, 2) and _means(words[0], "records"):  # as in /produce/orders
        words = ["topics", "".join(words[1:]) or "TOPIC", "records"]
    matches = []
    for template in templates:
        names = _names_in(words, template.removeprefix(CLUSTER).split("/")[1:])
        if names is not None:
            matches.append(_Match(template, {"cluster_id": prefix["cluster_id"] or "-", **names}))
    return min(matches, key=lambda match: (not match.template.startswith(CLUSTER), len(match.names)), default=None)


def _names_in(words: Sequence[str], segments: Sequence[str]) -> dict[str, str] | None:
    """Return the parameters' values if the words fit the segments of a template, and otherwise None."""
    if segments and ":" in segments[-1] and len(words) == len(segments) + 1:  # as in records/batch
        words = [*words[:-2], ":".join(words[-2:])]
    if len(words) != len(segments):
        return None
    names = {}
    for word, segment in zip(words, segments, strict=True):
        if segment.startswith("{") and ":" not in segment:
            names[segment.strip("{}")] = word
        elif not _means(word, segment):
            return None
    return names


def _means(word: str, segment: str) -> bool:
    spellings = (segment, segment.rpartition(":")[2], *_SYNONYMS.get(segment, ()))
    singular = word.lower().replace("_", "-").removesuffix("s")
    return any(singular == spelling.removesuffix("s") for spelling in spellings)


async def _describe(request: web.Request, route: Route, match: _Match) -> str:
    """Return the hint for this route. A name that the client has not given becomes a placeholder such as `TOPIC`."""
    path = re.sub(r"\{(\w+)\}", lambda found: match.names.get(found[1], found[1].upper()), route.path)
    if route.path == _STREAM and match.template == _RECORDS:
        command = curl(request, f"{path}?offset=earliest&timeout=0&max_records=100")
        return f"To read the first records of the topic, run: {command}"
    purpose = f"To {route.summary[0].lower()}{route.summary[1:].removesuffix('.')}"
    method = "" if route.method == "GET" else f"-X {route.method}"
    target = with_query(request, path)
    if route.body is None or (route.body_is_optional and not request.body_exists):
        return f"{purpose}, run: {curl(request, target, method)}"

    body = await small_body(request)
    if route.path in (_RECORDS, PARTITION + "/records"):
        is_unread = request.body_exists and not body  # it may be a whole record, which must not become a value
        if not is_unread and (hint := write_hint(request, path, body)):
            return hint
    elif route.path == _TOPICS and (body or not request.body_exists):
        body = new_topic_body(unquote(match.names.get("topic", "NAME")), body)
    elif route.path == _SETTINGS:
        body = settings_body(body)
    data = data_option(body) if _may_repeat(route, body) else FROM_FILE
    if data == FROM_FILE and route.has_json_body and route.example is not None:
        purpose += f" with a body such as {msgspec.json.encode(route.example).decode()} in FILE"
    return f"{purpose}, run: {curl(request, target, method, data)}"


def _may_repeat(route: Route, body: bytes) -> bool:
    """Whether the body has only fields that the route knows, and no password, which a client might log."""
    if not route.has_json_body:
        return True
    fields = fields_in(body)
    known = valid_fields(next(iter(by_media_type(route.body).values())), "")
    return bool(fields) and fields.keys() <= set(known) and b"password" not in body
