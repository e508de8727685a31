"""The errors of the HTTP API, and the translation of the broker's refusals to HTTP statuses and error codes.

The codes are those of Confluent's REST API. An error that is worth a retry has the status 503 and the code 50003. The
body is `{"error_code","message"}`, and for a produce request it also has `outcome`. The status 500 means a bug, or data
that this node's disk has lost. It never means bad input.

S15: the outcome is `not_written` only if it is certain that nothing was written, and `unknown` in any doubt.
"""

from __future__ import annotations

import enum
import math
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Final

from broker.access.quota_usage import AboveQuotaError
from broker.access.rule_checks import FlawedRuleError
from broker.errors import ExpectedOffsetError, LimitError, MirrorStateError, OutcomeUnknownError, StoreUnavailableError
from broker.write_refusals import refused_records
from logstore.log_answers import DamagedRangeError, OffsetOutOfRangeError
from wire.errors import ErrorCode, RefusedError

if TYPE_CHECKING:
    from collections.abc import Iterator

RETRY_AFTER_S: Final = 1

BAD_REQUEST: Final = 40002
NODE_ONLY: Final = 40003
NEVER_APPLIES: Final = 40005
UNLIKELY_NAME: Final = 40006
TOPIC_NOT_FOUND: Final = 40401
PARTITION_NOT_FOUND: Final = 40402
NOT_FOUND: Final = 404
FORBIDDEN: Final = 403
METHOD_NOT_ALLOWED: Final = 405
EXISTS: Final = 409
NOT_ACCEPTABLE: Final = 406
REQUEST_TIMEOUT: Final = 408
NOT_AUTHENTICATED: Final = 40101
NOT_AUTHORIZED: Final = 40301
FENCED_PRODUCER: Final = 40302
OUT_OF_ORDER_SEQUENCE: Final = 40901
WRITTEN_BEFORE: Final = 40902
LOCKED_OUT: Final = 40903
STALE_SEQUENCE: Final = 40907
NO_ACCESS_CONTROL: Final = 40914
MIRROR_STATE: Final = 40920
OTHER_HISTORY: Final = 40921
EXPECTED_OFFSET: Final = 41201
TOO_LARGE: Final = 413
OFFSET_OUT_OF_RANGE: Final = 41601
UNSUPPORTED_MEDIA_TYPE: Final = 415
OTHER_CLUSTER: Final = 42101
PAYLOAD: Final = 42206
SERIALIZATION: Final = 42207
BATCH: Final = 42208
THROTTLED: Final = 42901
SERVER_ERROR: Final = 500
BAD_GATEWAY: Final = 502
DAMAGED: Final = 50002
RETRIABLE: Final = 50003

RECORD_ERRORS: Final = "record_errors"
"""The field of an error's body that lists the invalid records of a refused write, as `[{"index", "message"}]`.

The records that are not listed are valid.
"""


class Outcome(enum.StrEnum):
    """What happened to the records of a failed produce."""

    NOT_WRITTEN = "not_written"
    UNKNOWN = "unknown"
    WRITTEN = "written"
    """An earlier attempt of the same idempotent request wrote the records, but their offset is forgotten (S13)."""


PASSING_STATUSES: Final = (429, 503, 507)
"""The statuses of temporary errors, after which the same request may succeed. Their answers have `Retry-After`."""
MESSAGE_CHARACTERS_MAX: Final = 2000
"""The length at which an error's message is truncated, because a message may quote a very long part of the request."""


class ApiError(Exception):
    """An exception that becomes an HTTP error answer with this status, error code and message.

    `details` are added to the answer's JSON body, and `headers` to its headers. `outcome` says what became of a write.
    """

    def __init__(
        self,
        status: int,
        error_code: int,
        message: str,
        *,
        outcome: Outcome | None = None,
        headers: dict[str, str] | None = None,
        details: dict[str, Any] | None = None,
    ) -> None:
        super().__init__(message)
        self.status = status
        self.error_code = error_code
        self.message = message if len(message) <= MESSAGE_CHARACTERS_MAX else f"{message[:MESSAGE_CHARACTERS_MAX]}..."
        self.outcome = outcome
        self.headers = headers or {}
        self.details = details or {}
        if status in PASSING_STATUSES:
            self.headers.setdefault("Retry-After", str(RETRY_AFTER_S))

    def __copy__(self) -> ApiError:
        """Return a copy with its own headers and details, so that another request can change it safely."""
        headers = dict(self.headers)
        details = dict(self.details)
        return type(self)(
            self.status, self.error_code, self.message, outcome=self.outcome, headers=headers, details=details
        )

    @classmethod
    def from_body(cls, body: dict[str, Any]) -> ApiError:
        """Return an error with the code, message and outcome of a `body`. The status is the code's first digits."""
        code = body["error_code"]
        outcome = Outcome(body["outcome"]) if "outcome" in body else None
        return cls(int(str(code)[:3]), code, body["message"], outcome=outcome)

    def body(self) -> dict[str, Any]:
        body: dict[str, Any] = {"error_code": self.error_code, "message": self.message, **self.details}
        if self.outcome is not None:
            body["outcome"] = self.outcome.value
        return body

    def with_outcome(self, outcome: Outcome) -> ApiError:
        """Set the error's outcome unless it already has an outcome, and return the error itself."""
        self.outcome = self.outcome or outcome
        return self


