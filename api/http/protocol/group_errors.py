"""The HTTP errors of consumer groups, share groups and consumer instances.

They have Confluent's error codes where such codes exist. This module also translates the codes of a group's
coordinator. A code that asks for a retry at another coordinator becomes a `StaleRouteError`.
"""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from api.http.protocol.errors import RETRIABLE, TOO_LARGE, ApiError, Outcome, StaleRouteError, bad_request, from_refusal
from broker.errors import OutcomeUnknownError
from broker.state_limits import StateKind
from wire.errors import ErrorCode, RefusedError

if TYPE_CHECKING:
    from collections.abc import Iterator

RECEIPT_INVALID: Final = 40004
INSTANCE_NOT_FOUND: Final = 40403
GROUP_NOT_FOUND: Final = 40405
NO_SUCH_LETTER: Final = 40406
INSTANCE_EXISTS: Final = 40902
SUBSCRIBED_OTHERWISE: Final = 40903
NOT_ASSIGNED: Final = 40904
GROUP_NOT_EMPTY: Final = 40905
OTHER_PROTOCOL: Final = 40906
OFFSET_MOVED: Final = 40908
LOCK_ENDED: Final = 40909
NO_DEAD_LETTERS: Final = 40910
MUST_RELEASE: Final = 40911
OLD_REQUEST: Final = 40912
NOT_CANCELLABLE: Final = 40913
CONSUMER_CONFIG: Final = 42204
SHOWN_MAX: Final = 249
"""How many characters of a group's or an instance's name an error message repeats."""

_NOT_HERE: Final = frozenset({ErrorCode.NOT_COORDINATOR, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS})

# The `errors` of the routes that need an idle consumer group or share group.
IF_HAS_MEMBERS: Final = {409: "the group has members: stop its consumers first"}
IF_IN_USE: Final = {409: "the group has members, or HTTP workers hold locks or have asked for records within 30 s"}


def group_not_found(group_id: str) -> ApiError:
    message = f"there is no group {group_id[:SHOWN_MAX]!r}: it has no members and no committed offsets; check its name"
    return ApiError(404, GROUP_NOT_FOUND, message)


def share_group_not_found(group_id: str) -> ApiError:
    return ApiError(404, GROUP_NOT_FOUND, f"there is no share group {group_id[:SHOWN_MAX]!r}")


@contextmanager
def share_errors(group_id: str, *, creates: bool = False) -> Iterator[None]:
    """Translate the errors that `ShareCoordinatorDriver` raises in the block to HTTP errors.

    Pass `creates=True` if the operation creates a missing group. GROUP_ID_NOT_FOUND then can only mean that a group of
    another type has this name, so it becomes 409 instead of 404.
    """
    try:
        yield
    except (RefusedError, OutcomeUnknownError) as error:
        if error.code is ErrorCode.NON_EMPTY_GROUP:
            raise ApiError(409, GROUP_NOT_EMPTY, error.message) from None
        if error.code is ErrorCode.GROUP_ID_NOT_FOUND:
            raise ApiError(*((409, OTHER_PROTOCOL) if creates else (404, GROUP_NOT_FOUND)), error.message) from None
        if error.code in _NOT_HERE or error.code is ErrorCode.COORDINATOR_NOT_AVAILABLE:
            raise coordinator_error(error.code, group_id) from None
        raise


def group_not_empty(group_id: str, members_count: int) -> ApiError:
    have = "a member" if members_count == 1 else f"{members_count} members"
    message = (
        f"group {group_id[:SHOWN_MAX]!r} has {have} now: stop its consumers first; its offsets can be set and it can be"
        " deleted only while it is empty"
    )
    return ApiError(409, GROUP_NOT_EMPTY, message, details={"members_count": members_count})


def instance_not_found(group_id: str, instance_id: str) -> ApiError:
    message = (
        f"group {group_id[:SHOWN_MAX]!r} has no consumer instance {instance_id[:SHOWN_MAX]!r}: it was deleted, not used"
        " for its timeout, too slow to release its partitions, its coordinator changed, a log lost records, or a topic"
        " was recreated; create a new one; it continues at the committed offsets"
    )
    return ApiError(404, INSTANCE_NOT_FOUND, message)


def consumer_config_error(message: str) -> ApiError:
    return ApiError(422, CONSUMER_CONFIG, message)


def coordinator_unavailable(message: str) -> StaleRouteError:
    """Return the error that says that the group's coordinator is changing. Nothing was done, so a retry is safe."""
    return StaleRouteError(503, RETRIABLE, message)


def coordinator_error(code: ErrorCode, group_id: str, *, members_count: int = 1) -> ApiError:
    """Return the HTTP error for the code with which a coordinator has refused to change or delete a group.

    `code` must not be NONE. `members_count` is shown if the group was refused because it has members.
    """
    if code in _NOT_HERE:
        return coordinator_unavailable(f"group {group_id[:SHOWN_MAX]!r} is moving to another coordinator: retry")
    if code in (ErrorCode.NON_EMPTY_GROUP, ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.REBALANCE_IN_PROGRESS):
        return group_not_empty(group_id, max(1, members_count))
    if code is ErrorCode.GROUP_ID_NOT_FOUND:
        return group_not_found(group_id)
    if code is ErrorCode.INVALID_COMMIT_OFFSET_SIZE:
        return ApiError(413, TOO_LARGE, "the offsets do not fit into one record of the offsets topic: commit fewer")
    if code is ErrorCode.COORDINATOR_NOT_AVAILABLE:
        message = "the coordinator could not replicate it in time: it may or may not take effect; check, then retry"
        return ApiError(503, RETRIABLE, message, outcome=Outcome.UNKNOWN)
    if code is ErrorCode.POLICY_VIOLATION:
        return from_refusal(StateKind.GROUPS.refusal())
    return bad_request(f"the coordinator refused: {code.name}")
