"""Selects dead letters by their failure, task, key and time, and counts them by kind of failure and task. Pure."""

import hashlib
from typing import Final, NamedTuple

from api.http.protocol.answers import Answer
from api.http.protocol.errors import bad_request
from broker.shares.calls import LetterContent
from broker.shares.dead_letters import CANCELLED, CANCELLED_BY, REASON_LENGTH_MAX, SHOWN_BYTES_MAX
from kraft_log.core.queues.failure_kinds import kind_of_error
from kraft_log.core.tasks.task_names import task_name_of

NO_TASK: Final = "-"
"""The task of a letter that names none. It lets a client select such letters without the others of their kind."""


def kind_of(reason: str) -> str:
    """Return the kind of a dead letter's failure. It is never empty."""
    if reason.startswith(CANCELLED_BY):  # one kind, so that a cancelled key comes back whole, and so in order
        return CANCELLED
    return kind_of_error(reason)


def _task_of(content: LetterContent) -> str:
    return task_name_of(content.value[0] if content.value else None) or NO_TASK


class Selection(NamedTuple):
    """The filters of a request. A letter must match all that are not None."""

    kind: str | None = None
    reason: str | None = None
    key: str | None = None
    since: int | None = None
    until: int | None = None
    task: str | None = None

    def check(self) -> None:
        """Raise ApiError (400) for a filter that must be a mistake. An unset variable must not select everything."""
        for name, value in self._asdict().items():
            if value == "":
                raise bad_request(f"{name} is empty: leave it out to select all dead letters")
        if len((self.key or "").encode(errors="replace")) > SHOWN_BYTES_MAX:
            raise bad_request(f"a key of over {SHOWN_BYTES_MAX} bytes can't be selected: name its dead letters instead")
        if max(len(self.kind or ""), len(self.reason or "")) > REASON_LENGTH_MAX:
            raise bad_request(
                f"a dead letter has only the first {REASON_LENGTH_MAX} characters of its reason: give fewer"
            )
        if self.since is not None and self.until is not None and self.since >= self.until:
            raise bad_request("since must be earlier than until")

    def matches(self, reason: str, content: LetterContent) -> bool:
        """Return whether a letter is selected. A letter without a time or a key matches no filter on these."""
        time_ms = content.failed_at_ms
        if self.since is not None and (time_ms is None or time_ms < self.since):
            return False
        if self.until is not None and (time_ms is None or time_ms >= self.until):
            return False
        if self.key is not None and content.key != (key := self.key.encode(errors="replace"), len(key)):
            return False
        if self.reason is not None and self.reason.casefold() not in reason.casefold():
            return False
        if self.task is not None and self.task != _task_of(content):
            return False
        return self.kind is None or self.kind == kind_of(reason)

    def digest(self) -> str:
        """Return a short text that ties a cursor to these filters. It is empty if there are none."""
        filters = self[:-1] if self.task is None else tuple(self)  # the previous release must get the same digest
        return "" if self == EVERYTHING else hashlib.blake2b(ascii(filters).encode(), digest_size=4).hexdigest()


EVERYTHING: Final = Selection()


class TaskFailures(Answer):
    """The part of a `FailureKind` that belongs to one task."""

    count: int
    first_timestamp: int | None
    last_timestamp: int | None
    example: str


class FailureKind(Answer):
    kind: str
    """The first line of the reasons, with `#` for each word that has a digit, `/` or `@`. Status codes stay."""
    count: int
    first_timestamp: int | None
    """When the first of these jobs was given up, in ms since 1970. Null if none of their dead letters has a time."""
    last_timestamp: int | None
    example: str
    """The whole reason of the newest failure."""
    tasks: dict[str, TaskFailures]
    """The same figures for each task, by its name. Dead letters that name no task are under `-`."""


def count_failure(kinds: dict[str, FailureKind], reason: str, content: LetterContent) -> None:
    """Add one dead letter to the counts of its kind, and of its task within that kind."""
    kind = kind_of(reason)
    task = _task_of(content)
    time_ms = content.failed_at_ms
    if kind not in kinds:
        kinds[kind] = FailureKind(
            kind=kind, count=0, first_timestamp=None, last_timestamp=None, example=reason, tasks={}
        )
    if task not in (tasks := kinds[kind].tasks):
        tasks[task] = TaskFailures(count=0, first_timestamp=None, last_timestamp=None, example=reason)
    for tally in (kinds[kind], tasks[task]):
        tally.count += 1
        if time_ms is not None:
            tally.first_timestamp = min(tally.first_timestamp or time_ms, time_ms)
            if time_ms >= (tally.last_timestamp or 0):
                tally.last_timestamp = time_ms
                tally.example = reason
