"""The audit log of refusals: requests that lack a right, and failed logins.

A refusal is logged at once, and its repeats are only counted. The count is logged every `REPEATED_AFTER_S` while it is
not zero. At most `LINES_A_MINUTE` refusals are logged in a minute, and one more line says how many were left out.
"""

import heapq
from collections import Counter
from collections.abc import Callable
from contextvars import ContextVar
from typing import Final, TypeAlias

from msgspec import Struct, structs

from broker.access.identity import Identity
from broker.event_log import logger
from metadata.access.access_state import AccessControl
from metadata.access.acls import Operation, ResourceType

REPEATED_AFTER_S: Final = 600.0
SWEEP_S: Final = 60.0
LINES_A_MINUTE: Final = 100
LINES_A_CLIENT: Final = 50
"""The most lines a minute for one client, so that its refusals do not hide the refusals of other clients."""
REMEMBERED_MAX: Final = 10_000
LOGGED_NAME_CHARACTERS: Final = 249
LISTED_MAX: Final = 100

REQUESTER: Final[ContextVar[Identity | None]] = ContextVar("REQUESTER", default=None)
"""The client whose request is being handled, as its listener has set it. None means that the node acts by itself."""


class Refusal(Struct, frozen=True):
    """A right that a client needed and did not have. `operation` and `resource_type` are named as in ACLs."""

    principal: str
    host: str
    operation: str
    resource_type: str
    name: str
    is_enforced: bool
    """Whether the request was refused. False while access control only reports, and serves such requests."""
    count: int = 0


class FailedLogin(Struct, frozen=True):
    address: str
    listener: str
    mechanism: str
    user: str | None
    """The user's name, or None if there is no such user: an unknown name may be a password in the wrong field."""
    reason: str


Entry: TypeAlias = Refusal | FailedLogin


class _Repeats:
    __slots__ = ("count", "logged_s", "must_be_named", "total")

    def __init__(self, logged_s: float) -> None:
        self.logged_s = logged_s
        self.total = 1
        self.must_be_named = False
        """Whether one of the refused clients was one for which ACLs for `*` do not count."""
        self.count = 0
        """How often the refusal has happened again since its last line in the log."""


class Audit:
    """Logs and counts refused rights and failed logins, at a limited rate."""

    def __init__(self, *, now_s: Callable[[], float], set_timer: Callable[[float, Callable[[], None]], object]) -> None:
        self._now_s = now_s
        self._set_timer = set_timer
        self._log = logger(log="audit")
        self._repeats: dict[Entry, _Repeats] = {}
        self._lines = Counter[str]()
        """The number of lines that were logged for each client since the last sweep."""
        self._left_out = 0
        self._is_sweep_due = False

    def refused(
        self,
        identity: Identity,
        operation: Operation,
        resource_type: ResourceType,
        name: str,
        *,
        control: AccessControl,
        must_be_named: bool = False,
    ) -> None:
        """Count and log that the identity lacks a right. With `control` REPORT the request was served nevertheless."""
        name = name[:LOGGED_NAME_CHARACTERS]
        is_enforced = control is AccessControl.ON
        refusal = Refusal(
            identity.principal, identity.host, operation.name, resource_type.name, name, is_enforced=is_enforced
        )
        self._count(refusal)
        if must_be_named and refusal in self._repeats:
            self._repeats[refusal].must_be_named = True

    def login_failed(self, failed: FailedLogin) -> None:
        """Count and log that a client has failed to log in."""
        self._count(failed)

    def refusals(self) -> list[Refusal]:
        """Return up to `LISTED_MAX` refused rights of the last minutes, with counts, the most frequent first."""
        rights = ((entry, repeats.total) for entry, repeats in self._repeats.items() if isinstance(entry, Refusal))
        latest = heapq.nlargest(LISTED_MAX, rights, key=lambda item: item[1])
        return [structs.replace(refusal, count=total) for refusal, total in latest]

    def must_be_named(self, refusal: Refusal) -> bool:
        """Return whether one of `refusals` needs an ACL that names its principal, because one for `*` won't do."""
        return self._repeats[structs.replace(refusal, count=0)].must_be_named

    def _count(self, entry: Entry) -> None:
        if (repeats := self._repeats.get(entry)) is not None:
            repeats.count += 1
            repeats.total += 1
        elif len(self._repeats) < REMEMBERED_MAX and self._has_line_for(entry):
            self._repeats[entry] = _Repeats(self._now_s())
            self._write(entry)
        else:
            self._left_out += 1
        if not self._is_sweep_due:
            self._is_sweep_due = True
            self._set_timer(SWEEP_S, self._sweep)

    def _has_line_for(self, entry: Entry) -> bool:
        return self._lines.total() < LINES_A_MINUTE and self._lines[_client(entry)] < LINES_A_CLIENT

    def _write(self, entry: Entry, **details: int) -> None:
        self._lines[_client(entry)] += 1
        fields = structs.asdict(entry)
        if isinstance(entry, FailedLogin):
            event = "login failed"
        else:
            event = "access refused" if entry.is_enforced else "access would be refused"
            del fields["is_enforced"], fields["count"]
        self._log.warning(event, **fields, **details)

    def _sweep(self) -> None:
        """Begin a new minute: log the counts of repeats that are due, and forget refusals that were not repeated."""
        self._lines.clear()
        if self._left_out:
            self._log.warning("refusals left out of the log", count=self._left_out)
            self._left_out = 0
        now_s = self._now_s()
        due = [entry for entry, repeats in self._repeats.items() if now_s - repeats.logged_s >= REPEATED_AFTER_S]
        for entry in due:
            if not self._repeats[entry].count:
                del self._repeats[entry]
            elif self._has_line_for(entry):
                self._write(entry, repeated=self._repeats[entry].count)
                self._repeats[entry].logged_s = now_s
                self._repeats[entry].count = 0
        self._is_sweep_due = bool(self._repeats)
        if self._is_sweep_due:
            self._set_timer(SWEEP_S, self._sweep)


def _client(entry: Entry) -> str:
    return entry.principal if isinstance(entry, Refusal) else entry.address