class SchemaDataError(ApiError):
    """The fast decoder of records has met a key or value that must be encoded with a schema, which it can't parse.

    The caller decodes the body again with the decoder that knows the fields for schemas.
    """


class StaleRouteError(ApiError):
    """The request did not reach the current leader or coordinator, for example because this node does not lead yet.

    It is safe to repeat the request, because nothing was done or a repetition does no harm. A retry may find the
    leader.
    """


_STATUS: Final[dict[ErrorCode, tuple[int, int]]] = {
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION: (404, TOPIC_NOT_FOUND),
    ErrorCode.UNKNOWN_TOPIC_ID: (404, TOPIC_NOT_FOUND),
    ErrorCode.INCONSISTENT_TOPIC_ID: (404, TOPIC_NOT_FOUND),
    ErrorCode.OFFSET_OUT_OF_RANGE: (416, OFFSET_OUT_OF_RANGE),
    ErrorCode.MESSAGE_TOO_LARGE: (413, TOO_LARGE),
    ErrorCode.RECORD_LIST_TOO_LARGE: (413, TOO_LARGE),
    ErrorCode.THROTTLING_QUOTA_EXCEEDED: (429, THROTTLED),
    ErrorCode.KAFKA_STORAGE_ERROR: (507, RETRIABLE),
    ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER: (409, OUT_OF_ORDER_SEQUENCE),
    ErrorCode.INVALID_PRODUCER_EPOCH: (403, FENCED_PRODUCER),
    ErrorCode.NO_REASSIGNMENT_IN_PROGRESS: (404, NOT_FOUND),
    ErrorCode.RESOURCE_NOT_FOUND: (404, NOT_FOUND),
    ErrorCode.DUPLICATE_RESOURCE: (409, EXISTS),
    ErrorCode.SECURITY_DISABLED: (409, NO_ACCESS_CONTROL),
    ErrorCode.UNKNOWN_SERVER_ERROR: (500, SERVER_ERROR),
}
"""The HTTP status and the error code for each of Kafka's codes. A code in no table here gets the status 400."""

_RETRIABLE: Final = frozenset(
    {
        ErrorCode.LEADER_NOT_AVAILABLE,
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.REQUEST_TIMED_OUT,
        ErrorCode.BROKER_NOT_AVAILABLE,
        ErrorCode.REPLICA_NOT_AVAILABLE,
        ErrorCode.STALE_CONTROLLER_EPOCH,
        ErrorCode.NETWORK_EXCEPTION,
        ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode.COORDINATOR_NOT_AVAILABLE,
        ErrorCode.NOT_COORDINATOR,
        ErrorCode.NOT_ENOUGH_REPLICAS,
        ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
        ErrorCode.NOT_CONTROLLER,
        ErrorCode.FENCED_LEADER_EPOCH,
        ErrorCode.UNKNOWN_LEADER_EPOCH,
        ErrorCode.STALE_BROKER_EPOCH,
        ErrorCode.OFFSET_NOT_AVAILABLE,
        ErrorCode.BROKER_ID_NOT_REGISTERED,
        ErrorCode.LOG_DIR_NOT_FOUND,
        ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE,
        ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE,
        ErrorCode.INELIGIBLE_REPLICA,
        ErrorCode.INVALID_UPDATE_VERSION,
    }
)
"""Kafka's codes for temporary failures, which are answered with 503."""

_STALE_ROUTE: Final = frozenset(
    {
        ErrorCode.LEADER_NOT_AVAILABLE,
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.FENCED_LEADER_EPOCH,
        ErrorCode.OFFSET_NOT_AVAILABLE,
    }
)
"""Those of the retriable codes that mean that the leader is another broker or is not ready yet."""


