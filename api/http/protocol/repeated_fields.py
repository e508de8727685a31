"""Finds fields that occur twice in a JSON object. A decoder would silently keep only the last value.

A quick check (`encodes_as_given`) costs a fraction of the decoding. The search that names the field (`repeated_field`)
costs many times as much, so it runs only on bodies that fail the quick check, and it pauses regularly.
"""

from collections.abc import Collection
from typing import Any, Final

import msgspec

from api.http.protocol.json_outline import marks
from broker.steps import Pace

_encode: Final = msgspec.json.Encoder().encode
_decode_name: Final = msgspec.json.Decoder(str).decode
_QUOTE: Final = b'"'
_ESCAPED_QUOTE: Final = rb"\u0022"
"""The second way to write a quote inside a JSON string. The encoder turns it into a backslash and a quote."""


def encodes_as_given(value: Any, body: bytes) -> bool:
    """Return True if `body` surely repeats no field, and False if it may.

    A struct that omits its defaults encodes to exactly the fields that it was decoded from, as long as no field can be
    set to its default. A repeated field is lost in decoding, together with the quotes around its name. So the body
    repeats none if it has as many quotes as `value` has when it is encoded again.
    """
    if not (isinstance(value, msgspec.Struct) and value.__struct_config__.omit_defaults):
        return False
    encoded = _encode(value)
    lost = body.count(_QUOTE) - encoded.count(_QUOTE)
    # The search for the escape takes as long as the rest of this check, so it is skipped if nothing is escaped.
    if b"\\" in body:
        lost += body.count(_ESCAPED_QUOTE) - encoded.count(_ESCAPED_QUOTE)
    return lost == 0


class _Level:
    """The state of a JSON object or array that the search has entered and not left yet."""

    __slots__ = ("index", "name", "names")

    def __init__(self) -> None:
        self.names: set[str] = set()
        self.name: str | None = None
        """The name of the field that the search is in, or None in an array."""
        self.index = 0


async def repeated_field(body: bytes, stored: Collection[str]) -> str | None:
    """Return the path of the first repeated field, such as `entries[3].value`, or None if no field is repeated.

    `body` must be valid JSON. The search does not look inside the fields that `stored` names.
    """
    levels: list[_Level] = []
    # `opening` and `closing` are the positions of the last two quotes, so at a colon they enclose the field's name.
    # `stored_depth` is the depth of nesting inside a stored field.
    opening = closing = stored_depth = 0
    pace = Pace()
    for positions in marks(body):
        for position in positions:
            mark = body[position : position + 1]
            if mark == _QUOTE:
                opening = closing
                closing = position
            elif mark in b"{[":
                if stored_depth or (levels and levels[-1].name in stored):
                    stored_depth += 1
                else:
                    levels.append(_Level())
            elif stored_depth:
                stored_depth -= mark in b"}]"
            elif mark == b",":
                levels[-1].index += 1
            elif mark == b":":
                level = levels[-1]
                level.name = name = _decode_name(body[opening : closing + 1])
                if name in level.names:
                    return _path(levels)
                level.names.add(name)
            else:
                levels.pop()
        await pace.pause_if_due()
    return None


def _path(levels: list[_Level]) -> str:
    return "".join(f"[{level.index}]" if level.name is None else f".{level.name}" for level in levels).removeprefix(".")
