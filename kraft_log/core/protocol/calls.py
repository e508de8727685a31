"""Describes a request as a value (`Call`), and turns the functions that build calls into the methods of `kraft.api`."""

from __future__ import annotations

import functools
import json
from collections.abc import Awaitable, Callable
from typing import (
    TYPE_CHECKING,
    Any,
    Concatenate,
    Final,
    Generic,
    NamedTuple,
    ParamSpec,
    Protocol,
    TypeAlias,
    TypedDict,
    TypeVar,
    overload,
)
from urllib.parse import quote, urlencode

from kraft_log._hidden_locals import hides_locals

if TYPE_CHECKING:
    import datetime as dt
    from collections.abc import Coroutine, Mapping

T = TypeVar("T")
T_co = TypeVar("T_co", covariant=True)
P = ParamSpec("P")

JSON: Final = "application/json"
MSGPACK: Final = "application/msgpack"


class Call(NamedTuple, Generic[T_co]):
    """A request whose answer is a `T_co`."""

    method: str
    target: str
    """The path with the query."""
    body: bytes | bytearray | None = None
    content_type: str = JSON
    accept: str = JSON
    is_write: bool = False
    """Whether the request changes something, so that a lost answer leaves its outcome unknown."""
    is_repeatable: bool = True
    """Whether the request may be sent again after a lost answer, because sending it twice does no harm."""
    wait_s: float = 0.0
    """How long the request asks the node to wait, as a long poll does. The client waits this much longer."""
    number: Callable[[str], str] | None = None
    """If each attempt needs a number of its own: a function that takes `target`, and adds the next number to it."""
    shapes: tuple[str, ...] | None = None
    """The forms of JSON that a node's successful answer can have, or None if the caller checks the answer itself.

    An object is written as some of its keys, such as `kind data`, and another value as its type, such as `<int>`. A
    list is `[]` and then the form of its items. The tuple is empty for a route whose answer is never JSON.
    """

    @property
    def counts_only_silence(self) -> bool:
        """Whether the call reads, so that no timeout ends it while it moves. Polls and acquires count as reads."""
        return (
            not self.is_write
            or self.method == "GET"
            or self.target.partition("?")[0].endswith((":consume", ":acquire"))
        )

    def __repr__(self) -> str:
        return f"<Call {self.method} {self.target}>"  # the body may have a password


TokenKeeper: TypeAlias = Callable[[Callable[[], Awaitable[str]]], Awaitable[str]]
"""Gets a token with the given function, and may return an earlier token if that function fails."""


class CommonOptions(TypedDict, total=False):
    """The options for sending a call, except those that an application may give as a `timedelta`."""

    retry: bool
    """Whether to retry after a temporary refusal (429 or 503), which is the default.

    With False the error is raised at once, unless an attempt may have changed something.
    """
    patient: bool
    """Whether to keep retrying while no node is reachable."""
    repeatable: bool
    """Whether the request may be retried after a lost response, in place of what its route declares."""
    first_page: bool
    """Whether to return only the first page of a list. By default the response's `data` has the items of all pages."""
    headers: Mapping[str, str]
    """More HTTP headers for the request."""
    _first_attempt_s: float
    """A shorter wait for the first attempt, which doubles with each timeout until it reaches `attempt_s`."""
    _retry_after_429: bool
    """Whether to wait and retry after a 429, in place of `retry`."""
    _fails_on_full_disk: bool
    """Whether a 503 for a full disk is raised at once, unless an attempt may have changed something."""
    _token_keeper: TokenKeeper | None
    """Set only by `LastingSession`."""
    _long_polls: Any
    """The `LongPolls` that sends the request if it is a long poll, so that the caller can end the wait."""
    _limits_whole_call: bool
    """Whether the timeout also ends a transfer that is moving. By default it does so only for a write."""
    _extra_moving_s: float
    """How much longer than that timeout a transfer may move, because it shares the link with others of its call."""
    _on_overrun: Callable[[float], None]
    """Called with the seconds that do not count against the timeout, for a caller that has a deadline of its own."""
    _is_in_doubt: bool
    """Whether an earlier request has carried the same write, and its outcome is unknown."""
    _is_turn: bool
    """Whether to raise PostponedError in place of a retry after a 503 or a lost response."""
    _exchange: Any
    """The value of `Attempt.exchange`."""
    _is_given_up: Callable[[], bool] | None
    """The value of `Attempt.is_given_up`. No attempt begins once it returns True."""


