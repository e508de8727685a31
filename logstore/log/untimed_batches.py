"""Find out whether a segment has untimed batches, whose max timestamp is -1 although their records may be new.

Releases before 0.12.0 stored such headers as sarama sent them, and stored batches are never rewritten. A segment with
one ages by the later of its greatest timestamp and its file's time (E2). No index shows these batches, so they must be
searched for. That is needed only if the answer decides something, which is when the timestamps are old but the file is
not, and only for bytes that this process has not appended itself. Until the search ends, the file's time counts.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Final

from wire.errors import RefusedError
from wire.record_batch import HEADER_BYTES, is_untimed

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from logstore.log.log_state import LogState
    from logstore.segments.segment import Segment

AT_ONCE_BYTES: Final = 32 << 10
"""So few bytes are searched at once, instead of in the background."""
STEP_BYTES: Final = 512 << 10
STEP_BATCHES: Final = AT_ONCE_BYTES // HEADER_BYTES
STEPS_A_SECOND: Final = 128
"""The most steps in one log directory, which read about 64 MiB."""


def may_hide_records_since(log: LogState, segment: Segment, since_ms: int) -> bool:
    """Return whether untimed batches may have been written to the segment at or after `since_ms`.

    If that is not known yet, return True, and have `search_steps` find out. Raises OSError and KAFKA_STORAGE_ERROR.
    """
    if _is_all_timed(segment) or segment.modified_ms < since_ms:
        return False
    if _needs_search(segment) and segment.size_bytes - segment.timed_bytes <= AT_ONCE_BYTES:
        _search_part(segment)
    if _needs_search(segment):
        log.segments.wanted_search = (segment.base_offset, since_ms)
    return not _is_all_timed(segment)


def search_steps(logs: Iterable[LogState]) -> Iterator[None]:
    """Continue the wanted searches for one second's steps, and yield after each. The logs may change in between."""
    steps_left = STEPS_A_SECOND
    for log in [log for log in logs if log.segments.wanted_search is not None]:
        while steps_left and log.is_usable and (wanted := log.segments.wanted_search) is not None:
            try:
                log.segments.wanted_search = _continue_search(log, *wanted)
            except (RefusedError, OSError):
                log.segments.wanted_search = None  # the file's time still counts, and the next check asks again
            steps_left -= 1
            yield


def _continue_search(log: LogState, offset: int, since_ms: int) -> tuple[int, int] | None:
    """Do one step in the segment with `offset`, and return the search that is wanted afterwards, if any.

    The search moves on to the next segment if that is old by its timestamps too, so that one check can delete both.
    """
    segments = log.segments.from_offset(offset)
    if (segment := next(segments, None)) is None:
        return None
    if _needs_search(segment):
        _search_part(segment)
        return offset, since_ms
    following = next(segments, None)
    if following is None or not _is_all_timed(segment) or following.max_timestamp_ms >= since_ms:
        return None
    return following.base_offset, since_ms


def _is_all_timed(segment: Segment) -> bool:
    return segment.size_bytes - segment.timed_bytes < HEADER_BYTES


def _needs_search(segment: Segment) -> bool:
    # A gap may hide any batch, so a search could prove nothing.
    return not (_is_all_timed(segment) or segment.has_untimed or segment.gaps)


def _search_part(segment: Segment) -> None:
    end = segment.timed_bytes + STEP_BYTES
    for head in islice(segment.intact_heads(segment.timed_bytes, segment.timed_end_offset), STEP_BATCHES):
        if segment.gaps:
            return
        if is_untimed(head.max_timestamp_ms, head.attributes, head.size_bytes):
            segment.has_untimed = True
            return
        segment.timed_bytes = head.position + head.size_bytes
        segment.timed_end_offset = head.next_offset
        if segment.timed_bytes >= end:
            return
