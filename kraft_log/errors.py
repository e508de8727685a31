"""What the client raises, and what the handler of a job may raise.

The class of an error says what has become of the request: after `Refused` and `Unavailable` nothing has changed, after
`OutcomeUnknown` something may have (S15). No error holds a password or a token.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from kraft_log.api_types import Error

DELAY_S_MAX: Final = 12 * 3600


class Progress(NamedTuple):
    """How far `send_many` had come when it failed. The numbers count its messages from 0.

    A message from `written_count` on is not written unless one of the two lists names it.
    """

    written_count: int
    """So many messages at the beginning are surely written."""
    also_written: tuple[int, ...] = ()
    """Later messages that are written too, because they went to other partitions."""
    in_doubt: tuple[int, ...] = ()
    """Messages that may or may not be written."""


class KraftError(Exception):
    """A request has failed. It is always one of the three subclasses."""

    def __init__(self, message: str, status: int | None = None, details: Error | None = None) -> None:
        """Used by the client."""
        super().__init__(message)
        self.status = status
        """The HTTP status of the last answer; None if no node has answered."""
        self.details: Error = details or {"error_code": status or 0, "message": message}
        """The body of that answer, with fields such as `earliest_offset`."""
        self.retry_after_s: float | None = None
        """Above a quota: for how long the node asks the client to wait."""
        self.progress: Progress | None = None
        """Of `send_many`: which messages are written."""

    @property
    def code(self) -> int | None:
        """The `error_code` of docs/guides/http.md, such as 40401 for a missing topic; None if no node has answered."""
        return self.details.get("error_code") or self.status


class Refused(KraftError):  # noqa: N818 - so that `except Refused` reads as a sentence
    """Nothing has changed, and the same request would fail again."""


class Unavailable(KraftError):  # noqa: N818 - as above
    """Nothing has changed, and the same request may succeed later."""


class OutcomeUnknown(KraftError):  # noqa: N818 - as above
    """The request may or may not have been carried out, and the client could not find out in time."""


class Reject(Exception):  # noqa: N818 - a verdict, not a fault
    """Raised by a handler: no worker can do this job. It goes to the dead letters, with this text as the reason."""


class Retry(Exception):  # noqa: N818 - as above
    """Raised by a handler: run this job again later. That counts as one of its deliveries."""

    def __init__(self, reason: str = "", *, delay_s: float | None = None) -> None:
        """`delay_s`: up to 12 hours; by default the delay that the group has for this delivery."""
        if delay_s is not None and not 0 <= delay_s <= DELAY_S_MAX:
            raise ValueError(f"delay_s must be from 0 to {DELAY_S_MAX}, not {delay_s}")
        super().__init__(reason)
        self.delay_s = delay_s