class GivenOptions(CommonOptions, total=False):
    """The options that `kraft.api.using` takes."""

    timeout_s: float | dt.timedelta
    """How long the call keeps retrying, in place of the client's `timeout_s`."""
    attempt_s: float | dt.timedelta
    """How long to wait for one node's response before the client tries the next node.

    The first attempt of a read gets at most half of the timeout.
    """


class Options(CommonOptions, total=False):
    """The options for sending a call: `GivenOptions` with all times in seconds."""

    timeout_s: float
    attempt_s: float


class Answer(NamedTuple):
    """An answer of a node. The names of its headers are in lower case."""

    status: int
    headers: Mapping[str, str]
    body: bytes
    download_s: float = 0.0
    """How long the body took to arrive after the headers."""
    peer: str = ""
    """The IP address at the other end of the connection."""

    def document(self) -> Any:
        """The body as JSON; None if it is empty."""
        return json.loads(self.body) if self.body else None


class RefusalPause(Protocol):
    def __call__(self, refusal: Answer, /) -> float | None:
        """Return the seconds after which the refused request is retried, or None to leave that to the usual rules."""


def segment(name: object) -> str:
    """Encode a name as a segment of a path; bytes that are not UTF-8 are kept."""
    return quote(str(name), safe="", errors="surrogateescape")


def build(request: str, query: Mapping[str, object] | None = None, body: object = None, **fields: Any) -> Call[Any]:
    """Build a call from `request`, which is `METHOD /path`. `fields` are further fields of the `Call`.

    Query parameters that are None are left out. A body that is not bytes is encoded as JSON.
    """
    method, _, target = request.partition(" ")
    if method != "GET" and target.endswith("/"):  # a node would drop the slash, and act on the whole collection
        raise ValueError(f"the name at the end of {request} is empty")
    given = {
        name: str(value).lower() if isinstance(value, bool) else value
        for name, value in (query or {}).items()
        if value is not None
    }
    if given:
        target += "?" + urlencode(given, errors="surrogateescape")
    content = body if body is None or isinstance(body, bytes | bytearray) else json.dumps(body).encode()
    return Call(method, target, content, **{"is_write": method != "GET", **fields})


def has_fixed_start(offset: str | None, timestamp: int | None, until: int | None) -> bool:
    """Return whether a stream may be requested again. One from `latest` would skip the records of the lost response."""
    return (timestamp, until) != (None, None) if offset is None else "latest" not in offset


class _Blocking(Protocol):
    def run_blocking(self, call: Call[T]) -> T: ...


class _Async(Protocol):
    def run_async(self, call: Call[T]) -> Coroutine[Any, Any, T]: ...


class route(Generic[P, T]):  # noqa: N801 - a decorator, as `property` is
    """A decorator for a method that builds a `Call`, so that one definition of a route serves three classes.

    On `Api` the method sends the call and returns the answer. On `AsyncApi` it returns a coroutine that does so. On
    plain `Routes` it returns the call without sending it.
    """

    def __init__(self, builder: Callable[Concatenate[Any, P], Call[T]]) -> None:
        self._builder = builder

    @overload
    def __get__(self, routes: _Blocking, owner: type) -> Callable[P, T]: ...
    @overload
    def __get__(self, routes: _Async, owner: type) -> Callable[P, Coroutine[Any, Any, T]]: ...
    @overload
    def __get__(self, routes: object, owner: type) -> Callable[P, Call[T]]: ...
    def __get__(self, routes: Any, owner: type) -> Any:
        @hides_locals
        @functools.wraps(self._builder)
        def method(bound: Any, /, *arguments: P.args, **keywords: P.kwargs) -> Any:
            call = self._builder(bound, *arguments, **keywords)
            return bound._run(call) if hasattr(bound, "_run") else call  # noqa: SLF001 - as a method would

        # Python binds the plain function from now on, which is quicker and gives `help` the signature.
        defining_class = next(base for base in owner.__mro__ if self._builder.__name__ in vars(base))
        setattr(defining_class, self._builder.__name__, method)
        return method.__get__(routes, owner)
