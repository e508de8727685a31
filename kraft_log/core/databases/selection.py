"""Selects and sums up the failed rows of an outbox, and the parked records of an inbox, by the same rules."""

from __future__ import annotations

import datetime as dt
from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec import structs

from kraft_log.core.queues.failure_kinds import kind_of_error
from kraft_log.failed_work import FailureFilters, FailureSummary
from kraft_log.records import to_bytes

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

PAGE_ROWS: Final = 5000
"""How many rows one query of a selection returns."""
_EPOCH: Final = dt.datetime.fromtimestamp(0, dt.UTC)


class Item(NamedTuple):
    """What the filters need of a row or a record."""

    number: int
    id: str
    status: str
    error: str | None
    time_ms: int


class Selection(NamedTuple):
    """The database compares the key, and `matches` all the rest."""

    statuses: tuple[str, ...]
    ids: frozenset[str] | None = None
    kind: str | None = None
    reason: str | None = None
    key: bytes | None = None
    since_ms: int | None = None
    until_ms: int | None = None

    def matches(self, item: Item) -> bool:
        error = item.error or ""
        return (
            (self.ids is None or item.id in self.ids)
            and (self.since_ms is None or item.time_ms >= self.since_ms)
            and (self.until_ms is None or item.time_ms < self.until_ms)
            and (self.reason is None or self.reason.casefold() in error.casefold())
            and (self.kind is None or (bool(error) and self.kind == kind_of_error(error)))
        )

    def items(self, read_page: Callable[[int], Sequence[Sequence[object]]]) -> Iterator[Item]:
        """Yield the items that match. `read_page` returns up to `PAGE_ROWS` of those after a number, in their order."""
        after = -1
        while page := [Item._make(row) for row in read_page(after)]:
            yield from filter(self.matches, page)
            if len(page) < PAGE_ROWS:
                return
            after = page[-1].number

    @property
    def status_list(self) -> str:
        """The statuses for a statement. They are constants."""
        return ", ".join(f"'{status}'" for status in self.statuses)


def selection_of(
    chosen: str | Iterable[str], statuses: Mapping[str, tuple[str, ...]], filters: FailureFilters
) -> Selection:
    """Check what the application has passed. `statuses` has each word that it may choose, and `ids` for a list.

    Raises TypeError or ValueError. An empty filter is refused, because an unset variable must not select everything.
    """
    if unknown := filters.keys() - FailureFilters.__optional_keys__:
        raise TypeError(f"there is no filter {min(unknown)!r}: use kind, reason, key, since or until")
    for name, value in filters.items():
        if value is None or value in ("", b""):
            raise ValueError(f"{name} is empty: leave it out to select all")
        if name in ("kind", "reason") and not isinstance(value, str):
            raise TypeError(f"{name} must be a text, not {value!r}")
    since_ms = _time_ms("since", filters.get("since"))
    until_ms = _time_ms("until", filters.get("until"))
    if since_ms is not None and until_ms is not None and since_ms >= until_ms:
        raise ValueError("since must be earlier than until")
    word, ids = _word_or_ids(chosen, [word for word in statuses if word != "ids"])
    key = to_bytes(filters.get("key"))
    return Selection(statuses[word], ids, filters.get("kind"), filters.get("reason"), key, since_ms, until_ms)


def _word_or_ids(chosen: str | Iterable[str], words: Sequence[str]) -> tuple[str, frozenset[str] | None]:
    if isinstance(chosen, str):
        if chosen not in words:
            raise ValueError(f"expected {', '.join(map(repr, words))} or a list of ids, such as [{chosen!r}]")
        return chosen, None
    ids = list(chosen)
    if not all(isinstance(item_id, str) for item_id in ids):
        raise TypeError("the list must have ids, which are the attribute `id` of the listed rows or records")
    return "ids", frozenset(ids)


def _time_ms(name: str, moment: object) -> int | None:
    if moment is None:
        return None
    if not isinstance(moment, dt.datetime) or moment.utcoffset() is None:
        raise ValueError(f"{name} must be a datetime with a time zone, such as datetime.now(UTC), not {moment!r}")
    return (moment - _EPOCH) // dt.timedelta(milliseconds=1)


def time_of(time_ms: int) -> dt.datetime:
    return _EPOCH + dt.timedelta(milliseconds=time_ms)


def check_limit(limit: object) -> None:
    if type(limit) is not int or not 0 <= limit < 2**63:
        raise ValueError(f"limit must be a whole number from 0, not {limit!r}")


def summary_of(items: Iterable[Item]) -> list[FailureSummary]:
    """Return the kinds of the items' errors, the most frequent first."""
    kinds: dict[tuple[str, str], FailureSummary] = {}
    for item in items:
        kind = kind_of_error(item.error or "")
        at = time_of(item.time_ms)
        known = kinds.get((kind, item.status)) or FailureSummary(kind, item.status, 0, at, at, item.error or "")
        kinds[kind, item.status] = structs.replace(
            known, count=known.count + 1, first_at=min(known.first_at, at), last_at=max(known.last_at, at)
        )
    return sorted(kinds.values(), key=lambda summary: -summary.count)
