"""Divides a long request into short requests, handles these parts one after another, and joins their answers.

The handler and the check of rights see only ordinary short requests. This works for the APIs in which each entry has
its own outcome.
"""

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Any, Final

from msgspec import structs

from api.kafka.context import Caller, NoAnswerError
from api.kafka.lists.list_rule import DECODED_AT_ONCE, Answer, Handler, ListRule
from broker.now_or_later import result_of
from broker.steps import Pace
from wire.decoding import TEXT_BYTES_AN_ENTRY
from wire.messages.headers import RequestHeader
from wire.schema import Message

PART_ENTRIES: Final = 250
UNUSED_FIELDS: Final = frozenset({"member_id", "member_epoch"})
"""The fields that are ignored when entries are compared. Entries that differ only in them get the same answer."""
ERROR_CODE: Final = "error_code"


class InParts(ListRule):
    """The list rule that handles a long request as several requests of about `part_entries` entries each."""

    def __init__(
        self,
        paths: Mapping[str, str],
        *,
        at_once: int = DECODED_AT_ONCE,
        part_entries: int = PART_ENTRIES,
        drops_repeats: bool = False,
        waits_together: bool = False,
    ) -> None:
        """`paths` maps the request's list to divide, such as `topics.partitions`, to the answer's list to join.

        It has several items if the list's name depends on the version. With `drops_repeats`, an entry that occurs
        several times is answered once, because otherwise a few bytes could ask for gigabytes. With `waits_together`,
        each part is handled without waiting for the answer to the previous part.
        """
        super().__init__(at_once=at_once)
        self.paths = [(asked.split("."), answered.split(".")) for asked, answered in paths.items()]
        self._part_entries = part_entries
        self._drops_repeats = drops_repeats
        self._waits_together = waits_together

    async def answer(self, handle: Handler, caller: Caller, header: RequestHeader, request: Any) -> Message | None:
        asked, answered = next((path for path in self.paths if getattr(request, path[0][0])), self.paths[0])
        division = _Division(self._part_entries, drops_repeats=self._drops_repeats)
        answers: list[Answer] = []
        pace = Pace()
        try:
            for part in division.parts(request, asked, ()):
                if part is not None:
                    answer = handle(caller, header, part[0])
                    if self._waits_together and isinstance(answer, asyncio.Future):
                        answer.add_done_callback(partial(_report_bug, caller))
                    answers.append(answer if self._waits_together else await result_of(answer))
                await pace.pause_if_due()
            joined = _JoinedEntry(answered)
            for answer in answers:
                if (result := await result_of(answer)) is not None:
                    joined.add(result)
                await pace.pause_if_due()
        finally:
            for answer in answers:
                if isinstance(answer, asyncio.Future) and not answer.cancel() and not answer.cancelled():
                    answer.exception()  # only the first failure is raised, and asyncio would log the others
        whole: Message | None = joined.entry
        return whole


def _report_bug(caller: Caller, answer: asyncio.Future[Any]) -> None:
    """Report a part's bug at once, because it may have to stop the node while earlier parts still wait (L11)."""
    error = None if answer.cancelled() else answer.exception()
    if error is not None and not isinstance(error, NoAnswerError):
        caller.fail(error)


class _Division:
    """Splits one request into parts, and remembers its entries if repeated entries are to be dropped."""

    def __init__(self, part_entries: int, *, drops_repeats: bool) -> None:
        self._part_entries = part_entries
        self._seen: set[object] | None = set() if drops_repeats else None

    def parts(self, entry: Any, path: Sequence[str], parents: object) -> Iterator[tuple[Any, int] | None]:
        """Yield copies of `entry` that each have a slice of the nested list at `path`, together with their weights.

        The weight is the number of entries, and long strings count extra. `parents` identifies the entries around
        `entry`. None is yielded in place of a dropped repeat, so that the caller can still pause.
        """
        name = path[0] if path else None
        inner = None if name is None else getattr(entry, name)
        values = _own_values(entry, name)
        weight = 1 + sum(len(value) for value in values if isinstance(value, str)) // TEXT_BYTES_AN_ENTRY
        if name is None or not inner:
            # A null list selects everything, so its answer may be large. It weighs as much as a whole part.
            asks_for_all = name is not None and inner is None
            is_repeat = self._is_repeat((parents, values, asks_for_all))
            yield None if is_repeat else (entry, self._part_entries if asks_for_all else weight)
            return
        share: list[Any] = []
        share_weight = 0
        rest = path[1:]
        identity = (parents, values)
        for child in inner:
            for part in self.parts(child, rest, identity):
                if part is None:
                    yield None
                    continue
                if share and share_weight + part[1] > self._part_entries:
                    yield structs.replace(entry, **{name: share}), weight + share_weight
                    share = []
                    share_weight = 0
                share.append(part[0])
                share_weight += part[1]
        if share:
            yield structs.replace(entry, **{name: share}), weight + share_weight

    def _is_repeat(self, identity: object) -> bool:
        if self._seen is None:
            return False
        count = len(self._seen)
        self._seen.add(identity)
        return len(self._seen) == count


def _own_values(entry: Any, list_name: str | None) -> tuple[Any, ...]:
    """Return the values that identify an entry: its fields without `list_name`, the error code and `UNUSED_FIELDS`."""
    if not isinstance(entry, Message):
        return (entry,)
    return tuple(
        tuple(value) if isinstance(value, list) else value
        for name, value in zip(entry.__struct_fields__, structs.astuple(entry), strict=True)
        if name not in (list_name, ERROR_CODE) and name not in UNUSED_FIELDS
    )


class _JoinedEntry:
    """Builds the whole answer, or one entry of it such as a topic, from the pieces in the answers to the parts."""

    __slots__ = ("_inner", "_path", "entry")

    def __init__(self, path: Sequence[str]) -> None:
        self._path = path
        self._inner: dict[object, _JoinedEntry] = {}
        self.entry: Any = None

    def add(self, share: Any) -> None:
        """Add the piece `share` that one part has answered. The first piece with an error replaces the whole entry."""
        name = self._path[0]
        rest = self._path[1:]
        if self.entry is not None and getattr(self.entry, ERROR_CODE, None):
            return
        if self.entry is None:
            self.entry = structs.replace(share, **{name: []})
        elif getattr(share, ERROR_CODE, None):
            for field, value in structs.asdict(share).items():
                structs.force_setattr(self.entry, field, value)  # in place, because the parent's list has this object
            return
        else:
            self._add_other_lists(share)
        entries = getattr(self.entry, name)
        if not rest:
            entries += getattr(share, name)
            return
        for child in getattr(share, name):
            identity = _own_values(child, rest[0])
            inner = self._inner.get(identity) or self._inner.setdefault(identity, _JoinedEntry(rest))
            is_new = inner.entry is None
            inner.add(child)
            if is_new:
                entries.append(inner.entry)

    def _add_other_lists(self, share: Any) -> None:
        """Merge the other lists of `share`, which hold the endpoints of leaders, into the answer without repeats."""
        for field, value in structs.asdict(share).items():
            if field != self._path[0] and value and isinstance(value, list):
                brokers = {broker.node_id: broker for broker in (*getattr(self.entry, field), *value)}
                structs.force_setattr(self.entry, field, list(brokers.values()))
