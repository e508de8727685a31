"""Selects dead letters by their failure, key and time, and counts them by their kind of failure. Pure."""

import hashlib
import re
from typing import Final, NamedTuple

from api.http.protocol.answers import Answer
from api.http.protocol.errors import bad_request
from broker.shares.calls import LetterContent
from broker.shares.dead_letters import CANCELLED, CANCELLED_BY, REASON_LENGTH_MAX, SHOWN_BYTES_MAX

KIND_LENGTH_MAX: Final = 100
_VARYING_WORD: Final = re.compile(r"(?<![\w./@%+-])(?=[\w.%+-]*[\d/@])[\w./@%+-]+")
_CODE: Final = re.compile(r"\d{1,3}\.?")
_BEFORE_CODE: Final = re.compile(r"(?:http|httperror|status|code|errno|\berror|signal)\W{1,3}$", re.IGNORECASE)
_BEFORE_CODE_LENGTH_MAX: Final = 12


def kind_of(reason: str) -> str:
    """Return the reason's first line, with `#` for each word that has a digit, `/` or `@`. It is never empty.

    A status code stays, because HTTP 503 and HTTP 400 need different remedies. So does a name such as `S3Error`.
    """
    if reason.startswith(CANCELLED_BY):  # one kind, so that a cancelled key comes back whole, and so in order
        return CANCELLED
    line = reason.strip().partition("\n")[0]

    def masked(word: re.Match[str]) -> str:
        text, start = word[0], word.start()
        if _CODE.fullmatch(text) and _BEFORE_CODE.search(line, max(0, start - _BEFORE_CODE_LENGTH_MAX), start):
            return text
        return text if not start and text.endswith(("Error", "Exception")) else "#"

    return _VARYING_WORD.sub(masked, line)[:KIND_LENGTH_MAX].rstrip() or "#"


class Selection(NamedTuple):
    """The filters of a request. A letter must match all that are not None."""

    kind: str | None = None
    reason: str | None = None
    key: str | None = None
    since: int | None = None
    until: int | None = None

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
        return self.kind is None or self.kind == kind_of(reason)

    def digest(self) -> str:
        """Return a short text that ties a cursor to these filters. It is empty if there are none."""
        return "" if self == EVERYTHING else hashlib.blake2b(ascii(tuple(self)).encode(), digest_size=4).hexdigest()


EVERYTHING: Final = Selection()


class FailureKind(Answer):
    kind: str
    """The first line of the reasons, with `#` for each word that has a digit, `/` or `@`. Status codes stay."""
    count: int
    first_timestamp: int | None
    """When the first of these jobs was given up, in ms since 1970. Null if none of their dead letters has a time."""
    last_timestamp: int | None
    example: str
    """The whole reason of the newest failure."""


def count_failure(kinds: dict[str, FailureKind], reason: str, time_ms: int | None) -> None:
    """Add one dead letter to the count of its kind."""
    if (one := kinds.get(kind := kind_of(reason))) is None:
        one = kinds[kind] = FailureKind(kind=kind, count=0, first_timestamp=None, last_timestamp=None, example=reason)
    one.count += 1
    if time_ms is not None:
        one.first_timestamp = min(one.first_timestamp or time_ms, time_ms)
        if time_ms >= (one.last_timestamp or 0):
            one.last_timestamp, one.example = time_ms, reason
