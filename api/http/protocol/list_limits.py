"""Refuses a body whose lists are too long, before the body is decoded.

The check comes first because a decoder would build all items of the lists without a pause. The limits here are far
above the limits of single lists, which the routes check afterwards with a better message.
"""

from collections.abc import Callable
from contextvars import ContextVar
from functools import partial
from itertools import count
from typing import Annotated, Final

import msgspec
from msgspec import Meta, Raw, Struct

from api.http.protocol.errors import BATCH, ApiError, bad_request
from api.http.protocol.json_outline import without_strings
from broker.steps import Pace
from runtime.background.client_threads import in_thread

VALUES_MAX: Final = 200_000
"""The most JSON values in a body without records. That allows 20 for each of 10,000 partitions, offsets or ACLs."""
RECORDS_AND_HEADERS_MAX: Final = 200_000
HEADERS_MAX: Final = 10_000
"""The most headers of one record."""
_PACKED_LISTS: Final = frozenset({*range(0x80, 0xA0), *range(0xDC, 0xE0)})
"""The byte values with which a map or an array begins in MessagePack."""
_AT_MOST: Final = Meta(max_length=RECORDS_AND_HEADERS_MAX)
"""A limit on the length of a MessagePack list.

Such a list begins with its length, and without the limit the decoder would reserve memory for any length.
"""

_items: Final[ContextVar["count[int]"]] = ContextVar("items")
"""The counter of the objects that have been decoded from the current body."""


class _Item(Struct, gc=False):
    """A stand-in for any object in a body with records. Each instance counts itself when it is decoded.

    It declares only the fields that lead to lists. The decoder skips all other fields, including the JSON inside
    records, without building anything.
    """

    entries: "list[_Item] | None" = None
    records: "list[_Item] | None" = None
    headers: "list[_Item] | None" = None
    offsets: "_Item | None" = None
    partitions: "list[_Item] | None" = None

    def __post_init__(self) -> None:
        if next(_items.get()) > RECORDS_AND_HEADERS_MAX:
            raise too_many_records_error()


class _PackedRecord(_Item, gc=False):
    """A stand-in for a record in MessagePack, which also refuses a key or value that is a map or an array."""

    headers: Annotated[list[_Item], _AT_MOST] | None = None
    key: Raw = Raw(b"\xc0")
    value: Raw = Raw(b"\xc0")

    def __post_init__(self) -> None:
        if memoryview(self.key)[0] in _PACKED_LISTS or memoryview(self.value)[0] in _PACKED_LISTS:
            raise bad_request("key and value must be bytes, a string or nil, not a map or an array")
        _Item.__post_init__(self)


class _PackedRecords(Struct, gc=False):
    records: Annotated[list[_PackedRecord], _AT_MOST]


_decode_json: Final = msgspec.json.Decoder(_Item).decode
_decode_packed: Final = msgspec.msgpack.Decoder(_PackedRecords).decode


def too_many_records_error() -> ApiError:
    message = f"the body has more than {RECORDS_AND_HEADERS_MAX} records and headers in all: send smaller batches"
    return ApiError(422, BATCH, message)


async def check_values(body: bytes, pace: Pace) -> None:
    """Refuse (400) JSON with more than `VALUES_MAX` values in its arrays and objects."""
    # A value and its comma take at least two bytes, so a smaller body can't have too many values.
    if len(body) <= 2 * VALUES_MAX:
        return
    commas = 0
    for piece in without_strings(body):
        commas += piece.count(b",")
        if commas >= VALUES_MAX:
            raise bad_request(f"the body has more than {VALUES_MAX} values: send fewer in one request")
        await pace.pause_if_due()


async def check_json_records(body: bytes) -> None:
    """Refuse (422) JSON with more than `RECORDS_AND_HEADERS_MAX` records and headers."""
    # A record or header takes at least three bytes (`{},`), so these cheap tests rule out almost every body.
    if len(body) > 3 * RECORDS_AND_HEADERS_MAX and body.count(b"{") > RECORDS_AND_HEADERS_MAX:
        await in_thread(partial(_count_items, _decode_json, body))


async def check_packed_records(body: bytes) -> None:
    """Refuse (422) a MessagePack body that has more than `RECORDS_AND_HEADERS_MAX` records and headers.

    A body that is too short to have that many is not checked. In a longer body, a record whose key or value is a map
    or an array is refused too (400).
    """
    if len(body) > RECORDS_AND_HEADERS_MAX:
        await in_thread(partial(_count_items, _decode_packed, body))


def _count_items(decode: Callable[[bytes], object], body: bytes) -> None:
    """Count the body's records and headers by decoding them to stand-ins. Raises ApiError if there are too many.

    This runs in a thread. The decoder calls Python code for each item, and at those points the interpreter can switch
    to the event loop's thread.
    """
    _items.set(count())
    try:
        decode(body)
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        # Other errors are ignored here, because the real decoder stops at the same byte and then explains the mistake.
        if f"length <= {RECORDS_AND_HEADERS_MAX}" in str(error):
            raise too_many_records_error() from None
