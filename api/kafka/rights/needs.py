"""The form in which an API declares what it needs, and the declarations that many APIs share.

`Needs` looks at a request before its handler. It returns None if the client may do all of it; a `Remainder` if it may
do a part, or if the answer says what the client may do; or the answer itself. It raises RefusedError to refuse the
request as a whole.
"""

from collections.abc import Callable, Iterable
from typing import Any, NamedTuple, TypeVar

from msgspec import structs

from api.kafka.rights.rights import Rights
from metadata.access.acls import Operation, ResourceType
from wire.errors import RefusedError
from wire.schema import Message

Item = TypeVar("Item")


class Remainder(NamedTuple):
    """The part of a request that the handler gets, and the function that completes the handler's answer."""

    request: Any
    complete: Callable[[Any], Any]
    """A coroutine function if it goes through a list that grows with the cluster."""


Verdict = Message | Remainder | None
Needs = Callable[[Rights, int, Any], Verdict]
"""Called with the client's rights, the version of the API, and the request."""


def nothing(*_: object) -> None:
    """Require no right: every client may send this request."""


def cluster(operation: Operation) -> Needs:
    """Require the operation on the cluster."""

    def needs(rights: Rights, _: int, __: Any) -> None:
        rights.require(operation, ResourceType.CLUSTER)

    return needs


def group(operation: Operation) -> Needs:
    """Require the operation on the group of the request."""

    def needs(rights: Rights, _: int, request: Any) -> None:
        rights.require(operation, ResourceType.GROUP, request.group_id)

    return needs


def topics(
    operation: Operation, refuse: Callable[[Any, RefusedError], Message], *, name: str = "name", answers: str = "topics"
) -> Needs:
    """Require the operation on each topic; `refuse` builds the refusal of one, for the answer's field `answers`."""

    def needs(rights: Rights, _: int, request: Any) -> Verdict:
        allowed, refused = divide(
            request.topics, lambda topic: rights.refusal(operation, ResourceType.TOPIC, getattr(topic, name))
        )
        if not refused:
            return None
        return without(request, "topics", allowed, answers, [refuse(*one) for one in refused])

    return needs


def divide(
    items: Iterable[Item], refusal: Callable[[Item], RefusedError | None]
) -> tuple[list[Item], list[tuple[Item, RefusedError]]]:
    """The allowed items, and the others with their refusals."""
    allowed, refused = list[Item](), list[tuple[Item, RefusedError]]()
    for item in items:
        if (error := refusal(item)) is None:
            allowed.append(item)
        else:
            refused.append((item, error))
    return allowed, refused


def without(request: Any, items: str, allowed: list[Any], answers: str, refusals: list[Any]) -> Remainder:
    """Keep only `allowed` in the request's field `items`, and add `refusals` to the answer's field `answers`."""

    def complete(answer: Any) -> Any:
        return structs.replace(answer, **{answers: [*getattr(answer, answers), *refusals]})

    return Remainder(structs.replace(request, **{items: allowed}), complete)
