"""What the admin APIs share: sending changes to the controller within a deadline, and reporting their failures.

Any node accepts an admin request and forwards it to the controller (`Node.admin`). The deadline is the client's
`timeout_ms`, capped by the settings. Invariant (S15): REQUEST_TIMED_OUT means either that nothing was changed or that
the outcome is unknown, and the message says which.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Hashable, Iterable, Sequence
from typing import Final, NamedTuple, TypeVar

from api.client_changes import admin_for_client
from api.kafka.context import Caller
from broker.access.audit import REQUESTER
from broker.errors import OutcomeUnknownError
from metadata.access.lockout import Requester
from metadata.answers import AdminAnswer
from metadata.image import Topic
from metadata.requests import AdminRequest
from metadata.topic_names import check_name
from wire.errors import ErrorCode, RefusedError

AT_ONCE: Final = 16
"""How many items of one request are in progress at once.

That is enough for them to share the quorum's syncs, and few enough that other requests get their turns.
"""

Item = TypeVar("Item")
Result = TypeVar("Result")
Key = TypeVar("Key", bound=Hashable)


class Failure(NamedTuple):
    """The error code and message for an item of a request that was refused, or whose outcome is unknown."""

    code: ErrorCode
    message: str


class AdminCall:
    """The calls to the controller for one admin request. They share one deadline, and are audited as the client's."""

    def __init__(self, caller: Caller, *, timeout_ms: int | None = None) -> None:
        """`timeout_ms` is the timeout in the client's request, or None if the request has no such field."""
        context = caller.listener.context
        self.node = context.node
        REQUESTER.set(caller.identity)
        self._caller = caller
        self._loop = asyncio.get_running_loop()
        bound_s = context.settings.admin_timeout_s
        self._until_s = self._loop.time() + (bound_s if timeout_ms is None else min(timeout_ms / 1000, bound_s))

    @property
    def left_s(self) -> float:
        """The seconds until the deadline. After the deadline it is zero or negative."""
        return self._until_s - self._loop.time()

    @property
    def requester(self) -> Requester:
        """The client, as the one whom a change of users or ACLs must not lock out."""
        return self.node.authorizer.requester(self._caller.identity, uses_password=self._caller.uses_password)

    async def ask(self, request: AdminRequest) -> AdminAnswer:
        """Send a request to the controller, and return the answer once this node has applied the change.

        Raise RefusedError if nothing was changed, or OutcomeUnknownError if that is not known.
        """
        left_s = self.left_s
        if left_s <= 0:
            raise RefusedError(ErrorCode.REQUEST_TIMED_OUT, "the request's timeout was over: nothing was changed")
        return await admin_for_client(self.node, request, timeout_s=left_s, late_code=ErrorCode.REQUEST_TIMED_OUT)

    async def each(self, items: Iterable[Item], do: Callable[[Item], Awaitable[Result]]) -> list[Result | Failure]:
        """Run `do` for every item, several at a time. Return the results or failures in the order of the items."""
        parts = list(items)
        results: dict[int, Result | Failure] = {}
        waiting = iter(enumerate(parts))

        async def work() -> None:
            for index, item in waiting:
                results[index] = await attempt(do(item))
                await asyncio.sleep(0)  # let other requests run, because `do` may refuse without ever waiting

        await asyncio.gather(*(work() for _ in range(min(AT_ONCE, len(parts)))))
        return [results[index] for index in range(len(parts))]


async def attempt(work: Awaitable[Result]) -> Result | Failure:
    """Return the result of `work`, or its refusal or unknown outcome as a Failure."""
    try:
        return await work
    except RefusedError as refused:
        return failure_of(refused)
    except OutcomeUnknownError as unknown:
        return Failure(unknown.code, unknown.message)


def failure_of(refused: RefusedError) -> Failure:
    """Return the `Failure` for a refusal.

    BROKER_NOT_AVAILABLE means that no controller could take the request. It becomes REQUEST_TIMED_OUT, because Java
    clients would give up on the original code.
    """
    is_absent = refused.code is ErrorCode.BROKER_NOT_AVAILABLE
    return Failure(ErrorCode.REQUEST_TIMED_OUT if is_absent else refused.code, refused.message)


def duplicates(keys: Iterable[Key]) -> set[Key]:
    """Return the keys that occur more than once. Handlers refuse all entries with such a key, as they may conflict."""
    return {key for key, count in Counter(keys).items() if count > 1}


def topic_by_name(call: AdminCall, name: str) -> Topic:
    """Return the topic, or refuse with UNKNOWN_TOPIC_OR_PARTITION, or INVALID_TOPIC_EXCEPTION for a bad name."""
    topic = call.node.image.topic(name)
    if topic is None:
        check_name(name)
        raise RefusedError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"topic {name!r} does not exist")
    return topic


def slices(items: Sequence[Item], count: int) -> Iterable[Sequence[Item]]:
    """Split the items into runs of at most `count`."""
    return (items[start : start + count] for start in range(0, len(items), count))
