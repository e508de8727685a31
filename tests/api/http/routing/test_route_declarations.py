"""What `@route` makes of a handler, and that each request has one route, whatever the order of the imports."""

import itertools
import re
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import make_mocked_request
from msgspec import Raw, Struct

import api.http
from api.http.access.needs import LOGIN
from api.http.protocol.long_lists import ListReply
from api.http.protocol.query import Query
from api.http.protocol.replies import Reply
from api.http.routes import routes
from api.http.routing import declaration
from api.http.routing.consequences import NO_CONSEQUENCES
from api.http.routing.declaration import route
from api.http.routing.route import ROUTES, SecondCopy, new_router
from tests.api.http.harness.route_requests import may_match_one_path, name_of


class Wanted(Struct):
    count: int


class Flags(Query):
    dry_run: bool = False


@pytest.fixture
def declared():
    """The routes that the test declares."""
    yield declaration._declared[__name__]
    del declaration._declared[__name__]


def test_a_route_is_made_from_the_docstring_and_the_signature(declared):
    @route(
        "PUT",
        "/count",
        "putCount",
        needs=LOGIN,
        second_copy=SecondCopy.HARMLESS,
        consequences=NO_CONSEQUENCES,
        status=202,
    )
    async def put_count(query: Flags, body: Wanted) -> list[int]:
        """Set the count.

        A description may have
        several lines.

        And paragraphs.
        """

    (made,) = declared
    assert (made.summary, made.about) == ("Set the count.", "A description may have several lines.\n\nAnd paragraphs.")
    assert (made.query, made.body, made.answers) == (Flags, Wanted, {202: list[int]})


@pytest.mark.parametrize("result", [Wanted | Raw, Reply[Wanted], Reply[Wanted | Raw], ListReply[Wanted]])
def test_the_document_names_the_type_of_the_body_however_it_is_sent(declared, result):
    @route("GET", "/count", "getCount", needs=LOGIN, other_status=503)
    async def get_count() -> result: ...

    assert declared[0].answers == {200: Wanted, 503: Wanted}


def test_an_incomplete_declaration_fails_at_its_import(declared):
    async def plain() -> None: ...

    async def with_unknown_argument(wanted: Wanted) -> None: ...

    async def with_own_response() -> web.Response: ...

    with pytest.raises(TypeError, match="needs"):
        route("GET", "/count", "getCount")
    for method, handler, missing in (
        ("POST", plain, "second_copy"),
        ("GET", with_unknown_argument, "wanted"),
        ("GET", with_own_response, "answers"),
    ):
        with pytest.raises(AssertionError, match=missing):
            route(method, "/count", "count", needs=LOGIN)(handler)
    assert declared == []


def test_every_declared_route_is_served_once():
    sources = [path.read_text() for path in Path(api.http.__file__).parent.rglob("*.py")]
    count = sum(len(re.findall(r"^@\w*route\(", source, re.MULTILINE)) for source in sources)
    assert len(routes()) == len(set(map(name_of, routes()))) == count, "list each module in api/http/routes.py, once"


def literals_of(path):
    return {position for position, part in enumerate(path.split("/")) if "{" not in part}


def is_ambiguous(first, second):
    """Two paths may fit the same request only if one has all literals of the other, and more."""
    ours, theirs = literals_of(first), literals_of(second)
    return may_match_one_path(first, second) and not (ours < theirs or theirs < ours)


def pairs_of_one_method():
    return [pair for pair in itertools.combinations(routes(), 2) if pair[0].method == pair[1].method]


@pytest.mark.ci
def test_no_two_routes_are_ambiguous():
    assert is_ambiguous("/topics/-/{config}", "/topics/{topic}/rates")
    assert is_ambiguous("/topics/{topic}", "/topics/{name}")
    assert not is_ambiguous("/topics/-/rates", "/topics/{topic}/rates")
    assert [(one.path, other.path) for one, other in pairs_of_one_method() if is_ambiguous(one.path, other.path)] == []


@pytest.mark.sampled(1)
@pytest.mark.parametrize("order", [list, reversed])
async def test_a_literal_wins_over_a_parameter_in_any_order_of_the_routes(order):
    app = web.Application()
    app[ROUTES] = {}
    router = new_router(app, order(routes()))
    overlapping = [pair for pair in pairs_of_one_method() if may_match_one_path(pair[0].path, pair[1].path)]
    assert overlapping
    for pair in overlapping:
        wanted = max(pair, key=lambda one: len(literals_of(one.path)))
        match = await router.resolve(make_mocked_request(wanted.method, re.sub(r"\{\w+\}", "x", wanted.path)))
        assert name_of(app[ROUTES][match.route]) == name_of(wanted)
