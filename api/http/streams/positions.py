"""The position of a stream, which is the next offset of each of its partitions, and the text of that position.

The text lists the offsets in the order of the partitions, as in `12,0,7`. It is the id of an event, with which a client
can resume after that event. `earliest` or `latest` stands for the offset of a partition whose leader has not answered
yet.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING, Final

from api.http.protocol.errors import ApiError, bad_request
from api.http.reads.leader_reads import EARLIEST, LATEST, FetchQuery, fetch_batches
from api.http.reads.partition_records import parse_offset

if TYPE_CHECKING:
    from api.http.reads.isolation import Isolation
    from api.http.routing.context import Context
    from metadata.image import Topic

PARTITIONS_MAX: Final = 500
"""The most partitions of one stream. Browsers send the position back in a header, which has at most 8 KiB."""

AT_ONCE: Final = 64
"""For how many partitions the leaders are asked at the same time."""
ANSWER_S: Final = 2.0
"""How long a new stream waits for the offsets from all leaders together.

A leader that is down delays the stream by this time, but does not keep it from starting.
"""

Offsets = dict[int, int | str]


def check_partitions_count(topic: Topic) -> None:
    """Raise ApiError (400) if the topic has too many partitions for one stream."""
    if len(topic.partitions) > PARTITIONS_MAX:
        raise bad_request(
            f"topic {topic.name!r} has more than {PARTITIONS_MAX} partitions: stream each partition separately"
        )


def text_of(offsets: Offsets) -> str:
    return ",".join(map(str, offsets.values()))


def text_around(offsets: Offsets, partition: int) -> tuple[str, str]:
    """Return the two parts of the position's text that come before and after the offset of `partition`."""
    before = ""
    after = ""
    here = False
    for at, offset in offsets.items():
        if at == partition:
            here = True
        elif here:
            after += f",{offset}"
        else:
            before += f"{offset},"
    return before, after


def parse_offsets(text: str, partitions: list[int], *, name: str, may_lack: bool) -> Offsets:
    """Parse the text of a position, as in `12,0,7`. A single `earliest` or `latest` applies to all partitions.

    `name` is the parameter or header that had the text, for the error (400). With `may_lack`, the text may have too few
    offsets. The remaining partitions are then taken to be new, and start at `earliest`.
    """
    parts = text.split(",")
    if len(parts) == 1 and parts[0] in (EARLIEST, LATEST):
        return dict.fromkeys(partitions, parts[0])
    if len(parts) > len(partitions) or (len(parts) < len(partitions) and not may_lack):
        raise bad_request(
            f"{name} has {len(parts)} offsets: give one for each of the {len(partitions)} partitions, as in 12,0,7, or"
            f" {EARLIEST} or {LATEST}"
        )
    parsed = [parse_offset(part) for part in parts] + [EARLIEST] * (len(partitions) - len(parts))
    return {at: EARLIEST if offset is None else offset for at, offset in zip(partitions, parsed, strict=True)}


async def find_offsets(
    context: Context,
    topic: Topic,
    offsets: Offsets,
    isolation: Isolation,
    *,
    timestamp_ms: int | None,
    is_resumed: bool,
) -> Offsets:
    """Ask the leaders for the numeric offsets at which a stream starts, or for the offsets at `timestamp_ms`.

    If a leader does not answer, its partition keeps the given value, and the stream asks again later. Raises ApiError
    for a client's mistake, if no partition answers, and for any failure of a look-up by timestamp. With `is_resumed`,
    an offset that is out of range is not the client's mistake, and raises nothing.
    """
    found: Offsets = {}
    errors: list[ApiError] = []
    partitions = list(offsets)
    answer_by_s = asyncio.get_running_loop().time() + ANSWER_S
    find = partial(
        _find, context, topic, answer_by_s=answer_by_s, query=FetchQuery(None, timestamp_ms, 0, 0, 0, isolation)
    )
    for start in range(0, len(partitions), AT_ONCE):
        some = partitions[start : start + AT_ONCE]
        for at, outcome in zip(some, await asyncio.gather(*(find(at, offsets[at]) for at in some)), strict=True):
            found[at] = offsets[at] if isinstance(outcome, ApiError) else outcome
            if isinstance(outcome, ApiError) and not (is_resumed and outcome.status == 416):
                if outcome.status < 500 or timestamp_ms is not None:
                    outcome.details.setdefault("partition_id", at)
                    raise outcome
                errors.append(outcome)
    if errors and len(errors) == len(offsets):
        raise errors[0]
    return found


async def _find(
    context: Context, topic: Topic, partition: int, offset: int | str, *, answer_by_s: float, query: FetchQuery
) -> int | ApiError:
    if query.timestamp_ms is None:
        query = query._replace(offset=offset)
    try:
        found = await fetch_batches(context, topic, partition, query, may_forward=True, answer_by_s=answer_by_s)
    except ApiError as error:
        return error
    return found.start_offset
