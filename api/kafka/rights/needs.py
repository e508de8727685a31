"""The form in which an API declares the rights that it needs, and the declarations that many APIs share.

A `Needs` function looks at a request before the handler does, and ends in one of four ways:
- It returns None if the client may do all of the request.
- It returns a `Remainder` if the client may do only a part, or if the answer depends on the client's rights.
- It returns a finished answer, and the handler is not called.
- It raises RefusedError to refuse the request as a whole.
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
    """The allowed part of a request, which the handler gets, and the function that completes the handler's answer."""

    request: Any
    complete: Callable[[Any], Any]
    """Turns the handler's answer into the client's answer, for example by adding the refused entries.

    It is a coroutine function if it goes through a list that grows with the cluster, so that it can pause.
    """


class LongCheck(NamedTuple):
    """The rest of a long request's check, which the guard runs with pauses before the handler gets the request.

    Only a request with more than `DECODED_AT_ONCE` entries may have it, since only such a request holds back the later
    requests of its connection until it is handled.
    """

    steps: Iterable[None]
    """Does a part of the check for each item, and raises RefusedError to refuse the whole request."""


AuthorizationResult = Message | Remainder | LongCheck | None
Needs = Callable[[Rights, int, Any], AuthorizationResult]
"""The check of one API's rights. It is called with the client's rights, the version of the API, and the request."""


def nothing(*_: object) -> None:
    """Require no right: every client may send this request."""


def for_cluster(operation: Operation, refuse: Callable[[Any, RefusedError], Message] | None = None) -> Needs:
    """Return a check that requires the operation on the cluster.

    `refuse` builds the response to a refused request, for an API that reports an error for each part of its request.
    """

    def needs(rights: Rights, _: int, request: Any) -> Message | None:
        if (refused := rights.refusal(operation, ResourceType.CLUSTER)) is None:
            return None
        if refuse is None:
            raise refused
        return refuse(request, refused)

    return needs


def for_group(operation: Operation) -> Needs:
    """Return a check that requires the operation on the group that the request names."""

    def needs(rights: Rights, _: int, request: Any) -> None:
        rights.require(operation, ResourceType.GROUP, request.group_id or "")

    return needs


def for_topics(
    operation: Operation,
    refuse: Callable[[Any, RefusedError], Message],
    *,
    name: str = "name",
    answers: str = "topics",
    group: Operation | None = None,
) -> Needs:
    """Return a check that requires the operation on each topic of the request, and lets the allowed topics through.

    `name` is the field that holds a topic's name. `refuse` builds the entry for a refused topic, which is added to the
    answer's field `answers`. `group` is an operation that is required first, on the group that the request names.
    """

    def needs(rights: Rights, _: int, request: Any) -> AuthorizationResult:
        if group is not None:
            rights.require(group, ResourceType.GROUP, request.group_id)
        allowed, refused = divide(
            request.topics, lambda topic: rights.refusal(operation, ResourceType.TOPIC, getattr(topic, name))
        )
        if not refused:
            return None
        return without(request, "topics", allowed, answers, [refuse(*refusal) for refusal in refused])

    return needs


def divide(
    items: Iterable[Item], refusal: Callable[[Item], RefusedError | None]
) -> tuple[list[Item], list[tuple[Item, RefusedError]]]:
    """Return the items for which `refusal` gives None, and a list of the other items with their refusals."""
    allowed = list[Item]()
    refused = list[tuple[Item, RefusedError]]()
    for item in items:
        if (error := refusal(item)) is None:
            allowed.append(item)
        else:
            refused.append((item, error))
    return allowed, refused


def without(request: Any, items: str, allowed: list[Any], answers: str, refusals: list[Any]) -> Remainder:
    """Return a `Remainder` with only `allowed` in the request's field `items`.

    Its `complete` adds `refusals` to the answer's field `answers`.
    """

    def complete(answer: Any) -> Any:
        return structs.replace(answer, **{answers: [*getattr(answer, answers), *refusals]})

    return Remainder(structs.replace(request, **{items: allowed}), complete)
