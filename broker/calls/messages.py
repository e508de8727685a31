"""What brokers send each other: calls and replies in msgpack, each after its length (int32).

A call is a struct, known by the name of its class. Receivers ignore unknown fields and refuse unknown calls, so a later
release may add both.
"""

from functools import cache
from typing import Any, Final, Generic, TypeVar, get_args

from msgspec import Raw, Struct, msgpack

from broker.errors import OutcomeUnknownError, RegistryRefusalError
from wire.errors import ErrorCode, RefusedError
from wire.frames import LENGTH_BYTES

CALLS_MECHANISM: Final = "KRAFT-CALLS"
"""The SASL mechanism that a logged-in broker names in a second SaslHandshake to switch its connection to calls."""
RECORDS_MECHANISM: Final = "KRAFT-RECORDS"
"""The SASL mechanism that switches a connection to a record link, in the same way as `CALLS_MECHANISM`."""
CANCEL: Final = ""
"""On a record link, a request with this name cancels the earlier request that has the same number."""
FRAME_BYTES_MAX: Final = 2**31 - 1
"""The largest frame, which is in effect no limit.

Only brokers send frames, and what they pass on has already passed the limits of their listeners.
"""

Answer = TypeVar("Answer")


class BrokerCall(Struct, Generic[Answer], frozen=True):
    """The base class of all calls. A subclass has the call's arguments as fields, and names its answer's type."""


class Request(Struct, frozen=True, array_like=True):
    """The envelope in which a call is sent. `number` grows with each call of the sender's process.

    A record link numbers its calls separately, and sends -1 as `broker_epoch`.
    """

    broker_id: int
    broker_epoch: int
    number: int
    name: str
    call: Raw


class Failure(Struct, frozen=True, array_like=True):
    code: int
    message: str
    is_outcome_unknown: bool
    registry_code: int | None = None


class Reply(Struct, frozen=True, array_like=True):
    number: int
    answer: Raw
    failure: Failure | None = None


class Relay(BrokerCall[Reply], frozen=True):
    """Asks a broker to pass a request on to `broker_id`, which the request's sender can't reach.

    The request keeps its number, and so its position in the order of the sender's calls.
    """

    broker_id: int
    request: Request
    timeout_s: float


@cache
def _answer_decoder(call_type: Any) -> msgpack.Decoder[Any]:
    """The decoder of the answers to a subclass of `BrokerCall`."""
    (answer_type,) = get_args(call_type.__orig_bases__[0])
    return msgpack.Decoder(answer_type)


def failure_of(error: RefusedError | OutcomeUnknownError) -> Failure:
    registry_code = error.registry_code if isinstance(error, RegistryRefusalError) else None
    return Failure(error.code, error.message, isinstance(error, OutcomeUnknownError), registry_code)


def answer_in(reply: Reply, call: BrokerCall[Answer]) -> Answer:
    """Return the answer to the call, or raise its error."""
    if (failure := reply.failure) is not None:
        if failure.registry_code is not None:
            raise RegistryRefusalError(failure.registry_code, failure.message)
        kind = OutcomeUnknownError if failure.is_outcome_unknown else RefusedError
        raise kind(ErrorCode(failure.code), failure.message)
    answer: Answer = _answer_decoder(type(call)).decode(reply.answer)
    return answer


def raw(value: object) -> Raw:
    return Raw(msgpack.encode(value))


def frame(message: Request | Reply) -> bytes:
    data = msgpack.encode(message)
    return len(data).to_bytes(LENGTH_BYTES, "big") + data
