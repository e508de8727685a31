"""What brokers send each other: calls and replies in msgpack, each after its length (int32).

A call is a struct, known by the name of its class. Receivers ignore unknown fields and refuse unknown calls, so a later
release may add both.
"""

from functools import cache
from typing import Any, Final, Generic, TypeVar, get_args

from msgspec import Raw, Struct, msgpack

from broker.errors import OutcomeUnknownError
from wire.errors import ErrorCode, RefusedError
from wire.frames import LENGTH_BYTES

CALLS_MECHANISM: Final = "KRAFT-CALLS"
"""A broker that has logged in names this in another SaslHandshake; after the answer its connection carries calls."""
RECORDS_MECHANISM: Final = "KRAFT-RECORDS"
"""As `CALLS_MECHANISM`, for a record link."""
CANCEL: Final = ""
"""On a record link, the name of a request that cancels the earlier one with its number."""
FRAME_BYTES_MAX: Final = 2**31 - 1
"""Only brokers send frames, and what they pass on has passed the limits of their listeners."""

Answer = TypeVar("Answer")


class BrokerCall(Struct, Generic[Answer], frozen=True):
    """A subclass has the arguments of a call, and names the type of its answer."""


class Request(Struct, frozen=True, array_like=True):
    """`number` grows with each call of the sender's process. A record link counts by itself, and has no epoch (-1)."""

    broker_id: int
    broker_epoch: int
    number: int
    name: str
    call: Raw


class Failure(Struct, frozen=True, array_like=True):
    code: int
    message: str
    is_outcome_unknown: bool


class Reply(Struct, frozen=True, array_like=True):
    number: int
    answer: Raw
    failure: Failure | None = None


class Relay(BrokerCall[Reply], frozen=True):
    """Pass a request on to a broker that its sender cannot reach; it keeps its place in the sender's order."""

    broker_id: int
    request: Request
    timeout_s: float


@cache
def _answer_decoder(call_type: Any) -> msgpack.Decoder[Any]:
    """The decoder of the answers to a subclass of `BrokerCall`."""
    (answer_type,) = get_args(call_type.__orig_bases__[0])
    return msgpack.Decoder(answer_type)


def failure_of(error: RefusedError | OutcomeUnknownError) -> Failure:
    return Failure(error.code, error.message, isinstance(error, OutcomeUnknownError))


def answer_in(reply: Reply, call: BrokerCall[Answer]) -> Answer:
    """Return the answer to the call, or raise its error."""
    if (failure := reply.failure) is not None:
        kind = OutcomeUnknownError if failure.is_outcome_unknown else RefusedError
        raise kind(ErrorCode(failure.code), failure.message)
    answer: Answer = _answer_decoder(type(call)).decode(reply.answer)
    return answer


def raw(value: object) -> Raw:
    return Raw(msgpack.encode(value))


def frame(message: Request | Reply) -> bytes:
    data = msgpack.encode(message)
    return len(data).to_bytes(LENGTH_BYTES, "big") + data