def from_refusal(refused: RefusedError, *, outcome: Outcome | None = None) -> ApiError:
    """Translate a refusal of the broker to an HTTP error.

    The result is a `StaleRouteError` if a retry at the partition's current leader may succeed.
    """
    if isinstance(refused, ExpectedOffsetError):
        details = {"expected_offset": refused.expected_offset, "log_end_offset": refused.log_end_offset}
        return ApiError(412, EXPECTED_OFFSET, refused.message, outcome=outcome, details=details)
    if isinstance(refused, LimitError):
        return ApiError(400, BAD_REQUEST, refused.message, outcome=outcome, details={"cause": refused.cause})
    if isinstance(refused, MirrorStateError):
        return ApiError(409, MIRROR_STATE, refused.message, outcome=outcome)
    if isinstance(refused, OffsetOutOfRangeError):
        details = {"earliest_offset": refused.earliest, "latest_offset": refused.latest}
        return ApiError(416, OFFSET_OUT_OF_RANGE, refused.message, outcome=outcome, details=details)
    if isinstance(refused, DamagedRangeError):
        return damaged_range_error(refused.message, refused.offset, refused.next_offset)
    if isinstance(refused, FlawedRuleError):
        return _from_flawed_rule(refused)
    return _from_code(refused, outcome)


def _from_flawed_rule(refused: FlawedRuleError) -> ApiError:
    details = {"reason": refused.reason}
    if refused.flaw.cause is not None:
        details["cause"] = refused.flaw.cause
    return ApiError(400, UNLIKELY_NAME if refused.flaw.is_legal else NEVER_APPLIES, refused.message, details=details)


def _from_code(refused: RefusedError, outcome: Outcome | None) -> ApiError:
    if refused.code is ErrorCode.DUPLICATE_SEQUENCE_NUMBER:
        return ApiError(409, WRITTEN_BEFORE, refused.message, outcome=Outcome.WRITTEN)
    if refused.code in _RETRIABLE or isinstance(refused, StoreUnavailableError):
        kind = StaleRouteError if refused.code in _STALE_ROUTE else ApiError
        return kind(503, RETRIABLE, refused.message, outcome=outcome)
    status, error_code = _STATUS.get(refused.code, (400, BAD_REQUEST))
    error = ApiError(status, error_code, refused.message, outcome=outcome)
    if isinstance(refused, AboveQuotaError):
        error.headers["Retry-After"] = str(math.ceil(refused.wait_ms / 1000))
    if refused.code is ErrorCode.INVALID_REPLICATION_FACTOR:
        error.details["field"] = "replication_factor"
    if refused.code is ErrorCode.TOPIC_ALREADY_EXISTS:
        error.details["topic_exists"] = True
    if records := refused_records(refused):
        error.details[RECORD_ERRORS] = [{"index": index, "message": message} for index, message in records]
    return error


@contextmanager
def lockout_as_conflict() -> Iterator[None]:
    """Raise 409 if the change of users or ACLs in the block is refused because it would lock the client out."""
    try:
        yield
    except RefusedError as refused:
        if refused.code is not ErrorCode.POLICY_VIOLATION:
            raise
        raise ApiError(409, LOCKED_OUT, refused.message) from None


def invalid_records(error: ApiError) -> dict[int, ApiError]:
    """Split the error of a refused write into one error for each invalid record, keyed by the record's index.

    The result is empty if the error names no single records.
    """
    return {
        record["index"]: ApiError(error.status, error.error_code, record["message"], outcome=error.outcome)
        for record in error.details.get(RECORD_ERRORS, ())
    }


def from_unknown_outcome(error: OutcomeUnknownError) -> ApiError:
    return ApiError(503, RETRIABLE, error.message, outcome=Outcome.UNKNOWN)


def bug_error(*, may_have_written: bool) -> ApiError:
    """Return the error (500) for a request that has met a bug. It does not quote the exception."""
    outcome = Outcome.UNKNOWN if may_have_written else None
    return ApiError(
        500, SERVER_ERROR, "internal error: `kraft status` names the node whose log has it", outcome=outcome
    )


def damaged_range_error(message: str, offset: int, next_offset: int) -> ApiError:
    """Return the error (500) for records that can't be read from `offset` on. A reader continues at `next_offset`."""
    return ApiError(500, DAMAGED, message, details={"offset": offset, "next_offset": next_offset})


def bad_request(message: str) -> ApiError:
    return ApiError(400, BAD_REQUEST, message)


def not_authenticated(message: str, challenge: str) -> ApiError:
    """Return a 401 error. `challenge` is its `WWW-Authenticate` header, which lists the ways to log in."""
    return ApiError(401, NOT_AUTHENTICATED, message, headers={"WWW-Authenticate": challenge})


def topic_not_found(name: str) -> ApiError:
    message = f"topic {name!r} does not exist: create it, or check its name"
    return ApiError(404, TOPIC_NOT_FOUND, message, details={"missing_topic": name[:MESSAGE_CHARACTERS_MAX]})


def partition_not_found(topic: str, partition: int | str, count: int) -> ApiError:
    return ApiError(404, PARTITION_NOT_FOUND, f"topic {topic!r} has no partition {partition}: it has 0 to {count - 1}")


def too_large_error(what: str, *, limit_bytes: int, fix: str) -> ApiError:
    return ApiError(413, TOO_LARGE, f"{what} is above {limit_bytes} bytes: {fix}")
