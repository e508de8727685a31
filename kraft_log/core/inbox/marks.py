"""What an inbox writes into the metadata of its commits. Nodes read it too, and show it beside the group's lag.

A mark has counts, times and a code, and never a key or an error's text, because everyone who sees the group sees it.
"""

from __future__ import annotations

from typing import Annotated, Final, Literal

import msgspec
from msgspec import Meta, Struct

Number = Annotated[int, Meta(ge=0, le=2**63 - 1)]
StopCode = Literal["full", "recreated", "deleted", "lost", "shortened"]
"""`full` means that the partition has `max_parked` parked records. `stops.py` explains the others."""

_START: Final = '{"kraft_inbox":'
_CHARACTERS_MAX: Final = 1024
"""Longer metadata is not parsed. An inbox writes less than half of this."""


class Trouble(Struct, frozen=True, omit_defaults=True):
    """What waits in a partition although its position has passed it, or holds that position up."""

    parked_count: Number = 0
    failed_count: Number = 0
    """The parked records that wait for a person."""
    parked_since_ms: Number | None = None
    """When the oldest parked record was parked, by the database's clock."""
    stop: StopCode | None = None
    stopped_since_ms: Number | None = None
    """By the clock of the instance that has first committed the stop."""


class Mark(Struct, frozen=True, omit_defaults=True):
    database_id: str
    topic_id: str | None
    chosen_ms: Number
    first_offset: Number
    adopted_offset: Number
    """These three are those of the partition's `Facts`."""
    reached: Number
    """The offset below which the records may have been applied. It stays ahead while they are applied again."""
    trouble: Trouble = Trouble()


class _Metadata(Struct):
    kraft_inbox: Mark


_decode: Final = msgspec.json.Decoder(_Metadata).decode


def mark_in(metadata: str) -> Mark | None:
    """Return the mark in a commit's metadata, or None if that is no inbox's."""
    if not metadata.startswith(_START) or len(metadata) > _CHARACTERS_MAX:
        return None
    try:
        return _decode(metadata).kraft_inbox
    except (msgspec.DecodeError, UnicodeError, RecursionError):
        return None


def metadata_of(mark: Mark) -> str:
    return msgspec.json.encode(_Metadata(mark)).decode()
