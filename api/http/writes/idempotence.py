"""Parses the headers of an idempotent produce request: `Producer-Id`, `Producer-Epoch` and `Producer-Seq`.

Such a request must name one partition and fit into one batch. That is because a sequence counts the records of one
producer in one partition, and because the log detects repeated batches, not repeated requests. The batch carries the
three numbers, so every replica has them (S13). Missing headers, values out of range, and requests that are not one
batch are refused with 400.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from api.http.protocol.errors import bad_request
from api.http.protocol.query import SHOWN_MAX, parse_integer
from metadata.integers import MAX_INT32, MAX_INT64

if TYPE_CHECKING:
    from collections.abc import Sequence

    from aiohttp import web

MAX_EPOCH: Final = 2**15 - 1
PRODUCER_ID: Final = "Producer-Id"
PRODUCER_EPOCH: Final = "Producer-Epoch"
PRODUCER_SEQ: Final = "Producer-Seq"
_BOUNDS: Final = {PRODUCER_ID: MAX_INT64, PRODUCER_EPOCH: MAX_EPOCH, PRODUCER_SEQ: MAX_INT32}
ABOUT_HEADERS: Final = {
    PRODUCER_ID: "For an idempotent write, which is written once however often it is sent: the producer's id.",
    PRODUCER_EPOCH: "For an idempotent write: the producer's epoch.",
    PRODUCER_SEQ: "For an idempotent write: how many records the producer has written to this partition before.",
}


class ProducerStamp(NamedTuple):
    """The producer's fields in an idempotent batch. `base_sequence` is the sequence of the batch's first record."""

    producer_id: int
    producer_epoch: int
    base_sequence: int


def producer_stamp(request: web.Request) -> ProducerStamp | None:
    """Return the producer's fields from the request's headers, or None if the request is not idempotent."""
    headers = request.headers
    if not (PRODUCER_ID in headers or PRODUCER_EPOCH in headers or PRODUCER_SEQ in headers):
        return None
    given = [name for name in _BOUNDS if name in headers]
    if len(given) != len(_BOUNDS):
        missing = ", ".join(name for name in _BOUNDS if name not in headers)
        raise bad_request(f"the header {given[0]} is given without {missing}: an idempotent produce needs all three")
    return ProducerStamp(*(_number(name, headers.getall(name), bound) for name, bound in _BOUNDS.items()))


def _number(name: str, values: Sequence[str], bound: int) -> int:
    if len(values) > 1:
        raise bad_request(f"the header {name} is given {len(values)} times: give it once")
    number = parse_integer(values[0].strip())
    if number is None or not 0 <= number <= bound:
        raise bad_request(f"the header {name} must be an integer from 0 to {bound}, not {values[0][:SHOWN_MAX]!r}")
    return number


def one_named_partition(named: Sequence[int | None]) -> int:
    """Return the one partition that all records of an idempotent request name.

    Raises ApiError (400) if the records name several partitions, or if any record names none.
    """
    wanted = set(named)
    if len(wanted) != 1:
        raise bad_request(
            f"with {PRODUCER_SEQ} all records must name the same partition: send one request for each partition"
        )
    (partition,) = wanted
    if partition is None:
        raise bad_request(
            f"with {PRODUCER_SEQ} the request must name its partition, since a sequence counts the records of one: "
            "POST to .../partitions/{p}/records, or name it in every record"
        )
    return partition


def not_as_stream() -> Exception:
    """Return the error for an idempotent request whose body has several JSON documents."""
    return bad_request(
        f"with {PRODUCER_SEQ} a request must become one batch: send one document, or many as records:batch"
    )
