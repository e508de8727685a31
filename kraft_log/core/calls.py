"""A request as a value, and the decorator that turns a function which builds one into a method of `kraft.api`."""

from __future__ import annotations

import functools
import json
from typing import (
    TYPE_CHECKING,
    Any,
    Concatenate,
    Final,
    Generic,
    NamedTuple,
    ParamSpec,
    Protocol,
    TypedDict,
    TypeVar,
    overload,
)
from urllib.parse import quote, urlencode

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine, Mapping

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
    """Whether it changes something, so that a lost answer leaves its outcome unknown."""
    is_repeatable: bool = True
    """Whether sending it twice does no harm."""
    wait_s: float = 0.0
    """For how long it asks the node to wait, as a long poll does."""

    def __repr__(self) -> str:
        return f"<Call {self.method} {self.target}>"  # the body may have a password


class Options(TypedDict, total=False):
    """How a call is made."""

    timeout_s: float
    """Instead of the client's."""
    attempt_s: float
    """For how long one node may be silent before the next one is asked."""
    retry: bool
    """False: raise a passing refusal at once, unless an earlier attempt may have changed something."""
    patient: bool
    """Whether to go on trying while no node is reachable."""
    repeatable: bool
    """Instead of what the route says."""
    first_page: bool
    """Return only the first page of a list; by default its `data` has all pages."""
    headers: Mapping[str, str]


class Answer(NamedTuple):
    """An answer of a node. The names of its headers are in lower case."""

    status: int
    headers: Mapping[str, str]
    body: bytes

    def document(self) -> Any:
        """The body as JSON; None if it is empty."""
        return json.loads(self.body) if self.body else None


def segment(name: object) -> str:
    """Encode a name as a segment of a path; bytes that are not UTF-8 are kept."""
    return quote(str(name), safe="", errors="surrogateescape")


def build(request: str, query: Mapping[str, object] | None = None, body: object = None, **fields: Any) -> Call[Any]:
    """Build a call from `METHOD /path`. Parameters that are None are left out, and a body that is no bytes is JSON."""
    method, _, target = request.partition(" ")
    given = {
        name: str(value).lower() if isinstance(value, bool) else value
        for name, value in (query or {}).items()
        if value is not None
    }
    if given:
        target += "?" + urlencode(given, errors="surrogateescape")
    content = body if body is None or isinstance(body, bytes | bytearray) else json.dumps(body).encode()
    return Call(method, target, content, **{"is_write": method != "GET", **fields})


class _Blocking(Protocol):
    def run_blocking(self, call: Call[T]) -> T: ...


class _Async(Protocol):
    def run_async(self, call: Call[T]) -> Coroutine[Any, Any, T]: ...


class route(Generic[P, T]):  # noqa: N801 - a decorator, as `property` is
    """Makes one definition serve three classes: it returns the answer, a coroutine, or the call itself."""

    def __init__(self, builder: Callable[Concatenate[Any, P], Call[T]]) -> None:
        self._builder = builder

    @overload
    def __get__(self, routes: _Blocking, owner: type) -> Callable[P, T]: ...
    @overload
    def __get__(self, routes: _Async, owner: type) -> Callable[P, Coroutine[Any, Any, T]]: ...
    @overload
    def __get__(self, routes: object, owner: type) -> Callable[P, Call[T]]: ...
    def __get__(self, routes: Any, owner: type) -> Any:
        @functools.wraps(self._builder)
        def method(bound: Any, /, *arguments: P.args, **keywords: P.kwargs) -> Any:
            call = self._builder(bound, *arguments, **keywords)
            return bound._run(call) if hasattr(bound, "_run") else call  # noqa: SLF001 - as a method would

        # Python binds the plain function from now on, which is quicker and gives `help` the signature.
        defining_class = next(base for base in owner.__mro__ if self._builder.__name__ in vars(base))
        setattr(defining_class, self._builder.__name__, method)
        return method.__get__(routes, owner)
